//! Decides which rows of a merged table belong to no present shard, so that the sweep may delete
//! them while the shards are written to and replicated.
//!
//! Without a shard column, a row does not say whose it is. It belongs to a member if that shard had
//! its key at the position up to which the shard is applied. No server can be asked for the past,
//! and nothing pauses the other sources. So, like a [repair](crate::repair), the sweep proves that
//! the positions do not matter: each lies in a window of its binlog in which the number of rows
//! with the key did not change.
//!
//! The caller executes [`SURVEY`] for a range of keys, and [`DELETION`] for each batch of those
//! that have a surplus. The window is read *after* the DELETE and before its COMMIT, so it contains
//! every change that replication can have applied to the deleted rows.
//!
//! This only proves that no member has a row. That a departed shard has left it follows from the
//! caller's permit (internals/shard-merge.md, "Which rows DM may delete").

mod key_tallies;
#[cfg(test)]
mod model;
pub mod statements;

pub use self::key_tallies::KeyTallies;
use crate::row::hash;

/// One step of the search for leftover rows. The members are listed before the first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SurveyStep {
    /// Note where the binlog of each source ends.
    OpenWindow,
    /// Read each member with READ UNCOMMITTED. A change may precede the window and be in the
    /// target, but not be visible in its source yet.
    ReadUncommitted,
    /// Read each member with READ COMMITTED, because an uncommitted DELETE may be rolled back.
    ReadCommitted,
    /// Wait until the main stream of each source has applied what is logged by now.
    AwaitReplication,
    /// Give up unless the members and the departures are as listed, and each member is in its main
    /// stream and completely copied.
    CheckMembers,
    ReadTarget,
    /// Read the windows to their present ends, and note the keys that were inserted or deleted.
    ReadWindow,
}

pub const SURVEY: [SurveyStep; 7] = [
    SurveyStep::OpenWindow,
    SurveyStep::ReadUncommitted,
    SurveyStep::ReadCommitted,
    SurveyStep::AwaitReplication,
    SurveyStep::CheckMembers,
    SurveyStep::ReadTarget,
    SurveyStep::ReadWindow,
];

/// One step of the transaction that deletes a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeletionStep {
    /// Begin, and lock the departures. No other sweeper deletes from the table until the end.
    Lock,
    /// Count the target's rows again, because another sweeper may have deleted some.
    Recount,
    /// Delete the surplus, and roll back if fewer rows are found.
    Delete,
    /// As [`SurveyStep::ReadWindow`]. Roll back if a key of the batch has changed.
    ReadWindow,
    /// As [`SurveyStep::CheckMembers`]. A candidate's copy adds rows that no window shows.
    CheckMembers,
    Commit,
}

pub const DELETION: [DeletionStep; 6] = [
    DeletionStep::Lock,
    DeletionStep::Recount,
    DeletionStep::Delete,
    DeletionStep::ReadWindow,
    DeletionStep::CheckMembers,
    DeletionStep::Commit,
];

/// What the committed read of the members proves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Evidence {
    /// Only that they have the keys that it found. It read a range, and they may sort differently
    /// from the target.
    Presence,
    /// Also that they lack the other keys. It does not prove a number of identical rows, because
    /// an uncommitted DELETE of one can hide the invisible INSERT of another.
    Absence,
    /// Also that number: it has waited for the transactions that change those rows.
    Count,
}

/// What is known about one key. Without a unique key, the whole row is the key.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Tally {
    pub n_in_target: u64,
    /// The window inserts or deletes a row with this key.
    pub has_changed: bool,
    n_in_members: u64,
    /// Zero if the uncommitted and the committed read of each member have found the same number of
    /// rows. It is the sum of each member's hash times the difference between its two reads; the
    /// hash keeps changes in two members from cancelling out.
    unconfirmed: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The target has no leftover row with this key.
    Clean,
    /// So many of its rows belong to no member.
    Surplus(u64),
    /// The key must be looked up in another survey.
    Undecided,
}

impl Tally {
    /// The uncommitted read of a member has returned a row with this key.
    pub fn add_uncommitted(&mut self, member_idx: usize) {
        self.unconfirmed = self.unconfirmed.wrapping_add(hash(&member_idx.to_le_bytes()));
    }

    /// The same for its committed read.
    pub fn add_committed(&mut self, member_idx: usize) {
        self.unconfirmed = self.unconfirmed.wrapping_sub(hash(&member_idx.to_le_bytes()));
        self.n_in_members += 1;
    }

    /// A key that has changed is not clean even if a member had it. Replication may omit an INSERT
    /// together with its DELETE, and then never meets the leftover row.
    pub fn verdict(&self, evidence: Evidence) -> Verdict {
        if self.n_in_target == 0 {
            return Verdict::Clean;
        }
        if !self.is_constant() {
            return Verdict::Undecided;
        }

        // A surplus counts only if the read of the members proves that they lack those rows.
        match (self.n_in_target.saturating_sub(self.n_in_members), evidence) {
            (0, _) => Verdict::Clean,
            (_, Evidence::Presence) => Verdict::Undecided,
            (_, Evidence::Absence) if self.n_in_members > 0 => Verdict::Undecided,
            (n_rows, Evidence::Absence | Evidence::Count) => Verdict::Surplus(n_rows),
        }
    }

    /// Whether the target seems to lack a member's row.
    pub fn is_missing(&self) -> bool {
        self.is_constant() && self.n_in_target < self.n_in_members
    }

    fn is_constant(&self) -> bool {
        !self.has_changed && self.unconfirmed == 0
    }
}
