//! The interface between replication and its validator. No call blocks replication.

use std::collections::BTreeSet;

use dm_model::{Location, TableName};
use dm_validation::record::{Status, TableState};
use tokio::sync::{mpsc, oneshot, watch};

/// What replication has committed in the target.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Applied {
    /// The target has every change before this location, except those of `detached` tables.
    pub location: Location,
    /// Source tables that are behind the main stream or are being copied. An empty table name stands for a database.
    pub detached: BTreeSet<TableName>,
}

/// Replication's end of the interface.
#[derive(Debug, Clone)]
pub struct Handle {
    applied: watch::Sender<Applied>,
    requests: mpsc::UnboundedSender<Request>,
    status: watch::Receiver<Status>,
}

/// The validator's end of the interface.
#[derive(Debug)]
pub struct Inbox {
    pub(crate) applied: watch::Receiver<Applied>,
    pub(crate) requests: mpsc::UnboundedReceiver<Request>,
    pub(crate) status: watch::Sender<Status>,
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
        let (applied_tx, applied) = watch::channel(Applied::default());
        let (requests_tx, requests) = mpsc::unbounded_channel();
        let (status, status_rx) = watch::channel(Status::default());
        (Self { applied: applied_tx, requests: requests_tx, status: status_rx }, Inbox { applied, requests, status })
    }

    pub fn set_applied(&self, applied: Applied) {
        self.applied.send_replace(applied);
    }

    /// Compares all rows of a source table from the beginning, ahead of other tables and in every mode. The reply comes
    /// once its differences are stored, and is `None` if the source has no such table. Requests are not durable.
    pub fn compare(&self, table: TableName) -> oneshot::Receiver<Option<TableState>> {
        let (reply, answer) = oneshot::channel();
        // If the validator has ended, the receiver reports it.
        let _ = self.requests.send(Request { table, reply });
        answer
    }

    pub fn status(&self) -> Status {
        self.status.borrow().clone()
    }
}
