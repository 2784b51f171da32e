//! Which stream executes a DDL, and which tables leave their stream at it.
//!
//! A DDL of several tables is never split. A stream that has only some of them suspends these, and all go on together.
//! A DDL in a schema that is behind waits for that schema in the same way.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use dm_ddl::{Piece, StatementKind, Treatment, statement::TableRole, tracker::Tracker};
use dm_fence::StreamId;
use dm_model::{TableName, UnixMillis};
use dm_rules::{online_ddl::TableKind, route::Reachability};
use dm_schema::is_schema;

use super::{
    Blocked, DdlEvent, Flow, Need, Reader, RunError, Work,
    decision::{Decision, ShardChange},
    translation,
};
use crate::{
    apply::{batch::Metadata, ddl_scope::DdlSubject, graph::Access},
    engine::{Error, EventSpan},
    name_case::Spelling,
    table_stream::{Owner, ShardDdl, TableState, TableStream},
    tables::{
        catalog::{Route, is_replicated},
        family::connects,
    },
    transaction::Transaction,
};

/// What a DDL is about.
#[derive(Debug, Default)]
pub(super) struct DdlObjects {
    /// Replicated tables and those of online schema change tools. It includes the parents of new foreign keys.
    pub(super) tables: Vec<TableName>,
    /// These parents.
    parents: Vec<TableName>,
    /// The parents of new foreign keys that do not order rows. The target finds a parent by its name, so the DDL still
    /// has to come between the right DDLs of it. For shards, see [`parent_names`](super::parent_names).
    pub(super) loose_parents: Vec<TableName>,
    pub(super) is_rename: bool,
    adds_foreign_key: bool,
    pub(super) schema: Option<(StatementKind, String)>,
}

impl DdlObjects {
    fn includes(&self, table: &TableName) -> bool {
        self.tables.contains(table) || self.schema.as_ref().is_some_and(|(_, schema)| *schema == table.schema)
    }
}

impl Reader {
    pub(super) fn named_tables(&self, event: &DdlEvent<'_>) -> DdlObjects {
        let mut named = DdlObjects::default();
        for piece in pieces(event) {
            // CREATE OR REPLACE DATABASE counts as its first piece, the DROP.
            named.schema = named.schema.or_else(|| Some((piece.kind(), piece.database()?.to_owned())));
            named
                .tables
                .extend(piece.tables().filter(|(role, _)| *role != TableRole::ForeignKeyParent).map(|(_, it)| it));
            named.is_rename |= self.renames_table(&piece);
            let Some(child) = piece.target().filter(|child| self.is_followed(child)) else { continue };
            let mut created = Tracker::new(true);
            created.apply(&piece);
            let of_create = created.table(&child).into_iter().flat_map(|table| &table.foreign_keys);
            for key in of_create.chain(piece.added_foreign_keys()) {
                let parent = Spelling::new(&self.config).of_table(&key.parent(&child));
                named.adds_foreign_key = true;
                if connects(&self.config, key) {
                    named.parents.push(parent);
                } else if is_replicated(&self.config, &child) {
                    named.loose_parents.push(parent);
                }
            }
        }
        named.parents.retain(|parent| is_replicated(&self.config, parent) && !named.tables.contains(parent));
        named.tables.retain(|table| self.is_followed(table));
        named.tables.extend(named.parents.iter().cloned());
        named.tables.sort();
        named.tables.dedup();
        named.loose_parents.retain(|parent| is_replicated(&self.config, parent) && !named.tables.contains(parent));
        named.loose_parents.sort();
        named.loose_parents.dedup();
        named
    }

    pub(super) fn is_followed(&self, table: &TableName) -> bool {
        let rules = &self.config.block_allow;
        let is_tool = self.config.online_ddl.as_ref().is_some_and(|it| it.kind(&table.table) != TableKind::Real);
        rules.allows_table(table) || (is_tool && rules.allows_schema(&table.schema))
    }

    /// `None`: this stream has to decide the DDL.
    pub(super) fn leave_to_other_stream(
        &mut self,
        named: &DdlObjects,
        src_ts: Option<UnixMillis>,
    ) -> Result<Option<Flow>, RunError> {
        let number = self.intake.current();
        let is_committed = self.numbering.was_committed(number);
        // After a failover, another committed DDL may have had this number.
        let is_result_of_other = self.numbering.was_committed_elsewhere(number)
            && !self.structures.last_taken().iter().any(|table| named.includes(table));
        if !is_committed || is_result_of_other {
            self.structures.expect_result();
        }
        self.away.has_foreign_keys |= named.adds_foreign_key;
        if !self.away.is_in_use() {
            return Ok(None);
        }
        if named.schema.is_some() || (named.tables.is_empty() && self.away.stream() == StreamId::MAIN) {
            self.away.pass_all();
            return Ok(None);
        }
        let (mut own, mut is_split, mut copied) = (Vec::new(), false, None);
        let is_needed = |parent: &&TableName| {
            !is_committed && !self.config.merges.is_sharded && self.away.owner(parent, number) != Owner::Nobody
        };
        let tables: Vec<TableName> =
            named.tables.iter().chain(named.loose_parents.iter().filter(is_needed)).cloned().collect();
        for table in &tables {
            self.check_table_order(table)?;
            self.away.pass(table);
            match self.away.owner(table, number) {
                Owner::This => own.push(table.clone()),
                Owner::Other => is_split = true,
                Owner::Nobody => copied = Some(table.clone()),
            }
        }
        let mut former = Vec::new();
        if !is_committed {
            match self.awaited_by_tables(named, &own) {
                Need::Here(awaited) => former = [awaited, self.schemas_behind(&own)].concat(),
                Need::Wait(blocked) => return Ok(Some(Flow::Wait(blocked))),
            }
            former.iter().for_each(|table| self.away.pass(table));
        }
        if let Some(first) = own.first().filter(|_| !is_committed && own.len() == tables.len() && former.is_empty()) {
            match self.table_to_wait_for(named, first) {
                Need::Here(table) => former.extend(table),
                Need::Wait(blocked) => return Ok(Some(Flow::Wait(blocked))),
            }
        }
        let mut suspended = Vec::new();
        if own.is_empty() || (is_committed && own.len() < tables.len()) {
            // Nothing of it is left for this stream.
        } else if let Some(table) = copied {
            self.check_passed(&table)?;
            // The tables of a tool and mere parents lose nothing if the statement is left out.
            let is_parent = |table| named.parents.contains(table) || named.loose_parents.contains(table);
            if own.iter().any(|it| is_replicated(&self.config, it) && !is_parent(it)) {
                return Err(self.error(&Error::CopiedLater { table }).about(own));
            }
        } else if is_split || !former.is_empty() {
            let family = match self.family(&own)? {
                Need::Here(family) => family,
                Need::Wait(blocked) => return Ok(Some(Flow::Wait(blocked))),
            };
            // The first row names all partners, each further one the table before it.
            let mut partners = [tables, if is_split { Vec::new() } else { former }].concat();
            let state = if is_split { TableState::AtJointDdl } else { TableState::Ready };
            for table in family {
                if self.has_table(&table) {
                    let mut row = self.suspend(table.clone(), number, state.clone(), src_ts);
                    row.reason.partners = std::mem::replace(&mut partners, vec![table]);
                    suspended.push(row);
                }
            }
        } else {
            return Ok(None);
        }
        self.end_without_statement(Metadata { structures: Vec::new(), suspended }, src_ts);
        Ok(Some(Flow::Done))
    }

    /// The tables that are behind, and have to come to this DDL first because of their targets. See [`existing`](super::existing).
    fn awaited_by_tables(&self, named: &DdlObjects, own: &[TableName]) -> Need<Vec<TableName>> {
        let (router, allowed) = (&self.config.router, &self.config.block_allow);
        let changed = own.iter().filter(|table| !named.parents.contains(table) && !named.loose_parents.contains(table));
        let mut targets: BTreeSet<TableName> = changed.filter_map(|table| self.target_name(table)).collect();
        targets.retain(|target| router.way_to(target, allowed) == Reachability::Route);
        let existing = self.existing(|target| targets.contains(target));
        targets.retain(|target| !existing.stays_merged(target));
        // Then the main stream has applied the older rows of its tables, and has told which tables are behind.
        let waits_for_main = !targets.is_empty() && self.away.stream() != StreamId::MAIN && !self.has_main_passed_ddl();
        if let Some(first) = own.first().filter(|_| waits_for_main) {
            return Need::Wait(Blocked::SchemaDdl(first.clone()));
        }
        Need::Here(targets.iter().flat_map(|target| existing.awaited(target, |it| named.includes(it))).collect())
    }

    /// The first shard creates the target. Later ones have to ask the lock.
    pub(super) fn unknown_target_of_new_shard(&mut self, event: &DdlEvent<'_>) -> Option<Blocked> {
        if !self.config.merges.is_sharded {
            return None;
        }
        let created = pieces(event).iter().find(|piece| piece.kind() == StatementKind::CreateTable)?.target()?;
        let target = self.catalog.target_of(&self.config, &created).ok()??;
        match self.target_structure(&target) {
            Need::Here(_) => None,
            Need::Wait(blocked) => Some(blocked),
        }
    }

    /// The tables that are suspended after this DDL.
    pub(super) fn leaving_tables(
        &mut self,
        named: &DdlObjects,
        decision: &Decision,
    ) -> Result<Need<BTreeSet<TableName>>, RunError> {
        let number = self.intake.current();
        if self.numbering.was_committed(number) {
            return Ok(Need::Here(BTreeSet::new()));
        }
        let mut tables: Vec<TableName> = decision.shards.keys().cloned().collect();
        let Some(first) = tables.first() else { return Ok(Need::Here(BTreeSet::new())) };
        // Cascades are only applied to shards whose rows have extracted columns.
        let is_marked =
            matches!(self.catalog.route(&self.config, first), Ok(Route::To(it)) if !it.extracted.is_empty());
        if is_marked || self.config.parent_keys {
            tables.extend(named.parents.iter().cloned());
        }
        self.family(&tables)
    }

    /// The shards wait for the lock, and the other tables for them.
    pub(super) fn suspend_shards(
        &mut self,
        mut leaving: BTreeSet<TableName>,
        mut shards: BTreeMap<TableName, ShardChange>,
        event: &DdlEvent<'_>,
        src_ts: Option<UnixMillis>,
    ) -> Vec<TableStream> {
        leaving.retain(|table| self.has_table(table));
        let (number, first) = (self.intake.current(), shards.keys().next().cloned());
        let suspend = |table: TableName| {
            let state = shards.remove(&table).map_or(TableState::Ready, |ShardChange { statements, before, after }| {
                let session = translation::session(event);
                let EventSpan { start, end } = self.stream.span();
                let transaction_start = self.stream.transaction_start().clone();
                let ddl = ShardDdl { number, statements, session, before, after, start, end, transaction_start };
                TableState::AtShardDdl(Arc::new(ddl))
            });
            let mut row = self.suspend(table, number.next(), state, src_ts);
            row.reason.partners.extend(first.clone().filter(|first| *first != row.table));
            row
        };
        leaving.into_iter().map(suspend).collect()
    }

    /// Numbers a DDL for which this stream executes nothing. Its metadata is committed like rows, after all earlier
    /// changes of its tables.
    pub(super) fn end_without_statement(&mut self, metadata: Metadata, src_ts: Option<UnixMillis>) {
        let tables =
            metadata.structures.iter().map(|it| &it.table).chain(metadata.suspended.iter().map(|it| &it.table));
        let mut uses: BTreeSet<_> = tables.map(|table| (self.resource_of(table), Access::Exclusive)).collect();
        uses.extend(self.away.uses());
        // Otherwise another stream could work on the table before an earlier DDL of its schema has run.
        for row in &metadata.suspended {
            if is_schema(&row.table) {
                let target = self.config.router.route_schema(&row.table.schema);
                uses.extend(target.map(|target| (self.catalog.schema_resource(&target), Access::Exclusive)));
            }
            let Some(TableName { schema, .. }) = self.target_name(&row.table) else { continue };
            uses.insert((self.catalog.schema_resource(&schema), Access::Shared));
            for subject in [DdlSubject::SchemaCreation, DdlSubject::SchemaDefaults] {
                uses.insert((self.catalog.ddl_resource(&subject(schema.to_lowercase())), Access::After));
            }
        }
        self.counters.n_ddls_skipped += u64::from(metadata.suspended.is_empty());
        if uses.is_empty() || self.numbering.was_committed(self.intake.current()) {
            return self.end_ddl(Work::Nothing, src_ts);
        }
        let transaction = Transaction {
            changes: Vec::new(),
            n_bytes: 0,
            safe: false,
            start: self.stream.transaction_start().clone(),
            end: self.stream.event_end().clone(),
            gtid: self.stream.place().gtid.cloned(),
            src_ts,
            xa: None,
            archived: None,
            metadata: Some(Box::new(metadata)),
        };
        self.end_ddl(Work::Rows { transaction, uses: uses.into_iter().collect() }, src_ts);
    }
}

/// None for a statement that cannot be read: it stops the run by itself.
pub(super) fn pieces(event: &DdlEvent<'_>) -> Vec<Piece> {
    let statement = event.parsed.as_ref().ok().filter(|statement| statement.treatment() == Treatment::Ddl);
    statement.and_then(|statement| event.pieces(statement).ok()).unwrap_or_default()
}
