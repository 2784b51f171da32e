//! The channels through which the validator repairs target rows that differ from the source. It asks replication for a
//! *hold*: replication reads no further source transaction, so a repair cannot overwrite a newer change. Meanwhile
//! replication commits the repair's statements under its *fence*, the check that no other worker has taken over.
//!
//! Replication closes the channel of a hold before it continues, so a late repair cannot write.

use dm_mysql::fence::SqlWrite;
use dm_row::literal::Dialect;
use tokio::sync::{mpsc, oneshot};

use crate::error::{Error, Result};

/// Replication answers with a channel for transactions once it has paused, or drops the request.
pub type HoldRequest = oneshot::Sender<mpsc::Sender<RepairWrite>>;

/// Replication's offer to write repairs.
#[derive(Debug, Clone)]
pub struct RepairTarget {
    pub holds: mpsc::Sender<HoldRequest>,
    pub dialect: Dialect,
    /// Whether the target's TIMESTAMP range ends in 2038.
    pub ends_in_2038: bool,
}

/// One transaction. The reply is the target's error number if it refused a statement.
#[derive(Debug)]
pub struct RepairWrite {
    pub statements: Vec<SqlWrite>,
    pub reply: oneshot::Sender<Option<u16>>,
}

/// Dropping it lets replication continue.
pub(crate) struct Hold(mpsc::Sender<RepairWrite>);

impl Hold {
    pub(crate) async fn acquire(target: &RepairTarget) -> Result<Self> {
        let (request, granted) = oneshot::channel();
        target.holds.send(request).await.map_err(|_| not_held())?;
        granted.await.map(Self).map_err(|_| not_held())
    }

    pub(crate) async fn write(&self, statements: Vec<SqlWrite>) -> Result<Option<u16>> {
        let (reply, answer) = oneshot::channel();
        self.0.send(RepairWrite { statements, reply }).await.map_err(|_| not_held())?;
        answer.await.map_err(|_| not_held())
    }

    pub(crate) fn is_over(&self) -> bool {
        self.0.is_closed()
    }
}

fn not_held() -> Error {
    Error::Waiting("replication to pause for a repair".to_owned())
}
