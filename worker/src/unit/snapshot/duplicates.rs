//! Handles a batch of the full copy that the target has refused for a duplicate key.
//!
//! Every batch is first sent as a plain INSERT, so no row is replaced or ignored without passing through here.
//! `dm_sync_core::chunk::duplicates` has the rules.

use std::collections::BTreeMap;

use dm_config::task::OnDuplicate;
use dm_ddl::table::Table;
use dm_model::TableName;
use dm_mysql::Connector;
use dm_rules::route::Reachability;
use dm_sync_core::chunk::{
    Chunk,
    copy::{Copy, Verb},
    duplicates::{CopiedShard, DuplicateAction, RowOrigins, has_stricter_key},
    snapshot_positions,
};
use mysql_async::{Row, prelude::Queryable};

use super::{SnapshotRun, copy::locked, error::Error, plan::RoutedTable};

/// How one round treats duplicate keys.
#[derive(Debug)]
pub(super) struct DuplicateRules {
    source: Connector,
    filter: Option<String>,
    /// By source table, with the definition of its target table.
    actions: BTreeMap<TableName, (DuplicateAction, Table)>,
    /// By target table.
    shards: BTreeMap<TableName, Vec<CopiedShard>>,
}

impl DuplicateRules {
    /// `targets`: for each source table that is left to copy, the definition of its target table.
    pub(super) fn new(
        run: &SnapshotRun<'_>,
        tables: &BTreeMap<TableName, RoutedTable>,
        targets: Vec<(TableName, Table)>,
    ) -> Self {
        let mut shards: BTreeMap<TableName, Vec<CopiedShard>> = BTreeMap::new();
        for (name, routed) in tables {
            let Some(known) = run.known.get(name) else { continue };
            let (structure, extracted) = (known.structure.clone(), routed.target.extracted.clone());
            let shard = CopiedShard { name: name.clone(), structure, extracted };
            shards.entry(routed.target.table.clone()).or_default().push(shard);
        }
        let mut actions = BTreeMap::new();
        for (name, target) in targets {
            let (Some(routed), Some(known)) = (tables.get(&name), run.known.get(&name)) else { continue };
            let copied = run.copied(&name, routed, tables);
            let mut siblings = shards.get(&routed.target.table).into_iter().flatten();
            let origins = RowOrigins {
                has_older_rows: !known.found_empty && run.options.on_duplicate != OnDuplicate::Error,
                has_earlier_snapshot: snapshot_positions::must_replace(&known.structure, &target, copied),
                hides_collisions: run.ownership.others.way_to(&routed.target.table) != Reachability::None
                    || has_stricter_key(&known.structure, &target),
                has_collided: siblings.any(|shard| locked(&run.ledger).has_collided(&shard.name)),
            };
            let action = match run.options.on_duplicate {
                OnDuplicate::Auto | OnDuplicate::Error => origins.action(),
                OnDuplicate::Ignore if !origins.has_earlier_snapshot => DuplicateAction::Ignore,
                OnDuplicate::Ignore | OnDuplicate::Replace => DuplicateAction::Replace,
            };
            actions.insert(name, (action, target));
        }
        Self { source: run.ownership.source.connector.clone(), filter: run.options.filter.clone(), actions, shards }
    }

    /// The verb with which the refused batches of a chunk are written again. `message` is the target's refusal.
    ///
    /// # Errors
    /// [`Error::Collision`], or the source cannot be read.
    pub(super) async fn verb(&self, copy: &Copy, chunk: &Chunk, message: String) -> Result<Verb, Error> {
        let mapping = copy.mapping();
        let message = match self.actions.get(mapping.source()) {
            None | Some((DuplicateAction::Stop, _)) => message,
            Some((DuplicateAction::Ignore, _)) => return Ok(Verb::InsertIgnore),
            Some((DuplicateAction::Replace, _)) => return Ok(Verb::Replace),
            Some((DuplicateAction::ReplaceUnlessShared, target)) => match self.shared_key(copy, chunk, target).await? {
                // The target's refusal may be about another row, which is only outdated.
                Some((shard, columns)) => format!(": {shard} has the same value in the key ({columns})"),
                None => return Ok(Verb::Replace),
            },
        };
        Err(Error::Collision { table: mapping.source().clone(), target: mapping.target().clone(), message })
    }

    /// Another shard that has a key of the chunk, and the key's columns.
    /// Each query sees both shards at one time, so a key that only moves between them is never found.
    async fn shared_key(
        &self,
        copy: &Copy,
        chunk: &Chunk,
        target: &Table,
    ) -> Result<Option<(&TableName, String)>, Error> {
        let Some(shards) = self.shards.get(copy.mapping().target()).filter(|all| all.len() > 1) else {
            return Ok(None);
        };
        let Some(own) = shards.iter().find(|shard| shard.name == *copy.mapping().source()) else { return Ok(None) };
        let mut conn = self.source.connect().await?;
        let mut found = None;
        'shards: for other in shards.iter().filter(|other| other.name != own.name) {
            for (columns, condition) in own.shared_keys(other, target, self.filter.as_deref()) {
                let mut sql = copy.select(chunk, Some(&condition), false);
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
