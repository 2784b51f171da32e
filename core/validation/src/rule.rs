//! Decides whether a row differs, although source and target were read at different times.
//!
//! The caller executes [`STEPS`] in order and fills in an [`Observation`] per key.
//! docs/internals/validation.md explains why each step is needed.
//!
//! The target is read after replication has applied everything that the source read saw. So a
//! correct target row is either that version or a later one from the window. Any other row is a
//! difference, unless a transaction in progress or a foreign-key cascade may explain it.
//! `Scope::Table` means that the target table has one source table; otherwise several shards write
//! to it.

#[cfg(test)]
mod model;

use std::{cmp::Ordering, collections::BTreeSet};

use dm_model::{TableName, UnixMillis};

use crate::{
    record::{Difference, DifferenceKind, RowKey},
    row::{Found, Logged, unpack},
    table_plan::{Scope, TablePlan},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Note where the source's binlog ends.
    OpenWindow,
    /// Read the source with READ UNCOMMITTED. That shows transactions that are logged but not yet
    /// visible.
    ReadUncommitted,
    ReadSource,
    /// Ask where the binlog ends, and wait until replication has applied that.
    AwaitReplication,
    ReadTarget,
    /// For children of cascading foreign keys: read the source in both ways again.
    RereadSource,
    /// Ask where the binlog ends, and pass the changes since `OpenWindow` to the observations.
    ReadWindow,
}

pub const STEPS: [Step; 7] = [
    Step::OpenWindow,
    Step::ReadUncommitted,
    Step::ReadSource,
    Step::AwaitReplication,
    Step::ReadTarget,
    Step::RereadSource,
    Step::ReadWindow,
];

/// What is known about one key.
#[derive(Clone, Default)]
pub struct Observation {
    /// The results of the steps `ReadUncommitted`, `ReadSource` and `ReadTarget`.
    pub uncommitted: Found,
    pub source: Found,
    pub target: Found,
    /// The window or a second read shows that the source's row has changed.
    pub(crate) has_changed: bool,
    /// A change in the window accounts for the target's row.
    is_explained: bool,
    /// The fields to which a change in the window has given the target's value.
    newer_fields: BTreeSet<usize>,
}

/// What in the window may have changed the table's rows without a usable row event. Later variants
/// include earlier ones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unlogged {
    #[default]
    Nothing,
    /// A row of an ancestor was deleted. Only a logged change can undo its cascade.
    ParentDelete,
    /// A referenced key was updated. A second update can undo its cascade without a trace.
    ParentKeyUpdate,
    Anything,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Equal,
    /// Equal as far as is visible, but a transaction is changing the row. If that one is logged
    /// already, the key must be compared again.
    EqualUntilCommit,
    /// The target has a version from the window.
    Newer,
    /// The steps must be repeated.
    Undecided,
    Different,
}

impl Observation {
    /// Whether the rows agree, as far as the plan is concerned. This needs only `source` and
    /// `target`.
    pub fn matches(&self, plan: &TablePlan) -> bool {
        let has_extra_copies = !plan.has_unique_key && self.target.n_rows > self.source.n_rows;
        let sides_with_key = [!self.source.is_absent(), !self.target.is_absent()];
        self.source == self.target
            || (has_extra_copies && plan.ignores_extra_rows)
            || !plan.covers(sides_with_key)
    }

    /// Takes one of the two reads of the step `RereadSource`.
    pub fn on_reread(&mut self, found: &Found) {
        self.has_changed |= *found != self.source;
    }

    /// Takes a change of the key from the window. `after` is the row that it has left; `None` if it
    /// has left none.
    pub fn on_change(&mut self, plan: &TablePlan, after: Option<&[Logged]>) {
        self.has_changed = true;
        let fields = after.unwrap_or_default().iter().zip(unpack(&self.target.sample)).enumerate();
        let newer =
            fields.filter(|(_, (logged, it))| **logged != Logged::Unknown && logged.may_be(*it));
        self.newer_fields.extend(newer.map(|(at, _)| at));
        self.is_explained |= match after {
            // One change does not determine the number of equal rows.
            _ if !plan.has_unique_key => true,
            // Another shard may have taken the key since.
            None => self.target.is_absent() || plan.scope != Scope::Table,
            Some(image) => {
                self.target.n_rows == 1
                    && image
                        .iter()
                        .zip(unpack(&self.target.sample))
                        .all(|(logged, it)| logged.may_be(it))
            }
        };
    }

    pub fn outcome(&self, plan: &TablePlan, unlogged: Unlogged) -> Outcome {
        let has_uncommitted_change = self.uncommitted != self.source;
        if self.matches(plan) {
            return if has_uncommitted_change { Outcome::EqualUntilCommit } else { Outcome::Equal };
        }
        if self.is_explained {
            return Outcome::Newer;
        }

        // Replication may have applied a transaction that is logged but not yet visible in the
        // source. For a single row, the target then equals the uncommitted read; with several rows
        // under the key, it need not.
        let is_only_row = plan.has_unique_key
            && (plan.scope == Scope::Table || self.uncommitted.n_rows == self.source.n_rows);
        let may_be_invisible =
            has_uncommitted_change && (self.uncommitted == self.target || !is_only_row);
        let is_changing = has_uncommitted_change || self.has_changed;
        // Whether a change without a row event may explain the target's row. The second read
        // reveals the cascade of a DELETE. It can miss two key updates that undo each other, so
        // these may explain any difference in the columns that a cascade can change.
        let may_be_unlogged = match unlogged {
            Unlogged::Nothing => false,
            Unlogged::ParentDelete => is_changing,
            Unlogged::ParentKeyUpdate => {
                is_changing || self.columns(plan).iter().all(|name| plan.cascades_to(name))
            }
            Unlogged::Anything => true,
        };

        if may_be_invisible || may_be_unlogged { Outcome::Undecided } else { Outcome::Different }
    }

    /// Describes an observation whose outcome is [`Outcome::Different`]. It is filed under the
    /// source table `source`.
    pub fn to_difference(
        &self,
        plan: &TablePlan,
        source: &TableName,
        key: &[u8],
        found_at: UnixMillis,
    ) -> Difference {
        Difference {
            source: source.clone(),
            target: plan.target.side.name.clone(),
            kind: match self.target.n_rows.cmp(&self.source.n_rows) {
                Ordering::Less => DifferenceKind::Missing,
                Ordering::Equal => DifferenceKind::Changed,
                Ordering::Greater => DifferenceKind::Extra,
            },
            key: RowKey(plan.cells(key)),
            has_unique_key: plan.has_unique_key && self.source.n_rows.max(self.target.n_rows) == 1,
            is_merged: plan.scope != Scope::Table,
            is_left_by_cascade: false,
            columns: self.damaged_columns(plan),
            source_row: plan.cells(&self.source.sample),
            target_row: plan.cells(&self.target.sample),
            found_at,
        }
    }

    /// The columns that differ, without those in which the target is merely newer, unless no other
    /// remains.
    fn damaged_columns(&self, plan: &TablePlan) -> Vec<String> {
        let all = self.columns(plan);
        let uncommitted = plan.cells(&self.uncommitted.sample);
        let cells = plan.cells(&self.target.sample).into_iter().enumerate();
        let unexplained = cells.filter(|(at, cell)| {
            !self.newer_fields.contains(at) && uncommitted.get(*at) != Some(cell)
        });

        let damaged: Vec<_> =
            unexplained.map(|(_, cell)| cell.column).filter(|name| all.contains(name)).collect();
        if damaged.is_empty() { all } else { damaged }
    }

    /// The columns that differ; none if a side has no row.
    fn columns(&self, plan: &TablePlan) -> Vec<String> {
        let pairs =
            plan.cells(&self.source.sample).into_iter().zip(plan.cells(&self.target.sample));
        pairs.filter(|(ours, theirs)| ours != theirs).map(|(cell, _)| cell.column).collect()
    }
}
