//! Looks up whether other sources of the task write to the target tables and schemas that a DDL
//! changes.
//!
//! The planner needs this because `DROP TABLE t` on one source must not drop a table that holds
//! rows of another.

use dm_ddl::{Piece, StatementKind};
use dm_schema::changed_tables::changed_tables;

use super::DdlLookup;
use crate::{
    engine::{Blocked, ddl::parse::DdlEvent},
    tables::sharing::TargetObject,
};

impl DdlLookup<'_> {
    /// Requests a lookup for each target object that the DDL changes and other sources may share.
    /// Returns the last one, for the caller to wait on. Parse and routing errors are left to the
    /// planner.
    pub(super) fn unknown_sharing(&mut self, event: &DdlEvent<'_>) -> Option<TargetObject> {
        // An operator has skipped or replaced the statement.
        if event.instead.is_some() {
            return None;
        }

        let pieces = event.ddl_pieces();
        for schema in pieces
            .iter()
            .filter(|it| it.kind() == StatementKind::DropDatabase)
            .filter_map(Piece::database)
        {
            // Cache the routes of tables that are known only by name, so that they count among the
            // dropped tables.
            for (table, _) in self
                .schemas
                .table_defs
                .without_table_def()
                .filter(|(table, _)| table.schema == schema)
            {
                let _route = self.schemas.catalog.route(self.config, table);
            }
        }

        // Without `shard-mode`, a CREATE runs whether or not its target is shared.
        // `is_unknown_to_ddl`: the other sources' rules leave the question open, and no answer is
        // cached.
        let unknown: Vec<TargetObject> = pieces
            .iter()
            .filter(|piece| {
                let is_dropped = |schema| self.schemas.table_defs.is_schema_dropped(schema);
                self.config.merges.is_sharded
                    || !is_creation(piece)
                    || piece.database().is_some_and(is_dropped)
            })
            .flat_map(|piece| self.changes(piece))
            .filter(|object| self.schemas.sharing.is_unknown_to_ddl(&self.config.merges, object))
            .collect();
        for object in &unknown {
            self.schemas.ask_sharing(object);
        }

        unknown.into_iter().next_back()
    }

    /// The target tables and schema that the piece changes. For DROP DATABASE, this includes the
    /// targets of its tables.
    fn changes(&self, piece: &Piece) -> Vec<TargetObject> {
        if let Some(schema) = piece.database() {
            let is_allowed = self.config.block_allow.allows_schema(schema);
            let target =
                if is_allowed { self.config.router.route_schema(schema).ok() } else { None };
            let existing = (piece.kind() == StatementKind::DropDatabase)
                .then(|| self.existence_lookup().of_all_targets());
            let dropped = existing
                .iter()
                .flat_map(|it| it.of_schema(schema).into_values())
                .cloned()
                .map(TargetObject::Table);

            return dropped.chain(target.map(TargetObject::Schema)).collect();
        }

        let target = |table| self.schemas.target_name(&table).map(TargetObject::Table);
        changed_tables(piece).into_iter().filter_map(target).collect()
    }

    /// Requests the target's definition for a CREATE TABLE in a sharded task: the first shard
    /// creates the target table, whereas later ones go to the lock.
    pub(super) fn unknown_target_of_new_shard(&mut self, event: &DdlEvent<'_>) -> Option<Blocked> {
        if !self.config.merges.is_sharded {
            return None;
        }

        let created = event
            .ddl_pieces()
            .iter()
            .find(|piece| piece.kind() == StatementKind::CreateTable)?
            .target()?;
        let target = self.schemas.target_of(&created).ok()??;

        // If the definition is not cached, this requests it and returns what to wait for as the
        // error.
        self.schemas.target_table_def(&target).err()
    }
}

/// Whether the piece creates a table or a schema. The first source to do so creates it; for the
/// others it already exists.
fn is_creation(piece: &Piece) -> bool {
    matches!(piece.kind(), StatementKind::CreateTable | StatementKind::CreateDatabase)
}
