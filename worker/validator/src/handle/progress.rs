//! Everything that replication has reported to the validator, as one value.
//!
//! The validator sees only the newest value, and would miss an event that begins and ends between
//! two of its reads. A table may, for example, be detached, copied again and returned in that time.
//! Such events are therefore counted: a reader that finds another count than before knows that one
//! has happened.

use std::collections::{BTreeMap, BTreeSet};

use dm_model::{Location, TableName};

use crate::hold::RepairTarget;

/// What replication has committed in the target.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Applied {
    /// The target has every change before this location, except those of `detached` tables.
    pub location: Location,
    /// Source tables that are behind the main stream or are being copied. An empty table name
    /// stands for a database.
    pub detached: BTreeSet<TableName>,
    /// How many other tables await a comparison. A cutover waits for them as for detached ones.
    pub n_unchecked: usize,
    /// The XIDs of the first few XA transactions that are prepared, but neither committed nor
    /// rolled back.
    pub prepared: Vec<String>,
}

#[derive(Debug, Default)]
pub(crate) struct Progress {
    pub(crate) applied: Applied,
    /// The first reported location that has a binlog position.
    pub(crate) began_at: Option<Location>,
    /// `None` until replication has offered to write repairs.
    pub(crate) repair_target: Option<RepairTarget>,
    /// For each table, how often replication has not found a row in the target that the source has
    /// changed.
    pub(super) divergences: BTreeMap<TableName, u64>,
    /// For each table or database, how often it has left the main stream.
    pub(super) detachments: BTreeMap<TableName, u64>,
}

impl Progress {
    pub(super) fn advance(&mut self, applied: Applied) {
        for newly_detached in applied.detached.difference(&self.applied.detached) {
            *self.detachments.entry(newly_detached.clone()).or_default() += 1;
        }

        if !applied.location.position.file.is_empty() {
            self.began_at.get_or_insert_with(|| applied.location.clone());
        }
        self.applied = applied;
    }

    pub(super) fn count_divergence(&mut self, table: TableName) {
        *self.divergences.entry(table).or_default() += 1;
    }

    /// Whether the table may lack changes from before the applied location.
    pub(crate) fn is_detached(&self, table: &TableName) -> bool {
        self.applied.detached.iter().any(|detached| covers(detached, table))
    }

    /// How often the table or its database has left the main stream. A comparison reads this before
    /// and after its queries, and is void if the two counts differ.
    pub(crate) fn n_detachments(&self, table: &TableName) -> u64 {
        self.detachments
            .iter()
            .filter(|(detached, _)| covers(detached, table))
            .map(|(_, count)| count)
            .sum()
    }
}

/// Whether `name`, which replication uses for a table or a whole database, may stand for `table`.
///
/// Replication spells names as the binlog does, and the validator as the source's catalog does. The
/// two can differ in case, so case is ignored. A false match only delays or repeats a comparison.
pub(crate) fn covers(name: &TableName, table: &TableName) -> bool {
    let is_whole_database = name.table.is_empty();
    name.schema.eq_ignore_ascii_case(&table.schema)
        && (is_whole_database || name.table.eq_ignore_ascii_case(&table.table))
}
