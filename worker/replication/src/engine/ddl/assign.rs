//! The assign stage: decides which stream executes a DDL, and which tables are suspended at it.
//!
//! A multi-table DDL such as `RENAME TABLE a TO b, c TO a` is never split. A stream that applies
//! only some of its tables suspends them, and all resume together as partners in one catch-up
//! stream. Likewise, a table's DDL waits for a schema that is behind, that is, detached from this
//! stream at an earlier position.
//!
//! A *loose parent* is the parent of a new foreign key that the target does not check, and whose
//! cascades DM does not replay.

mod parent_names;
mod schema_owner;

use std::collections::BTreeSet;

use dm_fence::StreamId;
use dm_model::{TableName, UnixMillis};
use dm_rules::reachability::Reachability;
use dm_schema::is_schema;

use super::{existing::ExistenceLookup, parse::DdlObjects, plan::DdlPlan};
use crate::{
    engine::{
        Blocked, Config, Error,
        interrupt::Interrupt,
        state::{Cursor, DetachedTables, ForeignKeyResolver, ForeignKeys, PendingWork, Schemas},
    },
    table_stream::{Owner, TableState, TableStream},
    tables::catalog::{Route, is_reached_by_schema, is_replicated},
};

/// Which stream handles a DDL.
#[derive(Debug)]
pub(super) enum Assignment {
    ThisStream,
    /// This stream only stores the suspension of these tables, which resume in another stream.
    OtherStream(Vec<TableStream>),
}

/// The assign stage.
pub(super) struct DdlAssigner<'a> {
    pub(super) config: &'a Config,
    pub(super) cursor: &'a Cursor,
    pub(super) pending: &'a PendingWork,
    pub(super) detached: &'a mut DetachedTables,
    pub(super) schemas: &'a mut Schemas,
    pub(super) foreign_keys: &'a mut ForeignKeys,
}

impl DdlAssigner<'_> {
    /// Assigns a DDL by the tables that it names.
    ///
    /// `number` is the DDL's sequence number, which counts source transactions; the DDL
    /// `is_committed` if an earlier run has applied it. `detached.pass` delays this transaction
    /// until a pending suspension of the table is stored, and the `check_` calls fail if a source
    /// failover has reordered the binlog.
    pub(super) fn by_tables(
        &mut self,
        named: &DdlObjects,
        src_ts: Option<UnixMillis>,
    ) -> Result<Assignment, Interrupt> {
        let number = self.cursor.number();
        let is_committed = self.cursor.numbering.was_committed(number);

        // Definitions stored under this number normally are the DDL's result, so it is not applied
        // to them again. `expect_result` cancels that assumption: if the DDL is not committed yet,
        // or if the number was assigned before a source failover and the stored definitions
        // (`last_taken`) are all of other tables.
        let is_result_of_other = self.cursor.numbering.was_committed_elsewhere(number)
            && !self.schemas.table_defs.last_taken().iter().any(|table| named.includes(table));
        if !is_committed || is_result_of_other {
            self.schemas.table_defs.expect_result();
        }

        if named.adds_foreign_key {
            // From now on, a RENAME in a sharded task waits for lagging tables, whose DDL may
            // reference the old name.
            self.detached.note_foreign_key();
        }

        // The usual case: no table is detached, so the main stream applies everything.
        if !self.detached.is_in_use() {
            return Ok(Assignment::ThisStream);
        }

        // A database's DDL is assigned after planning, and the main stream takes statements that
        // name no tracked table. Either may affect any table, so it waits until all pending
        // suspensions are stored.
        if named.schema.is_some()
            || (named.tables.is_empty() && self.detached.stream() == StreamId::MAIN)
        {
            self.detached.pass_all();
            return Ok(Assignment::ThisStream);
        }

        let mut own = Vec::new();
        let mut is_split = false;
        let mut copied = None;

        // Without shards, a loose parent must be in this stream too, because the target resolves it
        // by its current name.
        let is_needed = |parent: &&TableName| {
            !is_committed
                && !self.config.merges.is_sharded
                && self.detached.owner(parent, number) != Owner::Nobody
        };

        let tables: Vec<TableName> = named
            .tables
            .iter()
            .chain(named.loose_parents.iter().filter(is_needed))
            .cloned()
            .collect();

        // Classify each table: this stream applies it, another one does, or it is already past this
        // DDL (`Nobody`), for example after a new copy.
        for table in &tables {
            self.detached.check_table_order(self.cursor, table)?;
            self.detached.pass(table);
            match self.detached.owner(table, number) {
                Owner::This => own.push(table.clone()),
                Owner::Other => is_split = true,
                Owner::Nobody => copied = Some(table.clone()),
            }
        }

        // The lagging tables and schemas that must reach this DDL before it can run.
        let mut awaited = Vec::new();
        if !is_committed {
            awaited = [self.awaited_by_tables(named, &own)?, self.schemas_behind(&own)].concat();
            awaited.iter().for_each(|table| self.detached.pass(table));
        }

        // If nothing else delays the DDL, keep `ADD FOREIGN KEY … REFERENCES p` in order with a
        // RENAME of `p` that another stream executes.
        if !is_committed
            && own.len() == tables.len()
            && awaited.is_empty()
            && let Some(first) = own.first()
        {
            awaited.extend(self.table_to_wait_for(named, first)?);
        }

        let mut suspended = Vec::new();
        if own.is_empty() || (is_committed && own.len() < tables.len()) {
            // No part of the DDL is left for this stream.
        } else if let Some(table) = copied {
            self.detached.check_passed(self.cursor, &table)?;
            // One table already includes the DDL and ours do not, so it can be neither executed nor
            // skipped. Skipping is harmless only if ours belong to an online schema change tool or
            // are merely referenced.
            let is_parent =
                |table| named.parents.contains(table) || named.loose_parents.contains(table);
            if own.iter().any(|it| is_replicated(self.config, it) && !is_parent(it)) {
                return Err(self.cursor.error(&Error::CopiedLater { table }).about(own).into());
            }
        } else if is_split || !awaited.is_empty() {
            // Tables that foreign keys connect (`fk_group`) must stay in one stream, so they are
            // suspended too.
            let fk_group = self.foreign_key_resolver().fk_group(&own)?;
            // Chain the suspended tables so that they resume together: the first names all
            // partners, and each further one its predecessor.
            let mut partners = [tables, if is_split { Vec::new() } else { awaited }].concat();

            // Both states wait for the partners. `AtMultiTableDdl` adds that the DDL itself names
            // them.
            let state = if is_split { TableState::AtMultiTableDdl } else { TableState::Ready };
            for table in fk_group {
                if self.detached.has_table(&table) {
                    let mut row = self.detached.suspend(
                        self.cursor,
                        self.schemas,
                        table.clone(),
                        number,
                        state.clone(),
                        src_ts,
                    );
                    row.reason.partners = std::mem::replace(&mut partners, vec![table]);
                    suspended.push(row);
                }
            }
        } else {
            return Ok(Assignment::ThisStream);
        }

        Ok(Assignment::OtherStream(suspended))
    }

    /// The lagging tables that must reach this DDL first, because they may share a target table
    /// with its tables. If `t1` and `t2` are routed to `t`, `DROP TABLE t1` drops `t` only if `t2`
    /// does not exist at this position, which is unknown while `t2` lags. See
    /// [`existing`](super::existing).
    fn awaited_by_tables(
        &self,
        named: &DdlObjects,
        own: &[TableName],
    ) -> Result<Vec<TableName>, Blocked> {
        let router = &self.config.router;
        let allowed = &self.config.block_allow;
        let changed = own
            .iter()
            .filter(|table| !named.parents.contains(table) && !named.loose_parents.contains(table));
        let mut targets: BTreeSet<TableName> =
            changed.filter_map(|table| self.schemas.target_name(table)).collect();

        // Only a route can send a second table of this source to the same target.
        targets.retain(|target| router.reachability_of(target, allowed) == Reachability::Route);
        let existing = self.existence_lookup().of_targets(&targets);

        // A permanently merged target counts as shared whichever tables exist, so waiting would
        // change nothing.
        targets.retain(|target| !existing.stays_merged(target));

        // Once the main stream has passed the DDL, it has applied its earlier rows and reported
        // which tables are behind.
        let waits_for_main = !targets.is_empty()
            && self.detached.stream() != StreamId::MAIN
            && !self.detached.has_main_passed_ddl(self.cursor);
        if waits_for_main && let Some(first) = own.first() {
            return Err(Blocked::SchemaDdl(first.clone()));
        }

        Ok(targets
            .iter()
            .flat_map(|target| existing.awaited(target, |table| named.includes(table)))
            .collect())
    }

    /// The tables that are suspended after this DDL: the shards that must wait until their merged
    /// target table is altered, and the tables that foreign keys connect with them.
    pub(super) fn leaving_tables(
        &mut self,
        named: &DdlObjects,
        plan: &DdlPlan,
    ) -> Result<BTreeSet<TableName>, Interrupt> {
        let number = self.cursor.number();
        if self.cursor.numbering.was_committed(number) {
            return Ok(BTreeSet::new());
        }

        let mut tables: Vec<TableName> = plan.shards.keys().cloned().collect();
        let Some(first) = tables.first() else { return Ok(BTreeSet::new()) };

        // The parents of new foreign keys are suspended too if the target checks the keys
        // (`parent_keys`), or if DM can replay cascades on the shard. That needs extracted columns,
        // which record the shard of each merged row.
        let is_marked =
            matches!(self.schemas.route(first), Ok(Route::To(it)) if !it.extracted.is_empty());
        if is_marked || self.config.parent_keys {
            tables.extend(named.parents.iter().cloned());
        }

        self.foreign_key_resolver().fk_group(&tables)
    }

    /// The schemas that are behind, and whose earlier DDLs have to come before a DDL of these
    /// tables or schemas.
    fn schemas_behind(&self, names: &[TableName]) -> Vec<TableName> {
        // Routes may put `b.t` into the target database of `a`, so a pending `DROP DATABASE a` must
        // run before `CREATE TABLE b.t`. A known table need not wait: its presence keeps that
        // database from being dropped or altered.
        let reaches = |schema: &TableName, name: &TableName| {
            name.schema == schema.schema
                || (self.schemas.table_defs.table(name).is_none()
                    && is_reached_by_schema(self.config, &schema.schema, name))
        };

        let behind = self
            .detached
            .tables()
            .filter(|it| is_schema(it) && self.detached.is_behind_ddl(self.cursor, it));
        behind.filter(|schema| names.iter().any(|name| reaches(schema, name))).cloned().collect()
    }

    fn foreign_key_resolver(&mut self) -> ForeignKeyResolver<'_> {
        ForeignKeyResolver {
            config: self.config,
            cursor: self.cursor,
            detached: self.detached,
            pending: self.pending,
            schemas: self.schemas,
            foreign_keys: self.foreign_keys,
        }
    }

    fn existence_lookup(&self) -> ExistenceLookup<'_> {
        ExistenceLookup {
            config: self.config,
            cursor: self.cursor,
            detached: self.detached,
            schemas: self.schemas,
        }
    }
}
