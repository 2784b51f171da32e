//! With shards: keeps new foreign keys in their order with the renames of their parents.
//!
//! The target finds a parent by its name. Without shards, both tables meet at the DDL that adds the key. With shards
//! that could stop a lock for ever: one shard waits for the lock, the parent for that shard, and the next shard for the
//! parent. So here only the later DDL waits, until the table that is behind has passed the earlier one.

use dm_ddl::Piece;
use dm_fence::StreamId;
use dm_model::TableName;
use dm_rules::online_ddl::TableKind;

use super::{Blocked, Need, Reader, streams::DdlObjects};
use crate::tables::catalog::is_replicated;

impl Reader {
    /// Whether the target changes the name of a table. The swap of an online schema change does not get there.
    pub(super) fn renames_table(&self, piece: &Piece) -> bool {
        let Some(names) = piece.target().zip(piece.renamed_to()).map(<[TableName; 2]>::from) else { return false };
        let is_tool = |table: &TableName| {
            self.config.online_ddl.as_ref().is_some_and(|it| it.kind(&table.table) != TableKind::Real)
        };
        !names.iter().any(is_tool) && names.iter().any(|table| is_replicated(&self.config, table))
    }

    /// A table that has to come to this DDL first. `own` is one of its tables, which this stream applies.
    ///
    /// It is only one, because partners wait for each other, and two shards of one lock must not.
    pub(super) fn table_to_wait_for(&self, named: &DdlObjects, own: &TableName) -> Need<Option<TableName>> {
        // The target of a shard keeps its name.
        let can_be_renamed = |parent: &&TableName| {
            let is_merged = |target| self.config.merges.targets.contains(&target) || self.catalog.is_merged(&target);
            !self.has_table(parent) && !self.target_name(parent).is_some_and(is_merged)
        };
        let parents: Vec<&TableName> = named.loose_parents.iter().filter(can_be_renamed).collect();
        if !self.config.merges.is_sharded || (parents.is_empty() && !named.is_rename) {
            return Need::Here(None);
        }
        // Then the main stream has no earlier DDL left, and has told which tables are behind.
        if self.away.stream() != StreamId::MAIN && !self.has_main_passed_ddl() {
            return Need::Wait(Blocked::SchemaDdl(own.clone()));
        }
        // This stream does not know the DDLs that other tables have still to execute.
        let may_add_key = named.is_rename && self.away.has_foreign_keys;
        let mut behind = self.away.behind(self.intake.current()).filter(|table| !self.has_table(table));
        Need::Here(behind.find(|table| may_add_key || parents.contains(table)).cloned())
    }
}
