//! Copies chunks whose rows come from a dump instead of the source. Such a chunk is a segment of a
//! file, and resumes by skipping the rows that its checkpoint counts.
//!
//! Each applier runs `SegmentQueue::load`, and parses a segment while it writes the earlier batches
//! of that segment.

use std::{collections::VecDeque, sync::Arc};

use dm_copy_plan::{Chunk, chunk_map::ChunkJob};
use dm_dump::reader::SegmentReader;
use dm_dumpfile::{Rows, Segment};
use dm_fence::ChunkRow;
use dm_storage::Storage;
use dm_subtask::target::writer::Writer;
use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, oneshot},
    task::coop::consume_budget,
};

use super::{
    ChunkBatch, CopyRound, Error, OpenBatch, PairEnd, QUEUE, ReadEnd, SmallChunks, TableCopy,
    transfer,
};

/// The segments that are left, in the order of their files and offsets.
pub(in super::super) struct SegmentQueue {
    storage: Storage,
    jobs: Mutex<VecDeque<SegmentJob>>,
}

/// Each job hands the open file on to the next. So a compressed file is read once, and still feeds
/// all writers.
struct SegmentJob {
    row: ChunkRow,
    segment: Segment,
    previous: Option<oneshot::Receiver<SegmentReader>>,
    next: oneshot::Sender<SegmentReader>,
}

impl SegmentQueue {
    pub(in super::super) fn new(storage: Storage, mut chunks: Vec<(ChunkRow, Segment)>) -> Self {
        chunks.sort_by(|(_, a), (_, b)| (&a.file, a.offset).cmp(&(&b.file, b.offset)));
        let mut jobs = VecDeque::<SegmentJob>::new();
        let mut handed_on = None;
        for (row, segment) in chunks {
            let (next, receiver) = oneshot::channel();
            let is_same_file = jobs.back().is_some_and(|job| job.segment.file == segment.file);
            let previous = handed_on.replace(receiver);
            jobs.push_back(SegmentJob {
                row,
                segment,
                previous: if is_same_file { previous } else { None },
                next,
            });
        }

        Self { storage, jobs: Mutex::new(jobs) }
    }

    /// Loads segments through one writer until there is none left, or until something ends the
    /// round.
    pub(in super::super) async fn load(
        self: Arc<Self>,
        round: Arc<CopyRound>,
        number: u16,
        mut writer: Writer,
    ) -> (Writer, PairEnd) {
        let mut small = SmallChunks::new(&round, number);
        // When this applier ends, those that wait above the round's write limit stop waiting.
        let _ending = round.ending.clone().drop_guard();
        let end = loop {
            if let Some(end) = Box::pin(small.wait_until_admitted(&mut writer)).await {
                break end;
            }
            if round.stop.is_requested() {
                break PairEnd::Drained;
            }

            let Some(job) = self.jobs.lock().pop_front() else {
                break small.finish(&mut writer).await;
            };
            let Some((name, table)) = round.tables.get_key_value(&job.row.table) else { continue };

            let (tx, rx) = mpsc::channel(QUEUE);
            let chunk = ChunkJob { row: job.row.clone(), chunk: Chunk::ALL, split_from: None };
            let read =
                async { self.read(&round, table, job, tx).await.unwrap_or_else(ReadEnd::Failed) };
            let read = round.cell.copy_activity().converting(Box::pin(read));
            if let Some(end) = transfer(
                &round,
                name,
                read,
                Box::pin(small.write(chunk, &table.copy, &mut writer, rx)),
            )
            .await
            {
                break end;
            }
        };

        (writer, end)
    }

    async fn read(
        &self,
        round: &CopyRound,
        table: &TableCopy,
        job: SegmentJob,
        tx: mpsc::Sender<ChunkBatch>,
    ) -> Result<ReadEnd, Error> {
        let SegmentJob { row, segment, previous, next } = job;
        let open = if let Some(previous) = previous { previous.await.ok() } else { None };
        let mut file = open.unwrap_or_else(|| SegmentReader::new(self.storage.clone()));
        let bytes = file.read(&segment).await?;

        // After a file's last segment there is no receiver, so this closes the file.
        drop(next.send(file));
        let (table_def, columns) = table.copy.selected_columns();
        send_rows(round, table, &row, Rows::new(&segment, &bytes, table_def, &columns)?, tx).await
    }
}

async fn send_rows(
    round: &CopyRound,
    table: &TableCopy,
    chunk: &ChunkRow,
    mut rows: Rows<'_>,
    tx: mpsc::Sender<ChunkBatch>,
) -> Result<ReadEnd, Error> {
    for _committed in 0..chunk.n_rows {
        rows.next_row()?;
        consume_budget().await;
    }

    let limiter = &round.cell.throttle().copy;
    let mut open = OpenBatch::default();
    let mut pacer = limiter.pacer();

    while let Some(mut values) = rows.next_row()? {
        // The direct copy selects the key a second time, for its checkpoint.
        values.resize(table.copy.select_list().1, None);
        let before = open.n_bytes;
        open.add(&values, table, round.statement_bytes)
            .map_err(|it| Error::of_row(&chunk.table, chunk.chunk, it))?;

        let row_bytes = (open.n_bytes - before) as u64;
        pacer.admit(1, row_bytes).await;

        // Under a rate limit, a batch ends early, at the size that the limiter asks for.
        let is_due = limiter.is_limited()
            && limiter.batch_rows(row_bytes).is_some_and(|n| open.n_rows as u64 >= n);
        if (is_due || open.is_full(round.n_shrinks))
            && tx.send(std::mem::take(&mut open).finish(None, false)).await.is_err()
        {
            return Ok(ReadEnd::WriterEnded);
        }

        // The writer runs in the same task, and may be within a transaction.
        consume_budget().await;
    }

    let (last_key, is_last) = (None, true);
    let batch = open.finish(last_key, is_last);
    Ok(tx.send(batch).await.map_or(ReadEnd::WriterEnded, |()| ReadEnd::Complete))
}
