//! The full copy: copies the source's tables into the target from a consistent read view (exactly-once.md).
//!
//! The progress of chunks commits with their rows in `dm_snapshot_chunk`, so that another worker can continue. Each
//! round copies the rest with one view. Replication starts at the oldest snapshot position, which is stored in the
//! progress rows, and overlap filters drop the changes that later views already included.
//!
//! Read in this order: [`options`], [`snapshot`], [`source`] and [`target`], [`plan`], [`copy`], [`round`]. The rules
//! about chunks, SQL generation and skipped changes are in dm-copy-plan.
//!
//! `resume.location`, which the takeover reads from the progress rows, is empty until the copy has completed.
//! `has_sync()` means that replication follows the copy.

#![allow(clippy::result_large_err, reason = "an error comes once in a run")]

mod copy;
mod dm_load;
pub mod dump;
pub mod error;
mod identity;
mod indexes;
mod load;
mod options;
mod pages;
mod plan;
mod planned_table;
mod progress;
mod round;
mod single_tables;
mod snapshot;
mod source;
mod target;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use dm_copy_plan::{
    ledger::{CorruptPlan, Ledger},
    overlap_filter,
    snapshot_positions::{self, CopiedChunks},
    table_filter::TableFilter,
    timeline::{ChangePosition, Rank, SnapshotPosition, Timeline},
};
use dm_fence::{Progress, ProgressRow};
use dm_model::{
    Stage, TableName, UnitKind,
    error::{Chain, Report, Retry},
};
use dm_mysql::Purpose;
use dm_store::fence::{chunk, outcome::OWNERSHIP_ENDED, table_def, table_stream, task_fact};
use dm_subtask::{
    config::checks_foreign_keys,
    end::{EarlyEnd, Failure, Stop, UnitEnd},
    ownership::{FullCopy, Ownership},
    status::{LoadView, UnitView},
    target::writer::{WriteRefusal, Writer},
};
use mysql_async::Conn;
use tokio::task::JoinSet;
use tracing::{info, warn};

pub use self::single_tables::SingleTables;
use self::{
    copy::locked,
    error::Error,
    indexes::{IndexBuilders, PendingIndexes},
    options::CopyOptions,
    planned_table::PlannedTable,
    progress::CopyMeter,
    round::RoundEnd,
};

/// How many views are opened in one run before the subtask pauses.
const MAX_ROUNDS: u32 = 8;
const PAUSE_BETWEEN_ROUNDS: Duration = Duration::from_secs(1);
const REPORT_EVERY: Duration = Duration::from_millis(500);
/// A report visits every table. With thousands of them, reports are rarer, so that their share of the CPU stays the same.
const REPORT_PAUSE_PER_TABLE: Duration = Duration::from_micros(300);

/// Copies what is not yet in the target, and returns at once when there is nothing. Afterwards the ownership has the
/// [`FullCopy`] and the present progress rows.
///
/// On a graceful stop, it finishes the transactions in flight and returns `UnitEnd::Drained`; the next run continues.
/// When it is killed, it drops its connections, and what they had not committed is not in the target.
pub async fn run(ownership: &mut Ownership, stop: &Stop) -> Result<(), EarlyEnd> {
    let (copy, rows) = tokio::select! {
        biased;
        () = stop.kill.cancelled() => return Err(EarlyEnd::End(UnitEnd::Drained)),
        copy = SnapshotRun::new(ownership, stop)?.run() => copy?,
    };
    ownership.know_rows(&rows);
    ownership.copy = Some(copy);
    Ok(())
}

/// A running copy.
struct SnapshotRun<'a> {
    ownership: &'a Ownership,
    stop: &'a Stop,
    options: CopyOptions,
    ledger: Arc<Mutex<Ledger>>,
    estimated: Arc<Mutex<Estimated>>,
    /// The definitions of the planned tables.
    known: BTreeMap<TableName, PlannedTable>,
    /// Tables that have changed in the source while they were read.
    changed: BTreeSet<TableName>,
    /// The error that ended the last round.
    interruption: Option<String>,
    /// How often the target has refused a transaction as too large. Later rounds then write smaller ones.
    n_shrinks: u32,
    /// The progress row of each applier, as last read or written by this worker.
    rows: Vec<ProgressRow>,
    /// An applier's progress row in the target may be newer than `rows`, so a new takeover must read it.
    is_doubtful: bool,
    /// Replication has left the copy behind, and its snapshot positions must be ignored. Either replication was
    /// restarted at another position (`--start-time`, for example), where the binlog may have a different history, or
    /// it has passed them all.
    is_left: bool,
    /// Some tables are detached. They catch up later from their own positions, which may still be before the snapshot
    /// positions.
    has_detached_tables: bool,
    indexes: Arc<PendingIndexes>,
    builders: IndexBuilders,
}

/// The server's estimates of what there is to copy, and the position of the view.
#[derive(Debug, Clone, Default)]
struct Estimated {
    /// Rows and bytes.
    tables: BTreeMap<TableName, (u64, u64)>,
    view: SnapshotPosition,
}

impl<'a> SnapshotRun<'a> {
    fn new(ownership: &'a Ownership, stop: &'a Stop) -> Result<Self, EarlyEnd> {
        let options = CopyOptions::of(&ownership.config)?;
        if !options.ignored.is_empty() {
            warn!(
                options = options.ignored.join(" "),
                "extra-args that only concern files are ignored: the copy writes none"
            );
        }
        Ok(Self {
            ownership,
            stop,
            options,
            ledger: Arc::default(),
            estimated: Arc::default(),
            known: BTreeMap::new(),
            changed: BTreeSet::new(),
            interruption: None,
            n_shrinks: 0,
            rows: ownership.takeover.taken.rows.clone(),
            is_doubtful: false,
            is_left: false,
            has_detached_tables: false,
            indexes: Arc::new(PendingIndexes::new(ownership)),
            builders: IndexBuilders::default(),
        })
    }

    /// Copies the rows and builds the indexes. Also returns the progress rows as they are in the target now.
    async fn run(mut self) -> Result<(FullCopy, Vec<ProgressRow>), EarlyEnd> {
        if !self.is_replicating() {
            self.ownership.context.cell.announce(|view| {
                view.stage = Stage::Running;
                view.unit = Some(UnitKind::Load);
                view.unit_view = UnitView::Load(LoadView::default());
            });
        }
        self.load_stored().await?;
        if self.ownership.takeover.taken.resume.location.is_empty() {
            if self.ownership.config.mode.reads_dump() {
                Box::pin(load::plan::ensure(&mut self)).await?;
            }
            let mut reporter = JoinSet::new();
            reporter.spawn(self.report());
            if !self.has_all_rows() {
                self.copy_rows().await?;
            }
            self.build_indexes().await?;
        }
        self.finish().await
    }

    /// Runs rounds until all chunks are copied.
    async fn copy_rows(&mut self) -> Result<(), EarlyEnd> {
        for n_rounds in 1.. {
            let reads_dump = self.ownership.config.mode.reads_dump();
            self.ownership.context.cell.copy_activity().set_reads_dump(reads_dump);
            let ended = if reads_dump { Box::pin(load::round(self)).await } else { self.round().await };
            self.show_duplicates();
            match ended? {
                RoundEnd::Complete => break,
                RoundEnd::Again(error) => {
                    if n_rounds >= MAX_ROUNDS {
                        let report = match error {
                            Some(error) => Report::of(&error, Retry::Backoff),
                            // No error ended the round: source tables keep changing while they are copied.
                            None => Report::of(&Error::ListMoves, Retry::Backoff),
                        };
                        return Err(Failure::new(report).into());
                    }
                    self.interruption = error.as_ref().map(|error| Chain(error).to_string());
                    let error = error.map(|error| Report::of(&error, Retry::Backoff).to_string());
                    warn!(error, n_rounds, "going on with a new view of the source");
                    self.join_builders().await?;
                    tokio::select! {
                        () = self.stop.requested() => {}
                        () = tokio::time::sleep(PAUSE_BETWEEN_ROUNDS) => {}
                    }
                }
            }
            if self.stop.is_requested() {
                return Err(EarlyEnd::End(UnitEnd::Drained));
            }
        }
        Ok(())
    }

    /// Loads what an earlier owner has stored, and discards an unfinished load of the original DM.
    async fn load_stored(&mut self) -> Result<(), EarlyEnd> {
        let target = &self.ownership.target;
        let mut conn = target.connector().for_purpose(Purpose::Check).connect().await?;
        let chunks = chunk::load(&mut conn, target).await?;
        let stored = table_def::load(&mut conn, target).await?;
        let facts = task_fact::load(&mut conn, target).await?;
        self.has_detached_tables = !table_stream::is_empty(&mut conn, target).await?;
        Box::pin(self.discard_dm_load(&mut conn)).await?;
        *locked(&self.ledger) = Ledger::new(chunks);
        self.load_deferred_indexes(&mut conn).await?;
        // If the connection does not close, the server ends it.
        let _ = conn.disconnect().await;
        self.show_duplicates();
        self.is_left = facts.is_copy_left;
        for row in stored {
            let is_planned = locked(&self.ledger).tables().any(|table| *table == row.table);
            // Replication stores later versions of a definition too. The oldest comes first, and is the copy's.
            if is_planned && !row.planned_sql().is_empty() && !self.known.contains_key(&row.table) {
                let known = PlannedTable::read(&row)?;
                self.known.insert(row.table, known);
            }
        }
        Ok(())
    }

    /// An earlier run has completed the copy, and replication follows. Users must not see the subtask go back to `Load`.
    fn is_replicating(&self) -> bool {
        self.ownership.config.mode.has_sync() && !self.ownership.takeover.taken.resume.location.is_empty()
    }

    fn has_all_rows(&self) -> bool {
        let ledger = locked(&self.ledger);
        !ledger.is_empty() && ledger.is_complete()
    }

    /// Hands the completed copy over to replication: stores the location at which it starts, unless one is stored
    /// already, and builds the filters. This also runs at every later start of the subtask, because the filters are
    /// kept only in memory.
    async fn finish(mut self) -> Result<(FullCopy, Vec<ProgressRow>), EarlyEnd> {
        let resume = &self.ownership.takeover.taken.resume;
        let timeline = match self.is_left {
            true => Timeline::default(),
            false => locked(&self.ledger).timeline().map_err(Error::from)?,
        };
        // Start at the oldest snapshot position. Without one (there were no tables, for example), use the position of
        // this run's view or, if it opened none, the stored location.
        let begin = timeline.oldest().cloned().unwrap_or_else(|| locked(&self.estimated).view.clone());
        let mut location = if begin.location.is_empty() { resume.location.clone() } else { begin.location };
        // MariaDB only: notes in the location's GTIDs which snapshot positions are still ahead.
        timeline.prepare_start(&mut location);
        if self.ownership.config.mode.has_sync() && location.is_empty() {
            return Err(Error::NoBinlog.into());
        }
        dm_subtask::fail_point::pass("copy-complete");
        // Storing the location marks the copy as complete. No binlog transaction was applied, so the number of the last
        // applied one (`low_watermark`) stays the same.
        if resume.location.is_empty() && !location.is_empty() {
            let mut writer = self.writer(0)?;
            let row = writer.row();
            let progress = Progress {
                transactions: Vec::new(),
                low_watermark: row.low_watermark,
                low_watermark_location: location.clone(),
                committed_above: dm_fence::CommittedAbove::new(),
                committed_above_gtid: row.committed_above_gtid.clone(),
                source_uuid: begin.server,
                src_ts: row.src_ts,
            };
            let advanced = writer.advance(progress, &[]).await;
            self.park(writer).await;
            advanced.map_err(WriteRefusal::into_early_end)?;
        }
        let is_fresh = resume.location.is_empty();
        // Where replication resumes, if it has run before.
        let next = ChangePosition {
            server: &resume.source_uuid,
            read: &resume.location,
            end: &resume.location.position,
            gtid: None,
        };
        // No filters are needed once replication is past the newest snapshot position (`timeline.is_passed`), unless a
        // detached table may still replay older changes. With `is_left` none does: no table was detached when that flag
        // was stored, so all were detached at later positions.
        let is_passed = !is_fresh && (self.is_left || !self.has_detached_tables) && timeline.is_passed(&next);
        // All rows of a dump are as of the location at which replication starts, so there is nothing to skip. Its file
        // position may be a replica's, and must not be compared with the source's.
        let is_from_dump = load::is_plan(&locked(&self.ledger));
        let (filters, timeline) = match (is_from_dump, is_passed) {
            (true, _) => Default::default(),
            (false, true) => (Vec::new(), timeline),
            (false, false) => (self.filters(&timeline).await?, timeline),
        };
        let view = CopyMeter::default().view(0, &locked(&self.ledger).counts(), &BTreeMap::new(), location.clone());
        self.show(view);
        if self.is_doubtful {
            // The applier's progress row may have a newer version than we counted; a takeover reads it.
            let report =
                Report::new(OWNERSHIP_ENDED, Retry::Backoff, "the copy is complete; its appliers are read again");
            return Err(EarlyEnd::TakeOverAgain(report));
        }
        info!(%location, n_filters = filters.len(), "full copy complete");
        let copied = overlap_filter::Copied { timeline, filters };
        Ok((FullCopy { location, copied, is_fresh }, self.rows))
    }

    /// Builds the filters for changes that the copy already includes. The shards of a merged table are evaluated
    /// together, because they share its keys.
    async fn filters(&self, timeline: &Timeline) -> Result<Vec<(TableName, TableFilter<Rank>)>, Error> {
        let ledger = locked(&self.ledger).clone();
        let mut to = None;
        let mut filters = Vec::new();
        for (target, shards) in self.shards_by_target()? {
            let mut copied = Vec::with_capacity(shards.len());
            for table in &shards {
                let Some(PlannedTable { table_def, .. }) = self.known.get(table) else {
                    return Err(CorruptPlan { table: table.clone() }.into());
                };
                copied.push(CopiedChunks { table_def, chunks: ledger.copied(table, timeline)? });
            }
            // `there` is the target table's definition. It matters only if the chunks were read at several snapshot
            // positions (`are_several`); otherwise the first source table's definition stands in for it.
            let there = if snapshot_positions::are_several(&copied) {
                // A unique value may have moved between chunks in the meantime, also in a key that only the target has.
                let to = match &mut to {
                    Some(to) => to,
                    to @ None => to.insert(self.target_conn().await?),
                };
                target::table_def(to, &target).await?
            } else {
                None
            };
            let Some(there) = there.as_ref().or_else(|| copied.first().map(|table| table.table_def)) else { continue };
            // Fails if the target has no key with which rows of different snapshot positions can be reconciled.
            let found = snapshot_positions::filters(there, checks_foreign_keys(&self.ownership.config), copied)
                .map_err(|source| Error::Apart { target: target.clone(), source })?;
            filters.extend(shards.into_iter().zip(found).filter_map(|(table, filter)| Some((table, filter?))));
        }
        if let Some(to) = to {
            // If the connection does not close, the server ends it.
            let _ = to.disconnect().await;
        }
        Ok(filters)
    }

    /// The planned source tables by their target table.
    fn shards_by_target(&self) -> Result<BTreeMap<TableName, Vec<TableName>>, Error> {
        let source_id = self.ownership.context.id.source.as_str();
        let mut shards: BTreeMap<TableName, Vec<TableName>> = BTreeMap::new();
        for table in locked(&self.ledger).tables() {
            let routed = self.ownership.rules.router.route_table(table, source_id)?;
            shards.entry(routed.table).or_default().push(table.clone());
        }
        Ok(shards)
    }

    /// An applier to write with. [`park`](Self::park) takes it back when it has nothing to do.
    fn writer(&self, index: usize) -> Result<Writer, EarlyEnd> {
        let Some(row) = self.rows.get(index).cloned() else {
            let report = Report::new(OWNERSHIP_ENDED, Retry::Backoff, "the subtask has no progress row");
            return Err(EarlyEnd::TakeOverAgain(report));
        };
        Ok(self.ownership.writer(row))
    }

    /// Closes an applier and keeps its progress row.
    async fn park(&mut self, writer: Writer) {
        self.is_doubtful |= writer.is_doubtful();
        let row = writer.close().await;
        if let Some(ours) = self.rows.iter_mut().find(|ours| ours.applier == row.applier) {
            *ours = row;
        }
    }

    /// A connection that reads the target's definitions and creates tables.
    async fn target_conn(&self) -> Result<Conn, Error> {
        Ok(self.ownership.target.connector().for_purpose(Purpose::TargetWrite).connect().await?)
    }

    /// Updates the status until it is dropped.
    fn report(&self) -> impl Future<Output = ()> + Send + 'static {
        let (ledger, estimated) = (Arc::clone(&self.ledger), Arc::clone(&self.estimated));
        let cell = self.ownership.context.cell.clone();
        async move {
            let begin = Instant::now();
            let mut meter = CopyMeter::default();
            let mut ticks = tokio::time::interval(REPORT_EVERY);
            loop {
                ticks.tick().await;
                let now_ms = u64::try_from(begin.elapsed().as_millis()).unwrap_or(u64::MAX);
                let (counts, oldest) = {
                    let ledger = locked(&ledger);
                    (ledger.counts(), ledger.timeline().ok())
                };
                let duplicates = locked(&ledger).duplicates();
                cell.update(|view| view.duplicate_rows = duplicates);
                let known = locked(&estimated).clone();
                let oldest = oldest.as_ref().and_then(Timeline::oldest).unwrap_or(&known.view);
                let location = oldest.location.clone();
                show(&cell, meter.view(now_ms, &counts, &known.tables, location));
                ticks.reset_after(REPORT_EVERY.max(REPORT_PAUSE_PER_TABLE.mul_f64(counts.n_tables as f64)));
            }
        }
    }

    /// Publishes in the subtask's status (`cell`) how many rows were replaced or ignored because of duplicate keys.
    fn show_duplicates(&self) {
        let duplicates = locked(&self.ledger).duplicates();
        self.ownership.context.cell.update(|view| view.duplicate_rows = duplicates);
    }

    fn show(&self, load: LoadView) {
        let cell = &self.ownership.context.cell;
        if self.is_replicating() {
            cell.update(|view| view.counts.copied_bytes = load.finished_bytes);
        } else {
            show(cell, load);
        }
    }
}

fn show(cell: &dm_subtask::status::StatusCell, load: LoadView) {
    cell.update(|view| {
        view.progress.location.clone_from(&load.location);
        view.progress.chunks_done = load.chunks_done;
        view.progress.chunks_total = load.chunks_total;
        // `PendingIndexes` publishes this part.
        let indexes = view.load().map(|old| old.indexes.clone()).unwrap_or_default();
        view.unit_view = UnitView::Load(LoadView { indexes, profile: cell.copy_activity().profile(), ..load });
    });
}
