//! The messages by which a lock learns the current state of its shards, so that it can converge
//! (internals/shard-lock.md, "Converging").
//!
//! A report describes a shard at its binlog position, which is in the past while the shard waits. A
//! survey describes it as the source has it now. "Present" in the names of types means the same.
//! Only the workers of a reconciled task send a survey.

use dm_ddl::SqlMode;
use dm_ddl::table::{Table, plain_words};
use dm_fence::departure::provenance::{Permit, Reason};
use dm_model::TableName;
use serde::{Deserialize, Serialize};

use crate::ddl_log::Fingerprint;

/// Asks a worker for a [`Survey`] of its shards of one merged table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SurveyRequest {
    pub target: TableName,
    /// The version of the lock's record, which the survey repeats.
    pub version: u64,
    /// Shards have stopped already, so the worker answers after one reading. Normally it waits for
    /// two equal readings, because the application may still be altering its shards.
    pub is_urgent: bool,
    /// The record's definition, if the lock also needs an [`Inspection`].
    pub inspect: Option<Table>,
}

/// What one worker contributes to converging one merged table.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Reconciliation {
    pub pending_copy: Option<PendingCopy>,
    pub survey: Option<Survey>,
}

/// Why a shard waits for a copy that no operator has requested. Its rows in the target are outdated
/// meanwhile.
///
/// The order of the variants matters: the lock begins a phase of converging when a source reports a
/// greater value than before.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PendingCopy {
    /// The sweep removes its rows, and it then joins like a new shard.
    Rejoin,
    /// A lock has stopped it, or a table of its foreign-key group.
    InPlaceOfDdl,
}

/// The shards of one source. A worker reports it only while none of them is catching up or being
/// copied, and only after its main stream has passed the moment at which it read the definitions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survey {
    pub version: u64,
    pub shards: Vec<SurveyedShard>,
    /// Each distinct definition once.
    pub definitions: Vec<PresentDefinition>,
    pub inspection: Option<Inspection>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SurveyedShard {
    pub table: TableName,
    /// An index into [`Survey::definitions`]. `None` if the source no longer has the table.
    pub definition_idx: Option<usize>,
    #[serde(rename = "standing")]
    pub status: ShardStatus,
    /// Whether a copy can replace its rows while those of the other shards stay.
    pub can_be_copied: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Standing")]
pub enum ShardStatus {
    /// The main stream applies the shard, so it has no DDL ahead.
    Replicating,
    /// It waits for this lock, for a key, or for an operator.
    Waiting,
    /// It waits for a shard of this other table, because of a foreign key or a multi-table DDL.
    HeldBy(TableName),
}

/// A shard's SHOW CREATE TABLE, without its ignored columns.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PresentDefinition {
    pub(crate) table_def: Table,
    /// A hash of what the lock's comparison of columns and keys does not cover: the engine, table
    /// options, partitions, CHECK constraints, and details such as the digits of `FLOAT(7,2)`.
    pub(crate) details: Fingerprint,
}

/// What a worker has found out before the lock copies shards or drops the merged table without an
/// operator. Each obstacle is a clause that completes a message for the user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(Default))]
pub struct Inspection {
    /// Why no shard may be copied automatically.
    pub copy_obstacle: Option<String>,
    /// Why the merged table may have rows that exist in no shard, so that no copy could restore
    /// them.
    pub(crate) other_rows: Option<String>,
    /// Why else the merged table must not be dropped.
    pub drop_obstacle: Option<String>,
    /// The sweep has yet to delete the rows of a departed shard.
    pub is_sweeping: bool,
    /// The first of [`Survey::definitions`] as a CREATE TABLE with the target's table names.
    pub create_sql: Option<String>,
}

impl Inspection {
    /// Only with a permit for the whole table may the lock drop it, or drop or narrow a column that
    /// converging has left.
    pub fn new(permit: &Result<Permit, Reason>) -> Self {
        Self {
            copy_obstacle: None,
            other_rows: permit.as_ref().err().map(Reason::to_string),
            drop_obstacle: None,
            is_sweeping: false,
            create_sql: None,
        }
    }

    pub fn has_permit(&self) -> bool {
        self.other_rows.is_none()
    }
}

impl PresentDefinition {
    /// `create_sql` is the text from which `table_def` was parsed, with one column or constraint on
    /// each line.
    pub fn new(table_def: Table, create_sql: &str) -> Self {
        // A parsed column does not keep all details of these types and attributes, so the whole
        // line is hashed.
        const HIDDEN_IN_COLUMNS: [&str; 6] =
            ["float", "double", "tinyint", "zerofill", "srid", "compressed"];

        let words = |text: &str| plain_words(text.trim_end_matches(','), SqlMode::default());
        let engine = table_def.engine.iter().map(|name| name.to_lowercase());
        let mut details: Vec<String> = engine.chain([words(&table_def.tail).join(" ")]).collect();

        for line in create_sql.lines().skip(1).map(words) {
            if line.iter().any(|word| HIDDEN_IN_COLUMNS.contains(&word.as_str())) {
                details.push(line.join(" "));
            } else if let Some(start) = line.iter().position(|word| word == "check") {
                // The name of a check may differ between shards.
                details.push(line[start..].join(" "));
            }
        }

        details.sort();
        Self { table_def, details: Fingerprint::of_parts(details) }
    }
}
