//! The status of a subtask, as plain data. The full copy (`Load`) and replication (`Sync`), its two
//! units, update it; `query-status` and `/metrics` are derived from it.
//!
//! *Deferred* indexes are secondary indexes that the full copy builds after a table's rows.

use std::{collections::BTreeMap, sync::Arc};

use dm_feed::read_view::Wait;
use dm_fence::departure::Delay;
use dm_insight::{
    cascade::RunningCascade,
    explain::{CopyProfile, IndexBuild},
    profile::Profile,
    retention::Forecast,
    source_delay::{SourceDelay, Tracker},
    throttle::Gauge,
};
pub use dm_merge::wait::DetachedState;
use dm_model::{
    BinlogPosition, Epoch, Location, Stage, TableName, UnitKind, UnixMillis,
    error::Report,
    stage::progress::{Amount, Progress},
};

use crate::assignment::Former;

/// Why a subtask is not running.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Pause {
    /// An operator asked for it.
    Operator,
    Error {
        report: Report,
        /// When the subtask is retried automatically; `None`: a person has to act.
        resumes_at: Option<UnixMillis>,
    },
}

/// Progress of the full copy. Bytes are those of the values in the statements, both in what is done
/// and in the total.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct LoadView {
    pub finished_bytes: u64,
    /// An estimate until the copy is complete.
    pub total_bytes: u64,
    pub finished_rows: u64,
    /// An estimate until the copy is complete.
    pub total_rows: u64,
    pub finished_tables: u64,
    pub total_tables: u64,
    pub chunks_done: u64,
    pub chunks_total: u64,
    /// Bytes per second, recent.
    pub bps: u64,
    /// `None` while no rows are copied, or if the copy has outrun its estimate.
    pub eta_seconds: Option<u64>,
    /// What the chunks in progress have waited for recently.
    pub profile: Option<CopyProfile>,
    /// The position of the copy's read view.
    pub location: Location,
    /// All tables: first those that are being copied, then those that wait, then those that are
    /// done.
    pub tables: Arc<[TableView]>,
    pub indexes: IndexesView,
    /// The bytes read and the total, while a dump is checked before its load.
    pub dump_check: Option<(u64, u64)>,
}

impl LoadView {
    /// How far the copy has come, by rows and bytes.
    pub fn progress(&self) -> Progress {
        let done = Amount::new(self.finished_rows, self.finished_bytes);
        Progress::new(done, Amount::new(self.total_rows, self.total_bytes))
    }

    /// All rows are copied, and the copy waits only for deferred indexes.
    pub fn is_indexing(&self) -> bool {
        self.chunks_total > 0
            && self.chunks_done == self.chunks_total
            && self.indexes.finished_tables < self.indexes.total_tables
    }
}

/// The target tables that get their secondary indexes after their rows, in this run of the subtask.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct IndexesView {
    pub finished_tables: u64,
    pub total_tables: u64,
    pub running: Vec<(TableName, IndexBuild)>,
}

/// One table of the full copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableView {
    pub table: TableName,
    pub finished_rows: u64,
    pub total_rows: u64,
    pub finished_bytes: u64,
    pub total_bytes: u64,
    pub chunks_done: u64,
    pub chunks_total: u64,
    /// How long this run has copied the table.
    pub elapsed_seconds: u64,
    /// At the table's average rate in this run.
    pub eta_seconds: Option<u64>,
}

/// Progress of replication.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct SyncView {
    /// The end of the source's binlog when it was last asked; empty while the source does not
    /// answer.
    pub source: Location,
    /// Everything before this location is committed in the target.
    pub synced: Location,
    pub is_synced: bool,
    /// Rows written, over all runs on this worker.
    pub total_rows: u64,
    pub recent_rps: u64,
    /// Since this run began.
    pub total_rps: u64,
    /// Binlog bytes read, over all runs on this worker.
    pub io_bytes: u64,
    /// Why no events are read.
    pub blocked_on: Option<String>,
    pub n_transactions_in_flight: u64,
    pub n_bytes_in_flight: u64,
    pub n_appliers_open: u64,
    pub n_appliers_busy: u64,
    pub n_rows_filtered: u64,
    /// Of the source's binlog, from what is committed to its end.
    pub remaining_bytes: Option<u64>,
    pub remaining_seconds: Option<u64>,
    pub safe_mode: bool,
    /// Names of XA transactions without a decision, up to 20.
    pub prepared: Vec<String>,
    /// DDLs that the target executes now, with how long they have run and how to end them.
    pub running_ddls: Vec<String>,
    /// The main stream's largest cascade in flight, if it is a long one.
    pub cascade: Option<Box<RunningCascade>>,
    pub detached: Vec<DetachedTable>,
    /// One report for each table whose target lacks columns since a skipped DDL.
    pub missing_columns: Vec<Report>,
    /// What the main stream has waited for recently.
    pub profile: Arc<Profile>,
    /// The target has switched `innodb_change_buffering` off.
    pub lacks_change_buffering: bool,
    /// The task's `row-by-row`.
    pub is_row_by_row: bool,
    /// The main stream's last timer tick; `None` while that stream does not run.
    pub sampled_at: Option<UnixMillis>,
}

/// A source table that the main stream does not replicate at present.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DetachedTable {
    pub table: TableName,
    pub target: TableName,
    pub state: DetachedState,
    pub reason: String,
    pub since: UnixMillis,
    /// The table needs the source's binlog from here on.
    pub position: BinlogPosition,
    /// The statements at which it waits.
    pub ddls: Vec<String>,
    /// What an operator can type.
    pub command: String,
    /// The table only waits for another table. State and command are those of that table.
    pub is_held_back: bool,
}

#[derive(Debug, Clone, Default, PartialEq)]
#[allow(
    clippy::large_enum_variant,
    reason = "there is one per subtask, and it is nearly always `Sync`"
)]
pub enum UnitView {
    #[default]
    None,
    Message(String),
    Load(LoadView),
    Sync(SyncView),
}

/// The committed progress. The DM-master leader stores a copy, which the next owner shows until it
/// reads the target.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ProgressView {
    /// Every transaction up to this sequence number is committed, as an acknowledged progress row
    /// says; 0 before the first one.
    pub low_watermark: u64,
    pub location: Location,
    /// The source's timestamp of the transaction at the low watermark; 0 if it is not known.
    pub source_ts_ms: i64,
    pub chunks_done: u64,
    pub chunks_total: u64,
    /// Everything that the source had committed at this time, by our clock, is in the target,
    /// except for detached tables.
    pub applied_until: Option<UnixMillis>,
    /// The same time for each detached table.
    pub detached_until: BTreeMap<TableName, UnixMillis>,
    /// How often each table has started over in the full copy on this worker, and the last reason.
    pub restarted_tables: BTreeMap<TableName, (u32, String)>,
    /// A sentence for each table that has lost its rounds, or whose filters did not hold during the
    /// copy.
    pub copy_incidents: Vec<String>,
    /// Why the last round of the full copy has failed, until the next one copies rows.
    pub round_error: Option<String>,
    /// The source and database that are to replace a lost origin, by the index of its entry in
    /// `reference-tables`.
    pub new_origins: BTreeMap<u32, (String, String)>,
    /// An error for each of the source's copies of a reference table that reassigns referenced ids.
    pub reference_conflicts: Vec<String>,
    /// An error for each of the source's origins that is empty, while another copy has rows.
    pub empty_origins: Vec<String>,
    pub sweeps: Vec<SweepView>,
}

/// The deletion of the rows that departed shards have left in one target table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SweepView {
    pub target: TableName,
    /// One of the source's shards that have left it.
    pub shard: TableName,
    pub state: SweepState,
    /// When this worker first saw it.
    pub since: UnixMillis,
}

/// In the order in which they are shown.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum SweepState {
    Delayed(Delay),
    Running,
    /// The rows stay, for the reason in this clause.
    Refused(String),
}

/// Counters that outlive a run of the subtask.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LifetimeCounts {
    /// Bytes that the full copy of this subtask has written. The number stays when replication
    /// follows.
    pub copied_bytes: u64,
    /// Rows that replication has written, over all runs on this worker.
    pub n_rows_synced: u64,
    /// Bytes of binlog that replication has read, over all runs on this worker.
    pub n_bytes_read: u64,
    /// Rows that were not in the target as the source's changes expected them, over all runs on
    /// this worker.
    pub n_rows_diverged: u64,
}

/// The `host:port` that a run uses. `None` for a database with a single address, or if none could
/// be chosen.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AddressesInUse {
    pub source: Option<String>,
    pub target: Option<String>,
}

/// What is measured in the source, whether the subtask runs or is paused.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct SourceView {
    /// How long the source keeps the binlog from [`StatusView::oldest_needed_binlog`] on.
    pub binlog_retention: Option<Forecast>,
    /// The replication channels of a source that is itself a replica.
    pub channels: Tracker,
}

/// What the leader must know about this owner's writes to the target.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OwnershipView {
    /// A higher epoch was found in the target.
    pub fenced: bool,
    /// Something that was sent to the target has no answer and may still take effect. The next
    /// takeover prevents that.
    pub unsettled: bool,
    /// The identity of the server that this owner has last taken over. It is not reported.
    pub last_server: Option<String>,
}

/// The one-time instructions that the subtask has carried out.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConsumedView {
    /// The ids of the `binlog` and `table` commands that are finished, which the leader may forget.
    pub operators: Vec<u64>,
    pub start_time: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub struct StatusView {
    pub epoch: Epoch,
    /// The desired state to which this status belongs.
    pub desired_revision: u64,
    pub stage: Stage,
    pub unit: Option<UnitKind>,
    pub pause: Option<Pause>,
    /// Where the DDL of the current error begins.
    pub error_at: Option<BinlogPosition>,
    pub unit_view: UnitView,
    /// Replication while the unit is `Load`; see [`replication`](Self::replication).
    pub between_rounds: Option<SyncView>,
    /// The sessions of the source that keep a full copy or a table copy from taking its read lock.
    pub copy_blocked_on: Option<Wait>,
    pub addresses: AddressesInUse,
    pub progress: ProgressView,
    pub source: SourceView,
    /// The main stream reads the relay log.
    pub is_relayed: bool,
    /// The limits of the current or last run, with their measurements.
    pub throttle: Vec<Gauge>,
    pub ownership: OwnershipView,
    pub consumed: ConsumedView,
    /// Why the source cannot be asked about itself.
    pub source_error: Option<Report>,
    /// Rows that the full copy has replaced or ignored, by source table.
    pub duplicate_rows: BTreeMap<TableName, u64>,
    pub counts: LifetimeCounts,
    /// The validator's last status. It stays while the subtask is paused.
    pub validation: Option<dm_validation::record::Status>,
}

impl StatusView {
    pub(super) fn new(epoch: Epoch, desired_revision: u64) -> Self {
        Self {
            epoch,
            desired_revision,
            stage: Stage::New,
            unit: None,
            pause: None,
            error_at: None,
            unit_view: UnitView::None,
            between_rounds: None,
            copy_blocked_on: None,
            addresses: AddressesInUse::default(),
            progress: ProgressView::default(),
            source: SourceView::default(),
            is_relayed: false,
            throttle: Vec::new(),
            ownership: OwnershipView::default(),
            consumed: ConsumedView::default(),
            source_error: None,
            duplicate_rows: BTreeMap::new(),
            counts: LifetimeCounts::default(),
            validation: None,
        }
    }

    /// Shows the progress that earlier owners have reported. It is not sent to the leader as
    /// progress, because that would mean that this worker has read the target.
    pub(super) fn inherit(&mut self, former: &Former, now: UnixMillis) {
        self.unit = Some(former.unit);
        if matches!(former.unit, UnitKind::Dump | UnitKind::Load) {
            // Scripts expect the field. The measurements are in the target, which a paused subtask
            // does not read.
            self.unit_view = UnitView::Load(LoadView {
                location: former.location.clone(),
                ..LoadView::default()
            });
        }

        if (former.unit == UnitKind::Sync || former.behind.is_some()) && !former.location.is_empty()
        {
            self.show_replication(SyncView {
                synced: former.location.clone(),
                ..SyncView::default()
            });

            let behind_ms =
                former.behind.map(|behind| i64::try_from(behind.as_millis()).unwrap_or(i64::MAX));
            self.progress.applied_until =
                behind_ms.map(|behind_ms| UnixMillis(now.0.saturating_sub(behind_ms)));
        }
    }

    /// Whether this worker or an earlier owner has seen a checkpoint of the subtask in the target.
    pub(crate) fn has_seen_checkpoint(&self) -> bool {
        self.replication().is_some_and(|sync| !sync.synced.is_empty())
            || self.load().is_some_and(|load| load.finished_rows > 0 || !load.location.is_empty())
            || self.progress.chunks_done > 0
            || !self.progress.location.is_empty()
    }

    /// `None` if the source is no replica, or in a stage in which nobody reads its channels.
    pub fn source_delay(&self, now: UnixMillis) -> Option<SourceDelay> {
        let is_followed = self.stage == Stage::Running
            || (self.replication().is_some()
                && !matches!(self.stage, Stage::Stopped | Stage::Finished));
        if is_followed { self.source.channels.delay(now) } else { None }
    }

    pub fn load(&self) -> Option<&LoadView> {
        match &self.unit_view {
            UnitView::Load(load) => Some(load),
            UnitView::Sync(_) | UnitView::Message(_) | UnitView::None => None,
        }
    }

    pub fn sync(&self) -> Option<&SyncView> {
        match &self.unit_view {
            UnitView::Sync(sync) => Some(sync),
            UnitView::Load(_) | UnitView::Message(_) | UnitView::None => None,
        }
    }

    /// As [`sync`](Self::sync), but also during the full copy, once its first round has ended.
    pub fn replication(&self) -> Option<&SyncView> {
        self.sync().or(self.between_rounds.as_ref())
    }

    pub fn replication_mut(&mut self) -> Option<&mut SyncView> {
        if let UnitView::Sync(sync) = &mut self.unit_view {
            Some(sync)
        } else {
            self.between_rounds.as_mut()
        }
    }

    /// Publishes the progress of replication: beside that of the full copy while `unit` is `Load`,
    /// else in its place.
    pub fn show_replication(&mut self, sync: SyncView) {
        if self.unit == Some(UnitKind::Load) {
            self.between_rounds = Some(sync);
        } else {
            (self.unit_view, self.between_rounds) = (UnitView::Sync(sync), None);
        }
    }

    /// Whether the main stream is closed, or not open yet, because the full copy is in a round.
    pub fn is_in_round(&self) -> bool {
        self.load().is_some() && self.replication().is_none_or(|it| it.sampled_at.is_none())
    }

    /// Where replication would begin or resume: the position of the full copy's first read view, or
    /// the oldest checkpoint of any table. `None` while it is not known.
    pub fn oldest_needed_binlog(&self) -> Option<&Location> {
        let location =
            self.replication().map(|sync| &sync.synced).or(self.load().map(|load| &load.location));
        location.filter(|location| !location.position.is_empty())
    }

    /// The limits in effect. Nothing is measured unless the subtask is running.
    pub fn gauges(&self) -> &[Gauge] {
        if self.stage == Stage::Running { &self.throttle } else { &[] }
    }

    /// Whether this source table is outside the main stream, for example because it is suspended.
    pub fn is_detached(&self, table: &TableName) -> bool {
        self.replication()
            .is_some_and(|sync| sync.detached.iter().any(|detached| detached.table == *table))
    }

    /// The tables that are detached in this state.
    pub fn detached(&self, state: DetachedState) -> impl Iterator<Item = &DetachedTable> {
        self.replication()
            .into_iter()
            .flat_map(|sync| &sync.detached)
            .filter(move |table| table.state == state)
    }

    /// The tables that wait for a shard-DDL lock, by their target.
    pub fn waiting_by_target(&self) -> BTreeMap<&TableName, Vec<&DetachedTable>> {
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for table in
            self.detached(DetachedState::WaitingForLock).filter(|table| !table.is_held_back)
        {
            groups.entry(&table.target).or_default().push(table);
        }

        groups
    }

    /// The replication lag in milliseconds: the time since the latest timestamp up to which all
    /// changes are in the target. `None` while that is not known. It also grows while the subtask
    /// is blocked, paused, or hangs.
    pub fn lag_ms(&self, now: UnixMillis) -> Option<u64> {
        let of_detached = self
            .progress
            .detached_until
            .values()
            .map(|until| u64::try_from(now.0 - until.0).unwrap_or(0));
        Some(of_detached.fold(self.main_stream_lag_ms(now)?, u64::max))
    }

    /// As [`lag_ms`](Self::lag_ms), for the tables that are not detached.
    pub fn main_stream_lag_ms(&self, now: UnixMillis) -> Option<u64> {
        self.replication()?;
        let until = self.progress.applied_until?;
        Some(u64::try_from(now.0 - until.0).unwrap_or(0))
    }

    /// Only while the subtask runs: otherwise nobody asks the source.
    pub(super) fn shown_source_error(&self) -> Option<&Report> {
        if self.stage == Stage::Running { self.source_error.as_ref() } else { None }
    }

    /// Saves the full copy's byte count, which must outlive its `LoadView`.
    pub(super) fn remember(&mut self) {
        if let Some(load) = self.load() {
            self.counts.copied_bytes = load.finished_bytes;
        }
    }
}
