//! Commits many small chunks in one fenced transaction, so that a table does not cost round trips
//! and a log flush of its own.
//!
//! Each chunk's checkpoint still commits with its rows. Chunks that are held when the pair stops
//! remain planned. If the target refuses the transaction, its chunks are written one by one, which
//! handles duplicates and names the table.
//!
//! Each [pair](super::pair) passes all its chunks through its [`SmallChunks`]. A chunk is small if
//! it fits into one batch of less than [`FULL_BYTES`]. Such a chunk is held in memory until enough
//! others have joined it.

use std::time::Duration;

use dm_copy_plan::{chunk_map::ChunkJob, copy::Copy};
use dm_store::fence::Applier;
use dm_subtask::{
    status::copy_activity::Span,
    target::writer::{WriteRefusal, Writer},
};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout_at},
};

use super::{Activity, ChunkBatch, CopyRound, PairEnd, WriteEnd, write_chunk};

/// With fewer tables there is little to gain, and a lock on one target table should not delay the
/// others.
const MIN_TABLES: usize = 20;
const MAX_CHUNKS: usize = 200;
/// The size of the INSERT statements at which a transaction is worth its own commit.
const FULL_BYTES: u64 = 256 << 10;
/// How long a chunk waits for others. It is well below the applier's idle timeout.
const MAX_WAIT: Duration = Duration::from_secs(1);

/// The chunks that one pair has read completely and not yet written.
pub(super) struct SmallChunks<'a> {
    round: &'a CopyRound,
    /// The pair's number, from 0.
    pair: u16,
    held: Vec<(ChunkJob, &'a Copy, ChunkBatch)>,
    due_at: Instant,
    /// Counts the pair as working in the status. `None` while it waits for the write limit to rise.
    in_progress: Option<Span<'a>>,
}

impl<'a> SmallChunks<'a> {
    pub(super) fn new(round: &'a CopyRound, pair: u16) -> Self {
        Self { round, pair, held: Vec::new(), due_at: Instant::now(), in_progress: None }
    }

    /// Precedes each chunk. If the pair is above the write limit, it commits what it holds, and
    /// waits until the limit rises or the round is ending. Returns `None` if the pair can continue.
    pub(super) async fn wait_until_admitted(&mut self, writer: &mut Writer) -> Option<PairEnd> {
        let round = self.round;
        if !round.write_limit.admits(self.pair)
            && !round.ending.is_cancelled()
            && !round.jobs.is_expired()
        {
            match self.finish(writer).await {
                PairEnd::Done => self.in_progress = None,
                end => return Some(end),
            }

            loop {
                tokio::select! {
                    biased;
                    () = round.stop.requested() => break,
                    () = round.ending.cancelled() => break,
                    () = round.jobs.expired() => break,
                    () = round.write_limit.admitted(self.pair) => break,
                    () = sleep(Applier::PING_INTERVAL) => writer.ping().await,
                }
            }
        }

        self.in_progress.get_or_insert_with(|| round.cell.copy_activity().begin(Activity::Pair));
        None
    }

    /// As [`write_chunk`], except that `Complete` does not mean committed for a small chunk: it may
    /// still be held. Before any other chunk is written, the held ones are committed.
    pub(super) async fn write(
        &mut self,
        job: ChunkJob,
        copy: &'a Copy,
        writer: &mut Writer,
        mut rx: mpsc::Receiver<ChunkBatch>,
    ) -> WriteEnd {
        if self.held.is_empty() {
            self.due_at = Instant::now() + MAX_WAIT;
        }

        // Chunks are not combined once the target has refused a transaction as too large.
        let may_share = self.round.tables.len() >= MIN_TABLES && self.round.n_shrinks == 0;
        let first =
            if may_share { timeout_at(self.due_at, rx.recv()).await.ok().flatten() } else { None };
        match first {
            Some(batch) if batch.is_last && batch.n_bytes < FULL_BYTES => {
                self.held.push((job, copy, batch));
                if self.is_due() { self.commit(writer).await } else { WriteEnd::Complete }
            }
            first => match self.commit(writer).await {
                WriteEnd::Complete => {
                    Box::pin(write_chunk(self.round, self.pair, job, copy, writer, first, rx)).await
                }
                end => end,
            },
        }
    }

    /// Commits the rest when the round has no further chunk.
    pub(super) async fn finish(&mut self, writer: &mut Writer) -> PairEnd {
        match self.commit(writer).await {
            WriteEnd::Complete | WriteEnd::ReaderEnded => PairEnd::Done,
            WriteEnd::Drained => PairEnd::Drained,
            WriteEnd::TargetAltered(error) => PairEnd::TargetAltered(error),
            WriteEnd::TooLarge(error) => PairEnd::TooLarge(error),
            WriteEnd::Left(early_end) => PairEnd::Left(early_end),
        }
    }

    fn is_due(&self) -> bool {
        let n_bytes: u64 = self.held.iter().map(|(.., batch)| batch.n_bytes).sum();
        self.held.len() >= MAX_CHUNKS || n_bytes >= FULL_BYTES || Instant::now() >= self.due_at
    }

    async fn commit(&mut self, writer: &mut Writer) -> WriteEnd {
        if self.held.is_empty() {
            return WriteEnd::Complete;
        }

        let mut statements = Vec::new();
        let mut rows = Vec::new();
        for (job, _, batch) in &self.held {
            statements.extend_from_slice(&batch.statements);
            rows.extend(job.split_from.clone());
            rows.push(batch.checkpoint(self.round, job));
        }

        statements.extend(rows.iter().flat_map(|row| self.round.put_checkpoint(row)));
        dm_subtask::fail_point::pass("small-chunks");

        let written = {
            let _writing = self.round.cell.copy_activity().begin(Activity::Writing);
            Box::pin(writer.write(&statements)).await
        };

        match written {
            Ok(_) => {
                dm_subtask::fail_point::pass("small-chunks-done");
                self.held.clear();
                rows.into_iter().for_each(|row| self.round.chunk_map.lock().put(row));
                WriteEnd::Complete
            }
            Err(WriteRefusal::Data { .. }) => self.commit_singly(writer).await,
            Err(WriteRefusal::EarlyEnd(early_end)) => WriteEnd::Left(early_end),
        }
    }

    async fn commit_singly(&mut self, writer: &mut Writer) -> WriteEnd {
        for (job, copy, batch) in std::mem::take(&mut self.held) {
            let (_, no_more) = mpsc::channel(1);
            let end = Box::pin(write_chunk(
                self.round,
                self.pair,
                job,
                copy,
                writer,
                Some(batch),
                no_more,
            ))
            .await;

            if !matches!(end, WriteEnd::Complete) {
                return end;
            }
        }

        WriteEnd::Complete
    }
}
