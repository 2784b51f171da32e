//! Copies the chunks of a round. The round spawns [`pair`] once for each of its appliers.
//!
//! A pair copies one chunk at a time, with two halves that run concurrently. Its reader turns the
//! rows of a SELECT into batches of INSERT statements, and its writer commits each batch through
//! the pair's applier. A channel of [`QUEUE`] batches connects them. All pairs of a round read the
//! same view, whose connections they borrow from [`Readers`]. The [`WriteLimit`] decides how many
//! pairs work.
//!
//! The chunk checkpoint is written in the transaction of its rows, so the target always records
//! exactly what it holds. A chunk is read only once in a round; if it ends early, it is partially
//! copied. The constants of this file limit memory and the size of transactions.
//!
//! A round *expires* when its view has been open for too long. The readers then stop at the next
//! key from which a later round can resume. A table that needs one view has no such key, so it is
//! finished first. A drain is the request to stop after the transactions in progress.

mod ddl_guard;
mod duplicates;
pub(super) mod insert_form;
mod jobs;
mod lazy_split;
mod locked_table;
mod readers;
mod row_gate;
mod segments;
mod shared_scan;
mod small_chunks;
mod write_limit;

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use dm_copy_plan::{
    chunk_map::{ChunkJob, ChunkMap},
    copy::{Copy, Verb},
    position::SnapshotPosition,
    regions::Regions,
};
use dm_ddl::Condition;
use dm_feed::read_view;
use dm_fence::{ChunkRow, ChunkState};
use dm_model::{TableName, error::Report};
use dm_mysql::{
    LargeRows, error_number,
    query::{large_rows::Admission, prepared_insert::InsertForm},
};
use dm_row::sqlgen;
use dm_store::fence::{Applier, FenceTarget, SqlWrite, chunk as checkpoint};
use dm_subtask::{
    end::{EarlyEnd, Stop, UnitEnd},
    status::{StatusCell, copy_activity::Activity},
    target::{
        invalid_text::{self, Origin},
        refused_insert,
        writer::{WriteRefusal, Writer},
    },
};
use mysql_async::{Conn, prelude::Queryable};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info};

pub(super) use self::{
    ddl_guard::DdlGuard, duplicates::DuplicateRules, jobs::Jobs, lazy_split::LazySplit,
    locked_table::LockedTable, readers::Readers, segments::SegmentQueue, shared_scan::SharedScans,
    write_limit::WriteLimit,
};
use self::{jobs::Next, readers::Lease, row_gate::RowGate, small_chunks::SmallChunks};
use crate::{
    error::Error,
    identity::TableIdentity,
    pages::{AfterRow, Pages},
    source::{MAX_KEY_BYTES, values},
};

/// A transaction is full at so many bytes of statements …
const TRANSACTION_BYTES: usize = 4 << 20;
/// … or so many rows.
const TRANSACTION_ROWS: usize = 10_000;
/// Each time the target refuses a transaction as too large, both limits shrink to a quarter, at
/// most this often.
const MAX_SHRINKS: u32 = 4;
/// How long a drain waits for the end of a table that needs one view, because such a table cannot
/// be continued later. It is shorter than the time that a drain has.
const ONE_VIEW_GRACE: Duration = Duration::from_secs(8);
/// Transactions that are read and not yet written, for each pair of connections.
const QUEUE: usize = 2;
/// How often a pair checks whether the prerequisites of the next table are finished.
const PREREQUISITE_POLL: Duration = Duration::from_millis(20);
const ER_NO_DEFAULT_FOR_FIELD: u16 = 1364;

/// How one table's rows are written.
#[derive(Debug)]
pub(super) struct TableCopy {
    pub(super) copy: Copy,
    /// Set if the INSERTs may be prepared.
    pub(super) insert_form: Option<InsertForm>,
    /// As it was in the list of tables.
    pub(super) identity: TableIdentity,
    /// The tables that must be finished first.
    pub(super) prerequisites: Vec<TableName>,
    /// Set if the table needs one view: the [group](dm_copy_plan::order::CopyOrder::group) that
    /// shares it.
    pub(super) one_view: Option<TableName>,
    /// Set if the table has no snapshots, and is read under a lock instead of from the view.
    pub(super) locked: Option<LockedTable>,
    /// Set if the table is split while it is copied.
    pub(super) split: Option<LazySplit>,
    /// Set if the table is large, and its target in TiDB can be split at the bounds of its chunks.
    pub(super) regions: Option<Regions>,
    /// The table has binlog filters, or is a prerequisite of a table that has. A later view would
    /// contain the changes that the filters omit, so the view stays open until this table is
    /// copied.
    pub(super) needs_first_view: bool,
    /// The merged table has rows from before the shard was excluded.
    pub(super) has_outdated_rows: bool,
    /// The source's estimate of a row's size; 0 if it has none.
    pub(super) row_bytes: u64,
    /// A reader of this round has met a [large](LargeRows) row.
    pub(super) has_large_rows: AtomicBool,
}

impl TableCopy {
    /// How many rows an empty queue can be expected to take.
    fn n_queued_rows(&self, n_shrinks: u32) -> u64 {
        // The margin is for rows that are larger than estimated.
        let n_fitting = (TRANSACTION_BYTES * QUEUE / 4 * 3) as u64 / self.row_bytes.max(1);
        (n_fitting.min((TRANSACTION_ROWS * QUEUE) as u64) / 4_u64.pow(n_shrinks)).max(1)
    }
}

/// What all pairs of connections of a round share.
#[derive(Debug)]
pub(super) struct CopyRound {
    pub(super) target: Arc<FenceTarget>,
    pub(super) stop: Stop,
    /// The user's WHERE condition for the rows to copy.
    pub(super) filter: Option<Condition>,
    /// The position of the view that all readers have.
    pub(super) snapshot_position: SnapshotPosition,
    pub(super) tables: BTreeMap<TableName, TableCopy>,
    pub(super) duplicates: DuplicateRules,
    pub(super) statement_bytes: usize,
    /// How often the transaction limits have been quartered; at most [`MAX_SHRINKS`].
    pub(super) n_shrinks: u32,
    pub(super) scans: SharedScans,
    pub(super) large_rows: LargeRows,
    pub(super) jobs: Jobs,
    pub(super) write_limit: Arc<WriteLimit>,
    /// Cancelled when a pair has ended. The pairs above the write limit then stop waiting.
    pub(super) ending: CancellationToken,
    pub(super) ddl_guard: DdlGuard,
    /// Tables whose definition has changed since the plan.
    pub(super) changed: Mutex<BTreeSet<TableName>>,
    /// Tables that wait for a key of another shard.
    pub(super) collisions: Mutex<BTreeMap<TableName, Report>>,
    pub(super) chunk_map: Arc<Mutex<ChunkMap>>,
    pub(super) cell: StatusCell,
}

impl CopyRound {
    /// The statements that store a chunk's progress, in the transaction of its rows.
    fn put_checkpoint(&self, row: &ChunkRow) -> impl Iterator<Item = SqlWrite> {
        let locked = self.tables.get(&row.table).and_then(|table| table.locked.as_ref());
        let position = locked.and_then(|locked| locked.put_position(&self.target, &row.table));
        [checkpoint::put(&self.target, row)].into_iter().chain(position)
    }
}

/// How a pair of connections ended.
#[derive(Debug)]
pub(super) enum PairEnd {
    /// There is no further chunk.
    Done,
    /// A drain was requested, for the unit or only for this round.
    Drained,
    /// A connection to the source is lost, and the view cannot be used without it.
    ReaderLost(Error),
    /// The next round has to read the definition of a merged table again.
    TargetAltered(Error),
    /// The next round has to write smaller transactions.
    TooLarge(Error),
    /// The whole copy ends, not only the round: after an error, for example, or because another
    /// worker has taken over.
    Left(EarlyEnd),
}

/// Rows of one target transaction.
#[derive(Debug)]
struct ChunkBatch {
    statements: Vec<SqlWrite>,
    n_rows: u64,
    n_bytes: u64,
    /// The key of the last row, if it can be stored.
    last_key: Option<Vec<u8>>,
    is_last: bool,
    /// Set if its last row is large. The row counts against the limit of [`LargeRows`] until the
    /// batch is dropped.
    _admission: Option<Admission>,
}

impl ChunkBatch {
    /// The chunk's row once this batch is committed.
    fn checkpoint(&self, round: &CopyRound, job: &ChunkJob) -> ChunkRow {
        ChunkRow {
            n_rows: job.row.n_rows + self.n_rows,
            n_bytes: job.row.n_bytes + self.n_bytes,
            last_key: self.last_key.clone(),
            state: if self.is_last { ChunkState::Done } else { ChunkState::Copying },
            snapshot: Some(round.snapshot_position.location.clone()),
            server: round.snapshot_position.server.clone(),
            ..job.row.clone()
        }
    }
}

/// How the reader of a chunk ended.
enum ReadEnd {
    Complete,
    /// The writer ended first.
    WriterEnded,
    /// The round is over. The connection may be in the middle of a result set.
    Expired,
    /// A DDL may have changed the table since the view was opened.
    Changed,
    Lost(Error),
    Failed(Error),
}

/// How the writer of a chunk ended. For the variants that [`PairEnd`] has too, see there.
enum WriteEnd {
    Complete,
    /// The reader ended first.
    ReaderEnded,
    TargetAltered(Error),
    TooLarge(Error),
    Drained,
    Left(EarlyEnd),
}

/// Copies chunks until there is none left, or until something ends it.
pub(super) async fn pair(
    round: Arc<CopyRound>,
    number: u16,
    readers: Arc<Readers>,
    mut writer: Writer,
) -> (Writer, PairEnd) {
    let mut small = SmallChunks::new(&round, number);
    let mut readers = Some(readers);
    let _ending = round.ending.clone().drop_guard();
    let end = loop {
        if let Some(end) = Box::pin(small.wait_until_admitted(&mut writer)).await {
            break end;
        }
        if round.stop.is_requested() {
            break PairEnd::Drained;
        }

        let next = if readers.is_some() { round.jobs.next(&round) } else { Next::End };
        let (job, table) = match next {
            Next::Job(job, table) => (*job, table),
            Next::Split(mut job, table, split) => {
                let readers =
                    readers.as_deref().expect("invariant: a pair without readers takes no job");
                let rest = Box::pin(split.cut(&round, &mut job, readers, &mut writer)).await;
                match rest {
                    Ok(rest) => round.jobs.end_split(rest),
                    Err(end) => {
                        round.jobs.end_split(None);
                        break end;
                    }
                }

                (*job, table)
            }
            Next::End => {
                readers = None;
                break small.finish(&mut writer).await;
            }
            // This pair may hold the last chunks of the awaited table.
            Next::Wait => match small.finish(&mut writer).await {
                PairEnd::Done => {
                    tokio::time::sleep(PREREQUISITE_POLL).await;
                    continue;
                }
                end => break end,
            },
        };

        debug!(table = %job.row.table, chunk = job.row.chunk, "copying a chunk");
        match chunk_pair(&round, table, job, &mut readers, &mut writer, &mut small).await {
            None => {}
            Some(end) => break end,
        }
    };

    drop(readers);
    (writer, end)
}

/// Reads and writes one chunk concurrently. Returns `None` if the pair can continue with the next
/// chunk. Gives up `readers` when the round expires, so that a stalled target does not keep the
/// source's view open.
async fn chunk_pair<'a>(
    round: &CopyRound,
    table: &'a TableCopy,
    job: ChunkJob,
    readers: &mut Option<Arc<Readers>>,
    writer: &mut Writer,
    small: &mut SmallChunks<'a>,
) -> Option<PairEnd> {
    let name = table.copy.mapping().source();
    let (tx, rx) = mpsc::channel(QUEUE);
    let to_read = job.clone();
    let read = pin!(async move {
        let Some(pool) = readers.as_deref() else { return ReadEnd::Expired };
        let end = round
            .scans
            .read(name, tx.clone(), |tx| read_chunk(round, table, &to_read, pool, tx))
            .await;

        // The writer may still have batches to commit. If the round expires before it has finished,
        // this pair releases its share of the view, and takes no further chunk.
        if table.one_view.is_none() && matches!(end, ReadEnd::Complete | ReadEnd::Expired) {
            tokio::select! {
                () = tx.closed() => {}
                () = round.jobs.expired() => *readers = None,
            }
        }

        end
    });

    transfer(round, name, read, pin!(small.write(job, &table.copy, writer, rx))).await
}

/// Runs both halves of a chunk of table `name`. Returns `None` if the pair can continue with the
/// next chunk.
async fn transfer(
    round: &CopyRound,
    name: &TableName,
    read: impl Future<Output = ReadEnd>,
    write: impl Future<Output = WriteEnd>,
) -> Option<PairEnd> {
    let mut read = pin!(read);
    let mut write = pin!(write);
    let (read, write) = tokio::select! {
        biased;
        write = &mut write => match write {
            // The reader has sent its last batch and ends by itself.
            WriteEnd::Complete => (Some(read.await), WriteEnd::Complete),
            WriteEnd::ReaderEnded => (Some(read.await), WriteEnd::ReaderEnded),
            WriteEnd::Drained
            | WriteEnd::TargetAltered(_)
            | WriteEnd::TooLarge(_)
            | WriteEnd::Left(_) => (None, write),
        },
        read = &mut read => (Some(read), write.await),
    };

    match (write, read) {
        (WriteEnd::Left(early_end), _) => Some(PairEnd::Left(early_end)),
        (WriteEnd::TargetAltered(error), _) => Some(PairEnd::TargetAltered(error)),
        (WriteEnd::TooLarge(error), _) => Some(PairEnd::TooLarge(error)),
        (WriteEnd::Drained, _) => Some(PairEnd::Drained),
        (_, Some(ReadEnd::Expired)) => Some(PairEnd::Done),
        (_, Some(ReadEnd::Lost(error))) => Some(PairEnd::ReaderLost(error)),
        (_, Some(ReadEnd::Failed(error))) => Some(PairEnd::Left(error.into())),
        (_, Some(ReadEnd::Changed)) => {
            info!(
                table = %name,
                "the table was altered after the view was opened; it needs the next one"
            );
            round.changed.lock().insert(name.clone());
            None
        }
        (
            WriteEnd::Complete | WriteEnd::ReaderEnded,
            Some(ReadEnd::Complete | ReadEnd::WriterEnded) | None,
        ) => None,
    }
}

async fn read_chunk(
    round: &CopyRound,
    table: &TableCopy,
    job: &ChunkJob,
    readers: &Readers,
    tx: mpsc::Sender<ChunkBatch>,
) -> ReadEnd {
    let mut tx = BatchSender { tx, can_resume: false, has_sent: false };
    if let Some(locked) = &table.locked {
        match Box::pin(locked.read(round, table, readers, &mut tx)).await {
            Ok(locked_table::Read::Sent) => return ReadEnd::Complete,
            Ok(locked_table::Read::NeedsView) => {}
            Err(end) => return end,
        }
    }

    let of_partitions =
        job.row.partitions.as_deref().map(|names| Box::new(table.copy.of_partitions(names)));
    let copy = of_partitions.as_deref().unwrap_or(&table.copy);
    let mut pages =
        Pages::new(copy, &job.chunk, round.filter.as_ref(), &round.cell.throttle().copy);
    if readers.is_shared() {
        pages.shorten_to(table.n_queued_rows(round.n_shrinks));
    }

    while let Some(sql) = pages.next_select().await {
        let mut reader = match tx.borrow_reader(readers, &round.jobs).await {
            Ok(reader) => reader,
            Err(end) => return end,
        };
        let page = read_page(round, table, (&job.row, sql), &mut pages, &mut reader.conn, &mut tx);
        let read = round.cell.copy_activity().converting(Box::pin(page)).await;
        match read {
            Ok(()) => reader.give_back(),
            Err(ReadEnd::Changed) => {
                // A SELECT that has failed keeps its metadata lock.
                if let Err(error) = Box::pin(read_view::release(&mut reader.conn)).await {
                    return ReadEnd::Lost(Error::Read(error));
                }
                reader.give_back();
                return ReadEnd::Changed;
            }
            Err(ReadEnd::Expired) => {
                reader.abandon();
                return ReadEnd::Expired;
            }
            Err(end) => return end,
        }
    }

    ReadEnd::Complete
}

/// Sends the rows of one SELECT of a chunk, unless the table has changed since the view began. Then
/// releases the table's metadata lock.
async fn read_page(
    round: &CopyRound,
    table: &TableCopy,
    (chunk, sql): (&ChunkRow, Vec<u8>),
    pages: &mut Pages<'_>,
    reader: &mut Conn,
    tx: &mut BatchSender,
) -> Result<(), ReadEnd> {
    let failed = |error| ReadEnd::Failed(Error::of_row(&chunk.table, chunk.chunk, error));
    Box::pin(round.ddl_guard.lock(reader, &chunk.table, table, &round.jobs)).await?;

    let mut answer = reader.query_iter(sql).await.map_err(ReadEnd::of)?;
    let mut open = OpenBatch::default();
    let mut gate = RowGate::new(round, table);
    let last = loop {
        gate.before_row(tx).await?;
        let Some(row) = answer.next().await.map_err(ReadEnd::of)? else {
            break open.finish(None, true);
        };

        let values = values(&row);
        open.admission = gate.admit(&values, tx).await?;
        let before = open.n_bytes;
        open.add(&values, table, round.statement_bytes).map_err(failed)?;

        // The target has this key, or may have it, and its row is overwritten.
        if chunk.is_replicated || table.has_outdated_rows {
            open.delete_first(&values, &table.copy).map_err(failed)?;
        }

        let next = pages.count(&values, open.n_bytes - before).await.map_err(failed)?;
        if next != AfterRow::Continue || open.is_full(round.n_shrinks) {
            let key = pages.key_of(&values).map_err(failed)?;

            // A later round can resume after this batch only if its last key is stored. So no key
            // is stored for a table that needs one view, and without a key the reader continues
            // even if the round has expired.
            let key = if table.one_view.is_none() { key } else { None };
            let key = key.map(|key| key.encode()).filter(|key| key.len() <= MAX_KEY_BYTES);
            let is_expired = key.is_some() && round.jobs.is_expired();
            let batch = std::mem::take(&mut open).finish(key, false);

            // The page's last batch is sent below, after the metadata lock is released.
            if next == AfterRow::EndPage && !is_expired {
                break batch;
            }

            tx.send(batch, &round.jobs).await?;
            if is_expired {
                return Err(ReadEnd::Expired);
            }
        }
    };

    drop(gate);
    answer.drop_result().await.map_err(ReadEnd::of)?;
    if last.is_last {
        round.ddl_guard.confirm_chunk(reader, &chunk.table, &table.identity).await?;
    }

    // The last batch is sent even if the release fails. A proxy or a watchdog may have closed the
    // connection while the last rows were in socket buffers, and those rows are valid.
    let released = read_view::release(reader).await.map_err(ReadEnd::of);
    tx.send(last, &round.jobs).await?;
    released
}

/// The reader's end of a chunk's queue.
struct BatchSender {
    tx: mpsc::Sender<ChunkBatch>,
    /// The next round could continue after the last batch that was sent.
    can_resume: bool,
    has_sent: bool,
}

impl BatchSender {
    /// Waits for a connection for the next page. If other pairs need it too, the queue must first
    /// have room for the whole page, or the connection would wait for this pair's writer.
    async fn borrow_reader<'a>(
        &self,
        readers: &'a Readers,
        jobs: &Jobs,
    ) -> Result<Lease<'a>, ReadEnd> {
        let lease = async {
            if readers.is_shared() && self.tx.reserve_many(self.tx.max_capacity()).await.is_err() {
                return Err(ReadEnd::WriterEnded);
            }
            readers.lend().await.ok_or(ReadEnd::Expired)
        };
        tokio::select! {
            biased;
            () = jobs.expired(), if self.can_resume => Err(ReadEnd::Expired),
            lease = lease => lease,
        }
    }

    /// Queues a batch for the writer. If the round expires while the queue is full, the batch is
    /// discarded, provided that the next round can resume after the previous batch.
    async fn send(&mut self, batch: ChunkBatch, jobs: &Jobs) -> Result<(), ReadEnd> {
        self.has_sent = true;
        let can_resume = std::mem::replace(&mut self.can_resume, batch.last_key.is_some());
        tokio::select! {
            biased;
            sent = self.tx.send(batch) => sent.map_err(|_| ReadEnd::WriterEnded),
            () = jobs.expired(), if can_resume => Err(ReadEnd::Expired),
        }
    }
}

impl ReadEnd {
    fn of(error: mysql_async::Error) -> Self {
        match error_number::number(&error) {
            Some(number) if error_number::is_table_changed(number) => Self::Changed,
            Some(number) if error_number::ends_connection(number) => Self::Lost(Error::Read(error)),
            // Replication reads the DISCARD TABLESPACE before the next round, and suspends the
            // table.
            Some(error_number::TABLESPACE_DISCARDED) => Self::Lost(Error::Read(error)),
            Some(_) => Self::Failed(Error::Read(error)),
            None => Self::Lost(Error::Read(error)),
        }
    }
}

/// A batch that is being filled.
#[derive(Default)]
pub(super) struct OpenBatch {
    /// The beginning and the WHERE condition of a DELETE for the keys of the open statement, if it
    /// overwrites rows.
    delete: Option<(String, Vec<u8>)>,
    statements: Vec<SqlWrite>,
    /// The statement to which rows are added; empty when there is none.
    sql: Vec<u8>,
    n_rows_of_statement: usize,
    n_rows: usize,
    pub(super) n_bytes: usize,
    admission: Option<Admission>,
}

impl OpenBatch {
    pub(super) fn add(
        &mut self,
        values: &[Option<&[u8]>],
        table: &TableCopy,
        statement_bytes: usize,
    ) -> Result<(), dm_copy_plan::Error> {
        // Literals are longer than values, mostly by their quotes. That is exact enough, because
        // this limit is far below the server's.
        let n_expected: usize = values.iter().flatten().map(|value| value.len() + 3).sum();
        if self.n_rows_of_statement >= sqlgen::MAX_ROWS
            || (self.n_rows_of_statement > 0 && self.sql.len() + n_expected > statement_bytes)
        {
            self.close_statement();
        }

        let before = self.sql.len();
        if self.n_rows_of_statement == 0 {
            self.sql = table.copy.insert(Verb::Insert);

            // A buffer that grows is copied, so a large row gets room for all its escapes at once.
            let n_escaped = 2 * n_expected + 16 * values.len();
            self.sql.reserve(statement_bytes.min(n_expected * sqlgen::MAX_ROWS).max(n_escaped));
        } else {
            self.sql.push(b',');
        }

        table.copy.row(values, &mut self.sql)?;
        self.n_rows_of_statement += 1;
        self.n_rows += 1;
        self.n_bytes += self.sql.len() - before;

        Ok(())
    }

    pub(super) fn is_full(&self, n_shrinks: u32) -> bool {
        let divisor = 4_usize.pow(n_shrinks);
        self.admission.is_some()
            || self.n_rows >= TRANSACTION_ROWS / divisor
            || self.n_bytes >= TRANSACTION_BYTES / divisor
    }

    fn close_statement(&mut self) {
        if std::mem::take(&mut self.n_rows_of_statement) > 0 {
            self.statements.push(SqlWrite::new(std::mem::take(&mut self.sql)));
            if let Some((head, condition)) = self.delete.take() {
                self.statements.insert(0, SqlWrite::new([head.into_bytes(), condition].concat()));
            }
        }
    }

    /// Deletes the target's row with the key of the row that was just added. REPLACE could delete
    /// another shard's row through a second unique key (exactly-once.md rule 12).
    fn delete_first(
        &mut self,
        values: &[Option<&[u8]>],
        copy: &Copy,
    ) -> Result<(), dm_copy_plan::Error> {
        let new = || (format!("DELETE FROM {} WHERE ", copy.mapping().target()), Vec::new());
        copy.add_to_condition(values, &mut self.delete.get_or_insert_with(new).1)
    }

    fn finish(mut self, last_key: Option<Vec<u8>>, is_last: bool) -> ChunkBatch {
        self.close_statement();
        ChunkBatch {
            statements: self.statements,
            n_rows: self.n_rows as u64,
            n_bytes: self.n_bytes as u64,
            last_key,
            is_last,
            _admission: self.admission,
        }
    }
}

/// Commits each batch of a chunk: `first`, and then those of `rx`.
async fn write_chunk(
    round: &CopyRound,
    pair: u16,
    mut job: ChunkJob,
    copy: &Copy,
    writer: &mut Writer,
    mut first: Option<ChunkBatch>,
    mut rx: mpsc::Receiver<ChunkBatch>,
) -> WriteEnd {
    let stop = async {
        round.stop.requested().await;
        if copy.key().is_none()
            || round.tables.get(copy.mapping().source()).is_some_and(|it| it.one_view.is_some())
        {
            tokio::select! {
                () = round.stop.kill.cancelled() => {}
                () = tokio::time::sleep(ONE_VIEW_GRACE) => {}
            }
        }
    };

    let mut stop = pin!(stop);
    let mut fallback = None;

    // Set once a batch has met a key that another shard holds. A later round copies the rest.
    let mut is_postponed = false;
    loop {
        let batch = tokio::select! {
            biased;
            () = &mut stop => return WriteEnd::Drained,
            Some(batch) = async { first.take() } => Some(batch),
            batch = rx.recv() => batch,
            () = tokio::time::sleep(Applier::PING_INTERVAL) => {
                writer.ping().await;
                continue;
            }
        };

        let Some(mut batch) = batch else { return WriteEnd::ReaderEnded };

        // The batches of a postponed chunk are discarded. Its reader still reads to the end,
        // because an interrupted SELECT would close a connection that the other tables need.
        match (is_postponed, batch.is_last) {
            (true, true) => return WriteEnd::Complete,
            (true, false) => continue,
            (false, _) => {}
        }

        let _writing = round.cell.copy_activity().begin(Activity::Writing);
        let mut write_permit = pin!(round.write_limit.write_permit(pair));
        let write_permit = loop {
            tokio::select! {
                biased;
                write_permit = &mut write_permit => break write_permit,
                () = &mut stop => return WriteEnd::Drained,
                () = tokio::time::sleep(Applier::PING_INTERVAL) => writer.ping().await,
            }
        };

        let mut row = batch.checkpoint(round, &job);
        dm_subtask::fail_point::pass(if batch.is_last { "chunk-checkpoint" } else { "chunk" });

        let written =
            write_batch(round, copy, &job, &mut row, &mut batch.statements, &mut fallback, writer);
        if let Err(refusal) = Box::pin(written).await {
            return WriteEnd::Left(match refusal {
                WriteRefusal::EarlyEnd(EarlyEnd::End(UnitEnd::Drained)) => {
                    return WriteEnd::Drained;
                }
                WriteRefusal::EarlyEnd(early_end) => early_end,
                WriteRefusal::Data { number, message }
                    if error_number::is_duplicate_key(number) =>
                {
                    let target = copy.mapping().target().clone();
                    let error = Error::Collision { table: row.table.clone(), target, message };
                    let report = refused(round, copy, &batch.statements, writer, error).await;
                    info!(reason = report.message, "the table waits for a later round");
                    round.collisions.lock().insert(row.table, report);

                    if batch.is_last {
                        return WriteEnd::Complete;
                    }
                    is_postponed = true;
                    continue;
                }
                WriteRefusal::Data { number, message } => {
                    let error =
                        Error::Refused { table: row.table, chunk: row.chunk, number, message };

                    // Another source has added a NOT NULL column. The next round fills it with its
                    // implicit default.
                    if number == ER_NO_DEFAULT_FOR_FIELD && copy.mapping().is_shard() {
                        return WriteEnd::TargetAltered(error);
                    }

                    if error_number::is_too_large(number)
                        && batch.n_rows > 1
                        && round.n_shrinks < MAX_SHRINKS
                    {
                        return WriteEnd::TooLarge(error);
                    }

                    refused(round, copy, &batch.statements, writer, error).await.into()
                }
            });
        }

        write_permit.committed(batch.n_rows);
        dm_subtask::fail_point::pass(if batch.is_last {
            "chunk-checkpoint-done"
        } else {
            "chunk-done"
        });

        {
            let mut chunk_map = round.chunk_map.lock();
            job.split_from.take().into_iter().for_each(|split| chunk_map.put(split));
            chunk_map.put(row.clone());
        }

        job.row = row;
        if batch.is_last {
            return WriteEnd::Complete;
        }
    }
}

/// Commits the INSERT statements of a batch with the chunk checkpoint `row`, to which it adds the
/// batch's duplicates. `fallback` keeps the result of [`DuplicateRules::verb`] for the rest of the
/// chunk. A duplicate key is returned as [`WriteRefusal::Data`] only if the table waits for it.
async fn write_batch(
    round: &CopyRound,
    copy: &Copy,
    job: &ChunkJob,
    row: &mut ChunkRow,
    statements: &mut Vec<SqlWrite>,
    fallback: &mut Option<Verb>,
    writer: &mut Writer,
) -> Result<(), WriteRefusal> {
    // A job that resumes a partially copied chunk is a new chunk for the remaining keys.
    // `split_from` is the checkpoint of the old part, and commits with the first batch.
    let checkpoints = |row: &ChunkRow| -> Vec<SqlWrite> {
        job.split_from.iter().chain([row]).flat_map(|row| round.put_checkpoint(row)).collect()
    };
    let n_inserts = statements.len();
    statements.extend(checkpoints(row));

    let form = round.tables.get(&row.table).and_then(|table| table.insert_form.as_ref());
    let message = match writer.write_inserts(statements, form).await {
        Err(WriteRefusal::Data { number, message })
            if error_number::is_duplicate_key(number) && !round.duplicates.waits(&row.table) =>
        {
            message
        }
        written => return written.map(drop),
    };

    // A duplicate key. The rules choose REPLACE or INSERT IGNORE for a second attempt, or report a
    // `Collision` if the copy must stop instead.
    let verb = match *fallback {
        Some(verb) => Ok(verb),
        None => tokio::select! {
            biased;
            verb = round.duplicates.verb(copy, &job.chunk, message) => verb,
            () = round.stop.requested() => {
                return Err(WriteRefusal::EarlyEnd(EarlyEnd::End(UnitEnd::Drained)));
            }
        },
    };

    let verb = match verb {
        Ok(verb) => *fallback.insert(verb),
        Err(error @ Error::Collision { .. }) => {
            // Otherwise the next run would take the other row for an outdated one from an earlier
            // snapshot position.
            writer.write(&checkpoints(&ChunkRow { has_collided: true, ..job.row.clone() })).await?;
            return Err(WriteRefusal::EarlyEnd(
                refused(round, copy, statements, writer, error).await.into(),
            ));
        }
        Err(error) => return Err(WriteRefusal::EarlyEnd(error.into())),
    };

    statements.truncate(n_inserts);
    let mapping = copy.mapping();

    // Two different keys of the source may be equal in the target's collation, and REPLACE would
    // lose one of the rows. DELETEs take its place, so that the INSERT still fails for such keys.
    if mapping.may_merge_keys() {
        let deletes = refused_insert::make_room(mapping, statements);
        statements.splice(..0, deletes);
    } else {
        statements.iter_mut().for_each(|statement| copy.change_verb(&mut statement.sql, verb));
    }

    // The checkpoints that are appended next do not count as affected rows.
    let n_writes = statements.len();

    // The number of duplicates is only known from the target's response, which may be lost. But
    // there is at least one, so that one is committed with the rows.
    row.n_duplicates += 1;
    statements.extend(checkpoints(row));

    let affected = match writer.write(statements).await {
        Err(WriteRefusal::Data { number, message }) if error_number::is_duplicate_key(number) => {
            let error = Error::Collision {
                table: mapping.source().clone(),
                target: mapping.target().clone(),
                message,
            };
            return Err(WriteRefusal::EarlyEnd(
                refused(round, copy, statements, writer, error).await.into(),
            ));
        }
        written => written?,
    };

    // The affected rows differ from the rows sent by the number of duplicates: REPLACE also counts
    // each row that it deletes, and INSERT IGNORE does not count a row that it skips.
    let n_sent = row.n_rows - job.row.n_rows;
    let n_duplicates =
        affected.get(..n_writes).map_or(0, |counts| counts.iter().sum::<u64>().abs_diff(n_sent));
    if n_duplicates > 1 {
        row.n_duplicates += n_duplicates - 1;
        writer.write(&[checkpoint::put(&round.target, row)]).await?;
    }

    Ok(())
}

/// Reports `error`, and keeps the row of `statements` that caused it for `show-refused-row`.
async fn refused(
    round: &CopyRound,
    copy: &Copy,
    statements: &[SqlWrite],
    writer: &mut Writer,
    error: Error,
) -> Report {
    let mut report = Report::of(&error, error.retry());
    if matches!(error, Error::Collision { .. }) {
        report.workaround = copy.mapping().with_collation_hint(&report.workaround);
    }

    if let Some(row) = refused_insert::find(writer, copy.mapping(), statements).await {
        let task = &round.target.subtask.task;
        report.workaround = refused_insert::with_hint(&report.workaround, task);
        if let Error::Refused { number, .. } = error {
            let mapping = copy.mapping();
            report =
                invalid_text::report(mapping, &row, number, Origin::Copy, task).unwrap_or(report);
        }
        round.cell.refused_rows().record(row);
    }

    report
}
