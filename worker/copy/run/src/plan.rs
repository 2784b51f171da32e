//! Plans the full copy: splits tables into chunks, and revises the stored plan after an interruption.
//!
//! A plan belongs to the view with which it was made. Replication starts at the oldest view's position, so tables
//! created later arrive through the binlog. They are added to the plan only if a table must be read again, was renamed
//! before it was read completely, or shares its target with tables that are still to be read. If nothing was copied
//! yet, a new plan is made. A plan is stored in one transaction with the table definitions.
//!
//! `from` and `to` are connections to the source and the target; `then`, `now` and `there` are a table's planned,
//! current and target definitions.
//!
//! A `CopyDecision` says whether an unfinished table resumes (`GoesOn`), is emptied and copied again (`BeginsAgain`),
//! can do neither (`Refused`), or needs its target's rows counted first (`Count`). `ownership` holds the configuration
//! and rules of this task on this source; `ownership.others` describes the routes of the task's other sources.

use std::collections::{BTreeMap, BTreeSet};

use dm_config::subtask::copy_rules::CopyRules;
use dm_copy_plan::{
    ChunkKey,
    fk_group::{CopyFkGroups, CopyState},
    ledger::planned,
    revision::{self, Clearing, CopyDecision, Leftover, OwnRows, SameTable, Unfinished},
    timeline::SnapshotPosition,
};
use dm_ddl::table::Table;
use dm_feed::read_view;
use dm_fence::ChunkRow;
use dm_model::TableName;
use dm_mysql::schema::TableEntry;
use dm_rules::{reachability::Reachability, route::RouteTarget};
use dm_store::fence::{SqlWrite, chunk, table_def, table_def::TableDefRow, task_fact, task_fact::Fact};
use dm_subtask::{
    config::checks_foreign_keys,
    end::{EarlyEnd, UnitEnd},
    target::writer::{WriteRefusal, Writer},
};
use mysql_async::Conn;
use tracing::{info, warn};

use crate::{
    Estimated, SnapshotRun, copy::locked, error::Error, identity::TableIdentity, planned_table::PlannedTable, source,
    target,
};

/// Rows that one DELETE removes while a table is emptied.
const EMPTY_ROWS: u64 = 10_000;

/// A source table and its target table.
#[derive(Debug)]
pub(super) struct RoutedTable {
    pub(super) entry: TableEntry,
    pub(super) identity: TableIdentity,
    pub(super) target: RouteTarget,
    /// No other table of this task feeds the target table, neither from this source nor from another. Other tasks may.
    pub(super) is_alone: bool,
}

/// The plan of one table before it is stored.
struct TablePlan {
    name: TableName,
    rows: Vec<ChunkRow>,
    create_sql: String,
    known: PlannedTable,
}

impl SnapshotRun<'_> {
    /// Finds the target table of each source table, and whether other tables feed it too.
    pub(super) fn route(
        &self,
        entries: Vec<TableEntry>,
        mut identities: BTreeMap<TableName, TableIdentity>,
    ) -> Result<BTreeMap<TableName, RoutedTable>, Error> {
        let context = &self.ownership.context;
        let mut n_feeders: BTreeMap<TableName, u32> = BTreeMap::new();
        let mut routed = Vec::with_capacity(entries.len());
        for entry in entries {
            let to = self.ownership.rules.router.route_table(&entry.name, context.id.source.as_str())?;
            *n_feeders.entry(to.table.clone()).or_default() += 1;
            routed.push((entry, to));
        }
        let with_feeders = routed.into_iter().map(|(entry, target)| {
            let has_others = self.ownership.others.way_to(&target.table) != Reachability::None;
            let is_alone = !has_others && n_feeders.get(&target.table) == Some(&1);
            let identity = identities.remove(&entry.name).unwrap_or_default();
            (entry.name.clone(), RoutedTable { entry, identity, target, is_alone })
        });
        Ok(with_feeders.collect())
    }

    /// Creates the whole plan, with the view at `from`.
    pub(super) async fn plan_all(
        &mut self,
        tables: &BTreeMap<TableName, RoutedTable>,
        from: &mut Conn,
        to: &mut Conn,
        writer: &mut Writer,
    ) -> Result<(), EarlyEnd> {
        let sources = source::schemas(from, &self.ownership.rules).await?;
        let targets: Vec<(String, String)> = tables
            .values()
            .map(|routed| (routed.entry.name.schema.clone(), routed.target.table.schema.clone()))
            .collect();
        target::ensure_schemas(from, to, self.ownership, &targets, &sources).await?;
        target::ensure_sequences(from, to, self.ownership).await?;
        let old: Vec<TableName> = locked(&self.ledger).tables().cloned().collect();
        self.plan_tables(&old, tables.iter().collect(), from, to, writer).await
    }

    /// Plans tables of which nothing is in the target yet. The new plans replace those of `old`.
    async fn plan_tables(
        &mut self,
        old: &[TableName],
        tables: Vec<(&TableName, &RoutedTable)>,
        from: &mut Conn,
        to: &mut Conn,
        writer: &mut Writer,
    ) -> Result<(), EarlyEnd> {
        let mut plans = Vec::new();
        let targets = tables.iter().map(|&(_, routed)| &routed.target.table).collect();
        let found = target::inspect(to, targets).await?;
        for (name, routed) in tables {
            match source::table_def(from, name).await? {
                Some(now) => {
                    // The bounds of chunks are key values, and are stored in the target.
                    self.ownership.rules.ignored_columns.check_new_table(name, &now.1).map_err(Error::from)?;
                    let there = found.get(&routed.target.table);
                    let found_empty = self.clear(name, routed, &now.1, there, writer).await?;
                    plans.push(self.plan_table(name, routed, now, from, found_empty).await?);
                }
                None => warn!(table = %name, "the table is gone"),
            }
            if self.stop.is_requested() {
                return Ok(());
            }
        }
        let n_chunks: usize = plans.iter().map(|plan| plan.rows.len()).sum();
        info!(n_tables = plans.len(), n_chunks, "plan made");
        let stored = self.store(old, plans, writer).await;
        dm_subtask::fail_point::pass("plan");
        stored
    }

    /// Splits a table of which nothing is in the target yet. The target table is created later, after the plan is
    /// stored, because the plan says from which table definition.
    async fn plan_table(
        &self,
        name: &TableName,
        routed: &RoutedTable,
        (create_sql, table_def): (String, Table),
        from: &mut Conn,
        found_empty: bool,
    ) -> Result<TablePlan, Error> {
        // Without a NOT NULL unique key, rows that the target has already could be duplicated unnoticed.
        if ChunkKey::of(&table_def).is_none() && routed.is_alone && !found_empty {
            return Err(Error::NotEmpty { table: name.clone(), target: routed.target.table.clone() });
        }
        let chunks = source::plan_chunks(from, name, &table_def, &routed.entry, &self.options).await?;
        read_view::release(from).await.map_err(Error::Read)?;
        let known = PlannedTable { table_def, identity: routed.identity.clone(), found_empty };
        Ok(TablePlan { name: name.clone(), rows: planned(name, &chunks), create_sql, known })
    }

    /// One transaction: it removes the plans of `old` and stores these.
    async fn store(&mut self, old: &[TableName], plans: Vec<TablePlan>, writer: &mut Writer) -> Result<(), EarlyEnd> {
        let target = &self.ownership.target;
        let mut statements: Vec<SqlWrite> = old.iter().map(|table| chunk::remove(target, table)).collect();
        // A plan that replaces all others determines where replication starts. Store the databases' default charsets as
        // of then, which a later CREATE TABLE in the binlog inherits.
        if !plans.is_empty() && old.len() == locked(&self.ledger).tables().count() {
            let from = self.ownership.takeover.taken.resume.low_watermark;
            statements.extend(dm_subtask::schema_defaults::put_all(self.ownership, from).await?);
        }
        for plan in &plans {
            statements.push(self.table_def_row(plan));
            statements.extend(plan.rows.iter().map(|row| chunk::put(target, row)));
        }
        if !statements.is_empty() {
            statements.push(task_fact::put(target, &Fact::CopyRules(CopyRules::of(&self.ownership.config))));
            writer.write(&statements).await.map_err(WriteRefusal::into_early_end)?;
        }
        let mut ledger = locked(&self.ledger);
        for table in old {
            ledger.remove(table);
            self.known.remove(table);
        }
        for plan in plans {
            plan.rows.into_iter().for_each(|row| ledger.put(row));
            self.changed.remove(&plan.name);
            self.known.insert(plan.name, plan.known);
        }
        Ok(())
    }

    /// Checks what is left of a stored plan. Tables that are gone are left out. Tables that have changed, or that
    /// cannot be continued, begin again.
    pub(super) async fn revise(
        &mut self,
        tables: &BTreeMap<TableName, RoutedTable>,
        from: &mut Conn,
        to: &mut Conn,
        writer: &mut Writer,
    ) -> Result<(), EarlyEnd> {
        let mut verdicts = self.classify_unfinished(tables, from, to).await?;
        // If replication emulates cascades such as ON DELETE CASCADE, which the binlog omits, child tables may have to
        // be read again along with their parents.
        if self.ownership.applies_cascades() && self.mark_children(&verdicts, tables, to, writer).await? {
            verdicts = self.classify_unfinished(tables, from, to).await?;
        }
        // `missing` are tables that were created after the plan, and cannot be left to replication. Their plans are
        // stored before anything is deleted, so that a worker that resumes after a crash copies them too.
        let targets = tables.iter().map(|(name, routed)| (name.clone(), routed.target.table.clone())).collect();
        let missing = revision::missing(&locked(&self.ledger), &verdicts, &targets).map_err(Error::from)?;
        if !missing.is_empty() {
            info!(n_tables = missing.len(), "tables that came since the plan was made are copied, too");
            let missing = missing.into_iter().filter_map(|name| tables.get_key_value(name)).collect();
            self.plan_tables(&[], missing, from, to, writer).await?;
        }
        for (name, verdict) in verdicts {
            if self.stop.is_requested() {
                break;
            }
            match verdict.and_then(|verdict| Some((verdict, tables.get_key_value(&name)?))) {
                Some((CopyDecision::GoesOn, _)) => {}
                // Only `BeginsAgain` occurs: `evaluate` turns the other two into errors.
                Some((CopyDecision::BeginsAgain | CopyDecision::Refused | CopyDecision::Count, table)) => {
                    self.report_restart(&name, table.1);
                    self.plan_tables(std::slice::from_ref(&name), vec![table], from, to, writer).await?;
                }
                None => {
                    warn!(table = %name, "the table is gone from the source or from the rules; its copy stays as it is");
                    self.store(std::slice::from_ref(&name), Vec::new(), writer).await?;
                }
            }
        }
        Ok(())
    }

    /// Logs why a table starts over, and shows it in the status if copied rows are discarded.
    fn report_restart(&self, name: &TableName, routed: &RoutedTable) {
        let Some(known) = self.known.get(name) else { return };
        let obstacle = match known.identity.compare(&routed.identity) {
            _ if self.changed.contains(name) => "it was altered in the source",
            SameTable::No => "it was altered or replaced in the source",
            _ if ChunkKey::of(&known.table_def).is_none() => "it has no key at which to resume",
            SameTable::Likely => "DM needs the PROCESS privilege to rule out a TRUNCATE",
            SameTable::Certain => "its keys, foreign keys or a schema change require a single snapshot",
        };
        let cause = self.interruption.as_ref().map(|error| format!(" (interrupted by: {error})")).unwrap_or_default();
        let reason = format!("{obstacle}{cause}");
        info!(table = %name, reason, "the table is copied again from its beginning");
        if locked(&self.ledger).is_partially_copied(name) {
            self.ownership.context.cell.announce(|view| {
                let restarts = view.progress.restarted_tables.entry(name.clone()).or_default();
                *restarts = (restarts.0 + 1, reason);
            });
        }
    }

    /// The verdict about each unfinished table; `None` for one that is gone.
    async fn classify_unfinished(
        &self,
        tables: &BTreeMap<TableName, RoutedTable>,
        from: &mut Conn,
        to: &mut Conn,
    ) -> Result<BTreeMap<TableName, Option<CopyDecision>>, Error> {
        let unfinished: Vec<TableName> = {
            let ledger = locked(&self.ledger);
            ledger.tables().filter(|table| !ledger.is_done(table)).cloned().collect()
        };
        let targets = unfinished.iter().filter_map(|name| Some(&tables.get(name)?.target.table)).collect();
        let (found, begun) = (target::table_defs(to, targets).await?, self.begun_merges(tables));
        let mut verdicts = BTreeMap::new();
        for name in unfinished {
            let now = source::table_def(from, &name).await?;
            read_view::release(from).await.map_err(Error::Read)?;
            let verdict = match (tables.get(&name), now) {
                (Some(routed), Some((_, now))) => {
                    let there = found.get(&routed.target.table);
                    Some(self.evaluate(&name, routed, &now, there, &begun, to).await?)
                }
                (Some(_) | None, _) => None,
            };
            verdicts.insert(name, verdict);
        }
        Ok(verdicts)
    }

    pub(super) fn fk_groups(&self) -> CopyFkGroups {
        CopyFkGroups::new(self.known.iter().map(|(name, known)| (name, &known.table_def)))
    }

    /// Stores which tables have to begin again because of their foreign keys, and returns whether there are any. A
    /// table that may hold rows of others stays; replication stops if a cascade then cannot find its rows.
    async fn mark_children(
        &self,
        verdicts: &BTreeMap<TableName, Option<CopyDecision>>,
        tables: &BTreeMap<TableName, RoutedTable>,
        to: &mut Conn,
        writer: &mut Writer,
    ) -> Result<bool, EarlyEnd> {
        let ledger = locked(&self.ledger).clone();
        let again = self.fk_groups().to_begin_again(|table| match verdicts.get(table) {
            None => CopyState::Done,
            Some(Some(CopyDecision::GoesOn)) if ledger.is_partially_copied(table) => CopyState::Partial,
            Some(Some(CopyDecision::GoesOn)) => CopyState::NotCopied,
            Some(Some(CopyDecision::BeginsAgain | CopyDecision::Refused | CopyDecision::Count) | None) => {
                CopyState::Changed
            }
        });
        let mut is_any_marked = false;
        for (name, routed) in again.iter().filter_map(|name| tables.get_key_value(name)) {
            if self.own_rows(name, routed, to).await? != OwnRows::Yes {
                continue;
            }
            let Some(row) = ledger.row_to_begin_again(name) else { continue };
            info!(table = %name, "foreign keys need the table at the new snapshot position");
            writer.write(&[chunk::put(&self.ownership.target, &row)]).await.map_err(WriteRefusal::into_early_end)?;
            locked(&self.ledger).put(row);
            is_any_marked = true;
        }
        Ok(is_any_marked)
    }

    /// All rows of the target table are this copy's if it was empty when the copy was planned, and has no more rows than the copy
    /// has written.
    pub(super) async fn own_rows(
        &self,
        name: &TableName,
        routed: &RoutedTable,
        to: &mut Conn,
    ) -> Result<OwnRows, Error> {
        let may_be_ours = routed.is_alone && self.known.get(name).is_some_and(|known| known.found_empty);
        let n_written = locked(&self.ledger).n_written(name);
        let are_ours = may_be_ours && !target::has_more_than(to, &routed.target.table, n_written).await?;
        Ok(if are_ours { OwnRows::Yes } else { OwnRows::No })
    }

    /// Decides whether a table that is partially copied continues or begins again.
    ///
    /// # Errors
    /// The table has to begin again, but its target may hold rows of others.
    async fn evaluate(
        &self,
        name: &TableName,
        routed: &RoutedTable,
        now: &Table,
        target: Option<&Table>,
        begun: &BTreeSet<&TableName>,
        to: &mut Conn,
    ) -> Result<CopyDecision, Error> {
        let then = self.known.get(name);
        let mut unfinished = Unfinished {
            then: then.map(|then| &then.table_def),
            now,
            same_table: then.map_or(SameTable::No, |then| then.identity.compare(&routed.identity)),
            is_invalidated: self.changed.contains(name)
                || locked(&self.ledger).must_begin_again(name)
                || self.needs_binary(name, target),
            target,
            copied: self.copied(name, routed, begun),
            own_rows: OwnRows::NotCounted,
            checks_parents: checks_foreign_keys(&self.ownership.config),
        };
        let mut verdict = revision::evaluate(&unfinished);
        if verdict == CopyDecision::Count {
            unfinished.own_rows = self.own_rows(name, routed, to).await?;
            verdict = revision::evaluate(&unfinished);
        }
        if unfinished.copied.own && unfinished.same_table == SameTable::Likely {
            warn!(
                table = %name,
                continues = verdict == CopyDecision::GoesOn,
                "the source does not report whether the table was emptied meanwhile; \
                 with the privilege PROCESS its copy could go on for certain"
            );
        }
        match verdict {
            CopyDecision::GoesOn | CopyDecision::BeginsAgain => Ok(verdict),
            CopyDecision::Refused | CopyDecision::Count => {
                Err(Error::CannotEmpty { table: name.clone(), target: routed.target.table.clone() })
            }
        }
    }

    /// Removes what an earlier plan of a table has left in the target: its rows, or a table with an older definition.
    /// Returns whether the target table has no rows afterwards.
    pub(super) async fn clear(
        &self,
        name: &TableName,
        routed: &RoutedTable,
        now: &Table,
        found: Option<&target::Found>,
        writer: &mut Writer,
    ) -> Result<bool, EarlyEnd> {
        let target = &routed.target.table;
        let there = found.map(|found| found.table_def.clone()).map(|there| self.indexes.complete(target, there));
        let is_empty = found.is_none_or(|found| !found.has_rows);
        // The target's table was created from the translated definition.
        let translated = |table: &Table| {
            let table = self.ownership.rules.ignored_columns.of(name).table(table);
            self.ownership.translator.table_def(name, &table).unwrap_or_else(|| table.into_owned())
        };
        let then = self.known.get(name).map(|then| translated(&then.table_def));
        let leftover = Leftover {
            then: then.as_ref(),
            now: &translated(now),
            target: there.as_ref(),
            is_alone: routed.is_alone,
            is_partially_copied: locked(&self.ledger).is_partially_copied(name),
            is_empty,
            needs_binary: self.needs_binary(name, there.as_ref()),
        };
        match revision::clear(&leftover) {
            Clearing::Nothing => return Ok(is_empty),
            Clearing::Drop => {
                warn!(table = %name, %target, "the definition has changed: the target table is recreated");
                writer
                    .ddl(target, format!("DROP TABLE IF EXISTS {target}"))
                    .await
                    .map_err(WriteRefusal::into_early_end)?;
            }
            Clearing::Delete => {
                warn!(table = %name, %target, "emptying the target table to copy it again");
                self.delete_rows(target, writer).await?;
            }
        }
        Ok(true)
    }

    /// Whether the table has a column in `binary-columns` that is not binary in the target. That includes a missing
    /// target table: a worker may have dropped it for this reason, and crashed before it discarded the checkpoints.
    pub(super) fn needs_binary(&self, name: &TableName, there: Option<&Table>) -> bool {
        let table = there.or(self.known.get(name).map(|known| &known.table_def));
        table.is_some_and(|it| self.ownership.translator.binary_columns.are_pending(name, it))
    }

    async fn delete_rows(&self, target: &TableName, writer: &mut Writer) -> Result<(), EarlyEnd> {
        let delete = SqlWrite::new(format!("DELETE FROM {target} LIMIT {EMPTY_ROWS}"));
        loop {
            let affected = writer.write(std::slice::from_ref(&delete)).await.map_err(WriteRefusal::into_early_end)?;
            if affected.first() == Some(&0) {
                return Ok(());
            }
            if self.stop.is_requested() {
                return Err(EarlyEnd::End(UnitEnd::Drained));
            }
        }
    }

    /// Records the source's estimates of the planned tables' sizes, for the progress shown in the status.
    pub(super) fn estimate(&self, tables: &BTreeMap<TableName, RoutedTable>, view: &SnapshotPosition) {
        let mut estimated = Estimated { view: view.clone(), ..Estimated::default() };
        let ledger = locked(&self.ledger);
        for routed in ledger.tables().filter_map(|table| tables.get(table)) {
            estimated.tables.insert(routed.entry.name.clone(), (routed.entry.rows, routed.entry.data_bytes));
        }
        drop(ledger);
        *locked(&self.estimated) = estimated;
    }

    fn table_def_row(&self, plan: &TablePlan) -> SqlWrite {
        let row = TableDefRow {
            existence: dm_fence::Existence::Exists,
            table: plan.name.clone(),
            from_sequence_number: self.ownership.takeover.taken.resume.low_watermark,
            create_sql: plan.create_sql.clone(),
            copied: Some(plan.known.to_stored()),
        };
        table_def::put(&self.ownership.target, &row)
    }
}
