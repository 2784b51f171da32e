//! Handles a batch of the full copy that the target has refused for a duplicate key.
//!
//! Every batch is first sent as a plain INSERT, so no row is replaced or ignored without passing
//! through here. `dm_copy_plan::duplicates` has the rules.
//!
//! The verb for the retry is REPLACE or INSERT IGNORE. The existing row may be an outdated one from
//! an interrupted copy, or belong to another shard, which REPLACE would lose.

use std::collections::BTreeMap;

use dm_copy_plan::{
    Chunk,
    copy::{Copy, Verb},
    duplicates::{CopiedShard, DuplicateAction},
};
use dm_ddl::{Condition, table::Table};
use dm_model::TableName;
use dm_mysql::Connector;
use mysql_async::{Row, prelude::Queryable};

use crate::error::Error;

/// How one round treats duplicate keys.
#[derive(Debug)]
pub(crate) struct DuplicateRules {
    pub source: Connector,
    /// The task's `where`, which selects the rows that are copied.
    pub filter: Option<Condition>,
    /// By source table, with the definition of its target table.
    pub(crate) actions: BTreeMap<TableName, (DuplicateAction, Table)>,
    /// By target table.
    pub(crate) shards: BTreeMap<TableName, Vec<CopiedShard>>,
}

impl DuplicateRules {
    /// Whether a collision postpones the table instead of stopping the copy.
    pub(crate) fn waits(&self, table: &TableName) -> bool {
        matches!(self.actions.get(table), Some((DuplicateAction::Wait, _)))
    }

    /// The verb with which the refused batches of a chunk are written again. `message` is the
    /// target's refusal.
    ///
    /// # Errors
    /// [`Error::Collision`], or the source cannot be read.
    pub(crate) async fn verb(
        &self,
        copy: &Copy,
        chunk: &Chunk,
        message: String,
    ) -> Result<Verb, Error> {
        let mapping = copy.mapping();

        // Each arm either returns a verb, or yields the end of the message for a collision.
        let message = match self.actions.get(mapping.source()) {
            None | Some((DuplicateAction::Stop | DuplicateAction::Wait, _)) => message,
            // INSERT IGNORE cannot distinguish the same key from one that is equal only in the
            // target.
            Some((DuplicateAction::Ignore, _)) if mapping.may_merge_keys() => message,
            Some((DuplicateAction::Ignore, _)) => return Ok(Verb::InsertIgnore),
            Some((DuplicateAction::Replace, _)) => return Ok(Verb::Replace),
            Some((DuplicateAction::ReplaceUnlessShared, target)) => {
                match self.shared_key(copy, chunk, target).await? {
                    // The target's refusal may be about another row, which is only outdated.
                    Some((shard, columns)) => {
                        format!(": {shard} has the same value in the key ({columns})")
                    }
                    None => return Ok(Verb::Replace),
                }
            }
        };

        Err(Error::Collision {
            table: mapping.source().clone(),
            target: mapping.target().clone(),
            message,
        })
    }

    /// Another shard that has a key of the chunk, and the key's columns.
    /// Each query sees both shards at one time, so a key that only moves between them is never
    /// found.
    async fn shared_key(
        &self,
        copy: &Copy,
        chunk: &Chunk,
        target: &Table,
    ) -> Result<Option<(&TableName, String)>, Error> {
        let Some(shards) = self.shards.get(copy.mapping().target()).filter(|all| all.len() > 1)
        else {
            return Ok(None);
        };
        let Some(own) = shards.iter().find(|shard| shard.name == *copy.mapping().source()) else {
            return Ok(None);
        };

        let mut conn = self.source.connect().await?;
        let mut found = None;
        'shards: for other in shards.iter().filter(|other| other.name != own.name) {
            for (columns, condition) in own.shared_keys(other, target, self.filter.as_ref()) {
                let is_ordered = false;
                let mut sql = copy.select(chunk, Some(&condition), is_ordered);
                sql.extend_from_slice(b" LIMIT 1");
                if conn.query_first::<Row, _>(sql).await.map_err(Error::Read)?.is_some() {
                    found = Some((&other.name, columns));
                    break 'shards;
                }
            }
        }

        let _closed = conn.disconnect().await;

        Ok(found)
    }
}
