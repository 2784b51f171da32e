//! What a DDL needs to know of the task's other sources before it is decided.

use dm_ddl::{Piece, StatementKind, Treatment};
use dm_fence::Existence;
use dm_schema::changed_tables::changed_tables;

use super::DdlEvent;
use crate::{
    engine::{Command, reader::Reader},
    tables::sharing::TargetObject,
};

impl Reader {
    /// Asks about all that the DDL changes in the target and other sources may share. Returns the last question. What cannot be read
    /// or routed is left out here: the DDL stops the run by itself.
    pub(super) fn unknown_sharing(&mut self, event: &DdlEvent<'_>) -> Option<TargetObject> {
        let statement = event.parsed.as_ref().ok()?;
        if event.instead.is_some() || statement.treatment() != Treatment::Ddl {
            return None;
        }
        let pieces = event.pieces(statement).ok()?;
        for schema in pieces.iter().filter(|it| it.kind() == StatementKind::DropDatabase).filter_map(Piece::database) {
            // If these exist, they go with their schema.
            for (table, _) in self.structures.without_structure().filter(|(table, _)| table.schema == schema) {
                let _route = self.catalog.route(&self.config, table);
            }
        }
        let unknown: Vec<TargetObject> = pieces
            .iter()
            .filter(|piece| self.config.merges.is_sharded || !is_creation(piece))
            .flat_map(|piece| self.changes(piece))
            .filter(|object| self.sharing.is_unknown_to_ddl(&self.config.merges, object))
            .collect();
        for object in &unknown {
            if self.sharing.ask(object) {
                self.ask(Command::ReadSharing { object: object.clone() });
            }
        }
        unknown.into_iter().next_back()
    }

    /// The catalog has to know each table that exists, also one without rows in this run.
    pub(in crate::engine) fn route_known_tables(&mut self) {
        let listed = self.structures.without_structure().filter(|(_, existence)| *existence == Existence::Exists);
        for table in self.structures.tables().map(|(name, _)| name).chain(listed.map(|(name, _)| name)) {
            // A table without a route stops the run at its first change.
            let _route = self.catalog.route(&self.config, table);
        }
    }

    fn changes(&self, piece: &Piece) -> Vec<TargetObject> {
        if let Some(schema) = piece.database() {
            let target = self.config.router.route_schema(schema).ok();
            let target = target.filter(|_| self.config.block_allow.allows_schema(schema));
            let existing = self.existing(|_| piece.kind() == StatementKind::DropDatabase);
            let dropped = existing.of_schema(schema).into_values().cloned().map(TargetObject::Table);
            return dropped.chain(target.map(TargetObject::Schema)).collect();
        }
        let target = |table| self.catalog.target_of(&self.config, &table).ok().flatten().map(TargetObject::Table);
        changed_tables(piece).into_iter().filter_map(target).collect()
    }
}

/// Whoever comes first makes a table or a schema, and the others find it.
fn is_creation(piece: &Piece) -> bool {
    matches!(piece.kind(), StatementKind::CreateTable | StatementKind::CreateDatabase)
}
