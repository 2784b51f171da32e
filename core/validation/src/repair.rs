//! Decides whether and how a row may be repaired while replication runs (docs/internals/validation.md, "Repair").
//!
//! A repair writes the row that the source had at replication's own position. [`STEPS`] establish that the row was
//! constant over a range of the binlog, and that replication stays within that range until the write has committed.
//!
//! The steps read the source row both uncommitted and committed, wait for replication, pause it, and read the target
//! row; an `Observation` holds the results. The window of [`crate::rule`] shows whether the row has changed.
//! `Unlogged` ranks what may have changed it without a row event, such as a foreign-key cascade.

#[cfg(test)]
mod tests;

use crate::rule::{Observation, Unlogged};

/// The most identical rows that one transaction inserts or deletes.
const MAX_COPIES: u64 = 1_000;

/// As in [`rule::Step`](crate::rule::Step), unless described.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    OpenWindow,
    ReadUncommitted,
    ReadSource,
    AwaitReplication,
    /// Replication reads no further transaction until the rows are written.
    Hold,
    ReadTarget,
    RereadSource,
    ReadWindow,
}

pub const STEPS: [Step; 8] = [
    Step::OpenWindow,
    Step::ReadUncommitted,
    Step::ReadSource,
    Step::AwaitReplication,
    Step::Hold,
    Step::ReadTarget,
    Step::RereadSource,
    Step::ReadWindow,
];

/// What to do about one key. Counts are numbers of identical rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// The rows are equal.
    Nothing,
    /// The source is changing the row, so the steps must be repeated.
    Retry,
    Insert(u64),
    Update,
    Delete(u64),
    Refuse(Refusal),
}

/// Why a row cannot be repaired.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    Ambiguous,
    Definition,
    Filtered,
    OtherSource,
    TooMany,
    Value,
}

/// The action for a key that has been through all [`STEPS`].
pub fn decide(seen: &Observation, has_unique_key: bool, unlogged: Unlogged) -> Action {
    // The second read shows the cascade of a delete. That of a key update can be undone without a trace.
    if seen.has_changed || seen.uncommitted != seen.source || unlogged > Unlogged::ParentDelete {
        return Action::Retry;
    }
    match (seen.source.n_rows, seen.target.n_rows) {
        _ if seen.source == seen.target => Action::Nothing,
        (2.., _) | (_, 2..) if has_unique_key => Action::Refuse(Refusal::Ambiguous),
        (wanted, found) if wanted.abs_diff(found) > MAX_COPIES => Action::Refuse(Refusal::TooMany),
        (wanted, found) if wanted > found => Action::Insert(wanted - found),
        (wanted, found) if wanted < found => Action::Delete(found - wanted),
        _ => Action::Update,
    }
}

impl Refusal {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ambiguous => "its values do not identify one row",
            Self::Definition => "the table's key has changed, or its definition does not match the target's",
            Self::Filtered => "the task's rules may cause this difference",
            Self::OtherSource => "another source may write this row",
            Self::TooMany => "the number of its copies differs too much",
            Self::Value => "the target stores or computes a different value",
        }
    }
}
