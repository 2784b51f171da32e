//! The interface between replication and its validator. No call blocks replication.
//!
//! The validator needs replication's progress to distinguish lag from damage. Replication can also request a scan of a
//! table.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use dm_model::{Location, TableName};
use dm_validation::record::{Status, TableState};
use tokio::sync::{mpsc, oneshot, watch};

use crate::hold::RepairTarget;

/// Each update of a missing row is a divergence. Without this interval, its table would be scanned continuously.
const SUSPECT_INTERVAL: Duration = Duration::from_secs(600);

/// What replication has committed in the target.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Applied {
    /// The target has every change before this location, except those of `detached` tables.
    pub location: Location,
    /// Source tables that are behind the main stream or are being copied. An empty table name stands for a database.
    pub detached: BTreeSet<TableName>,
    /// Some of the XA transactions that are prepared, but not committed or rolled back.
    pub prepared: Vec<String>,
}

/// Replication's end of the interface.
#[derive(Debug, Clone)]
pub struct Handle {
    progress: watch::Sender<Progress>,
    requests: mpsc::UnboundedSender<Request>,
    status: watch::Receiver<Status>,
    is_urgent: watch::Receiver<bool>,
}

/// The validator's end of the interface.
#[derive(Debug)]
pub struct Inbox {
    pub(crate) progress: watch::Receiver<Progress>,
    seen_detachments: BTreeMap<TableName, u64>,
    /// The number of divergences at the last scan that they caused, and its time.
    seen_divergences: BTreeMap<TableName, (u64, Instant)>,
    /// Requests that are not answered yet. They outlive a session.
    pub(crate) waiting: BTreeMap<TableName, Vec<oneshot::Sender<Option<TableState>>>>,
    pub(crate) requests: mpsc::UnboundedReceiver<Request>,
    pub(crate) status: watch::Sender<Status>,
    /// A cutover waits for the validator.
    pub(crate) is_urgent: watch::Sender<bool>,
    /// A server has refused a connection, so later sessions do not use headroom, which takes more of them.
    pub(crate) lacks_connections: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Progress {
    pub(crate) applied: Applied,
    /// The first binlog position that replication has reported.
    pub(crate) began_at: Option<Location>,
    pub(crate) repair_target: Option<RepairTarget>,
    /// How often replication has found each table diverged.
    divergences: BTreeMap<TableName, u64>,
    /// How often each table has been detached, so that a short absence is not missed.
    detachments: BTreeMap<TableName, u64>,
}

#[derive(Debug)]
pub(crate) struct Request {
    pub(crate) table: TableName,
    pub(crate) reply: oneshot::Sender<Option<TableState>>,
}

/// A handle without a validator.
impl Default for Handle {
    fn default() -> Self {
        Self::new().0
    }
}

impl Handle {
    pub fn new() -> (Self, Inbox) {
        let (progress_tx, progress) = watch::channel(Progress::default());
        let (requests_tx, requests) = mpsc::unbounded_channel();
        let (status, status_rx) = watch::channel(Status::default());
        let (is_urgent, is_urgent_rx) = watch::channel(false);
        let inbox = Inbox {
            progress,
            seen_detachments: BTreeMap::new(),
            seen_divergences: BTreeMap::new(),
            waiting: BTreeMap::new(),
            requests,
            status,
            is_urgent,
            lacks_connections: false,
        };
        (Self { progress: progress_tx, requests: requests_tx, status: status_rx, is_urgent: is_urgent_rx }, inbox)
    }

    /// A table must be reported as detached before the location passes one of its changes, and before it is copied.
    pub fn set_applied(&self, applied: Applied) {
        self.progress.send_modify(|progress| {
            for table in applied.detached.difference(&progress.applied.detached) {
                *progress.detachments.entry(table.clone()).or_default() += 1;
            }
            if !applied.location.position.file.is_empty() {
                progress.began_at.get_or_insert_with(|| applied.location.clone());
            }
            progress.applied = applied;
        });
    }

    /// Compares all rows of a source table from the beginning, ahead of other tables and in every mode. The reply comes
    /// once its differences are stored, and is `None` if the source has no such table. Requests are not durable.
    pub fn compare(&self, table: TableName) -> oneshot::Receiver<Option<TableState>> {
        let (reply, answer) = oneshot::channel();
        // If the validator has ended, the receiver reports it.
        let _ = self.requests.send(Request { table, reply });
        answer
    }

    /// Has a source table compared because replication did not find one of its rows. Unlike [`compare`](Self::compare),
    /// it never restarts a requested scan, so it may be called for every transaction. It is not durable either.
    pub fn suspect(&self, table: TableName) {
        self.progress.send_modify(|progress| *progress.divergences.entry(table).or_default() += 1);
    }

    /// Requested repairs wait until this has been called.
    pub fn offer_repairs(&self, target: RepairTarget) {
        self.progress.send_modify(|progress| progress.repair_target = Some(target));
    }

    /// Whether a cutover waits, so that [`set_applied`](Self::set_applied) should follow each commit within milliseconds.
    pub fn is_urgent(&self) -> bool {
        *self.is_urgent.borrow()
    }

    pub fn status(&self) -> Status {
        self.status.borrow().clone()
    }
}

impl Inbox {
    /// The tables that have diverged since their last requested scan began. Empty until earlier requests are answered.
    pub(crate) fn take_suspects(&mut self) -> Vec<TableName> {
        if !self.waiting.is_empty() {
            return Vec::new();
        }
        let mut tables = Vec::new();
        for (table, count) in &self.progress.borrow().divergences {
            if self
                .seen_divergences
                .get(table)
                .is_none_or(|(seen, at)| seen != count && at.elapsed() > SUSPECT_INTERVAL)
            {
                self.seen_divergences.insert(table.clone(), (*count, Instant::now()));
                tables.push(table.clone());
            }
        }
        tables
    }

    pub(crate) async fn replication_started(&mut self) {
        // Without a handle, the validator is about to be dropped.
        let _ = self.progress.wait_for(|progress| !progress.applied.location.is_empty()).await;
    }

    /// The tables and databases that have been detached since the last call.
    pub(crate) fn take_detachments(&mut self) -> Vec<TableName> {
        let progress = self.progress.borrow();
        let new = progress.detachments.iter().filter(|(table, count)| self.seen_detachments.get(table) != Some(count));
        let tables: Vec<TableName> = new.map(|(table, _)| table.clone()).collect();
        if !tables.is_empty() {
            self.seen_detachments.clone_from(&progress.detachments);
        }
        tables
    }
}

impl Progress {
    pub(crate) fn is_detached(&self, table: &TableName) -> bool {
        self.applied.detached.iter().any(|detached| covers(detached, table))
    }

    pub(crate) fn n_detachments(&self, table: &TableName) -> u64 {
        self.detachments.iter().filter(|(detached, _)| covers(detached, table)).map(|(_, count)| count).sum()
    }
}

/// Whether replication's name for a table or database may stand for `table`.
pub(crate) fn covers(name: &TableName, table: &TableName) -> bool {
    name.schema.eq_ignore_ascii_case(&table.schema)
        && (name.table.is_empty() || name.table.eq_ignore_ascii_case(&table.table))
}
