//! Inspects the merged tables that are vacated. Such a table may be dropped, and foreign keys to it
//! may belong to its successor.
//!
//! This module only reads. [`Vacancies`] has the rules that follow from the roster.
//!
//! The successor is the target table that the shards have after a RENAME.

use std::collections::BTreeSet;

use dm_ddl::table::{ForeignKey, Table};
use dm_fence::departure::provenance::{Permit, Removal, Rows};
use dm_merge::Vacancies;
use dm_model::TableName;
use dm_mysql::{
    foreign_keys::{self, Reference},
    schema,
};
use dm_replication::{
    engine::Config,
    table_copy::{TargetUse, obstacle_to_drop},
    tables::renamed_parent::Child,
};
use dm_shard::MergedTable;
use dm_store::{
    fence::{
        departure::{self, provenance::Request},
        merged_table,
    },
    roster::Roster,
    sweep::SweepStore,
    validation::ValidationStore,
};
use dm_subtask::{end::EarlyEnd, ownership::Ownership, target::triggers};
use dm_translate::{TEMPORARY_FOREIGN_KEY, shard_column::ShardKeys};
use mysql_async::Conn;
use tracing::debug;

use super::gate;
use crate::table_defs::{self, TableDefReader};

/// A view of the roster by target table, and a connection to the target.
pub(crate) struct VacatedTables<'a> {
    ownership: &'a Ownership,
    config: &'a Config,
    conn: Conn,
    pub(crate) vacancies: Vacancies,
}

impl<'a> VacatedTables<'a> {
    /// `conn` leads to the target.
    pub(crate) fn new(
        ownership: &'a Ownership,
        config: &'a Config,
        conn: Conn,
        mut roster: Roster,
    ) -> Self {
        let mut departures = std::mem::take(&mut roster.departures);
        departures.append(&mut roster.swept);

        let mut vacancies = Vacancies::new(departures);
        for (source, table, shard) in roster.shards() {
            let other =
                ownership.others.rules().iter().find(|rules| rules.source.as_str() == source);
            let router = other.map_or(&config.router, |other| &other.router);
            if let Ok(route) = router.route_table(table, source) {
                vacancies.add(source, table, route.table, shard.phase());
            }
        }

        Self { ownership, config, conn, vacancies }
    }

    pub(crate) async fn close(self) {
        let _closed = self.conn.disconnect().await;
    }

    /// If the vacated table exists and may be dropped: the permit, and a number that identifies its
    /// departures.
    pub(crate) async fn unused(
        &mut self,
        target: &TableName,
    ) -> Result<Option<(Permit, u64)>, EarlyEnd> {
        let first = self.vacancies.departures_from(target).next();
        let Some(shard) = first.map(|stored| stored.departure.shard.clone()) else {
            return Ok(None);
        };
        if !self.config.merges.deletes_departed || self.vacancies.is_being_swept(target) {
            return Ok(None);
        }

        let Some(create_sql) = schema::create_table(&mut self.conn, target).await? else {
            return Ok(None);
        };
        let stored: Vec<MergedTable> =
            merged_table::load_of_table(&mut self.conn, &self.ownership.target, target).await?;
        let Some(number) = self.vacancies.drop_number(target, &stored) else { return Ok(None) };

        let reason = if let Some(reason) =
            Box::pin(self.obstacle(target, &shard, create_sql)).await?
        {
            reason
        } else {
            let removal = Removal::Departed { is_configured: self.config.merges.deletes_departed };
            let request = Request { target: target.clone(), removal, rows: Rows::Any };
            match Box::pin(gate(self.ownership).decide_one(&mut self.conn, request)).await? {
                Ok(permit) => return Ok(Some((permit, number))),
                Err(reason) => reason.to_string(),
            }
        };
        debug!(table = %target, %reason, "a merged table stays although its last shard has left");
        Ok(None)
    }

    /// The ALTER statements by which foreign keys follow a renamed table, for each target table.
    /// Only the source of a table's first member gets them, so that no two sources alter it.
    pub(crate) async fn outdated_keys(
        &mut self,
    ) -> Result<Vec<(TableName, Vec<String>)>, EarlyEnd> {
        let vacated = self.vacancies.vacated();
        if vacated.is_empty() {
            return Ok(Vec::new());
        }

        let references = foreign_keys::references(&mut self.conn).await?;
        // A key may be outdated if its parent is vacated, or if it still has a temporary name that
        // DM has given it.
        let is_suspect = |key: &&Reference| {
            vacated.contains(&key.parent) || key.name.starts_with(TEMPORARY_FOREIGN_KEY)
        };
        let children: BTreeSet<&TableName> =
            references.iter().filter(is_suspect).map(|key| &key.child).collect();

        let mut source_defs = TableDefReader::new(self.ownership.source.connector.clone());
        let mut target_defs = TableDefReader::new(self.ownership.target.connector().clone());
        let mut outdated = Vec::new();

        for name in children {
            let Some((source, shard)) = self.vacancies.members.get(name) else { continue };
            if source != self.config.source.as_str() {
                continue;
            }
            let Some(in_source) = source_defs.read(shard).await? else { continue };
            let Some(in_target) = target_defs.read(name).await? else { continue };

            let is_taken = |wanted: &str| {
                let mut others = references.iter().filter(|key| key.child != *name);
                others.any(|key| key.child.schema == name.schema && key.name == wanted)
            };
            let wanted = self.routed_keys(shard, &in_source, name);
            let child = Child { name, present: &in_target.foreign_keys, wanted: &wanted };

            let clauses = child.clauses(|parent| vacated.contains(parent), is_taken);
            if !clauses.is_empty() {
                let statements = clauses.iter().map(|it| format!("ALTER TABLE {name} {it}"));
                outdated.push((name.clone(), statements.collect()));
            }
        }
        Ok(outdated)
    }

    /// The shard's foreign keys in the terms of `target`, as far as their parents have joined.
    fn routed_keys(&self, shard: &TableName, now: &Table, target: &TableName) -> Vec<ForeignKey> {
        let Config { router, source, .. } = self.config;
        let routed = |key: &ForeignKey| {
            let parent = router.route_table(&key.parent(shard), source.as_str()).ok()?.table;
            let mut key = key.clone();
            key.set_parent(target, &parent);
            self.vacancies.members.contains_key(&parent).then_some(key)
        };

        let extended = ShardKeys::of_source(router, shard).table(now);
        extended.foreign_keys.iter().filter_map(routed).collect()
    }

    /// Why the table must stay. `shard` is one that has left it.
    async fn obstacle(
        &mut self,
        target: &TableName,
        shard: &TableName,
        create_sql: String,
    ) -> Result<Option<String>, EarlyEnd> {
        let Ownership { target: fence, config, takeover, .. } = self.ownership;
        let conn = &mut self.conn;

        if !merged_table::is_created(conn, fence, target).await? {
            return Ok(Some("DM has not created it".to_owned()));
        }
        if triggers::find(conn, &[target.clone()].into(), &takeover.facts).await?.is_some() {
            return Ok(Some("it has a trigger".to_owned()));
        }

        let is_migrated = |table: &TableName| {
            self.vacancies.members.contains_key(table)
                || self.vacancies.departures_from(table).next().is_some()
        };
        let references = foreign_keys::references(conn).await?;
        if let Some(key) =
            references.iter().find(|key| key.parent == *target && !is_migrated(&key.child))
        {
            return Ok(Some(format!("a foreign key of {} refers to it", key.child)));
        }

        let texts = departure::table_defs(conn, fence, target).await?;
        let shards = texts.iter().map(|text| table_defs::parse(shard, text));
        let shards: Vec<Table> = shards.collect::<Result<_, _>>()?;
        let there = table_defs::parse(target, &create_sql)?;
        let used = TargetUse {
            is_cut_over: ValidationStore::connect(config).await?.settings().await?.is_cut_over,
            other_task: SweepStore::connect(config).await?.other_task(target).await?,
            has_own_rows: schema::have_rows(conn, &[target]).await?.contains(&true),
            create_sql,
        };

        Ok(obstacle_to_drop(self.config, shard, &shards, &there, &used))
    }
}
