//! Decides whether and how a row of the target may be repaired while the source is written to and
//! replication runs.
//!
//! It is not safe to copy the source's current row into the target, because the target is some way
//! behind. If the copied row is newer than replication's position, replication later meets a row
//! that it does not expect: its INSERT fails with a duplicate key, for example. If replication
//! overtakes the repair instead, the repair overwrites a newer row with an older one, and that
//! change is lost. The only correct value is the one that the source had *at replication's
//! position*, and a server cannot be asked for a row as of a binlog position.
//!
//! So a repair proves that the position does not matter. It finds a range of the binlog, the
//! window, in which the row did not change, and keeps replication inside that range until the write
//! has committed:
//!
//! ```text
//!            OpenWindow        ReadSource                            ReadWindow
//! binlog ────────┬─────────────────┬─────────────────────────────────────┬────────►
//!                └────────────── no change of this key ──────────────────┘
//!                  AwaitReplication ──►  replication's position  ◄── Hold
//! ```
//!
//! The caller executes [`STEPS`] in order, records what it reads in one [`Observation`] for each
//! key, and passes that to [`decide`]. A row that has changed in the window is not written, but
//! tried again later. The tests explore every interleaving of these steps with two source
//! transactions and replication.

#[cfg(test)]
mod tests;

use std::cmp::Ordering;

use crate::{
    row::Found,
    rule::{Observation, Unlogged},
};

/// The most identical rows that one repair inserts or deletes. They are written in one transaction,
/// during the hold.
const MAX_COPIES: u64 = 1_000;

/// One step of a repair. Except for `Hold`, a [comparison](crate::rule::Step) has the same steps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RepairStep {
    /// Note where the source's binlog ends. The window begins there.
    OpenWindow,
    /// Read the source's row with READ UNCOMMITTED. A transaction is in the binlog before other
    /// sessions see it, so a change may precede the window and still be missing from the next read.
    /// This read reveals it.
    ReadUncommitted,
    /// Read the source's row with READ COMMITTED. This is the row that the repair writes.
    ReadSource,
    /// Wait until replication has applied what the source has logged by now. It is then past the
    /// window's beginning.
    AwaitReplication,
    /// Stop replication from reading further transactions until the rows are written. The window
    /// ends later than this, so replication cannot pass its end.
    Hold,
    /// Read the target's row, which determines the statement that is needed.
    ReadTarget,
    /// If a foreign key can cascade to the table, read the source in both ways again. Most servers
    /// do not log the changes that a cascade makes, so the window does not show them.
    RereadSource,
    /// Note where the binlog ends now, and search the window for changes of the key.
    ReadWindow,
}

/// The steps in the order in which they must be executed.
pub const STEPS: [RepairStep; 8] = [
    RepairStep::OpenWindow,
    RepairStep::ReadUncommitted,
    RepairStep::ReadSource,
    RepairStep::AwaitReplication,
    RepairStep::Hold,
    RepairStep::ReadTarget,
    RepairStep::RereadSource,
    RepairStep::ReadWindow,
];

/// What to do in the target about one key.
///
/// In a table without a unique key, the whole row is the key, and a side may have several copies of
/// it. A repair then corrects their number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Both sides are equal already.
    Nothing,
    /// The source's row may have changed in the window, so the steps must be repeated.
    Retry,
    /// Insert this many copies of the source's row.
    Insert(u64),
    /// Give the target's row the values of the source's row.
    Update,
    /// Delete this many copies of the target's row.
    Delete(u64),
    /// Leave the row to the operator.
    Refuse(RepairRefusal),
}

/// Why a row cannot be repaired. [`decide`] finds some of these, and the caller the others as it
/// writes the row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RepairRefusal {
    /// The key does not select exactly one row, for example because two shards have it.
    AmbiguousKey,
    /// The table's key is not the one under which the difference was recorded, or the columns of
    /// the sides differ.
    DefinitionMismatch,
    /// The task leaves out some changes of the table on purpose, and a repair would undo that.
    Filtered,
    /// The row may belong to another source of a merged table, whose replication the hold does not
    /// pause.
    OtherSource,
    /// The table has no unique key, and more copies are missing or extra than one transaction
    /// should write.
    TooManyCopies,
    /// The target cannot store the source's value unchanged, so the row would still differ after
    /// the write.
    ValueNotKept,
}

impl RepairRefusal {
    /// The reason as it is shown in the note of the difference.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::AmbiguousKey => "its values do not identify one row",
            Self::DefinitionMismatch => {
                "the table's key has changed, or its definition does not match the target's"
            }
            Self::Filtered => "the task's rules may cause this difference",
            Self::OtherSource => "another source may write this row",
            Self::TooManyCopies => "the number of its copies differs too much",
            Self::ValueNotKept => "the target stores or computes a different value",
        }
    }
}

/// The action for a key that has been through all [`STEPS`]. It is valid only for as long as the
/// hold lasts.
///
/// `unlogged` says what in the window may have changed the table's rows without a row event.
pub fn decide(seen: &Observation, has_unique_key: bool, unlogged: Unlogged) -> Action {
    if !was_constant(seen, unlogged) {
        return Action::Retry;
    }
    match correction(&seen.source, &seen.target, has_unique_key) {
        Action::Insert(n_copies) | Action::Delete(n_copies) if n_copies > MAX_COPIES => {
            Action::Refuse(RepairRefusal::TooManyCopies)
        }
        action => action,
    }
}

/// The action that turns the rows `present` of one key into the rows `wanted`. It is never `Retry`.
pub fn correction(wanted: &Found, present: &Found, has_unique_key: bool) -> Action {
    if wanted == present {
        return Action::Nothing;
    }
    if has_unique_key && wanted.n_rows.max(present.n_rows) > 1 {
        return Action::Refuse(RepairRefusal::AmbiguousKey);
    }

    let n_copies = wanted.n_rows.abs_diff(present.n_rows);
    match wanted.n_rows.cmp(&present.n_rows) {
        Ordering::Greater => Action::Insert(n_copies),
        Ordering::Less => Action::Delete(n_copies),
        Ordering::Equal => Action::Update,
    }
}

/// Whether the source certainly had the row `seen.source` throughout the window.
fn was_constant(seen: &Observation, unlogged: Unlogged) -> bool {
    let has_pending_change = seen.uncommitted != seen.source;
    let may_hide_change = match unlogged {
        // Only a logged change can undo the cascade of a DELETE. So the second read or the window
        // has shown it.
        Unlogged::Nothing | Unlogged::ParentDelete => false,
        // A second update of the parent's key can undo the cascade of the first, and neither is
        // logged for this row.
        Unlogged::ParentKeyUpdate | Unlogged::Anything => true,
    };

    !seen.has_changed && !has_pending_change && !may_hide_change
}
