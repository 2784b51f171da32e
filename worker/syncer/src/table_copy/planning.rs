//! Inspects the source and the target before a table copy, and chooses each table's copy method.
//! The method depends, among other things, on whether the target table is empty or shared with
//! other shards. No user rows are changed here.
//!
//! A target table is the table's `Own`, or merged from shards whose rows are `Marked` by a column
//! or `Unmarked`. `due` is a table that is to be copied, and `due.row` its stored state. `now` is
//! its definition in the source, and `there` that in the target.

use std::collections::BTreeSet;

use dm_copy_plan::coverage::Coverage;
use dm_fence::{Restart, departure::provenance::Fact};
use dm_model::{
    TableName,
    error::{Report, Retry},
};
use dm_mysql::{schema, schema::TableEntry};
use dm_replication::{
    name_case::Spelling,
    table_copy::{
        Absence, CopyConditions, DueTable, EmptyTarget, Error, Method, TargetClaim, TargetKind,
        former_origin, parents,
    },
    table_stream::{AutoCopy, TableStream, TargetRows},
    tables::{catalog::is_replicated, sharing::TargetObject},
};
use dm_store::fence::{departure::provenance, table_copy, table_stream};
use dm_subtask::{end::EarlyEnd, target::triggers};
use mysql_async::{Conn, prelude::Queryable};

use super::{CopyJob, TableCopyPlan, failed, recreate, table_defs::TableDefReader};
use crate::sharing;

impl CopyJob {
    pub(super) async fn plan_tables(&self) -> Result<Vec<TableCopyPlan>, EarlyEnd> {
        let config = &self.config;
        let fence = &self.ownership.target;
        let listed = self.source_tables().await?;
        let known: BTreeSet<TableName> = self.order.known.iter().chain(&listed).cloned().collect();

        let mut conn = self.connect().await?;
        let targets = self.order.tables.iter().map(|due| due.target.table.clone()).collect();
        if let Some(found) =
            triggers::find(&mut conn, &targets, &self.ownership.takeover.facts).await?
        {
            return Err(Report::of(&found, Retry::Never).into());
        }

        let detached = table_stream::load_of_task(&mut conn, fence).await?;
        let detached: Vec<_> = detached
            .into_iter()
            .map(|(source, table, progress, reason)| {
                (source, TableStream { table, progress, reason })
            })
            .collect();

        // Capture the shards' state before checking for emptiness. It is stored if a merged table
        // turns out empty.
        let if_empty = EmptyTarget::new(&detached);
        let mut from = TableDefReader::new(self.ownership.source.connector.clone());
        let mut to = TableDefReader::new(fence.connector().clone());
        let others = sharing::other_targets(&mut conn, fence, &config.merges.others).await?;
        let mut plans = Vec::new();
        let mut clean = Vec::new();

        for mut due in self.order.tables.clone() {
            let claim = self.order.claim(config, &due, &listed).map_err(|it| it.to_report())?;
            let target = due.target.table.clone();
            let now = from.read(&due.row.table).await?;
            let there = to.read(&target).await?;
            let source = if listed.contains(&due.row.table) { now } else { None };
            let is_detached_elsewhere = detached
                .iter()
                .any(|(source, row)| source != config.source.as_str() && row.table == target);

            // If another source has not started yet, assume that it shares the target, so that its
            // rows are safe.
            let others_have = is_detached_elsewhere
                || others.share(&TargetObject::Table(target.clone())).unwrap_or(true);
            let kind = due.target_kind(config, &known, others_have);
            let is_target_empty = there.is_none() || is_empty(&mut conn, &target).await?;
            if is_target_empty && config.merges.is_sharded {
                clean.push((target.clone(), None, Fact::Clean));
            }
            if kind == TargetKind::Unmarked && !due.row.is_candidate() {
                self.note_emptiness(&mut conn, &mut due, is_target_empty.then_some(&if_empty))
                    .await?;
            }

            let takes_over = kind == TargetKind::Own
                && source.is_some()
                && self.takes_over(&mut conn, &due).await?;
            if takes_over {
                Box::pin(self.check_takeover(&due)).await?;
                due.row.reason.rows = TargetRows::Partial;
                let both = source.as_ref().zip(there.as_ref());
                due.stored = both.map(|(now, there)| former_origin(now, there).into());
            }

            let found = CopyConditions {
                kind,
                source: source.as_ref(),
                target: there.as_ref(),
                is_target_empty,
                has_fk_group: self.order.tables.len() > 1,
            };

            let mut method = due.method(config, found).map_err(failed)?;
            // `Overwrite` deletes the shard's old rows by key. In safe mode, another shard's
            // REPLACE may have taken over such a key.
            if self.is_in_safe_mode && matches!(method, Method::Overwrite | Method::Upsert) {
                return Err(failed(Error::in_safe_mode()));
            }

            // DM has scheduled this copy in place of a DDL. No operator has agreed to it, so it
            // must not drop anything that only the target has.
            if let Some(mark) = due.row.reason.auto_copy.clone() {
                let checked = recreate::check(self, &mut conn, &mut due, found, mark);
                if Box::pin(checked).await? == Some(Absence::RenamedToExcluded) {
                    method = Method::Leave;
                }
            }

            if claim == TargetClaim::Successor {
                method = Method::Leave;
            }

            let mut stale_children = Vec::new();
            if due.recreates_target(kind, method) {
                stale_children = AutoCopy::stale_children(config, &due, found);
                // The target table is created again, so it is not altered from the stored
                // definition.
                due.stored = None;
            }

            plans.push(TableCopyPlan {
                due,
                source,
                kind,
                method,
                stale_children,
                takes_over,
                permit: None,
            });
        }

        let _closed = conn.disconnect().await;
        if !clean.is_empty() {
            self.write(&provenance::put(fence, &clean)).await?;
        }

        Ok(plans)
    }

    /// The waiting tables that refer to `fk_group` in the source. If they were copied later, the
    /// group would be copied again with them.
    pub(super) async fn waiting_children(
        &self,
        fk_group: &[TableName],
    ) -> Result<Vec<TableName>, EarlyEnd> {
        let mut source = TableDefReader::new(self.ownership.source.connector.clone());
        let mut children = Vec::new();
        for table in &self.order.waiting {
            let Some(now) = source.read(table).await? else { continue };
            if parents(&self.config, table, &now, TargetKind::Own)
                .iter()
                .any(|parent| fk_group.contains(parent))
            {
                children.push(table.clone());
            }
        }

        Ok(children)
    }

    async fn source_tables(&self) -> Result<BTreeSet<TableName>, EarlyEnd> {
        let all =
            schema::tables(&mut self.ownership.source.check_connection().await?, None).await?;
        let named = all
            .into_iter()
            .filter(TableEntry::is_table)
            .map(|it| Spelling::new(&self.config).of_table(&it.name));

        Ok(named.filter(|name| is_replicated(&self.config, name)).collect())
    }

    /// Determines whether a merged table was emptied while the shard was detached, so that none of
    /// its old rows remain.
    async fn note_emptiness(
        &self,
        conn: &mut Conn,
        due: &mut DueTable,
        empty: Option<&EmptyTarget>,
    ) -> Result<(), EarlyEnd> {
        let fence = &self.ownership.target;
        let source = self.config.source.as_str();

        // Store the observation for the other shards: once this one is copied, the table is no
        // longer empty.
        if let Some(empty) = empty {
            self.write(&[table_copy::put_empty(fence, &due.target.table, empty)]).await?;
        }

        let notes: Vec<EmptyTarget> =
            table_copy::load_empty(conn, fence, &due.target.table).await?;

        match (self.unfinished.get(&due.row.table), &mut due.row.reason.rows) {
            (Some(Coverage::Restart(Restart::Empty)), rows) => *rows = TargetRows::None,
            (Some(Coverage::Restart(Restart::Stale) | Coverage::ExceptPartitions { .. }), rows) => {
                *rows = TargetRows::Partial
            }
            (Some(Coverage::Ranges(_)) | None, _) => {}
        }

        // A note covers a shard that was suspended when the table was empty, and has written
        // nothing since.
        if empty.is_some() || notes.iter().any(|note| note.covers(source, &due.row)) {
            due.row.reason.rows = TargetRows::None;
        }

        Ok(())
    }
}

async fn is_empty(conn: &mut Conn, table: &TableName) -> dm_mysql::Result<bool> {
    let sql = format!("SELECT 1 FROM {table} LIMIT 1");
    let found = conn.query_first::<u8, _>(&sql).await;
    found.map(|row| row.is_none()).map_err(|source| dm_mysql::Error::Execute { sql, source })
}
