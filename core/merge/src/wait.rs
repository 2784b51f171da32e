//! What a detached table or a sweep waits for. The planner decides that, and the status, the
//! console and the checklist print it.
//!
//! The state follows from who ends the wait. One that ends by itself is `CatchingUp`, and has no
//! command. One that needs an operator is `Suspended`. Only the waits for the lock, for a DDL and
//! for `table copy` have states of their own.

mod explanation;

use dm_fence::{
    StreamId,
    departure::{Delay, Departure, EndedBy},
};
use dm_model::{TableName, error::Report};
use dm_shard::TableMismatch;

pub use self::explanation::{Explanation, KEPT_ROWS, Subject};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Wait {
    // Of a candidate.
    /// Its database has changed recently.
    Quiet,
    /// The main stream has yet to read its last DDL.
    Replication,
    /// The source no longer has it.
    Gone,
    /// The servers could not be read.
    Inspection(Box<Report>),
    /// DM's account needs this GRANT to read it.
    Unreadable {
        error: Box<Report>,
        grant: String,
    },
    /// How it differs from the most similar member.
    Mismatch {
        member: TableName,
        mismatch: TableMismatch,
    },
    /// Another candidate of its database does not fit or is unreadable. Unless `is_lasting`, the
    /// table joins alone after a while.
    Sibling {
        table: TableName,
        is_lasting: bool,
    },
    /// The members with its definition wait for the shard-DDL lock, so the merged table may not
    /// have that definition yet.
    Rollout,
    /// The rows of departed shards have to be deleted first. It has the delay of that sweep.
    Sweep(Option<Delay>),
    /// DM is about to drop its merged table, whose last shard has left.
    Drop,
    /// Its merged table has no member, and this candidate is the first to join it.
    FirstShard(TableName),

    // Of a table that is to be copied.
    /// For its turn.
    Copy,
    /// The shard-DDL lock has not answered its request to join.
    LockAnswer,
    /// Why the shard-DDL lock rejects its definition.
    Rejected(String),
    /// Its copy is retried after a backoff.
    CopyRetry(Box<Report>),
    CopyFailed(Box<Report>),
    /// An automatic copy would not help, as while sessions still log statements. If the obstacle
    /// `yields_to_command`, `table copy` overrules it.
    CopyObstacle {
        error: Box<Report>,
        yields_to_command: bool,
    },
    /// Its copy runs, and has got as far as this sentence says.
    RunningCopy(String),

    // Of any detached table.
    /// For a free catch-up stream.
    Stream,
    /// This stream applies its backlog.
    RunningStream(StreamId),
    /// A foreign key or a DDL ties it to a table that cannot continue. That has this target, and
    /// this wait unless it is in the main stream.
    Partner {
        table: TableName,
        target: TableName,
        wait: Option<Box<Wait>>,
    },
    /// The target executes this statement.
    Ddl(String),
    /// The shard-DDL lock's reason, if it has answered.
    Lock(Option<String>),
    /// The target has one of its keys already, as while a row moves.
    MovingKey(KeyHolder),
    /// The same after `max-move-time`. `group` are the tables that wait with it, each with its
    /// target. It is empty if only the table's copy waits.
    OverdueKey {
        holder: KeyHolder,
        refusal: Box<Report>,
        group: Vec<(TableName, TableName)>,
    },
    /// The same in a task that expects no moving rows.
    DuplicateKey(Box<Report>),
    /// A row that this departure has kept has, or may have, one of its keys.
    KeptRow {
        departure: Box<Departure>,
        may_be_moving: bool,
    },
    /// The target has refused a change. Unless the table `needs_copy`, it can try again.
    Refusal {
        error: Box<Report>,
        needs_copy: bool,
    },
    /// It cannot resume from its position, for this reason.
    NeedsCopy(String),
    /// An operator has suspended it.
    Paused,

    /// Of a table in the main stream that has to be compared with its source. `is_child`: cascades
    /// reach it. `cause` is the sweep or the failure that delays the comparison.
    Comparison {
        is_child: bool,
        cause: Option<Box<Wait>>,
    },

    // Of a sweep.
    LaggingSource {
        source: String,
    },
    /// A member is detached or partly copied, or replication has yet to read its DROP.
    LaggingShard {
        source: String,
        shard: TableName,
    },
    /// The source is not started, or runs with another task file or an earlier release.
    TaskFile {
        source: String,
    },
    /// The members are in the middle of a rollout.
    Columns,
    /// Validation has found rows that no shard explains.
    ExtraRows,
    /// The target lacks rows of members, so a leftover row may be one of those with other values.
    MissingRows,
    /// Only keys are left that a member keeps changing. It is named with its source, unless its
    /// transactions are still open.
    BusyKey(Option<(String, TableName)>),
    /// A step has failed for the reason in this clause, and is repeated.
    Failure(String),
}

/// Whose row may have the key for which a shard waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyHolder {
    Shard,
    /// The table is the child of a reference table. A cascade from a copy of that is not
    /// replicated, so the row may also be the shard's own.
    ShardOrSkippedCascade,
}

/// In the order in which they are shown: the first two do not end without an operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DetachedState {
    /// The table waits for `table copy`.
    NeedsCopy,
    Suspended,
    WaitingForLock,
    /// The target executes a long DDL.
    WaitingForDdl,
    Copying,
    CatchingUp,
}

impl DetachedState {
    pub const ALL: [Self; 6] = [
        Self::NeedsCopy,
        Self::Suspended,
        Self::WaitingForLock,
        Self::WaitingForDdl,
        Self::Copying,
        Self::CatchingUp,
    ];
}

impl Wait {
    pub fn ended_by(&self) -> EndedBy {
        match self {
            Self::Sweep(Some(delay)) => delay.ended_by,
            Self::Partner { wait: Some(wait), .. } | Self::Comparison { cause: Some(wait), .. } => {
                wait.ended_by()
            }
            Self::BusyKey(_) => EndedBy::Application,
            Self::Inspection(_)
            | Self::Unreadable { .. }
            | Self::Mismatch { .. }
            | Self::Sibling { is_lasting: true, .. }
            | Self::Rejected(_)
            | Self::CopyFailed(_)
            | Self::CopyObstacle { .. }
            | Self::OverdueKey { .. }
            | Self::DuplicateKey(_)
            | Self::KeptRow { .. }
            | Self::Refusal { .. }
            | Self::NeedsCopy(_)
            | Self::Paused
            | Self::ExtraRows
            | Self::MissingRows => EndedBy::Operator,
            Self::Quiet
            | Self::Replication
            | Self::Gone
            | Self::Sibling { is_lasting: false, .. }
            | Self::Rollout
            | Self::Sweep(None)
            | Self::Drop
            | Self::FirstShard(_)
            | Self::Copy
            | Self::LockAnswer
            | Self::CopyRetry(_)
            | Self::RunningCopy(_)
            | Self::Stream
            | Self::RunningStream(_)
            | Self::Partner { wait: None, .. }
            | Self::Ddl(_)
            | Self::Lock(_)
            | Self::MovingKey(_)
            | Self::Comparison { cause: None, .. }
            | Self::LaggingSource { .. }
            | Self::LaggingShard { .. }
            | Self::TaskFile { .. }
            | Self::Columns
            | Self::Failure(_) => EndedBy::Dm,
        }
    }

    pub fn state(&self) -> DetachedState {
        match self {
            Self::Rejected(_) | Self::CopyFailed(_) | Self::NeedsCopy(_) => {
                DetachedState::NeedsCopy
            }
            Self::Lock(_) => DetachedState::WaitingForLock,
            Self::Ddl(_) => DetachedState::WaitingForDdl,
            Self::RunningCopy(_) => DetachedState::Copying,
            Self::Partner { wait: Some(wait), .. } if !matches!(**wait, Self::RunningCopy(_)) => {
                wait.state()
            }
            _ if self.ended_by() == EndedBy::Operator => DetachedState::Suspended,
            _ => DetachedState::CatchingUp,
        }
    }

    /// Whether the table waits only for another one, whose state and command it shows.
    pub fn is_held_back(&self) -> bool {
        matches!(self, Self::Partner { .. } | Self::Sibling { .. })
    }
}
