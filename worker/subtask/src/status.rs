//! The in-memory status of each subtask. Its units write it; heartbeats to the DM-master leader and
//! `/metrics` read it.
//!
//! A lock is held only while fields are copied. The status travels to the leader with each
//! heartbeat, so `query-status` asks a worker only to confirm `synced`. Values that must grow
//! while nothing happens (the lag, the age of a pause) are stored as points in time and computed
//! when they are read (`wire`). So they also grow when a unit hangs.

pub mod bottleneck;
pub mod confirmation;
pub mod copy_activity;
pub mod recent_ddls;
pub mod refused_row;
mod shard_changes;
pub mod view;
mod wire;

use std::{collections::BTreeMap, sync::Arc};

use dm_model::{Epoch, SourceId, SubtaskId, UnixMillis};
use dm_proto::{pb, session};
use dm_relay::Relay;
use dm_throttle::Throttle;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

pub use self::shard_changes::ShardChange;
pub use self::view::{
    AddressesInUse, ConsumedView, DetachedState, DetachedTable, IndexesView, LoadView,
    OwnershipView, Pause, ProgressView, SourceView, StatusView, SweepState, SweepView, SyncView,
    TableView, UnitView,
};
use self::{
    confirmation::Confirmation, copy_activity::CopyActivity, recent_ddls::RecentDdls,
    refused_row::RefusedRows, shard_changes::ShardChanges,
};
use crate::{assignment::Former, counters::SubtaskMetrics, owner_watch};

/// The status of one subtask. Cheap to clone; all clones are the same status.
#[derive(Debug, Clone)]
pub struct StatusCell {
    view: Arc<Mutex<StatusView>>,
    metrics: Arc<SubtaskMetrics>,
    refused_rows: RefusedRows,
    recent_ddls: RecentDdls,
    departed: watch::Sender<()>,
    copy_activity: CopyActivity,
    throttle: Throttle,
    relay: Relay,
    owner_watch: owner_watch::Slot,
    confirmation: Confirmation,
    urgent: Arc<Notify>,
}

impl StatusCell {
    pub fn read(&self) -> StatusView {
        self.view.lock().clone()
    }

    /// Changes counters and positions. They are sent with the next heartbeat.
    pub fn update(&self, change: impl FnOnce(&mut StatusView)) {
        let mut view = self.view.lock();
        change(&mut view);
        view.remember();
    }

    /// Changes a stage or a result. A heartbeat is sent at once.
    pub fn announce(&self, change: impl FnOnce(&mut StatusView)) {
        self.update(change);
        self.urgent.notify_one();
    }

    /// The rows that `show-refused-row` prints.
    pub fn refused_rows(&self) -> &RefusedRows {
        &self.refused_rows
    }

    pub fn owner_watch(&self) -> &owner_watch::Slot {
        &self.owner_watch
    }

    pub fn confirmation(&self) -> &Confirmation {
        &self.confirmation
    }

    pub fn recent_ddls(&self) -> &RecentDdls {
        &self.recent_ddls
    }

    /// Signals that replication has stored a departure, so that the sweeps must be read again.
    pub fn departed(&self) -> &watch::Sender<()> {
        &self.departed
    }

    pub fn copy_activity(&self) -> &CopyActivity {
        &self.copy_activity
    }

    /// The limiters that measure and pace the subtask's work.
    pub fn throttle(&self) -> &Throttle {
        &self.throttle
    }

    /// The relay log of the subtask's source, which may be disabled.
    pub fn relay(&self) -> &Relay {
        &self.relay
    }

    /// What is counted for `/metrics`.
    pub fn metrics(&self) -> &Arc<SubtaskMetrics> {
        &self.metrics
    }
}

/// One status cell for each subtask of this worker.
#[derive(Debug, Clone, Default)]
pub struct StatusRegistry {
    cells: Arc<Mutex<BTreeMap<SubtaskId, StatusCell>>>,
    relays: Arc<Mutex<BTreeMap<SourceId, Relay>>>,
    /// The joins and departures of shards that are not announced yet. They outlast a restart of the
    /// subtask, which the departure of a tenant's database can cause.
    shard_changes: Arc<Mutex<BTreeMap<SubtaskId, Arc<Mutex<ShardChanges>>>>>,
    urgent: Arc<Notify>,
}

impl StatusRegistry {
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates the status of a subtask that begins under an epoch, in place of an older status. If
    /// the subtask ran under the same epoch before and left something unsettled, it stays
    /// unsettled.
    pub fn open(&self, id: SubtaskId, epoch: Epoch, desired_revision: u64) -> StatusCell {
        self.succeed(id, epoch, desired_revision, None, UnixMillis(0))
    }

    /// As [`open`](Self::open), with what earlier owners have reported. It is shown until this
    /// worker has read the target.
    pub fn succeed(
        &self,
        id: SubtaskId,
        epoch: Epoch,
        desired_revision: u64,
        former: Option<&Former>,
        now: UnixMillis,
    ) -> StatusCell {
        let mut cells = self.cells.lock();
        let mut view = StatusView::new(epoch, desired_revision);
        view.ownership.unsettled = cells
            .get(&id)
            .map(StatusCell::read)
            .is_some_and(|old| old.epoch == epoch && old.ownership.unsettled);

        if let Some(former) = former {
            view.inherit(former, now);
        }

        let mut shard_changes = self.shard_changes.lock();
        shard_changes.retain(|id, pending| cells.contains_key(id) || pending.lock().is_recent(now));
        let recent_ddls = RecentDdls::new(Arc::clone(shard_changes.entry(id.clone()).or_default()));

        let cell = StatusCell {
            view: Arc::new(Mutex::new(view)),
            metrics: Arc::default(),
            refused_rows: RefusedRows::default(),
            recent_ddls,
            departed: watch::Sender::default(),
            copy_activity: CopyActivity::default(),
            throttle: Throttle::default(),
            relay: self.relay(&id.source),
            owner_watch: owner_watch::Slot::default(),
            confirmation: Confirmation::default(),
            urgent: Arc::clone(&self.urgent),
        };

        cells.insert(id, cell.clone());
        drop(cells);
        self.urgent.notify_one();

        cell
    }

    /// Removes the status of a subtask that has ended, unless it was started again. Its series in
    /// `/metrics` disappear with it. A subtask that is unsettled stays until [`keep`](Self::keep)
    /// removes it, because the leader must not take it for stopped.
    pub fn close(&self, id: &SubtaskId, epoch: Epoch) {
        let mut cells = self.cells.lock();
        if cells
            .get(id)
            .map(StatusCell::read)
            .is_some_and(|view| view.epoch == epoch && !view.ownership.unsettled)
        {
            cells.remove(id);
        }

        drop(cells);
        self.urgent.notify_one();
    }

    /// Removes all subtasks for which `is_kept` says false.
    pub fn keep(&self, mut is_kept: impl FnMut(&SubtaskId, Epoch) -> bool) {
        self.cells.lock().retain(|id, cell| is_kept(id, cell.read().epoch));
    }

    /// Returns when something was announced since the last call. Cancel safe.
    pub async fn announced(&self) {
        self.urgent.notified().await;
    }

    /// All reports, as a heartbeat sends them.
    pub fn reports(&self, now: UnixMillis) -> Vec<session::SubtaskReport> {
        let report = |(id, cell): (SubtaskId, StatusCell)| {
            let view = cell.read();
            cell.recent_ddls.announce_shards(&id, &view, now);

            session::SubtaskReport {
                recent_ddls: cell.recent_ddls.list(now).into_iter().map(Into::into).collect(),
                ..wire::report(&id, &view, now)
            }
        };
        self.cells().into_iter().map(report).collect()
    }

    /// The status of replication, in which `synced` covers every commit before this call. Takes up
    /// to two seconds. `None` if the subtask does not replicate on this worker.
    pub async fn confirm_synced(&self, id: &SubtaskId) -> Option<pb::SyncStatus> {
        let cell = self.cells.lock().get(id).cloned()?;
        cell.confirmation.ask(|| cell.read()).await
    }

    /// All tables in the full copies of a task. A heartbeat has only the first few.
    pub fn copy_progress(&self, task: &str) -> Vec<pb::CopyProgress> {
        let cells = self.cells().into_iter().filter(|(id, _)| id.task.as_str() == task);
        cells.flat_map(|(id, cell)| wire::copy_progress(&id, &cell.read())).collect()
    }

    /// The sources that have an error or a relay log.
    pub fn source_reports(&self) -> Vec<session::SourceReport> {
        let mut reports = BTreeMap::<_, session::SourceReport>::new();
        for (id, view) in self.views() {
            if let Some(error) = view.shown_source_error() {
                reports
                    .entry(id.source)
                    .or_default()
                    .result
                    .get_or_insert_with(|| pb::ProcessResult::failed([error]));
            }
        }

        for (source, status) in self.relay_statuses() {
            let report = reports.entry(source).or_default();
            (report.relay_revision, report.relay) = (status.revision, Some(wire::relay(status)));
        }

        reports
            .into_iter()
            .map(|(source, report)| session::SourceReport { source: source.to_string(), ..report })
            .collect()
    }

    /// The handle stays the same, so that running subtasks notice when the relay log is enabled.
    pub fn relay(&self, source: &SourceId) -> Relay {
        self.relays.lock().entry(source.clone()).or_default().clone()
    }

    /// Of the enabled relay logs.
    pub fn relay_statuses(&self) -> Vec<(SourceId, dm_relay::Status)> {
        let relays = self.relays.lock();
        relays
            .iter()
            .filter_map(|(source, relay)| Some((source.clone(), relay.status()?)))
            .collect()
    }

    pub fn views(&self) -> Vec<(SubtaskId, StatusView)> {
        self.cells().into_iter().map(|(id, cell)| (id, cell.read())).collect()
    }

    pub fn cells(&self) -> Vec<(SubtaskId, StatusCell)> {
        self.cells.lock().iter().map(|(id, cell)| (id.clone(), cell.clone())).collect()
    }
}
