//! The job with which a worker makes the tables of a former source equal to those of the target,
//! for a rollback (ADR 111). "Source" and "target" are those of the task that was cut over, so rows
//! flow from the target to the source.
//!
//! This is the rollback method `compare`. A row is *lost* if that deletes it or overwrites one of
//! its values, and a large loss needs the operator's consent.

use std::{fmt, ops::AddAssign, time::Duration};

use dm_model::{TableName, human::plural};
use serde::{Deserialize, Serialize};

use crate::{
    record::RowKey,
    row::{Found, unpack},
    table_plan::TablePlan,
};

/// A loss of fewer rows is large only if it empties its table.
pub const LARGE_LOSS_ROWS: u64 = 1_000;

/// What the leader asks of a worker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// The `host:port` of the former source, which may be one of several in its source file.
    pub source_address: String,
    pub tables: Vec<TableJob>,
    /// Whether the former source's TIMESTAMP range ends in 2038.
    pub ends_in_2038: bool,
    pub mode: Mode,
}

/// A migrated table under both of its names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TablePair {
    pub source: TableName,
    pub target: TableName,
}

/// What a job does with one table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableJob {
    pub pair: TablePair,
    /// The ALTER TABLE clauses that will run in the former source before its rows are repaired.
    pub relaxations: Vec<String>,
    #[serde(rename = "stock")]
    pub baseline: RowBaseline,
    /// Whether the operator has consented to a large loss.
    pub may_lose: bool,
    /// The table may have rows that the target never had, and the operator has not consented to
    /// their loss. The job may only add to it.
    #[serde(default)]
    pub is_protected: bool,
}

/// What the former source's table had when the repair was planned, and how much of it is lost.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Stock")]
pub struct RowBaseline {
    /// `None` until a pass has counted them.
    pub n_rows: Option<u64>,
    /// The rows that earlier passes have deleted or overwritten.
    pub n_lost: u64,
    /// The target's columns that the table lacked. Filling them overwrites nothing.
    pub new_columns: Vec<String>,
}

/// Whether the worker writes, and what it may assume. The number is the fencing token for its
/// writes to the former source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mode {
    /// Counts the rows that differ, and tests in a temporary table whether the former source can
    /// store them. It changes nothing.
    Compare,
    /// The application still writes to the target, so a row that cannot be repaired yet is left to
    /// the final pass.
    FirstPass(u64),
    /// Nobody writes to the target. Success means that all rows are equal.
    FinalPass(u64),
}

/// The rows that a job has compared, and those that it has changed in the former source, or would
/// change.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tally {
    /// The rows of the target.
    pub n_compared: u64,
    pub n_inserted: u64,
    pub n_updated: u64,
    pub n_deleted: u64,
    /// The rows of the former source before the job.
    pub n_present: u64,
    /// The deleted rows, and the updated ones that lose a value.
    pub n_lost: u64,
}

/// The answer to a [`Request`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Reconciliation {
    /// In the order of the request.
    pub tables: Vec<TableOutcome>,
    /// How long it took to find the differences.
    pub compared_in: Duration,
}

/// What a job has found in one table.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct TableOutcome {
    pub tally: Tally,
    /// For [`RowBaseline::new_columns`].
    pub new_columns: Vec<String>,
    /// The job has ended early, because `tally` would be a loss without consent.
    pub has_stopped_job: bool,
    #[serde(rename = "n_misfits")]
    pub n_incompatible_rows: u64,
    /// The first of them.
    #[serde(rename = "misfits")]
    pub incompatible_rows: Vec<IncompatibleRow>,
    /// Why not all rows were tested, so that there may be further incompatible ones.
    pub untried: Option<String>,
}

/// A row of the target that the former source would refuse, or store differently.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename = "Misfit")]
pub struct IncompatibleRow {
    /// The only field with row values.
    pub key: RowKey,
    /// Empty if the server names only a constraint.
    pub columns: Vec<String>,
    pub reason: String,
}

impl RowBaseline {
    /// Whether a pass that makes the changes of `tally` empties the table, or together with earlier
    /// passes deletes or overwrites more than half of its rows and at least [`LARGE_LOSS_ROWS`].
    pub fn is_large_loss(&self, tally: Tally) -> bool {
        let n_rows = self.n_rows.unwrap_or(tally.n_present);
        let n_lost = (self.n_lost + tally.n_lost).min(n_rows);
        let is_emptied = n_rows > 0 && tally.n_compared == 0;

        tally.n_lost > 0 && (is_emptied || (n_lost >= LARGE_LOSS_ROWS && n_lost > n_rows / 2))
    }
}

impl Reconciliation {
    /// The sum of all tables.
    pub fn tally(&self) -> Tally {
        let mut sum = Tally::default();
        for table in &self.tables {
            sum += table.tally;
        }
        sum
    }
}

impl TableJob {
    /// Whether a pass must stop before it makes the changes of `tally`.
    pub fn forbids(&self, tally: Tally) -> bool {
        (self.is_protected && tally.n_lost > 0)
            || (!self.may_lose && self.baseline.is_large_loss(tally))
    }
}

impl TablePlan {
    /// The columns in which two versions of a row differ. Empty if either version is absent.
    pub fn differing_columns(&self, one: &Found, other: &Found) -> Vec<&String> {
        let values = unpack(&one.sample).zip(unpack(&other.sample));
        let fields = self.target.fields.iter().zip(values);
        fields.filter(|(_, (one, other))| one != other).map(|(field, _)| &field.name).collect()
    }
}

impl AddAssign for Tally {
    fn add_assign(&mut self, other: Self) {
        self.n_compared += other.n_compared;
        self.n_inserted += other.n_inserted;
        self.n_updated += other.n_updated;
        self.n_deleted += other.n_deleted;
        self.n_present += other.n_present;
        self.n_lost += other.n_lost;
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [inserts, updates, deletes] =
            [(self.n_inserted, "insert"), (self.n_updated, "update"), (self.n_deleted, "delete")]
                .map(|(n_rows, noun)| plural(n_rows, noun));
        write!(f, "{inserts}, {updates} and {deletes} among {}", plural(self.n_compared, "row"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_is_large_if_it_takes_most_of_many_rows_or_empties_the_table() {
        for (n_planned, n_lost_earlier, n_lost, n_in_target, is_large) in [
            (5_000, 0, 2_500, 2_500, false),
            (5_000, 0, 2_501, 9_000, true),
            (5_000, 2_000, 501, 2_499, true),
            (1_200, 0, 999, 1_200, false),
            (1_200, 0, 1_000, 1_200, true),
            (3, 0, 3, 0, true),
            // Both passes update the same few rows.
            (600, 600, 600, 600, false),
            // Only rows that the first pass has inserted are deleted.
            (0, 0, 5_000, 0, false),
        ] {
            let baseline = RowBaseline {
                n_rows: Some(n_planned),
                n_lost: n_lost_earlier,
                ..RowBaseline::default()
            };
            let tally = Tally { n_lost, n_compared: n_in_target, ..Tally::default() };
            assert_eq!(baseline.is_large_loss(tally), is_large, "{baseline:?} {tally:?}");
        }
    }
}
