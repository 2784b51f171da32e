//! Plans a round: splits tables into chunks, and empties the targets of tables that begin again.
//!
//! The first plan is stored in one transaction with the definitions of all tables, and is made
//! again as long as no row is copied. Tables that are created later arrive through the binlog.
//!
//! `to` is a connection to the target; `then`, `now` and `there` are a table's stored, current and
//! target definitions.

use std::collections::{BTreeMap, BTreeSet};

use dm_config::task::DepartedShards;
use dm_copy_plan::{
    Chunk, ChunkKey, Estimate,
    chunk_map::planned,
    coverage::{can_locate, has_same_key},
    order::{CopyOrder, ForeignKeys, filters::FilteredChanges},
    position::SnapshotPosition,
    revision::{self, Clearing, Leftover, SameTable},
};
use dm_ddl::table::Table;
use dm_feed::read_view;
use dm_fence::{ChunkRow, departure::Departure};
use dm_model::{NameRule, TableName, error::Retry};
use dm_mysql::schema::TableEntry;
use dm_rules::{Twins, reachability::Reachability};
use dm_store::fence::{
    SqlWrite, chunk, departure, selection, table_def, table_def::TableDefRow, task_fact,
    task_fact::Fact,
};
use dm_subtask::{
    config::checks_foreign_keys,
    end::{EarlyEnd, UnitEnd},
    ownership::Ownership,
    target::writer::{WriteRefusal, Writer},
};
use dm_translate::shard_column::ShardKeys;
use mysql_async::Conn;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::{
    Estimated, Round, RoundKind, View,
    error::Error,
    identity::TableIdentity,
    own_rows::{self, ALL_ROWS, Shards},
    planned_table::{PlannedTable, RoutedTable},
    round::without_snapshot,
    source, target,
};

/// Rows that one DELETE removes while a table is emptied.
const EMPTY_ROWS: u64 = 10_000;

/// The plan of one table before it is stored.
struct TablePlan {
    name: TableName,
    rows: Vec<ChunkRow>,
    create_sql: String,
    known: PlannedTable,
}

impl Round<'_> {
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
            let to =
                self.ownership.rules.router.route_table(&entry.name, context.id.source.as_str())?;
            *n_feeders.entry(to.table.clone()).or_default() += 1;
            routed.push((entry, to));
        }

        let with_feeders = routed.into_iter().map(|(entry, target)| {
            let others = &self.ownership.others;
            let has_others = others.reachability_of(&target.table) != Reachability::None
                || others.has_excluded(&target.table);
            let is_alone = !has_others && n_feeders.get(&target.table) == Some(&1);
            let identity = identities.remove(&entry.name).unwrap_or_default();

            (
                entry.name.clone(),
                RoutedTable {
                    entry,
                    identity,
                    target,
                    is_alone,
                    own_rows: is_alone.then(|| ALL_ROWS.to_owned()),
                },
            )
        });

        Ok(with_feeders.collect())
    }

    /// Brings the plans of `tables` up to date with the view. Returns the tables that can be copied
    /// from it.
    pub(super) async fn plan(
        &mut self,
        view: &mut View,
        tables: &BTreeSet<TableName>,
        to: &mut Conn,
        writer: &mut Writer,
    ) -> Result<Vec<TableName>, EarlyEnd> {
        self.order = Box::pin(self.order_of(view, to)).await?;
        self.limit_cascade_restarts();

        let chunk_map = self.chunk_map().clone();

        // No row is copied yet, so any earlier plan is replaced by one for all tables of the view.
        if self.kind == RoundKind::First && !chunk_map.has_copied_rows() {
            let lacking = chunk_map.tables().filter(|it| !view.tables.contains_key(it)).collect();
            Box::pin(source::refuse_unreadable(self.ownership, lacking)).await?;
            refuse_twins(view, NameRule::of(&self.ownership.takeover.facts))?;
            let from = &mut view.readers[0];
            let sources = source::schemas(from, &self.ownership.rules).await?;
            let schemas = view
                .tables
                .values()
                .map(|it| (it.entry.name.schema.clone(), it.target.table.schema.clone()));
            target::ensure_schemas(
                from,
                to,
                self.ownership,
                &schemas.into_iter().collect::<Vec<_>>(),
                &sources,
            )
            .await?;
            target::ensure_sequences(from, to, self.ownership).await?;

            let old: Vec<_> = chunk_map.tables().cloned().collect();
            let all: Vec<_> = view.tables.keys().cloned().collect();
            let mut ends = departures_of_former_plan(self.ownership, &self.known, view);
            ends.extend(ends_of_dropped_shards(self.ownership, &old, view));
            if !ends.is_empty() {
                writer.write(&ends).await.map_err(WriteRefusal::into_early_end)?;
            }

            self.plan_tables(view, &old, &all, to, writer).await?;
            self.limit_cascade_restarts();

            return Ok(all);
        }

        let all: Vec<_> = view.tables.keys().cloned().collect();
        let mut own = Box::pin(own_rows::conditions(self.ownership, all, Shards::Any, to)).await?;
        view.tables.iter_mut().for_each(|(name, routed)| routed.own_rows = own.remove(name));

        // `listed` has the unfinished tables that the source still has, and `gone` the others.
        let unfinished = chunk_map.unfinished().filter(|it| tables.contains(it)).cloned();
        let (listed, mut gone): (Vec<_>, Vec<_>) =
            unfinished.partition(|it| view.tables.contains_key(it));
        let lacking = gone.iter().filter(|it| !self.dropped.contains(it)).collect();
        Box::pin(source::refuse_unreadable(self.ownership, lacking)).await?;

        // `ready` collects the tables to copy in this round, and `again` those of them that need a
        // new plan first.
        let mut ready = Vec::new();
        let mut again = Vec::new();
        let found =
            target::table_defs(to, listed.iter().map(|it| &view.tables[it].target.table).collect())
                .await?;

        for name in listed {
            let routed = &view.tables[&name];
            let Some(now) = view.table_def(&name) else { continue };

            if self
                .known
                .get(&name)
                .is_some_and(|it| !can_locate(&it.table_def) || !has_same_key(&it.table_def, now))
            {
                self.untracked.insert(name.clone());
            }

            if !Box::pin(self.plan_partitions(&name, routed, to, writer)).await? {
                continue;
            }

            let restart_reason = self
                .restart_reason(&name, routed, now, found.get(&routed.target.table), to)
                .await?;
            if let Some(reason) = &restart_reason
                && !Box::pin(self.restart(&name, routed, reason, to, writer)).await?
            {
                continue;
            }

            // A table with a single chunk that is not begun is split now. A later round of the full
            // copy does that only if the table is large by now: when it was planned, its estimate
            // may have been far too low because it had just been filled.
            let needs_split = chunk_map.is_unplanned(&name)
                && (self.kind != RoundKind::Later
                    || source::is_large(&routed.entry, &self.options));
            again.extend((restart_reason.is_some() || needs_split).then(|| name.clone()));
            ready.push(name);
        }

        if self.follows_binlog {
            // A plan is removed only if replication has dropped or renamed its table, or the table
            // has left the task. Any other missing table may have been renamed just after the
            // view's position, or be between the two renames of gh-ost. So it is an error only when
            // nothing else is left to copy.
            if let Some(table) =
                gone.iter().find(|it| ready.is_empty() && !self.dropped.contains(it))
            {
                return Err(Error::Missing { table: table.clone() }.into());
            }
            gone.retain(|it| self.dropped.contains(it));
        } else if !gone.is_empty() {
            // Without a binlog, a missing table may have been renamed to any name that has no plan.
            // So all new tables are copied.
            refuse_twins(view, NameRule::of(&self.ownership.takeover.facts))?;
            let new = view.table_defs.keys().filter(|it| chunk_map.chunks(it).next().is_none());
            again.extend(new.clone().cloned());
            ready.extend(new.cloned());
        }

        for table in &gone {
            warn!(
                %table,
                "the table is gone from the source or from the rules; its copy stays as it is"
            );
        }

        // From here on, `gone` has all tables whose stored plans are removed.
        gone.extend_from_slice(&again);
        if !gone.is_empty() {
            self.plan_tables(view, &gone, &again, to, writer).await?;
        }
        ready.retain(|it| !self.chunk_map().must_begin_again(it));

        Ok(ready)
    }

    /// Determines from foreign keys and binlog filters in which order the tables are copied, and
    /// which need one view.
    async fn order_of(&self, view: &View, to: &mut Conn) -> Result<CopyOrder, Error> {
        let keys = match checks_foreign_keys(&self.ownership.config) {
            true => ForeignKeys::Checked,
            false if self.follows_binlog && self.ownership.applies_cascades() => {
                ForeignKeys::Replayed
            }
            false => ForeignKeys::Ignored,
        };

        let mut tables: Vec<_> = view
            .table_defs
            .iter()
            .map(|(name, (_, table_def))| (name, table_def.clone()))
            .collect();

        let mut unmarked = Vec::new();
        if keys == ForeignKeys::Replayed && tables.iter().any(|(_, it)| !it.foreign_keys.is_empty())
        {
            let all: Vec<_> = view.tables.keys().cloned().collect();
            let own = own_rows::conditions(self.ownership, all, Shards::Current, to).await?;

            // A shard whose rows no condition identifies cannot be emptied, so a cascade never
            // restarts its copy. Its foreign keys only put its parents first.
            for (name, table_def) in tables.iter_mut().filter(|(name, _)| !own.contains_key(*name))
            {
                unmarked.extend(dm_ddl::copy_order::link::Link::all(name, table_def));
                table_def.foreign_keys.clear();
            }
        }

        // A `table copy` is meant to bring the table to the source's current state, whatever the
        // filters have omitted.
        let follows_filters = self.follows_binlog && self.kind != RoundKind::TableCopy;
        let case_sensitive = self.ownership.source.facts.lower_case_table_names == 0;
        let filters = |table: &TableName| match follows_filters {
            true => self.ownership.rules.filtered_changes(table, case_sensitive),
            false => FilteredChanges::default(),
        };

        let tables = tables.iter().map(|(name, table_def)| (*name, table_def));
        Ok(CopyOrder::new(tables, keys, filters).with_parents_first(&unmarked))
    }

    /// Whether the table is read by one scan, at whose keys the copy cannot resume.
    pub(super) fn needs_one_view(&self, name: &TableName, table_def: &Table) -> bool {
        ChunkKey::of(table_def).is_none()
            || (self.follows_binlog
                && (self.order.one_view(name).is_some() || self.untracked.contains(name))
                && !self.chunk_map().chunks(name).any(|it| it.is_replicated))
    }

    /// Plans `tables` from their beginning. The new plans replace those of `old`.
    async fn plan_tables(
        &mut self,
        view: &mut View,
        old: &[TableName],
        tables: &[TableName],
        to: &mut Conn,
        writer: &mut Writer,
    ) -> Result<(), EarlyEnd> {
        let mut plans = Vec::new();
        let mut old = old.to_vec();
        let found =
            target::inspect(to, tables.iter().map(|it| &view.tables[it].target.table).collect())
                .await?;

        for name in tables {
            let routed = &view.tables[name];
            let (create_sql, now) = &view.table_defs[name];

            // This precedes the split, because the bounds of chunks are key values and are stored
            // in the target, which must not receive the values of an ignored column.
            self.ownership.rules.ignored_columns.check_new_table(name, now).map_err(Error::from)?;
            let is_empty =
                self.clear(name, routed, now, found.get(&routed.target.table), writer).await?;
            if !is_empty && self.chunk_map().is_partially_copied(name) {
                // The next round deletes the rest.
                old.retain(|it| it != name);
                continue;
            }

            // Without a NOT NULL unique key, rows that the target has already could be duplicated
            // unnoticed.
            if self.kind == RoundKind::First
                && ChunkKey::of(now).is_none()
                && routed.is_alone
                && !is_empty
            {
                return Err(Error::NotEmpty {
                    table: name.clone(),
                    target: routed.target.table.clone(),
                }
                .into());
            }

            let mut rows =
                planned(name, &self.chunks(name, now, routed, &mut view.readers[0]).await?);

            // If the table's only chunk so far overwrites existing rows, so do the chunks into
            // which it is split.
            let is_replicated = self.chunk_map().chunks(name).map(|it| it.is_replicated).eq([true]);
            rows.iter_mut().for_each(|row| row.is_replicated = is_replicated);

            let known = PlannedTable {
                table_def: now.clone(),
                identity: routed.identity.clone(),
                found_empty: is_empty,
            };

            plans.push(TablePlan {
                name: name.clone(),
                rows,
                create_sql: create_sql.clone(),
                known,
            });

            if self.stop.is_requested() {
                return Err(EarlyEnd::End(UnitEnd::Drained));
            }
        }

        let n_chunks: usize = plans.iter().map(|plan| plan.rows.len()).sum();
        info!(n_tables = plans.len(), n_chunks, "plan made");

        let routes = tables.iter().map(|name| &view.tables[name].target);
        let empty =
            routes.filter(|route| found.get(&route.table).is_none_or(|table| !table.has_rows));
        let clean = target::note_empty(self.ownership, empty);

        let stored = self.store(&old, plans, clean, writer).await;
        dm_subtask::fail_point::pass("plan");
        stored
    }

    /// A table that needs one view gets several unbounded chunks, which
    /// [share a scan](super::copy::SharedScans).
    async fn chunks(
        &self,
        name: &TableName,
        now: &Table,
        routed: &RoutedTable,
        from: &mut Conn,
    ) -> Result<Vec<Chunk>, Error> {
        if without_snapshot::needs_one_chunk(self, routed, now) {
            return Ok(vec![Chunk::ALL]);
        }

        let entry = &routed.entry;
        if self.needs_one_view(name, now) {
            return Ok(vec![
                Chunk::ALL;
                self.options.n_shares(Estimate {
                    n_rows: entry.rows,
                    n_bytes: entry.data_bytes
                })
            ]);
        }

        let chunks = source::split(from, name, now, entry, &self.options).await;
        read_view::release(from).await.map_err(Error::Read)?;

        match chunks {
            // The table was altered after the view began. The next round splits it.
            Err(error) if error.retry() == Retry::Backoff => Ok(vec![Chunk::ALL]),
            chunks => chunks,
        }
    }

    /// One transaction: it removes the plans of `old` and stores these. `clean` records the
    /// target tables that the first round has found empty.
    async fn store(
        &mut self,
        old: &[TableName],
        plans: Vec<TablePlan>,
        clean: Vec<SqlWrite>,
        writer: &mut Writer,
    ) -> Result<(), EarlyEnd> {
        let target = &self.ownership.target;
        let mut statements: Vec<SqlWrite> =
            old.iter().map(|table| chunk::remove(target, table)).collect();

        // A plan that replaces all others determines where replication starts. Store the databases'
        // default charsets as of then, which a later CREATE TABLE in the binlog inherits.
        let is_first = self.kind == RoundKind::First;
        if is_first && !plans.is_empty() && old.len() == self.chunk_map().tables().count() {
            let from = self.ownership.takeover.taken.resume.low_watermark;
            statements.extend(dm_subtask::schema_defaults::put_all(self.ownership, from).await?);
        }

        for plan in &plans {
            statements.extend(is_first.then(|| self.table_def_row(plan)));
            statements.extend(chunk::put_all(target, &plan.rows));
        }

        if !statements.is_empty() {
            if is_first {
                let selected = dm_subtask::selection::current(self.ownership);
                statements.push(selection::put(target, &selected));
                statements.push(task_fact::put(target, &Fact::CopyRules(selected.rules)));
                statements.extend(clean);
            }
            writer.write(&statements).await.map_err(WriteRefusal::into_early_end)?;
        }

        let mut chunk_map = self.chunk_map();
        for table in old {
            chunk_map.remove(table);
            if is_first {
                self.known.remove(table);
            }
        }

        for plan in plans {
            plan.rows.into_iter().for_each(|row| chunk_map.put(row));
            self.changed.remove(&plan.name);
            self.known.extend(is_first.then_some((plan.name, plan.known)));
        }

        Ok(())
    }

    /// Why an unfinished table must be copied again from its beginning; `None` if it can continue
    /// with its plan.
    async fn restart_reason(
        &self,
        name: &TableName,
        routed: &RoutedTable,
        now: &Table,
        there: Option<&Table>,
        to: &mut Conn,
    ) -> Result<Option<String>, Error> {
        const ALTERED: &str = "it was altered or replaced in the source";

        let then = self.known.get(name);
        if self.chunk_map().must_begin_again(name) {
            let was_interrupted = self.chunk_map().n_written(name) > 0;
            let reason = if was_interrupted { self.order.one_view(name) } else { None };
            return Ok(Some(reason.map_or(
                "a DDL or a foreign-key cascade has invalidated its copied ranges".to_owned(),
                |it| it.to_string(),
            )));
        }

        let same_table = then.map_or(SameTable::No, |then| then.identity.compare(&routed.identity));
        let is_begun = self.chunk_map().is_partially_copied(name);
        let reason = match self.kind {
            RoundKind::First | RoundKind::Later if self.needs_binary(name, there) => {
                Some("a column was added to `binary-columns`")
            }
            // Replication has applied all DDL, so this only guards against one that the binlog
            // lacks.
            RoundKind::Later | RoundKind::TableCopy | RoundKind::Repair => {
                let has_other_key = |then: &PlannedTable| {
                    can_locate(&then.table_def) && !has_same_key(&then.table_def, now)
                };
                (is_begun && then.is_some_and(has_other_key)).then_some(ALTERED)
            }
            RoundKind::First if same_table == SameTable::No || self.changed.contains(name) => {
                Some(ALTERED)
            }
            RoundKind::First
                if !then.is_some_and(|then| revision::same_rows(&then.table_def, now)) =>
            {
                Some(ALTERED)
            }
            RoundKind::First => (is_begun
                && same_table == SameTable::Likely
                && self.owns_rows(name, routed, to).await?)
                .then_some("DM needs the PROCESS privilege to rule out a TRUNCATE"),
        };

        Ok(reason.map(str::to_owned))
    }

    /// Stores that the table's rows are stale, before any is deleted. Returns false if the table
    /// cannot be planned in this round: in a `table copy`, the round's caller deletes the rows.
    ///
    /// # Errors
    /// The target may hold rows of others.
    async fn restart(
        &self,
        name: &TableName,
        routed: &RoutedTable,
        reason: &str,
        to: &mut Conn,
        writer: &mut Writer,
    ) -> Result<bool, EarlyEnd> {
        let Some(row) = self.chunk_map().row_to_begin_again(name) else { return Ok(true) };
        let deletes = self.kind != RoundKind::TableCopy;
        if deletes && !self.owns_rows(name, routed, to).await? {
            return Err(Error::CannotEmpty {
                table: name.clone(),
                target: routed.target.table.clone(),
            }
            .into());
        }

        writer
            .write(&[chunk::put(&self.ownership.target, &row)])
            .await
            .map_err(WriteRefusal::into_early_end)?;
        self.chunk_map().put(row);

        let cause = self
            .copier
            .interruption
            .lock()
            .as_ref()
            .map(|error| format!(" (interrupted by: {error})"));
        let reason = format!("{reason}{}", cause.unwrap_or_default());
        info!(table = %name, reason, "the table is copied again from its beginning");
        self.ownership.context.cell.announce(|view| {
            let restarts = view.progress.restarted_tables.entry(name.clone()).or_default();
            *restarts = (restarts.0 + 1, reason);
        });

        Ok(deletes)
    }

    /// Removes what an earlier plan of a table has left in the target: its rows, or a table with an
    /// older definition. Returns whether the target table has no rows afterwards.
    pub(super) async fn clear(
        &self,
        name: &TableName,
        routed: &RoutedTable,
        now: &Table,
        found: Option<&target::Found>,
        writer: &mut Writer,
    ) -> Result<bool, EarlyEnd> {
        let target = &routed.target.table;
        let there = found
            .map(|found| found.table_def.clone())
            .map(|there| self.copier.indexes.complete(target, there));
        let is_empty = found.is_none_or(|found| !found.has_rows);

        // The target's table was created from the translated definition.
        let translated = |table: &Table| {
            let table = self.ownership.rules.ignored_columns.of(name).table(table);
            let table = ShardKeys::of_source(&self.ownership.rules.router, name).table(&table);
            self.ownership.translator.table_def(name, &table).unwrap_or_else(|| table.into_owned())
        };

        let then = self.known.get(name).map(|then| translated(&then.table_def));
        let leftover = Leftover {
            then: then.as_ref(),
            now: &translated(now),
            target: there.as_ref(),
            is_alone: routed.is_alone && routed.own_rows.as_deref() == Some(ALL_ROWS),
            is_partially_copied: self.chunk_map().is_partially_copied(name),
            is_empty,
            needs_binary: self.needs_binary(name, there.as_ref()),
        };

        // Once replication runs, it alters the target table itself.
        let leftover = Leftover {
            now: if self.kind == RoundKind::First {
                leftover.now
            } else {
                leftover.target.unwrap_or(leftover.now)
            },
            ..leftover
        };

        match revision::clear(&leftover) {
            Clearing::Nothing => return Ok(is_empty),
            Clearing::Drop => {
                warn!(
                    table = %name,
                    %target, "the definition has changed: the target table is recreated"
                );
                writer
                    .ddl(target, format!("DROP TABLE IF EXISTS {target}"))
                    .await
                    .map_err(WriteRefusal::into_early_end)?;
            }
            Clearing::Delete => {
                warn!(
                    table = %name,
                    %target, "deleting the table's rows from the target to copy it again"
                );
                return self.delete_rows(&target.to_string(), routed, writer).await;
            }
        }

        Ok(true)
    }

    /// Whether the table has a column in `binary-columns` that is not binary in the target. That
    /// includes a missing target table: a worker may have dropped it for this reason, and crashed
    /// before it discarded the checkpoints.
    pub(super) fn needs_binary(&self, name: &TableName, there: Option<&Table>) -> bool {
        let table = there.or(self.known.get(name).map(|known| &known.table_def));
        table.is_some_and(|it| self.ownership.translator.binary_columns.are_pending(name, it))
    }

    /// Deletes the table's rows in `from`, which is its target or a partition of it. Returns false
    /// if rows are left because the view must not stay open any longer.
    pub(super) async fn delete_rows(
        &self,
        from: &str,
        routed: &RoutedTable,
        writer: &mut Writer,
    ) -> Result<bool, EarlyEnd> {
        // Without a condition, `owns_rows` has found the table empty, so its rows are another
        // shard's.
        let Some(own) = &routed.own_rows else { return Ok(true) };
        let delete = [SqlWrite::new(format!("DELETE FROM {from} WHERE {own} LIMIT {EMPTY_ROWS}"))];
        let since = Instant::now();
        while writer
            .write(&delete)
            .await
            .map_err(WriteRefusal::into_early_end)?
            .first()
            .is_none_or(|n| *n == EMPTY_ROWS)
        {
            if self.stop.is_requested() {
                return Err(EarlyEnd::End(UnitEnd::Drained));
            }
            if self.follows_binlog && since.elapsed() > self.ownership.config.dump.max_view_age / 2
            {
                return Ok(false);
            }
        }

        Ok(true)
    }

    /// Records the source's estimates of the planned tables' sizes, for the progress shown in the
    /// status.
    pub(super) fn estimate(
        &self,
        tables: &BTreeMap<TableName, RoutedTable>,
        view: &SnapshotPosition,
    ) {
        let chunk_map = self.chunk_map();

        // A task that reads no binlog reports the position from which none of the changes is
        // missing.
        let oldest = if self.kind == RoundKind::First { chunk_map.oldest_position() } else { None };
        let mut estimated = Estimated {
            view: oldest.map_or_else(|| view.clone(), |(it, _)| it),
            ..Estimated::default()
        };
        for routed in chunk_map.tables().filter_map(|table| tables.get(table)) {
            estimated
                .tables
                .insert(routed.entry.name.clone(), (routed.entry.rows, routed.entry.data_bytes));
        }

        drop(chunk_map);
        *self.copier.estimated.lock() = estimated;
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

/// Records the shards that have lost the columns with which they were `planned`. This precedes the
/// change of their stored definitions, which the departures keep.
fn departures_of_former_plan(
    ownership: &Ownership,
    planned: &BTreeMap<TableName, PlannedTable>,
    view: &View,
) -> Vec<SqlWrite> {
    let Ownership { config, rules, target, .. } = ownership;
    if !config.reconciles_shards() || config.departed_shards != DepartedShards::Delete {
        return Vec::new();
    }

    let outdated = planned.iter().filter_map(|(shard, known)| {
        let merged = rules.router.route_table(shard, config.id.source.as_str()).ok()?.table;
        if merged == *shard
            || rules.router.reference_role(shard).is_some()
            || !rules.block_allow.allows_table(shard)
        {
            return None;
        }

        let then = known.table_def.columns.iter().map(|column| &column.name);
        let now = view.table_def(shard).into_iter().flat_map(|table_def| &table_def.columns);
        Departure::of_former_plan(shard, &merged, then, now.map(|column| &column.name))
    });

    outdated.flat_map(|outdated| departure::put(target, &outdated)).collect()
}

/// Ends the stored definitions of the `planned` shards that the view lacks.
fn ends_of_dropped_shards(
    ownership: &Ownership,
    planned: &[TableName],
    view: &View,
) -> Vec<SqlWrite> {
    if !ownership.config.is_sharded() {
        return Vec::new();
    }

    let dropped = dm_fence::roster::vanished_shards(planned, |it| view.tables.contains_key(it))
        .filter(|table| ownership.rules.block_allow.allows_table(table));
    let rows = dropped.map(|table| TableDefRow {
        existence: dm_fence::Existence::Gone,
        table: table.clone(),
        from_sequence_number: ownership.takeover.taken.resume.low_watermark,
        create_sql: String::new(),
        copied: None,
    });

    rows.map(|row| table_def::put(&ownership.target, &row)).collect()
}

/// Fails if two tables of the view would be one in the target. One of them may be newer than the
/// precheck.
fn refuse_twins(view: &View, names: NameRule) -> Result<(), EarlyEnd> {
    let by_target: BTreeMap<&TableName, &TableName> =
        view.tables.iter().map(|(name, routed)| (&routed.target.table, name)).collect();

    let first = names.twins(by_target.keys().copied()).next();
    let mut twins = first.into_iter().flatten().map(|target| by_target[target].clone());
    match twins.next().zip(twins.next()) {
        Some((table, twin)) => Err(Twins::Tables(table, twin).to_report().into()),
        None => Ok(()),
    }
}
