//! Copies the source's tables into the target, in rounds (exactly-once.md rules 11 to 14, ADR 84).
//!
//! The progress of a chunk commits with its rows in `dm_snapshot_chunk`, so any worker can
//! continue. [`Copier::begin`] runs the first round. Before each later [`Round`], replication
//! applies the binlog up to exactly that round's view. `table copy` and added tables use the same
//! rounds.
//!
//! A task that reads no binlog keeps its first view for as long as it can. A round that has begun a
//! table that needs one view lasts until the table is finished.
//!
//! The entry points return a `BoxFuture`, so that their code is compiled once, here, and not in
//! each crate that awaits them.
//!
//! Read in this order: `view`, `plan`, `round`, `copy`, `first_round`. dm-copy-plan has the rules.

#![allow(clippy::result_large_err, reason = "an error comes once in a run")]

mod copy;
pub mod dump;
pub mod error;
mod first_round;
mod identity;
mod indexes;
mod load;
mod options;
mod own_rows;
mod pages;
mod plan;
mod planned_table;
mod progress;
mod round;
mod source;
mod target;
mod view;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::AtomicU32},
    time::{Duration, Instant},
};

use dm_config::task::TaskMode;
use dm_copy_plan::{chunk_map::ChunkMap, order::CopyOrder, position::SnapshotPosition};
use dm_fence::ProgressRow;
use dm_model::{
    TableName,
    error::{Report, Retry},
};
use dm_mysql::{Purpose, Reader, batch};
use dm_store::fence::{
    SqlWrite, chunk,
    copy_incident::{self, Incidents},
    outcome::OWNERSHIP_ENDED,
    table_def,
};
use dm_subtask::{
    end::{EarlyEnd, Stop, UnitEnd},
    ownership::Ownership,
    status::{LoadView, StatusCell, UnitView},
    target::writer::{WriteRefusal, Writer},
};
use mysql_async::Conn;
use parking_lot::{Mutex, MutexGuard};
use tokio::task::JoinSet;

use self::{
    copy::WriteLimit, error::Error, options::CopyOptions, planned_table::PlannedTable,
    progress::CopyMeter,
};
pub use self::{indexes::PendingIndexes, view::View};

/// How many rounds in a row may fail before the subtask pauses.
pub const MAX_FAILED_ROUNDS: u32 = 8;
/// The number of progress rows that a later round is given, and that of the index builders.
pub const N_WRITERS: u16 = 8;
const REPORT_EVERY: Duration = Duration::from_millis(500);
/// A report visits every table. With thousands of them, reports are rarer, so that their share of
/// the CPU stays the same.
const REPORT_PAUSE_PER_TABLE: Duration = Duration::from_micros(300);

/// What the rounds of one ownership share. Dropping it stops the status reports, and leaves index
/// builds running in the target, where the next owner finds them.
#[derive(Debug)]
pub struct Copier {
    /// Lets `task-mode: full` use rounds. The caller must have checked that the binlog has no gaps.
    pub may_use_binlog: bool,
    chunk_map: Arc<Mutex<ChunkMap>>,
    estimated: Arc<Mutex<Estimated>>,
    indexes: Arc<PendingIndexes>,
    /// The error that ended the last round.
    interruption: Mutex<Option<String>>,
    key_waits: Mutex<BTreeMap<TableName, KeyWait>>,
    /// How often the target has refused a transaction as too large. Later rounds then write smaller
    /// ones.
    n_shrinks: AtomicU32,
    write_limit: Arc<WriteLimit>,
    builders: Mutex<JoinSet<()>>,
    reporter: Mutex<JoinSet<()>>,
    cell: StatusCell,
}

/// A table whose copy has stopped at a key that another shard holds. Each round tries again.
#[derive(Debug, Clone)]
pub struct KeyWait {
    pub report: Report,
    pub since: Instant,
    /// The table's copied rows. The wait is over when their number changes.
    n_written: u64,
}

/// Which copy a round belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RoundKind {
    /// The full copy before replication has begun. Its plan also stores the table definitions.
    First,
    /// The rest of the full copy.
    Later,
    /// `table copy` or an added table. The caller empties the target, and every duplicate key is an
    /// error.
    TableCopy,
    /// Replaces the rows of a table by key, all from one view.
    Repair,
}

/// One round of a copy.
#[derive(Debug)]
pub struct Round<'a> {
    copier: &'a Copier,
    ownership: &'a Ownership,
    stop: &'a Stop,
    kind: RoundKind,
    /// Whether replication keeps the copied rows current, so that a round may end before the copy
    /// does.
    follows_binlog: bool,
    options: CopyOptions,
    /// The stored definitions of the planned tables.
    known: BTreeMap<TableName, PlannedTable>,
    /// The tables whose targets had rows before the full copy.
    prefilled: BTreeSet<TableName>,
    /// Unfinished tables that replication has dropped or renamed, or that have left the task.
    dropped: BTreeSet<TableName>,
    /// Tables for which replication could not determine whether a row is covered, because the
    /// definition that it tracks from the binlog has no usable chunk key, or another one than the
    /// source. They need one view.
    untracked: BTreeSet<TableName>,
    order: CopyOrder,
    /// Stored events that affect how a table is copied, such as a restart by a cascade.
    incidents: Incidents,
    /// Tables that have changed in the source while they were read.
    changed: BTreeSet<TableName>,
    /// The round has left out shards that do not fit their merged tables.
    has_misfits: bool,
    /// The progress row of each applier, as last read or written by this worker.
    rows: Vec<ProgressRow>,
    /// An applier's progress row in the target may be newer than `rows`.
    may_be_stale: bool,
}

/// The server's estimates of what there is to copy, and the position of the view.
#[derive(Debug, Clone, Default)]
struct Estimated {
    /// Rows and bytes.
    tables: BTreeMap<TableName, (u64, u64)>,
    view: SnapshotPosition,
}

impl Copier {
    pub fn new(ownership: &Ownership) -> Self {
        Self {
            may_use_binlog: false,
            chunk_map: Arc::default(),
            estimated: Arc::default(),
            indexes: Arc::new(PendingIndexes::new(ownership)),
            interruption: Mutex::default(),
            key_waits: Mutex::default(),
            n_shrinks: AtomicU32::new(0),
            write_limit: Arc::new(WriteLimit::new(options::n_writers(&ownership.config))),
            builders: Mutex::default(),
            reporter: Mutex::default(),
            cell: ownership.context.cell.clone(),
        }
    }

    pub fn indexes(&self) -> &PendingIndexes {
        &self.indexes
    }

    /// Whether the table was finished as of the last round. A new copy of it may have been prepared
    /// since.
    pub fn was_finished(&self, table: &TableName) -> bool {
        self.chunk_map.lock().is_done(table)
    }

    /// The copied rows of a table as of the last round, and the source's estimate of all its rows.
    pub fn rows_of(&self, table: &TableName) -> (u64, u64) {
        let n_copied = self.chunk_map.lock().n_written(table);
        (
            n_copied,
            self.estimated.lock().tables.get(table).map_or(0, |(n_rows, _)| *n_rows).max(n_copied),
        )
    }

    /// The tables that have not advanced since they have met a key of another shard.
    pub fn key_waits(&self) -> BTreeMap<TableName, KeyWait> {
        let chunk_map = self.chunk_map.lock();
        let mut waits = self.key_waits.lock();
        waits.retain(|table, wait| {
            !chunk_map.is_done(table) && chunk_map.n_written(table) == wait.n_written
        });

        waits.clone()
    }

    /// Ends the table's wait for a key, because its copy begins anew.
    pub fn forget_key_wait(&self, table: &TableName) {
        self.key_waits.lock().remove(table);
    }

    fn note_collisions(&self, collisions: BTreeMap<TableName, Report>) {
        let earlier = self.key_waits();
        for (table, report) in collisions {
            let since = earlier.get(&table).map_or_else(Instant::now, |wait| wait.since);
            let n_written = self.chunk_map.lock().n_written(&table);
            self.key_waits.lock().insert(table, KeyWait { report, since, n_written });
        }
    }

    /// Stops reporting the progress of the full copy, and publishes its final counts.
    pub async fn end_reports(&self) {
        let mut reporter = std::mem::take(&mut *self.reporter.lock());
        reporter.shutdown().await;
        let location = self.estimated.lock().view.location.clone();
        let load = CopyMeter::default().view(
            0,
            &self.chunk_map.lock().counts(),
            &BTreeMap::new(),
            location,
        );
        show(&self.cell, load);
    }

    fn begin_reports(&self) {
        let chunk_map = Arc::clone(&self.chunk_map);
        let estimated = Arc::clone(&self.estimated);
        let cell = self.cell.clone();
        self.reporter.lock().spawn(async move {
            let begin = Instant::now();
            let mut meter = CopyMeter::default();
            loop {
                let now_ms = dm_subtask::log_field::millis(begin.elapsed());
                let counts = chunk_map.lock().counts();
                show_duplicates(&cell, &chunk_map);

                let known = estimated.lock().clone();
                show(&cell, meter.view(now_ms, &counts, &known.tables, known.view.location));
                tokio::time::sleep(
                    REPORT_EVERY.max(REPORT_PAUSE_PER_TABLE.mul_f64(counts.n_tables as f64)),
                )
                .await;
            }
        });
    }
}

impl<'a> Round<'a> {
    /// No other round of `copier` may be running.
    ///
    /// # Errors
    /// The task has a dump option that cannot be honoured.
    pub fn new(
        copier: &'a Copier,
        ownership: &'a Ownership,
        stop: &'a Stop,
        kind: RoundKind,
    ) -> Result<Self, EarlyEnd> {
        Ok(Self {
            copier,
            ownership,
            stop,
            kind,
            follows_binlog: match kind {
                RoundKind::First => ownership.config.mode == TaskMode::All,
                RoundKind::Later | RoundKind::TableCopy => true,
                RoundKind::Repair => false,
            },
            options: CopyOptions::of(&ownership.config)?,
            known: BTreeMap::new(),
            prefilled: BTreeSet::new(),
            dropped: BTreeSet::new(),
            untracked: BTreeSet::new(),
            order: CopyOrder::default(),
            incidents: Incidents::new(),
            changed: BTreeSet::new(),
            has_misfits: false,
            rows: Vec::new(),
            may_be_stale: false,
        })
    }

    /// Loads the chunks, the incidents, and the newest stored definition of each table that has
    /// chunks.
    async fn load_stored(&mut self, conn: &mut impl Reader) -> Result<(), Error> {
        let target = &self.ownership.target;
        let (chunks, table_defs, incidents) = batch!(conn =>
            chunk::load(conn, target),
            table_def::load(conn, target),
            copy_incident::load(conn, target),
        )?;

        let chunk_map = ChunkMap::new(chunks);
        let mut newest = BTreeMap::new();
        for row in table_defs {
            self.prefilled.extend(
                row.copied.as_ref().filter(|it| !it.target_was_empty).map(|_| row.table.clone()),
            );
            newest.insert(row.table.clone(), row);
        }

        for row in chunk_map
            .tables()
            .filter_map(|it| newest.get(it))
            .filter(|it| it.create_sql.starts_with("CREATE"))
        {
            self.known.insert(row.table.clone(), PlannedTable::read(row, &self.prefilled)?);
        }

        let is_dropped = |table: &&TableName| {
            !self.ownership.rules.block_allow.allows_table(table)
                || newest.get(table).is_none_or(|row| row.existence.is_over())
        };
        self.dropped = chunk_map.unfinished().filter(is_dropped).cloned().collect();

        if !chunk_map.is_empty() {
            self.incidents = incidents;
        }

        *self.chunk_map() = chunk_map;
        self.show_incidents();

        Ok(())
    }

    fn chunk_map(&self) -> MutexGuard<'a, ChunkMap> {
        self.copier.chunk_map.lock()
    }

    /// The planned source tables by their target table.
    fn shards_by_target(&self) -> Result<BTreeMap<TableName, Vec<TableName>>, Error> {
        let source_id = self.ownership.context.id.source.as_str();
        let mut shards: BTreeMap<TableName, Vec<TableName>> = BTreeMap::new();
        for table in self.chunk_map().tables() {
            let routed = self.ownership.rules.router.route_table(table, source_id)?;
            shards.entry(routed.table).or_default().push(table.clone());
        }

        Ok(shards)
    }

    /// An applier for the progress row with this index. Pass it to
    /// [`close_writer`](Self::close_writer) afterwards.
    fn writer(&self, index: usize) -> Result<Writer, EarlyEnd> {
        let Some(row) = self.rows.get(index).cloned() else {
            let report =
                Report::new(OWNERSHIP_ENDED, Retry::Backoff, "the subtask has no progress row");
            return Err(EarlyEnd::TakeOverAgain(report));
        };
        Ok(self.ownership.writer(row))
    }

    /// Commits one transaction.
    async fn write(&mut self, statements: &[SqlWrite]) -> Result<(), EarlyEnd> {
        let mut writer = self.writer(0)?;
        let written = writer.write(statements).await;
        self.close_writer(writer).await;
        written.map(drop).map_err(WriteRefusal::into_early_end)
    }

    async fn unless_stopped<T>(&self, work: impl Future<Output = T>) -> Result<T, EarlyEnd> {
        tokio::select! {
            biased;
            () = self.stop.requested() => Err(EarlyEnd::End(UnitEnd::Drained)),
            result = work => Ok(result),
        }
    }

    /// Closes an applier, and keeps its progress row, from which the next applier with that row
    /// continues.
    async fn close_writer(&mut self, writer: Writer) {
        self.may_be_stale |= writer.may_be_stale();
        let row = writer.close().await;
        if let Some(ours) = self
            .rows
            .iter_mut()
            .find(|ours| (ours.stream, ours.applier) == (row.stream, row.applier))
        {
            *ours = row;
        }
    }

    /// A connection that reads the target's definitions and creates tables.
    async fn target_conn(&self) -> Result<Conn, Error> {
        Ok(self.ownership.target.connector().for_purpose(Purpose::TargetWrite).connect().await?)
    }
}

/// Publishes how many rows were replaced or ignored because of duplicate keys.
fn show_duplicates(cell: &StatusCell, chunk_map: &Mutex<ChunkMap>) {
    let duplicates = chunk_map.lock().duplicates();
    cell.update(|view| view.duplicate_rows = duplicates);
}

fn show(cell: &StatusCell, load: LoadView) {
    cell.update(|view| {
        if view.replication().is_none() {
            view.progress.location.clone_from(&load.location);
        }

        view.progress.chunks_done = load.chunks_done;
        view.progress.chunks_total = load.chunks_total;

        // `PendingIndexes` publishes this part.
        let indexes = view.load().map(|old| old.indexes.clone()).unwrap_or_default();
        view.unit_view =
            UnitView::Load(LoadView { indexes, profile: cell.copy_activity().profile(), ..load });
    });
}
