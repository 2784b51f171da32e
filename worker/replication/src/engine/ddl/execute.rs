//! The execute stage: applies a plan to the tracked source table definitions, and builds the
//! [`Work`] for the committer.
//!
//! The source table definitions change at once, in binlog order; the target changes when the
//! committer runs the work. Nothing here waits, because these effects cannot be repeated.
//!
//! The committer orders that work by the resources that it `uses`, with shared or exclusive access,
//! and gives it to the appliers. `plan.parts` are the statements for the target; `plan.followed`
//! are the source's pieces, whether or not the target executes them.

mod departures;
mod exchange;
mod kept_rows;
mod new_numbers;
mod restarts;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use dm_ddl::statement::{Body, TableRole};
use dm_fence::{Existence, Restart, SequenceNumber};
use dm_model::{TableName, UnixMillis};
use dm_schema::{StoredTableDef, changed_tables::FreedNames, is_schema};

use super::{
    dependencies::{resources, scope_after, scope_before},
    online_ddl::{OnlineChange, OnlineDdl},
    parse::{DdlEvent, DdlObjects},
    plan::{DdlPlan, ShardChange},
};
use crate::{
    apply::{batch::Metadata, ddl_scope::DdlSubject, graph::Access},
    engine::{
        Command, Config, Counters, Error, EventSpan, RunError,
        read::{Ddl, Work},
        state::{Cursor, DetachedTables, ForeignKeys, Schemas, UnfinishedTables},
    },
    table_stream::{ShardDdl, TableState, TableStream, TargetRows, schema_name},
    tables::catalog::is_replicated,
    transaction::Transaction,
};

/// A DDL for which every decision is made.
pub(super) struct PlannedDdl<'a> {
    pub(super) event: &'a DdlEvent<'a>,
    /// The source tables or the database that the statement names.
    pub(super) named: &'a DdlObjects,
    /// Its effect on the working tables of online schema change tools such as gh-ost.
    pub(super) online: &'a OnlineChange,
    pub(super) plan: DdlPlan,
    /// The tables that are suspended after it: shards that wait for the lock, and tables tied to
    /// them by foreign keys.
    pub(super) leaving: BTreeSet<TableName>,
}

/// What runs in the target for a DDL of the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Runs {
    AsInSource,
    /// An operator's replacement statements, or nothing if the DDL is skipped.
    Overridden,
}

/// The execute stage.
pub(super) struct DdlExecutor<'a> {
    pub(super) config: &'a Config,
    pub(super) cursor: &'a Cursor,
    pub(super) detached: &'a mut DetachedTables,
    pub(super) schemas: &'a mut Schemas,
    pub(super) foreign_keys: &'a mut ForeignKeys,
    pub(super) online_ddl: &'a mut OnlineDdl,
    pub(super) unfinished: &'a mut UnfinishedTables,
    pub(super) counters: &'a mut Counters,
    /// Outgoing requests to the code that drives the engine, such as a warning to log.
    pub(super) questions: &'a mut VecDeque<Command>,
}

impl DdlExecutor<'_> {
    /// Updates the tracked definitions, and returns the statements for the target. If an earlier
    /// run has committed the DDL, or nothing is left to execute, the work stores at most
    /// definitions and suspensions.
    pub(super) fn execute(
        &mut self,
        planned: PlannedDdl<'_>,
        src_ts: Option<UnixMillis>,
    ) -> Result<Work, RunError> {
        let PlannedDdl { event, named, online, mut plan, leaving } = planned;
        let transaction = self.cursor.number();

        // Discard the cached lookups of which targets other sources write to: they may be outdated
        // by the next DDL.
        self.schemas.sharing.forget();

        // The scope lists the target objects on which the DDL conflicts with others. It needs the
        // old definitions.
        let scope = scope_before(self.config, self.schemas, &plan, event);
        let mut returning = plan.candidates.clone();
        returning.retain(|table| self.was_origin(table));
        let table_defs = self.update_table_defs(event, online, &plan)?;

        if !self.cursor.numbering.was_committed(transaction) {
            // Warn about statements that are omitted because other tables share their target.
            for why in std::mem::take(&mut plan.left_out) {
                self.questions.push_back(Command::LeftOut { why });
            }
        }

        let candidates = self.nominate(std::mem::take(&mut plan.candidates), &returning, src_ts);
        for row in &candidates {
            let is_empty =
                event.parsed.as_ref().is_ok_and(|it| matches!(it.body, Body::CreateTable(_)));
            self.questions.push_back(self.detached.note_candidate(row.table.clone(), is_empty));
        }

        // Whether tables may move between streams, now or at a shard's DDL.
        let has_streams = self.config.merges.is_sharded || self.detached.is_in_use();

        // An earlier run may have sent this DDL to the target (`was_sent`) before an operator or a
        // new filter skipped it. It may still be running, so it goes to an applier even without
        // parts, which makes sure that it has ended before later rows are written.
        let may_run =
            self.detached.was_sent(transaction) && !named.tables.is_empty() && leaving.is_empty();
        let runs_nothing = plan.parts.is_empty() && plan.warnings.is_empty() && !may_run;
        if has_streams && !(runs_nothing && table_defs.is_empty()) {
            // Make any later suspension of these tables wait for this DDL, so that their next
            // stream cannot overtake it. `loose_parents` are parents of new foreign keys that are
            // not among `named.tables`.
            let tables = named.tables.iter().chain(table_defs.iter().map(|entry| &entry.table));
            tables
                .chain(&named.loose_parents)
                .for_each(|table| self.detached.hold_table(self.schemas, table));
        }

        if self.cursor.numbering.was_committed(transaction)
            || (runs_nothing && (has_streams || table_defs.is_empty()))
        {
            let mut suspended = self.suspend_shards(leaving, plan.shards, event, src_ts);
            suspended.extend(candidates);
            return Ok(self.metadata_only(Metadata { table_defs, suspended }, src_ts));
        }

        let ddl = Ddl {
            scope: scope_after(self.config, self.schemas, scope, &named.tables, &table_defs),
            table_resources: named
                .tables
                .iter()
                .map(|table| self.schemas.resource_of(table))
                .collect(),
            schema: named.schema.clone(),
            n_bytes_read: self.counters.n_bytes,
            pieces: plan.parts,
            tables: named
                .tables
                .iter()
                .cloned()
                .chain(named.schema.iter().map(|(_, it)| schema_name(it)))
                .collect(),
            warnings: plan.warnings,
            origin_sql: event.text.sql.clone(),
            session: event.session(),
            span: self.cursor.stream.span(),
            gtid: self.cursor.stream.transaction().and_then(|transaction| transaction.gtid.clone()),
            src_ts,
            table_defs,
            candidates,
        };

        let mut uses = resources(self.schemas, &ddl);
        if has_streams && ddl.drops_schema() {
            // Wait for the earlier rows of every dropped table, even if its merged target table is
            // kept: a shard must not be removed from the lock before its last rows are written.
            uses.extend(
                ddl.table_defs
                    .iter()
                    .map(|entry| (self.schemas.resource_of(&entry.table), Access::Exclusive)),
            );
        }

        // A restart marker (which restarts the table's unfinished copy) or a departure says what
        // the target holds after the table's earlier changes, even if no statement runs.
        let describes_rows =
            |entry: &&StoredTableDef| entry.restarts_copy.is_some() || entry.departure.is_some();
        for entry in ddl.table_defs.iter().filter(describes_rows) {
            let exclusive = (self.schemas.resource_of(&entry.table), Access::Exclusive);
            uses.extend((!uses.contains(&exclusive)).then_some(exclusive));
        }

        // Transactions that skip a candidate's rows wait for this resource.
        for row in &ddl.candidates {
            let exclusive = (self.schemas.resource_of(&row.table), Access::Exclusive);
            uses.extend((!uses.contains(&exclusive)).then_some(exclusive));
        }

        // Add the ordering against suspensions that was collected for this transaction, as by
        // `hold_table` above.
        uses.extend(self.detached.uses());

        Ok(Work::Ddl { ddl: Box::new(ddl), uses })
    }

    /// Applies the DDL to the source table definitions. Returns those that its transaction stores.
    fn update_table_defs(
        &mut self,
        event: &DdlEvent<'_>,
        online: &OnlineChange,
        plan: &DdlPlan,
    ) -> Result<Vec<StoredTableDef>, RunError> {
        let transaction = self.cursor.number();
        // `instead` is an operator's `binlog skip` or `replace`, after which the target may lack
        // the added columns.
        let runs = if event.instead.is_some() { Runs::Overridden } else { Runs::AsInSource };

        // Tables to compare with the source afterwards, as after adding an AUTO_INCREMENT column.
        let to_check = self.tables_to_check(plan, event);
        let mut restarts = self.restarts(plan, event, online.still_existing());
        if !self.cursor.numbering.was_committed(transaction) {
            restarts
                .extend(online.incomplete().iter().map(|table| (table.clone(), Restart::Stale)));
        }

        let exchange = self.narrow_to_partition(plan, event, &mut restarts);
        let mut table_defs = self.follow(plan, online.still_existing(), transaction, runs);
        table_defs.extend(self.online_ddl.follow_online_change(
            self.cursor,
            self.schemas,
            self.foreign_keys,
            online,
        ));
        self.add_checks(to_check, &mut table_defs);

        if !self.schemas.table_defs.is_stored(transaction)
            && !self.cursor.numbering.was_committed(transaction)
        {
            // Record for validation which target tables keep rows that the source removes, as with
            // a filtered TRUNCATE.
            kept_rows::record(
                self.schemas,
                self.unfinished,
                plan,
                online.still_existing(),
                transaction,
                &mut table_defs,
            );
            kept_rows::record_renamed_to_excluded(self.schemas, plan, transaction, &mut table_defs);
            departures::record(self, plan, online.still_existing(), &mut restarts, &mut table_defs);
        }

        self.add_restarts(restarts, &mut table_defs);
        if let Some(exchange) = exchange {
            self.add_exchange(exchange, &mut table_defs);
        }

        // Each stream stores only the definitions of its own tables.
        table_defs.retain(|entry| self.detached.applies(&entry.table, transaction));
        if !table_defs.is_empty() && self.cursor.numbering.was_committed_elsewhere(transaction) {
            // This number was committed before a source failover, but not with this DDL's
            // definitions. So the new server's binlog has the transactions in a different order.
            return Err(self.cursor.error(&Error::OtherOrder { transaction }));
        }

        Ok(table_defs)
    }

    /// This stream executes nothing, and only suspends these tables.
    pub(super) fn hand_off(
        &mut self,
        suspended: Vec<TableStream>,
        src_ts: Option<UnixMillis>,
    ) -> Work {
        self.metadata_only(Metadata { table_defs: Vec::new(), suspended }, src_ts)
    }

    /// The work of a DDL for which this stream executes nothing. Its metadata is committed like
    /// rows, after all earlier changes of its tables.
    pub(super) fn metadata_only(&mut self, metadata: Metadata, src_ts: Option<UnixMillis>) -> Work {
        let tables = metadata
            .table_defs
            .iter()
            .map(|it| &it.table)
            .chain(metadata.suspended.iter().map(|it| &it.table));
        let mut uses: BTreeSet<_> =
            tables.map(|table| (self.schemas.resource_of(table), Access::Exclusive)).collect();
        uses.extend(self.detached.uses());

        // A suspension waits for earlier DDL on the table's database. Otherwise the table's next
        // stream could overtake, for example, the CREATE DATABASE. With `Access::After`, later DDL
        // does not wait in turn.
        for row in &metadata.suspended {
            if is_schema(&row.table) {
                let target = self.config.router.route_schema(&row.table.schema);
                uses.extend(target.map(|target| {
                    (self.schemas.catalog.schema_resource(&target), Access::Exclusive)
                }));
            }

            let Some(TableName { schema, .. }) = self.schemas.target_name(&row.table) else {
                continue;
            };

            uses.insert((self.schemas.catalog.schema_resource(&schema), Access::Shared));
            for subject in [DdlSubject::SchemaCreation, DdlSubject::SchemaDefaults] {
                uses.insert((
                    self.schemas.catalog.ddl_resource(&subject(schema.to_lowercase())),
                    Access::After,
                ));
            }
        }

        self.counters.n_ddls_skipped += u64::from(metadata.suspended.is_empty());
        if uses.is_empty() || self.cursor.numbering.was_committed(self.cursor.number()) {
            return Work::Nothing;
        }

        // A transaction without rows, XA events or archived binlog events: it only carries the
        // metadata.
        let transaction = Transaction {
            changes: Vec::new(),
            n_bytes: 0,
            safe: false,
            start: self.cursor.stream.transaction_start().clone(),
            end: self.cursor.stream.event_end().clone(),
            gtid: self.cursor.stream.gtid().cloned(),
            src_ts,
            xa: None,
            archived: None,
            metadata: Some(Box::new(metadata)),
        };

        Work::Rows { transaction, uses: uses.into_iter().collect() }
    }

    /// Whether a table of this name has supplied a reference table before this DDL.
    fn was_origin(&self, table: &TableName) -> bool {
        self.config.router.reference_role(table).is_some()
            && (self.schemas.may_exist(table) || self.schemas.table_defs.has_had(table))
    }

    /// Makes candidates of these tables after this DDL. The target has the rows of the former
    /// tables under the names of `returning`.
    fn nominate(
        &mut self,
        tables: Vec<TableName>,
        returning: &[TableName],
        src_ts: Option<UnixMillis>,
    ) -> Vec<TableStream> {
        let number = self.cursor.number();
        let mut rows = Vec::new();
        for table in tables {
            if self.cursor.numbering.was_committed(number) || !self.detached.applies(&table, number)
            {
                continue;
            }

            // Foreign keys no longer tie the table to others.
            self.foreign_keys.look_up_again(table.clone());

            let since = number.next();
            let state = TableState::Ready;
            let held =
                if returning.contains(&table) { TargetRows::Unknown } else { TargetRows::None };
            let row = self.detached.suspend(self.cursor, self.schemas, table, since, state, src_ts);
            rows.push(self.detached.nominate(self.config, row, held));
        }

        rows
    }

    /// Suspends `leaving` after this DDL. Shards wait for the shard-DDL lock, and the other tables
    /// for the first shard.
    fn suspend_shards(
        &mut self,
        mut leaving: BTreeSet<TableName>,
        mut shards: BTreeMap<TableName, ShardChange>,
        event: &DdlEvent<'_>,
        src_ts: Option<UnixMillis>,
    ) -> Vec<TableStream> {
        leaving.retain(|table| self.detached.has_table(table));
        let number = self.cursor.number();
        let first = shards.keys().next().cloned();
        let suspend = |table: TableName| {
            let state = shards.remove(&table).map_or(
                TableState::Ready,
                |ShardChange { statements, before, after }| {
                    let session = event.session();
                    let EventSpan { start, end } = self.cursor.stream.span();
                    let transaction_start = self.cursor.stream.transaction_start().clone();
                    let ddl = ShardDdl {
                        number,
                        statements,
                        session,
                        before,
                        after,
                        start,
                        end,
                        transaction_start,
                    };

                    TableState::AtShardDdl(Arc::new(ddl))
                },
            );

            let mut row = self.detached.suspend(
                self.cursor,
                self.schemas,
                table,
                number.next(),
                state,
                src_ts,
            );
            row.reason.partners.extend(first.clone().filter(|first| *first != row.table));

            row
        };

        leaving.into_iter().map(suspend).collect()
    }

    /// Applies every piece about a replicated table to the source's definitions, whether it is
    /// executed or not. Returns what has to be stored: if a table has several new definitions, only
    /// the last one, because one row is stored per table and transaction. `still_existing`: tables
    /// that an online schema change replaced with an unknown definition. A synthetic DROP TABLE
    /// piece discards their old definition, but they still exist.
    pub(super) fn follow(
        &mut self,
        plan: &DdlPlan,
        still_existing: &[TableName],
        transaction: SequenceNumber,
        runs: Runs,
    ) -> Vec<StoredTableDef> {
        let mut newest: BTreeMap<TableName, StoredTableDef> = BTreeMap::new();

        // For each piece: forget the names that it drops or renames, update the definitions, and
        // invalidate the cached column mappings.
        for piece in &plan.followed {
            self.foreign_keys.note_foreign_keys(self.schemas, piece);
            let still_exists = piece.target().is_some_and(|it| still_existing.contains(&it))
                && piece.renamed_to().is_none();
            let freed = if still_exists { FreedNames::None } else { FreedNames::by(piece) };
            let mut gone = self.schemas.catalog.take_sources(&freed);

            // In `RENAME TABLE ignored TO t`, the old name is not tracked. List it as an existing
            // table, unless it is a view, so that `t` is recorded as existing.
            if let Some((from, to)) = piece.target().zip(piece.renamed_to())
                && !is_replicated(self.config, &from)
                && is_replicated(self.config, &to)
                && !self.schemas.views.has_renamed(&from, &to)
            {
                gone.push(from);
            }

            let left_out = match runs {
                Runs::AsInSource => Vec::new(),
                Runs::Overridden => plan.provided_columns.lacking(piece),
            };
            let mut changed =
                self.schemas.table_defs.follow(piece, &freed, &gone, transaction, &left_out);

            for (role, table) in piece.tables() {
                self.schemas.catalog.source_changed(&table);
                // Caching a route also registers the table as existing. So skip freed names, and
                // the parent of a foreign key, which may be created only later.
                if role != TableRole::ForeignKeyParent && !freed.contains(&table) {
                    // A missing route was already reported as an error where it matters.
                    let _route = self.schemas.route(&table);
                }
            }

            changed.iter().for_each(|entry| self.schemas.catalog.source_changed(&entry.table));
            self.note_rows_left(&mut changed, plan, runs);

            let rules = &self.config.block_allow;
            let replicated = changed.into_iter().filter(|StoredTableDef { table, .. }| {
                // An entry with an empty table name holds a database's defaults.
                if table.table.is_empty() {
                    rules.allows_schema(&table.schema)
                } else {
                    rules.allows_table(table)
                }
            });
            newest.extend(replicated.map(|entry| (entry.table.clone(), entry)));
        }

        newest.into_values().collect()
    }

    /// Marks dropped or renamed source tables as `RowsLeft` if their target table stays, as after
    /// DROP TABLE of one shard. If the plan drops a target table, the source tables that left rows
    /// in it earlier become `Gone`.
    fn note_rows_left(&mut self, changed: &mut Vec<StoredTableDef>, plan: &DdlPlan, runs: Runs) {
        let mut removed = BTreeMap::new();
        for entry in changed.iter_mut().filter(|entry| entry.existence == Existence::Gone) {
            let Some(target) = self.schemas.target_name(&entry.table) else { continue };
            if plan.spared.contains(&entry.table) {
                continue;
            }

            if !self.schemas.is_dropped(&entry.table, &plan.parts) {
                entry.existence = Existence::RowsLeft;
            } else if runs == Runs::AsInSource {
                removed.insert(target, entry.from_sequence_number);
            }
        }

        for table in self.schemas.table_defs.with_rows_left().take_while(|_| !removed.is_empty()) {
            let at = self.schemas.target_name(table).and_then(|target| removed.get(&target));
            changed.extend(at.map(|at| StoredTableDef::new(table.clone(), *at, None)));
        }
        changed.iter().for_each(|entry| self.schemas.table_defs.note_existence(entry));
    }
}
