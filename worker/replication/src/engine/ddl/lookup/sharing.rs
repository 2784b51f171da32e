//! Looks up whether other sources of the task write to the target tables and schemas that a DDL changes.
//!
//! The planner needs this because `DROP TABLE t` on one source must not drop a table that holds rows of another.

use dm_ddl::{Piece, StatementKind};
use dm_schema::changed_tables::changed_tables;

use super::DdlLookup;
use crate::{
    engine::{Blocked, ddl::parse::DdlEvent},
    tables::sharing::TargetObject,
};

impl DdlLookup<'_> {
    /// Asks about all that the DDL changes in the target and other sources may share. Returns the last question. What cannot be read
    /// or routed is left out here: the DDL stops the run by itself.
    pub(super) fn unknown_sharing(&mut self, event: &DdlEvent<'_>) -> Option<TargetObject> {
        if event.instead.is_some() {
            return None;
        }
        let pieces = event.ddl_pieces();
        for schema in pieces.iter().filter(|it| it.kind() == StatementKind::DropDatabase).filter_map(Piece::database) {
            // If these tables exist, they are dropped with their schema.
            for (table, _) in self.schemas.table_defs.without_table_def().filter(|(table, _)| table.schema == schema) {
                let _route = self.schemas.catalog.route(self.config, table);
            }
        }
        let unknown: Vec<TargetObject> = pieces
            .iter()
            .filter(|piece| self.config.merges.is_sharded || !is_creation(piece))
            .flat_map(|piece| self.changes(piece))
            .filter(|object| self.schemas.sharing.is_unknown_to_ddl(&self.config.merges, object))
            .collect();
        for object in &unknown {
            self.schemas.ask_sharing(object);
        }
        unknown.into_iter().next_back()
    }

    fn changes(&self, piece: &Piece) -> Vec<TargetObject> {
        if let Some(schema) = piece.database() {
            let target = self.config.router.route_schema(schema).ok();
            let target = target.filter(|_| self.config.block_allow.allows_schema(schema));
            let existing = self.census().existing(|_| piece.kind() == StatementKind::DropDatabase);
            let dropped = existing.of_schema(schema).into_values().cloned().map(TargetObject::Table);
            return dropped.chain(target.map(TargetObject::Schema)).collect();
        }
        let target = |table| self.schemas.target_name(&table).map(TargetObject::Table);
        changed_tables(piece).into_iter().filter_map(target).collect()
    }

    /// The first shard creates the target. Later ones have to ask the lock.
    pub(super) fn unknown_target_of_new_shard(&mut self, event: &DdlEvent<'_>) -> Option<Blocked> {
        if !self.config.merges.is_sharded {
            return None;
        }
        let created = event.ddl_pieces().iter().find(|piece| piece.kind() == StatementKind::CreateTable)?.target()?;
        let target = self.schemas.target_of(&created).ok()??;
        self.schemas.target_table_def(&target).err()
    }
}

/// Whether the piece creates a table or a schema. The first source to do so creates it; for the others it already
/// exists.
fn is_creation(piece: &Piece) -> bool {
    matches!(piece.kind(), StatementKind::CreateTable | StatementKind::CreateDatabase)
}
