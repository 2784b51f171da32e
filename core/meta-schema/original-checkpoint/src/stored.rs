//! The contents of the original DM's checkpoint tables in the target for one subtask.
//! `start-task` plans the import of the task from them. Below, "DM" is the original.
//!
//! After the import this program keeps writing the checkpoint, so that the task can return to DM.
//! It marks this trailing copy with the worker's epoch.

use std::collections::BTreeSet;

use dm_model::{BinlogPosition, Epoch, Location, TableName};
use serde_json::{Value, json};

use crate::order::must_ask;

/// All that DM has left of a subtask.
#[derive(Debug, Clone, Default)]
pub struct StoredCheckpoint {
    pub global: Option<GlobalPoint>,
    /// How long ago DM changed the global row, by the target's clock.
    pub age_secs: Option<u64>,
    pub tables: Vec<TablePoint>,
    /// `None`: DM has loaded no row.
    pub load: Option<LoadProgress>,
    /// Merged tables that are between two DDLs of one sequence.
    pub shard_ddls: Vec<String>,
    /// Ghost tables whose ALTER statements DM has collected and not executed yet.
    pub ghost_tables: Vec<String>,
}

impl StoredCheckpoint {
    /// The positions at which the plan needs the source's GTIDs.
    pub fn positions_to_ask(&self) -> BTreeSet<&BinlogPosition> {
        let Some(global) = self.global.as_ref().filter(|global| global.location.gtid.is_some())
        else {
            return BTreeSet::new();
        };

        let others = global.exit.iter().chain(self.tables.iter().map(|point| &point.location));
        let to_look_up = others.filter(|other| must_ask(other, &global.location));
        to_look_up.chain([&global.location]).map(|location| &location.position).collect()
    }

    /// For a source without `enable-gtid`: DM writes GTID sets for it, too, but they may be
    /// incomplete.
    pub fn forget_gtids(&mut self) {
        let global = self
            .global
            .iter_mut()
            .flat_map(|global| global.exit.iter_mut().chain([&mut global.location]));
        for location in global.chain(self.tables.iter_mut().map(|point| &mut point.location)) {
            location.gtid = None;
        }
    }
}

/// The checkpoint's row for the whole subtask.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GlobalPoint {
    /// Every change before it is in the target.
    pub location: Location,
    /// No change after it is in the target. `None` while DM runs, and after it was killed.
    pub exit: Option<Location>,
    pub writer: LastWriter,
}

/// The checkpoint's row for one source table.
#[derive(Debug, Clone)]
pub struct TablePoint {
    pub table: TableName,
    /// Every change of the table before it is in the target.
    pub location: Location,
    /// The table definition at that location, as JSON.
    pub table_info: String,
}

/// How far DM's load of the dumped files has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LoadProgress {
    Running,
    Finished,
}

/// Who wrote the global row last. DM does not read `table_info` of that row, and sets it to `null`
/// with every write. So our epoch stays there exactly until DM writes again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LastWriter {
    Dm,
    Ours(Epoch),
}

impl LastWriter {
    const KEY: &str = "trailing_copy_epoch";

    pub fn parse(table_info: &str) -> Self {
        let value: Value = serde_json::from_str(table_info).unwrap_or_default();
        value[Self::KEY]
            .as_str()
            .and_then(|text| text.parse().ok())
            .map_or(Self::Dm, |epoch| Self::Ours(Epoch(epoch)))
    }

    pub fn to_table_info(self) -> String {
        match self {
            Self::Dm => Value::Null.to_string(),
            Self::Ours(epoch) => json!({ Self::KEY: epoch.0.to_string() }).to_string(),
        }
    }
}
