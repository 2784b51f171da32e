//! In a sharded task, keeps `ADD FOREIGN KEY … REFERENCES p` in binlog order with
//! `RENAME TABLE p TO q` when different streams apply child and parent. The order matters because
//! the target resolves a parent by name.
//!
//! Without shards, both tables join one stream at the DDL that adds the key. With shards that could
//! deadlock: one shard waits for the shard-DDL lock, the parent for that shard, and the next shard
//! for the parent. So here only the later DDL waits, until the lagging table has passed the earlier
//! one.
//!
//! `named.loose_parents` are the parents of the DDL's new foreign keys, if the target does not
//! check those keys and DM does not replay their cascades.

use dm_fence::StreamId;
use dm_model::TableName;

use super::DdlAssigner;
use crate::engine::{Blocked, ddl::parse::DdlObjects};

impl DdlAssigner<'_> {
    /// A table that must reach this DDL first. `own` is a table of the DDL that this stream
    /// applies.
    ///
    /// Only one table is returned, because partners wait for each other, and two shards of one lock
    /// must not.
    ///
    /// The caller suspends the DDL's tables, with the returned one as their partner.
    pub(super) fn table_to_wait_for(
        &self,
        named: &DdlObjects,
        own: &TableName,
    ) -> Result<Option<TableName>, Blocked> {
        // Only a parent in another stream can be renamed out of order, and only if it is not a
        // shard: a merged target table is never renamed.
        let merges = &self.config.merges;
        let is_shard = |table: &TableName| {
            self.schemas.target_name(table).is_some_and(|target| {
                merges.is_known_merged(&target, self.schemas.catalog.is_known_to_lock(&target))
            })
        };
        let can_be_renamed =
            |parent: &&TableName| !self.detached.has_table(parent) && !is_shard(parent);

        // A shard's RENAME must not wait for a lagging table. That could deadlock, because the
        // shard-DDL lock of that table may wait for a shard in the same database as the renamed
        // one.
        let renames_shard = merges.is_reconciled && named.tables.iter().any(is_shard);
        let is_rename = named.is_rename && !renames_shard;

        let parents: Vec<&TableName> = named.loose_parents.iter().filter(can_be_renamed).collect();
        if !merges.is_sharded || (parents.is_empty() && !is_rename) {
            return Ok(None);
        }

        // Once the main stream has passed this DDL, it has no earlier DDL left and has reported
        // which tables are behind.
        if self.detached.stream() != StreamId::MAIN
            && !self.detached.has_main_passed_ddl(self.cursor)
        {
            // The event is handled again when the main stream has passed it.
            return Err(Blocked::SchemaDdl(own.clone()));
        }

        // A new key waits for its lagging parent. A RENAME waits for any lagging table if the
        // source uses foreign keys, because this stream cannot see whether that table has yet to
        // add a key that references the old name.
        let may_add_key = is_rename && self.detached.has_foreign_keys();
        let mut behind = self
            .detached
            .behind(self.cursor.number())
            .filter(|table| !self.detached.has_table(table));

        Ok(behind.find(|table| may_add_key || parents.contains(table)).cloned())
    }
}
