//! DDL events: they are first decided, then applied.
//!
//! [`Judge::decide`] determines what a DDL means for the target and for the source's structures, without changing
//! anything. Then its decision is applied here in one step: the structures of the source change at once, in the order
//! of its log, while the target changes when the transaction is executed. A statement that no rule covers stops the run
//! with an error that says what an operator can do.

mod before_copy;
mod decision;
mod dependencies;
mod dropped_schema;
mod existing;
mod merged;
mod missing_schemas;
mod new_numbers;
mod parent_names;
mod renames;
mod rules;
mod schema_owner;
mod sharing;
mod streams;
mod translation;

use std::collections::BTreeMap;

use dm_ddl::statement::TableRole;
use dm_fence::{Existence, SequenceNumber};
use dm_model::{TableName, UnixMillis};
use dm_schema::{StoredStructure, changed_tables::FreedNames, structures::Runs};

pub use self::merged::{MergedStep, merged_steps};
use self::{
    decision::{DdlRefusal, Decision, Judge},
    streams::DdlObjects,
};
use super::{
    Blocked, Command, Error, RunError,
    reader::{Ddl, DdlEvent, Flow, Need, Part, Reader, Work},
};
use crate::{
    apply::{batch::Metadata, graph::Access},
    table_stream::schema_name,
    tables::catalog::is_replicated,
};

impl Reader {
    pub(super) fn ddl_event(&mut self, event: DdlEvent<'_>, src_ts: Option<UnixMillis>) -> Result<Flow, RunError> {
        if self.stream.is_open() && self.intake.has_rows() {
            self.cut_slice(src_ts)?;
        }
        if self.stream.is_open() {
            self.check_begun_ddls()?;
        } else {
            self.check_order()?;
        }
        let transaction = self.intake.current();
        if self.numbering.is_handed_over(transaction) {
            self.end_ddl(Work::Nothing, src_ts);
            return Ok(Flow::Done);
        }
        self.take_stored_structures();
        if self.before_copy.is_some() {
            return self.follow_before_copy(event, src_ts).map(|()| Flow::Done);
        }
        let named = self.named_tables(&event);
        if let Some(flow) = self.leave_to_other_stream(&named, src_ts)? {
            return Ok(flow);
        }
        self.own_ddl(event, &named, src_ts).map_err(|error| error.about(named.tables))
    }

    /// This stream applies all tables of the DDL.
    fn own_ddl(
        &mut self,
        event: DdlEvent<'_>,
        named: &DdlObjects,
        src_ts: Option<UnixMillis>,
    ) -> Result<Flow, RunError> {
        let transaction = self.intake.current();
        let online = match self.online_change(&event)? {
            Need::Here(online) => online,
            Need::Wait(blocked) => return Ok(Flow::Wait(blocked)),
        };
        let event = &DdlEvent { rewritten: online.pieces(), ..event };
        if let Some(object) = self.unknown_sharing(event) {
            return Ok(Flow::Wait(Blocked::OtherSources(object)));
        }
        if let Some(blocked) = self.learn_before_ddl(event).or_else(|| self.unknown_target_of_new_shard(event)) {
            return Ok(Flow::Wait(blocked));
        }
        let mut decision = self.decide(event)?;
        if let Some(flow) = self.leave_schema_to_other_stream(named, &mut decision, event, src_ts)? {
            return Ok(flow);
        }
        let leaving = match self.leaving_tables(named, &decision)? {
            Need::Here(leaving) => leaving,
            Need::Wait(blocked) => return Ok(Flow::Wait(blocked)),
        };
        self.sharing.forget();
        let scope = self.scope_before(&decision, event);
        let runs = if event.instead.is_some() { Runs::Elsewise } else { Runs::AsInSource };
        let to_check = self.tables_to_check(&decision, event);
        let mut structures = self.follow(&decision, online.living_on(), transaction, runs);
        structures.extend(self.follow_online_change(&online));
        self.add_checks(to_check, &mut structures);
        structures.retain(|entry| self.away.applies(&entry.table, transaction));
        if !structures.is_empty() && self.numbering.was_committed_elsewhere(transaction) {
            // Its result is stored under another number.
            return Err(self.error(&Error::OtherOrder { transaction }));
        }
        if !self.numbering.was_committed(transaction) {
            for why in std::mem::take(&mut decision.left_out) {
                self.ask(Command::LeftOut { why });
            }
        }
        let has_streams = self.config.merges.is_sharded || self.away.is_in_use();
        // An operator or a new filter may leave out a statement that runs. An applier ends it before later rows come.
        let may_run = self.away.sent_ddls.contains(&transaction) && !named.tables.is_empty() && leaving.is_empty();
        let runs_nothing = decision.parts.is_empty() && decision.warnings.is_empty() && !may_run;
        if has_streams && !(runs_nothing && structures.is_empty()) {
            // A table is only suspended after all DDLs that name it.
            let tables = named.tables.iter().chain(structures.iter().map(|entry| &entry.table));
            tables.chain(&named.loose_parents).for_each(|table| self.hold_table(table));
        }
        if self.numbering.was_committed(transaction) || (runs_nothing && (has_streams || structures.is_empty())) {
            let suspended = self.suspend_shards(leaving, decision.shards, event, src_ts);
            self.end_without_statement(Metadata { structures, suspended }, src_ts);
            return Ok(Flow::Done);
        }
        let ddl = Ddl {
            scope: self.scope_after(scope, &named.tables, &structures),
            table_resources: named.tables.iter().map(|table| self.resource_of(table)).collect(),
            schema: named.schema.clone(),
            n_bytes_read: self.counters.n_bytes,
            pieces: decision.parts,
            tables: named.tables.iter().cloned().chain(named.schema.iter().map(|(_, it)| schema_name(it))).collect(),
            warnings: decision.warnings,
            origin_sql: event.text.sql.clone(),
            session: translation::session(event),
            span: self.stream.span(),
            gtid: self.stream.transaction().and_then(|transaction| transaction.gtid.clone()),
            src_ts,
            structures,
        };
        let mut uses = self.resources(&ddl);
        if has_streams && ddl.drops_schema() {
            // Shards whose target stays leave the lock only after their last rows.
            uses.extend(ddl.structures.iter().map(|entry| (self.resource_of(&entry.table), Access::Exclusive)));
        }
        uses.extend(self.away.uses());
        self.end_ddl(Work::Ddl { ddl: Box::new(ddl), uses }, src_ts);
        Ok(Flow::Done)
    }

    fn decide(&mut self, event: &DdlEvent<'_>) -> Result<Decision, RunError> {
        let rank = self.overlap.enter(&self.stream.place());
        let judge = Judge {
            config: &self.config,
            catalog: &self.catalog,
            sharing: &self.sharing,
            existing: &self.existing_around(&streams::pieces(event)),
            views: &self.views,
            overlap: &self.overlap,
            rank,
            place: self.stream.place(),
            structures: self.structures.trial(self.intake.current()),
        };
        judge.decide(event).map_err(|DdlRefusal { error, sql }| self.ddl_error(&error, &sql))
    }

    /// Structures that a former owner stored for the transaction that begins.
    pub(super) fn take_stored_structures(&mut self) {
        self.take_structures_until(self.intake.current());
    }

    /// Also those that another stream has stored: this one does not follow the DROP of a table that was away.
    pub(super) fn take_structures_until(&mut self, transaction: SequenceNumber) {
        for (table, existence) in self.structures.begin(transaction) {
            self.catalog.source_changed(&table);
            if existence.is_over() {
                self.catalog.source_gone(&table);
            } else if existence == Existence::Exists {
                // A table without a route stops the run at its first change.
                let _route = self.catalog.route(&self.config, &table);
            }
        }
    }

    /// Applies every piece about a replicated table to the source's structures, whether it is executed or not. Returns
    /// what has to be stored: if a table has several new structures, only the last one, because one row is stored per
    /// table and transaction. `living_on`: tables that exist afterwards, although a piece drops them.
    fn follow(
        &mut self,
        decision: &Decision,
        living_on: &[TableName],
        transaction: SequenceNumber,
        runs: Runs,
    ) -> Vec<StoredStructure> {
        let mut newest: BTreeMap<TableName, StoredStructure> = BTreeMap::new();
        for piece in &decision.followed {
            self.note_foreign_keys(piece);
            let lives_on = piece.target().is_some_and(|it| living_on.contains(&it)) && piece.renamed_to().is_none();
            let freed = if lives_on { FreedNames::None } else { FreedNames::by(piece) };
            let mut gone = self.catalog.take_sources(&freed);
            // Nothing is known about a table that is not replicated, until it gets a name that is.
            if let Some((from, to)) = piece.target().zip(piece.renamed_to())
                && !is_replicated(&self.config, &from)
                && is_replicated(&self.config, &to)
                && !self.views.has_renamed(&from, &to)
            {
                gone.push(from);
            }
            let mut changed = self.structures.follow(piece, &freed, &gone, transaction, runs);
            for (role, table) in piece.tables() {
                self.catalog.source_changed(&table);
                // A foreign key may name a table that is created later.
                if role != TableRole::ForeignKeyParent && !freed.contains(&table) {
                    // A missing route was already reported as an error where it matters.
                    let _route = self.catalog.route(&self.config, &table);
                }
            }
            changed.iter().for_each(|entry| self.catalog.source_changed(&entry.table));
            self.note_rows_left(&mut changed, &decision.parts, runs);
            let rules = &self.config.block_allow;
            let replicated = changed.into_iter().filter(|StoredStructure { table, .. }| {
                if table.table.is_empty() { rules.allows_schema(&table.schema) } else { rules.allows_table(table) }
            });
            newest.extend(replicated.map(|entry| (entry.table.clone(), entry)));
        }
        newest.into_values().collect()
    }

    /// The rows of a table that is gone stay, unless the parts remove its target. That also removes what others have left.
    fn note_rows_left(&mut self, changed: &mut Vec<StoredStructure>, parts: &[Part], runs: Runs) {
        let mut removed = BTreeMap::new();
        for entry in changed.iter_mut().filter(|entry| entry.existence == Existence::Gone) {
            let Some(target) = self.target_name(&entry.table) else { continue };
            if !self.is_dropped(&entry.table, parts) {
                entry.existence = Existence::RowsLeft;
            } else if runs == Runs::AsInSource {
                removed.insert(target, entry.from_sequence_number);
            }
        }
        for table in self.structures.with_rows_left().take_while(|_| !removed.is_empty()) {
            let at = self.target_name(table).and_then(|target| removed.get(&target));
            changed.extend(at.map(|at| StoredStructure::new(table.clone(), *at, None)));
        }
        changed.iter().for_each(|entry| self.structures.note_existence(entry));
    }
}
