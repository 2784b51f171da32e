//! Whether the rows of a source table can be told from all others in its target table.
//!
//! A cascade finds children by the value of their foreign key, and in a merged table that value may refer to another shard's
//! parent. Only extracted columns show whose rows they are. The precheck and replication both ask here.

use std::collections::{BTreeMap, BTreeSet};

use dm_model::TableName;

use crate::route::Router;

/// The extracted columns of a route, with their values.
type ShardMark = Vec<(String, String)>;

/// The tables of one source, by target table and mark.
#[derive(Debug, Default)]
pub struct ShardMarks(BTreeMap<TableName, BTreeMap<ShardMark, BTreeSet<TableName>>>);

/// Who else writes to a target table, beside the tables that were added.
#[derive(Debug, Clone, Copy)]
pub struct OtherWriters {
    pub in_this_source: bool,
    pub in_other_sources: bool,
}

impl ShardMarks {
    /// Repeating it has no effect.
    pub fn add(&mut self, table: &TableName, target: &TableName, mark: &[(String, String)]) {
        // The target's collation may ignore case.
        let mark = mark.iter().map(|(column, value)| (column.clone(), value.to_lowercase())).collect();
        self.0.entry(target.clone()).or_default().entry(mark).or_default().insert(table.clone());
    }

    /// True when the table's mark, which may be empty, selects only its own rows.
    pub fn tell_apart(&self, router: &Router, table: &TableName, target: &TableName, others: OtherWriters) -> bool {
        let Some(marks) = self.0.get(target) else { return false };
        let Some((mark, alike)) = marks.iter().find(|(_, tables)| tables.contains(table)) else { return false };
        let is_alone_here = marks.len() == 1 && !others.in_this_source;
        alike.len() == 1
            && (is_alone_here || !mark.is_empty())
            && (!others.in_other_sources || router.extracts_source(table))
    }
}
