//! The channels through which the validator repairs target rows that differ from the source. It
//! asks replication for a hold: replication reads no further source transaction, so a repair cannot
//! overwrite a newer change. Meanwhile replication commits the repair's statements under its fence.
//!
//! Replication closes the channel of a hold before it continues, so a late repair cannot write.

use dm_row::literal::Dialect;
use dm_store::fence::SqlWrite;
use tokio::sync::{mpsc, oneshot};

const EXPIRED: &str = "the servers answer too slowly, and replication cannot be paused for longer";

/// Replication answers with a channel for transactions once it has paused, or drops the request.
pub type HoldRequest = oneshot::Sender<mpsc::Sender<RepairWrite>>;

/// Replication's offer to write repairs.
#[derive(Debug, Clone)]
pub struct RepairTarget {
    pub holds: mpsc::Sender<HoldRequest>,
    pub dialect: Dialect,
    /// Whether the target's TIMESTAMP range ends in 2038.
    pub ends_in_2038: bool,
    /// Whether repairs run with `foreign_key_checks`, so that a DELETE may cascade.
    pub checks_foreign_keys: bool,
}

/// One transaction. The reply says why it was not committed, if so.
#[derive(Debug)]
pub struct RepairWrite {
    pub statements: Vec<SqlWrite>,
    pub reply: oneshot::Sender<Option<RepairFailure>>,
}

/// Why a repair's transaction was not committed.
#[derive(Debug)]
pub struct RepairFailure {
    /// The server's error number, or 0.
    pub number: u16,
    pub reason: String,
}

/// Dropping it lets replication continue.
pub(crate) struct Hold(mpsc::Sender<RepairWrite>);

impl Hold {
    /// `None` if replication cannot pause now.
    pub(crate) async fn acquire(target: &RepairTarget) -> Option<Self> {
        let (request, granted) = oneshot::channel();
        target.holds.send(request).await.ok()?;
        granted.await.map(Self).ok()
    }

    /// Commits one transaction, or says why that has failed.
    pub(crate) async fn write(&self, statements: Vec<SqlWrite>) -> Result<(), RepairFailure> {
        let expired = || RepairFailure { number: 0, reason: EXPIRED.to_owned() };
        let (reply, answer) = oneshot::channel();
        self.0.send(RepairWrite { statements, reply }).await.map_err(|_| expired())?;
        answer.await.map_err(|_| expired())?.map_or(Ok(()), Err)
    }
}
