//! The job with which a worker makes the tables of a former source equal to those of the target,
//! for a rollback (ADR 111). "Source" and "target" are those of the task that was cut over, so rows
//! flow from the target to the source.

use std::fmt;

use dm_model::{TableName, human::plural};
use serde::{Deserialize, Serialize};

/// What the leader asks of a worker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// The `host:port` of the former source, which may be one of several in its source file.
    pub source_address: String,
    pub tables: Vec<TablePair>,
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

/// Whether the worker writes, and what it may assume. The number is the token of the fence in the
/// former source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mode {
    /// Counts the rows that differ, and changes nothing.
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
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [inserts, updates, deletes] =
            [(self.n_inserted, "insert"), (self.n_updated, "update"), (self.n_deleted, "delete")]
                .map(|(n_rows, noun)| plural(n_rows, noun));
        write!(f, "{inserts}, {updates} and {deletes} among {}", plural(self.n_compared, "row"))
    }
}
