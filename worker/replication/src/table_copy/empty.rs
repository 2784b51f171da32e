//! What the first copy into an emptied merged table tells the copies of its other shards, which find rows there.

use std::collections::BTreeMap;

use dm_fence::{CommittedAbove, SequenceNumber};
use dm_model::{TableName, UnixMillis};
use serde::{Deserialize, Serialize};

use crate::table_stream::{TableStream, TargetRows};

/// Everything in it must be read before the table is found empty.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EmptyTarget {
    suspended: Vec<Suspension>,
    /// By source.
    last_batches: BTreeMap<String, u64>,
}

/// It changes when a stream commits a change of the table, and when a copy of it is complete.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Suspension {
    source: String,
    table: TableName,
    began: UnixMillis,
    since: SequenceNumber,
    committed_above: CommittedAbove,
}

impl EmptyTarget {
    /// `detached`: the rows of all sources of the task.
    pub fn new(detached: &[(String, TableStream)], last_batches: BTreeMap<String, u64>) -> Self {
        let writes = |row: &TableStream| {
            row.stream().is_some() || (row.reason.rows == TargetRows::Partial && !row.reason.is_paused)
        };
        let suspended =
            detached.iter().filter(|(_, row)| !writes(row)).map(|(source, row)| Suspension::of(source, row));
        Self { suspended: suspended.collect(), last_batches }
    }

    /// Whether the table was suspended then, and has not moved since.
    pub fn covers(&self, source: &str, row: &TableStream) -> bool {
        self.suspended.contains(&Suspension::of(source, row))
    }

    /// The rows of the batches up to this one are gone. Their keys may belong to other shards by now.
    pub fn last_batch(&self, source: &str) -> u64 {
        self.last_batches.get(source).copied().unwrap_or_default()
    }
}

impl Suspension {
    fn of(source: &str, row: &TableStream) -> Self {
        Self {
            source: source.to_owned(),
            table: row.table.clone(),
            began: row.reason.since,
            since: row.progress.since,
            committed_above: row.progress.committed_above.clone(),
        }
    }
}
