//! The channels between a subtask's replication and its validator.
//!
//! The validator needs to know how far replication has come, or it would report lag as damage.
//! Replication in turn asks for a scan of a table whose rows may differ. But validation
//! must never slow replication down or stop it, and the validator may be busy, restarting or
//! absent. So no method of the [`Handle`] waits or fails.
//!
//! What replication reports is therefore not a queue of events, which would grow while nobody reads
//! it. It is one value, the [`Progress`], which each report overwrites. The validator reads the
//! newest one from its [`Inbox`].

mod inbox;
mod progress;

use dm_feed::row_permits::RowPermits;
use dm_model::TableName;
use dm_validation::record::{Status, TableState, Urgency};
use tokio::sync::{mpsc, oneshot, watch};

pub(crate) use self::progress::{Progress, covers};
pub use self::{inbox::Inbox, progress::Applied};
use crate::hold::RepairTarget;

/// Replication's end of the channels to its validator.
#[derive(Debug, Clone)]
pub struct Handle {
    progress: watch::Sender<Progress>,
    requests: mpsc::UnboundedSender<ScanRequest>,
    status: watch::Receiver<Status>,
    urgency: watch::Receiver<Urgency>,
    row_permits: RowPermits,
}

/// A call of [`Handle::compare`].
#[derive(Debug)]
pub(crate) struct ScanRequest {
    pub(crate) table: TableName,
    pub(crate) reply: oneshot::Sender<Option<TableState>>,
}

/// A handle without a validator. Reports have no effect, and requests are dropped.
impl Default for Handle {
    fn default() -> Self {
        Self::new().0
    }
}

impl Handle {
    /// Creates both ends. The inbox is for [`run`](crate::run).
    pub fn new() -> (Self, Inbox) {
        let (progress_tx, progress_rx) = watch::channel(Progress::default());
        let (requests_tx, requests_rx) = mpsc::unbounded_channel();
        let inbox = Inbox::new(progress_rx, requests_rx);
        let handle = Self {
            progress: progress_tx,
            requests: requests_tx,
            status: inbox.status.subscribe(),
            urgency: inbox.urgency.subscribe(),
            row_permits: RowPermits::default(),
        };

        (handle, inbox)
    }

    /// Reports what the target has committed.
    ///
    /// The validator relies on the target having every change before the location, unless the table
    /// is listed as detached. So the caller must list a table before the location passes a change
    /// that was left out for it, and before the table is copied again. Otherwise the rows that are
    /// still missing would be reported as differences.
    pub fn set_applied(&self, applied: Applied) {
        self.progress.send_if_modified(|progress| {
            let is_new = progress.applied != applied;
            progress.advance(applied);
            is_new
        });
    }

    /// Requests a scan of all rows of a source table, ahead of other tables and in every validation
    /// mode.
    ///
    /// A scan of that table that is under way starts over, so the result is never older than the
    /// request. The reply comes once the differences are stored, and is `None` if the source has no
    /// such table. The request is kept only in memory: a caller that depends on the result must
    /// repeat it after a takeover.
    pub fn compare(&self, table: TableName) -> oneshot::Receiver<Option<TableState>> {
        let (reply, answer) = oneshot::channel();
        // If the validator has ended, `reply` is dropped, and the caller learns that from `answer`.
        let _ = self.requests.send(ScanRequest { table, reply });
        answer
    }

    /// Reports that the target lacked a row which the source has changed. The validator will scan
    /// that table.
    ///
    /// Unlike [`compare`](Self::compare), this only increments a counter and never restarts a
    /// requested scan, so it may be called for every transaction. The report is kept only in
    /// memory, too.
    pub fn suspect(&self, table: TableName) {
        self.progress.send_modify(|progress| progress.count_divergence(table));
    }

    /// Tells the validator how to have rows written. It has no fenced connection of its own, so the
    /// repairs that an operator has requested wait for this call.
    pub fn offer_repairs(&self, target: RepairTarget) {
        self.progress.send_modify(|progress| progress.repair_target = Some(target));
    }

    /// Whether a cutover waits for the validator. Every delay then adds to the outage, so the
    /// caller should call [`set_applied`](Self::set_applied) within milliseconds of each commit.
    pub fn delays_cutover(&self) -> bool {
        *self.urgency.borrow() == Urgency::Cutover
    }

    /// The permits for large rows, which replication shares with the validator. Only before such a
    /// row does replication wait for the validator, and only for seconds.
    pub fn row_permits(&self) -> RowPermits {
        self.row_permits.clone()
    }

    /// The status that the validator has published last.
    pub fn status(&self) -> Status {
        self.status.borrow().clone()
    }
}
