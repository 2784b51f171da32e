//! Leftover rows are in the target only because of an omission.
//!
//! Nothing distinguishes them from other rows that no source table has, and there may be millions.
//! So in such a table, validation counts all those rows instead of storing them as differences.

use dm_model::{TableName, human};
use serde::{Deserialize, Serialize};

/// What deleting the leftover rows of a table may cost.
pub const LEFTOVER_WARNING: &str = "These are all rows that no source table has. They may include \
    an archive, rows from before the task, and rows that somebody else has written to the target. \
    DM cannot restore them.";

/// The departures and the kept rows that replication has recorded for one target table.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Omissions {
    pub target: TableName,
    /// A checksum that changes with each new record and each new state of one.
    pub version: u64,
    /// A sweep has yet to delete rows.
    pub is_pending: bool,
    /// Some rows stay until an operator has them deleted.
    pub is_kept: bool,
}

/// The leftover rows of one target table.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Leftovers {
    /// The omissions for which the rows are counted. The count is void once they change.
    pub omissions: Omissions,
    /// `None` until they are counted.
    pub n_rows: Option<u64>,
    /// The leftover rows that an unfinished scan has found so far.
    pub n_rows_scanned: u64,
    /// The task file asks to keep them.
    pub is_intended: bool,
    /// Why the table may have rows that DM must never delete, as a clause.
    pub other_rows: Option<String>,
}

/// The leftover rows that one validator is responsible for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftoverSummary {
    /// The checksum of the task's omissions and candidates when the tables were listed.
    pub listed_version: Option<u64>,
    /// The sources of the task file that may have shards, and that were not running as far as the
    /// validator knew then. It does not look for extra rows in their target tables.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unknown_sources: Vec<String>,
    /// The leftover rows that nobody has asked to keep.
    pub n_rows: u64,
    /// The leftover rows that the task file asks to keep.
    pub n_kept_rows: u64,
    /// The leftover rows of the target tables that have no source table any more.
    pub abandoned: Vec<Leftovers>,
}

impl Omissions {
    /// Whether the target may still have the rows.
    pub fn are_open(&self) -> bool {
        self.is_pending || self.is_kept
    }
}

impl Leftovers {
    /// A table without a source table is counted by one query, which stops at this number.
    pub const MAX_COUNTED: u64 = 1_000_000;

    pub fn uncounted(omissions: Omissions) -> Self {
        Self { omissions, n_rows: None, n_rows_scanned: 0, is_intended: false, other_rows: None }
    }

    /// Such as `30 rows`.
    pub fn count_text(&self) -> String {
        match self.n_rows {
            None => "not counted yet".to_owned(),
            Some(n_rows @ Self::MAX_COUNTED) => {
                format!("at least {}", human::plural(n_rows, "row"))
            }
            Some(n_rows) => human::plural(n_rows, "row"),
        }
    }

    /// Whether the omissions are about to end: a sweep runs, or they have left no row. The table is
    /// then compared again, so its present result proves nothing.
    pub fn is_provisional(&self) -> bool {
        self.omissions.is_pending || self.n_rows == Some(0)
    }

    /// The table's note in a report.
    pub fn note(&self) -> String {
        if self.omissions.is_pending {
            return "DM is deleting the rows that a DROP or TRUNCATE has left".to_owned();
        }

        let verb = if self.is_intended { "kept on purpose after" } else { "left by" };
        format!("{verb} a DROP or TRUNCATE: {}", self.count_text())
    }
}
