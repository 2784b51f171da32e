//! Holds the routes and the source and target table definitions at the current binlog position.
//!
//! This code does no I/O. A missing definition becomes a question, a command for the driver. The
//! caller gets a [`Blocked`], and handles its event again when the reply arrives.
//!
//! The source's answer for a table is its current definition with the DDL logged since a position,
//! from which the definition at that position is derived. The `catalog` caches routes, target
//! definitions and column mappings; `table_defs` holds the tracked definitions of the source.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
};

use dm_fence::{Existence, SequenceNumber};
use dm_model::{Location, TableName};
use dm_schema::{
    table_defs::{SourceTableDef, TableDefs},
    views::Views,
};

use super::cursor::Cursor;
use crate::{
    apply::graph::Resource,
    config::StreamRole,
    engine::{Blocked, Command, Config, Error, RunError, read::Part},
    table_check::Unchecked,
    tables::{
        catalog::{Catalog, Route, Routed, TargetDefState, may_join},
        sharing::{Sharing, TargetObject},
    },
};

/// What is known about the tables of the source and of the target.
#[derive(Debug)]
pub(in crate::engine) struct Schemas {
    config: Arc<Config>,
    pub(in crate::engine) catalog: Catalog,
    pub(in crate::engine) table_defs: TableDefs,
    /// Whether other sources of the task write to a target table or schema.
    pub(in crate::engine) sharing: Sharing,
    pub(in crate::engine) views: Views,
    /// Tables that must be compared with the source, because a DDL has generated values for their
    /// rows.
    pub(in crate::engine) unchecked: Unchecked,
    /// The target tables that still lack deferred indexes.
    pub(in crate::engine) deferred_indexes: BTreeSet<TableName>,
    questions: VecDeque<Command>,
}

impl Schemas {
    pub(in crate::engine) fn new(
        config: &Arc<Config>,
        table_defs: TableDefs,
        role: &StreamRole,
    ) -> Self {
        let mut schemas = Self {
            config: Arc::clone(config),
            // A reader that prepares a table copy maps only key columns, because the copy
            // overwrites the others.
            catalog: if role.before_copy.is_some() {
                Catalog::for_keys(config)
            } else {
                Catalog::new(config)
            },
            table_defs,
            sharing: Sharing::default(),
            views: config.views.clone(),
            unchecked: Unchecked::new(role.to_check.clone()),
            deferred_indexes: role.deferred_indexes.clone(),
            questions: VecDeque::new(),
        };
        schemas.route_known_tables();

        // `unseen` tables were in the source at startup, but have no stored definition. Without a
        // complete stored table list, assume that they exist at this position too.
        let is_unmerged_copy = config.merges.is_copied && config.merges.targets.is_empty();
        if !config.merges.is_listed && !is_unmerged_copy {
            for table in &config.merges.unseen {
                // A table without a route stops the run at its first change.
                let _route = schemas.route(table);
            }
        }

        schemas
    }

    /// Moves the lookups that were requested since the last call to the end of `queue`.
    pub(in crate::engine) fn move_questions_to(&mut self, queue: &mut VecDeque<Command>) {
        if !self.questions.is_empty() {
            queue.append(&mut self.questions);
        }
    }

    /// Routes a source table, and records that it exists.
    pub(in crate::engine) fn route(&mut self, table: &TableName) -> Result<Route, Error> {
        self.catalog.route(&self.config, table)
    }

    /// The target of a source table, or `None` if it is not replicated. Records nothing.
    pub(in crate::engine) fn target_of(
        &self,
        table: &TableName,
    ) -> Result<Option<TableName>, Error> {
        self.catalog.target_of(&self.config, table)
    }

    /// Whether the full copy, the stored list of tables or the binlog has shown the table.
    pub(in crate::engine) fn may_exist(&self, table: &TableName) -> bool {
        self.table_defs.table(table).is_some()
            || self.table_defs.existence_without_def(table).is_some()
    }

    /// A source table with a known definition whose target is a twin of `target`.
    pub(in crate::engine) fn defined_twin(&self, target: &TableName) -> Option<TableName> {
        let mut twins = self.catalog.twins_of(target).map(|routed| &routed.source);
        twins.find(|twin| self.table_defs.table(twin).is_some()).cloned()
    }

    /// Whether rows of this table would reveal a shard that was created with `sql_log_bin = 0`: the
    /// stored list of tables is complete, and neither it nor the binlog has shown the table.
    pub(in crate::engine) fn is_unlogged(&self, table: &TableName) -> bool {
        self.config.merges.is_reconciled
            && self.config.merges.is_listed
            && !self.may_exist(table)
            && may_join(&self.config, table)
    }

    /// Asks once whether other sources write to this object.
    pub(in crate::engine) fn ask_sharing(&mut self, object: &TargetObject) {
        if self.sharing.ask(object) {
            self.questions.push_back(Command::ReadSharing { object: object.clone() });
        }
    }

    /// `None` for a table that is not replicated. A missing route stops the run elsewhere.
    pub(in crate::engine) fn target_name(&self, table: &TableName) -> Option<TableName> {
        self.target_of(table).ok().flatten()
    }

    /// As `route`, with `None` for a table that is not replicated, and the current binlog position
    /// in errors.
    pub(in crate::engine) fn replicated(
        &mut self,
        cursor: &Cursor,
        table: &TableName,
    ) -> Result<Option<Arc<Routed>>, RunError> {
        Ok(match self.route(table).map_err(|error| cursor.error(&error))? {
            Route::To(routed) => Some(routed),
            Route::Ignored => None,
        })
    }

    /// The dependency-graph resource that orders the transactions of a source table.
    pub(in crate::engine) fn resource_of(&mut self, table: &TableName) -> Resource {
        let target = self.target_name(table);
        self.catalog.table_resource(target.as_ref().unwrap_or(table))
    }

    /// Whether `parts`, the target statements of a DDL that removes `table`, also remove its target
    /// table. A shared target table is kept.
    pub(in crate::engine) fn is_dropped(&self, table: &TableName, parts: &[Part]) -> bool {
        let Some(target) = self.target_name(table) else { return false };
        parts.iter().any(|part| {
            part.target_schemas.contains(&target.schema) || part.targets.contains(&target)
        })
    }

    /// Routes every existing table, even one without rows in this run, so that the catalog knows
    /// which share a target.
    pub(super) fn route_known_tables(&mut self) {
        let listed = self
            .table_defs
            .without_table_def()
            .filter(|(_, existence)| *existence == Existence::Exists);
        for table in
            self.table_defs.tables().map(|(name, _)| name).chain(listed.map(|(name, _)| name))
        {
            // A table without a route stops the run at its first change.
            let _route = self.catalog.route(&self.config, table);
        }
    }

    /// The cached definition, or `None` if the target has no such table. If nothing is cached,
    /// requests it once.
    pub(in crate::engine) fn target_table_def(
        &mut self,
        table: &TableName,
    ) -> Result<Option<Arc<dm_ddl::table::Table>>, Blocked> {
        match self.catalog.target(table) {
            TargetDefState::Known(table_def) => Ok(table_def),
            TargetDefState::Asked => Err(Blocked::TargetTableDef(table.clone())),
            TargetDefState::Unknown => {
                if self.catalog.ask(table) {
                    self.questions.push_back(Command::ReadTarget { table: table.clone() });
                }
                Err(Blocked::TargetTableDef(table.clone()))
            }
        }
    }

    /// A piece of a DDL has changed these tables, or all tables of these schemas, in the target.
    pub(in crate::engine) fn target_changed(&mut self, tables: &[TableName], schemas: &[String]) {
        for table in tables {
            self.catalog.target_changed(table);
        }
        for schema in schemas {
            self.catalog.target_schema_changed(schema);
        }
    }

    /// Requests, once, the source's current table definition and the DDL logged since this
    /// transaction.
    pub(in crate::engine) fn ask_source(&mut self, cursor: &Cursor, table: &TableName) -> Blocked {
        if self.table_defs.ask(table) {
            let from = cursor.stream.transaction_location();
            let server_uuid = cursor.stream.server_uuid().to_owned();
            self.questions.push_back(Command::ReadSource {
                table: table.clone(),
                from,
                server_uuid,
            });
        }
        Blocked::SourceTableDef(table.clone())
    }

    /// The cached answer for the table. If there is none, requests it once, with the DDL logged
    /// since `from`.
    pub(in crate::engine) fn answer_from(
        &mut self,
        cursor: &Cursor,
        table: &TableName,
        from: Location,
    ) -> Result<Arc<SourceTableDef>, Blocked> {
        if let Some(answer) = self.table_defs.answer_of(table) {
            return Ok(Arc::clone(answer));
        }

        if self.table_defs.ask(table) {
            let server_uuid = cursor.stream.server_uuid().to_owned();
            self.questions.push_back(Command::ReadSource {
                table: table.clone(),
                from,
                server_uuid,
            });
        }

        Err(Blocked::SourceTableDef(table.clone()))
    }

    /// Loads the table definitions that a former owner stored for transactions up to the current
    /// one.
    pub(in crate::engine) fn take_stored_table_defs(&mut self, cursor: &Cursor) {
        self.take_table_defs_until(cursor.number());
    }

    /// Activates the stored definitions up to `transaction`, and updates the catalog. They include
    /// those that other binlog readers stored for lagging tables: only so does this reader learn
    /// that one was dropped (`is_over`).
    pub(super) fn take_table_defs_until(&mut self, transaction: SequenceNumber) {
        for (table, existence) in self.table_defs.begin(transaction) {
            self.catalog.source_changed(&table);
            if existence.is_over() {
                self.catalog.source_gone(&table);
            } else if existence == Existence::Exists {
                // A table without a route stops the run at its first change.
                let _route = self.route(&table);
            }
        }
    }
}
