//! Finds the shards that the full copy has left out, because their merged table lacks one of their
//! columns (internals/shard-lock.md, "The join of table definitions").
//!
//! Sources open their first read views at different times. If a column is renamed in between, the
//! merged table has only one of its names, and no lock can change that before all sources
//! replicate. Such a misfit has no rows in the target, so it can join like a new shard.

use std::collections::{BTreeMap, BTreeSet};

use dm_ddl::table::Table;
use dm_model::TableName;

use super::Coordinator;
use crate::tables::catalog::may_join;

/// A read-only view of the [`Coordinator`].
#[derive(Debug)]
pub struct Misfits<'a> {
    core: &'a Coordinator,
    /// The shards that could become candidates, each with its merged table.
    shards: BTreeMap<&'a TableName, TableName>,
}

impl<'a> Misfits<'a> {
    /// `uncopied` are the tables of which the target has no row.
    pub fn new(core: &'a Coordinator, uncopied: &'a [TableName]) -> Self {
        let merged = core.merged_targets();
        let shards = uncopied
            .iter()
            .filter(|table| !core.is_detached(table) && may_join(&core.config, table))
            .filter_map(|table| Some((table, core.target_of(table)?)))
            .filter(|(_, target)| merged.contains(target));

        Self { core, shards: shards.collect() }
    }

    /// The merged tables whose definitions [`among`](Self::among) needs.
    pub fn targets(&self) -> BTreeSet<&TableName> {
        self.shards.values().collect()
    }

    /// The misfits, and the shards that their cascades reach, which are copied after them.
    /// `targets` has the definitions of the merged tables that exist.
    pub fn among(&self, targets: &BTreeMap<TableName, Table>) -> Vec<TableName> {
        let is_misfit = |table: &TableName| {
            let own = self.core.table_defs.get(table).and_then(|known| known.table_def.as_deref());
            let there = self.shards.get(table).and_then(|target| targets.get(target));
            own.zip(there).is_some_and(|(own, there)| lacks_column(there, own))
        };

        let tables = self.shards.keys().copied();
        tables
            .filter(|table| is_misfit(table) || self.core.ancestors(table).iter().any(is_misfit))
            .cloned()
            .collect()
    }
}

fn lacks_column(there: &Table, shard: &Table) -> bool {
    let mut needed = shard.columns.iter().filter(|column| !column.is_optional_in_target());
    needed.any(|column| there.column(&column.name).is_none())
}
