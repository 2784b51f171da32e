//! Why rows cannot be read from a replica, and whether waiting helps.

use dm_model::{
    TableName,
    error::{Class, Code, Coded, Level, Retry, Scope},
};

const UNSUITABLE: Code = Code::new(
    61850,
    Class::Functional,
    Scope::Upstream,
    Level::High,
    "Fix the replica, or change or remove `read-replica` in the source file and run \
     `dmctl operate-source update`.",
);

const NOT_READY: Code = Code::new(
    61851,
    Class::Functional,
    Scope::Upstream,
    Level::Medium,
    "Check SHOW REPLICA STATUS on the replica. A running task retries by itself.",
);

/// Each text continues "cannot read rows from the replica …:".
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReplicaProblem {
    #[error("it is the primary itself")]
    IsPrimary,
    #[error(
        "it and the primary must both be MariaDB, or both be MySQL with gtid_mode=ON, \
         and both need a binlog"
    )]
    NoGtids,
    #[error(
        "the user may not read its status; grant REPLICATION CLIENT, or SLAVE MONITOR in MariaDB"
    )]
    Hidden,
    #[error("it replicates from no server")]
    NoReplica,
    #[error("it filters changes ({name}: {value})")]
    Filter { name: String, value: String },
    #[error("it is delayed by {seconds} s")]
    Delayed { seconds: u64 },
    #[error("{effect}; it needs {name}={wanted}")]
    Setting { effect: &'static str, name: String, wanted: &'static str },
    #[error("it has transactions that the primary lacks: {0}")]
    OwnTransactions(String),
    #[error("a server reports GTIDs that are not understood: {0}")]
    UnreadableGtids(String),
    #[error("it lacks {0}, or the user may not read that table there")]
    MissingTable(TableName),
    #[error("its replication is stopped or not connected")]
    Stopped,
    #[error("it has not executed the primary's transactions {gtids} within {seconds} s")]
    Behind { gtids: String, seconds: u64 },
    #[error(
        "it commits in another order than the primary, whose binlog has no position with \
         the GTID set {0}"
    )]
    Reordered(String),
}

/// A [`ReplicaProblem`] of one replica. It travels inside a [`crate::Error`].
#[derive(Debug, thiserror::Error)]
#[error("cannot read rows from the replica {address}: {problem}")]
pub struct UnusableReplica {
    pub(crate) address: String,
    pub problem: ReplicaProblem,
}

impl ReplicaProblem {
    pub(crate) fn retry(&self) -> Retry {
        match self {
            // A table is also missing if it was dropped and created again during the check.
            Self::MissingTable(_) | Self::Stopped | Self::Behind { .. } | Self::Reordered(_) => {
                Retry::Backoff
            }
            Self::IsPrimary
            | Self::NoGtids
            | Self::Hidden
            | Self::NoReplica
            | Self::Filter { .. }
            | Self::Delayed { .. }
            | Self::Setting { .. }
            | Self::OwnTransactions(_)
            | Self::UnreadableGtids(_) => Retry::Never,
        }
    }
}

impl Coded for UnusableReplica {
    fn code(&self) -> Code {
        if self.problem.retry() == Retry::Never { UNSUITABLE } else { NOT_READY }
    }
}
