//! What a DDL needs to know of the task's other sources before it is decided.

use dm_ddl::{Piece, StatementKind, Treatment};

use super::DdlEvent;
use crate::{
    changed_tables::changed_tables,
    engine::{Command, reader::Reader},
    sharing::TargetObject,
};

impl Reader {
    /// The first thing that the DDL changes in the target of which it is not known whether other sources share it. It is asked for. What
    /// cannot be read or routed is none of this question's business: the DDL stops the run by itself.
    pub(super) fn unknown_sharing(&mut self, event: &DdlEvent<'_>) -> Option<TargetObject> {
        let statement = event.parsed.as_ref().ok()?;
        if event.instead.is_some() || statement.treatment() != Treatment::Ddl {
            return None;
        }
        let pieces = event.pieces(statement).ok()?;
        let mut objects = pieces
            .iter()
            .filter(|piece| self.config.merges.is_sharded || !is_creation(piece))
            .flat_map(|piece| self.changes(piece));
        let unknown = objects.find(|object| self.sharing.is_unknown(&self.config.merges.others, object))?;
        if self.sharing.ask(&unknown) {
            self.ask(Command::ReadSharing { object: unknown.clone() });
        }
        Some(unknown)
    }

    fn changes(&self, piece: &Piece) -> Vec<TargetObject> {
        if let Some(schema) = piece.database() {
            let target = self.config.router.route_schema(schema).ok();
            let target = target.filter(|_| self.config.block_allow.allows_schema(schema));
            return target.map(TargetObject::Schema).into_iter().collect();
        }
        let target = |table| self.catalog.target_of(&self.config, &table).ok().flatten().map(TargetObject::Table);
        changed_tables(piece).into_iter().filter_map(target).collect()
    }
}

/// Whoever comes first makes a table or a schema, and the others find it.
fn is_creation(piece: &Piece) -> bool {
    matches!(piece.kind(), StatementKind::CreateTable | StatementKind::CreateDatabase)
}
