//! Decides which stream executes CREATE, ALTER or DROP DATABASE.
//!
//! A schema belongs to one stream, like a table. A stream never blocks at DROP DATABASE for a
//! lagging table: the schema and its tables are suspended before the statement, and resume
//! together. A catch-up stream decides only after the main stream has passed the DDL, because only
//! then does it know all tables that left the main stream earlier.
//!
//! A schema is tracked under a table name with an empty table part.
//!
//! DROP DATABASE cannot be sent at once, because the last changes of a lagging table still matter
//! if it is renamed out of the schema, or named in CREATE TABLE … LIKE. If each stream dropped only
//! its own tables, the schema would stay in the target with its old charset.

use std::collections::BTreeSet;

use dm_ddl::StatementKind;
use dm_fence::StreamId;
use dm_model::{TableName, UnixMillis};
use dm_schema::is_schema;

use super::{Assignment, DdlAssigner};
use crate::{
    engine::{
        Blocked,
        ddl::{
            dependencies::scope_before,
            parse::{DdlEvent, DdlObjects, is_followed},
            plan::DdlPlan,
        },
        interrupt::Interrupt,
    },
    table_stream::{TableState, schema_name},
    tables::{catalog::is_reached_by_schema, sharing::TargetObject},
};

impl DdlAssigner<'_> {
    /// Assigns the DDL of a schema, and removes from the plan what another stream executes.
    ///
    /// For example, the main stream reads `DROP DATABASE shop` while `shop.t` is still catching up.
    /// Executing it now would remove the table that those rows need, so `shop` is suspended with
    /// `shop.t` as its partner. `plan.parts` are the statements for the target; `plan.left_out`
    /// describes those omitted because the target is shared.
    pub(in crate::engine::ddl) fn by_schema(
        &mut self,
        named: &DdlObjects,
        plan: &mut DdlPlan,
        event: &DdlEvent<'_>,
        src_ts: Option<UnixMillis>,
    ) -> Result<Assignment, Interrupt> {
        let number = self.cursor.number();

        // There is nothing to decide if this stream applies every table, or if the DDL is already
        // committed.
        let is_open = self.detached.is_in_use() && !self.cursor.numbering.was_committed(number);
        if !is_open {
            return Ok(Assignment::ThisStream);
        }

        let Some((kind, schema)) = named.schema.as_ref() else {
            return Ok(Assignment::ThisStream);
        };

        let name = schema_name(schema);
        let is_drop = *kind == StatementKind::DropDatabase;
        let mut own = self.known_in(schema);

        // Fail if a source failover has changed the order of transactions since these names were
        // detached.
        self.detached.check_table_order(self.cursor, &name)?;
        if is_drop {
            own.iter().try_for_each(|table| self.detached.check_table_order(self.cursor, table))?;
        }

        // From here on, `own` holds the schema's tables that this stream applies.
        own.retain(|table| self.detached.applies(table, number));
        let has_schema = self.detached.applies(&name, number);
        if self.detached.stream() != StreamId::MAIN
            && (has_schema || !own.is_empty())
            && !self.detached.has_main_passed_ddl(self.cursor)
        {
            return Err(Blocked::SchemaDdl(name).into());
        }

        if !is_drop && !scope_before(self.config, self.schemas, plan, event).stops_rows {
            // This CREATE or ALTER DATABASE does not conflict with row changes, so the tables need
            // not be suspended. Their own later DDLs wait for the schema anyway.
            own.clear();
        }

        // Collect what must reach the DDL first. If another stream has the schema, that stream
        // executes the DDL, and our tables wait for the schema if it lags. Otherwise the DDL waits
        // for lagging schemas and tables that it affects or depends on.
        let mut partners = Vec::new();
        let mut may_meet_ddl = false;
        let is_replicated = !plan.parts.is_empty() || !plan.left_out.is_empty();
        let awaited = if has_schema && is_replicated {
            self.awaited_by_schema(*kind, schema)
        } else {
            Vec::new()
        };

        if !has_schema {
            plan.parts.clear();
            plan.left_out.clear();
            partners.extend(
                Some(name.clone()).filter(|name| {
                    self.detached.is_behind_ddl(self.cursor, name) && !own.is_empty()
                }),
            );
        } else if !plan.parts.is_empty() || !awaited.is_empty() {
            partners = self.schemas_behind(std::slice::from_ref(&name));
            let behind = self.detached.tables().filter(|table| {
                is_drop
                    && table.schema == *schema
                    && self.detached.is_behind_ddl(self.cursor, table)
            });
            partners.extend(behind.filter(|it| self.schemas.is_dropped(it, &plan.parts)).cloned());
            partners.extend(awaited);
            partners.sort();
            partners.dedup();

            // In a MySQL target, ALTER DATABASE waits for running DDL in the database and meanwhile
            // blocks queries that must open a table there. A catch-up stream may be running such a
            // DDL, so the schema is suspended. The coordinator, which assigns tables to streams,
            // resumes it when none is running. See `a_waiting_alter_database_blocks_other_tables`
            // in `tests/cases/servers/behaviour.txt`.
            may_meet_ddl = *kind == StatementKind::AlterDatabase
                && self.config.dialect.alters_schema_under_lock()
                && self.detached.stream() == StreamId::MAIN
                && self.detached.catching_up().any(|table| {
                    self.detached.is_behind_ddl(self.cursor, table)
                        && is_reached_by_schema(self.config, schema, table)
                });
        }

        if partners.is_empty() && !may_meet_ddl {
            return Ok(Assignment::ThisStream);
        }

        // Instead of blocking, suspend our tables, those that foreign keys connect to them, and the
        // schema if it is ours.
        let mut leaving =
            self.foreign_key_resolver().fk_group(&own.into_iter().collect::<Vec<_>>())?;
        leaving.extend(has_schema.then(|| name.clone()));
        leaving.retain(|table| self.detached.has_table(table));

        // Link them as partners so that all resume in one stream: the schema names what it waits
        // for, and each table names the schema and the previous table.
        let mut suspended = Vec::new();
        let mut previous = None;
        for table in leaving {
            let mut row = self.detached.suspend(
                self.cursor,
                self.schemas,
                table.clone(),
                number,
                TableState::Ready,
                src_ts,
            );
            row.reason.partners = match is_schema(&table) {
                true => std::mem::take(&mut partners),
                false => previous.replace(table).into_iter().chain([name.clone()]).collect(),
            };
            suspended.push(row);
        }

        // Discard the cached lookups of which targets other sources write to: they may be outdated
        // by the next DDL.
        self.schemas.sharing.forget();

        Ok(Assignment::OtherStream(suspended))
    }

    /// The tables of the schema, whichever stream has them. Those of online schema change tools
    /// count.
    fn known_in(&self, schema: &str) -> BTreeSet<TableName> {
        let routed = self.schemas.catalog.tables_of(schema).map(|routed| &routed.source);
        let stored = self
            .schemas
            .table_defs
            .tables()
            .map(|(name, _)| name)
            .chain(self.schemas.table_defs.tool_tables().keys());
        let all = routed.chain(stored).chain(self.detached.tables());

        all.filter(|it| it.schema == schema && !is_schema(it) && is_followed(self.config, it))
            .cloned()
            .collect()
    }

    /// The lagging tables whose existence determines what the DDL drops or alters in the target.
    fn awaited_by_schema(&self, kind: StatementKind, schema: &str) -> Vec<TableName> {
        let Ok(target_schema) = self.config.router.route_schema(schema) else { return Vec::new() };
        if kind == StatementKind::CreateDatabase {
            return Vec::new();
        }

        let existing = self.existence_lookup().of_all_targets();

        // A target that other sources write to is spared in any case, so there is no need to wait
        // for its tables.
        let is_ours =
            |object| !self.schemas.sharing.with_others(&self.config.merges.others, &object);
        let mut awaited = Vec::new();
        if is_ours(TargetObject::Schema(target_schema.clone())) {
            awaited = existing.awaited_by_schema(schema, &target_schema);
        }

        if kind != StatementKind::DropDatabase {
            return awaited;
        }

        let dropped = existing.of_schema(schema).into_values();
        for target in dropped
            .filter(|it| is_ours(TargetObject::Table((*it).clone())))
            .collect::<BTreeSet<_>>()
        {
            awaited.extend(existing.awaited(target, |table| table.schema == schema));
        }

        awaited
    }
}
