//! Finds which new columns of a skipped or replaced DDL the target gets anyway: it has them
//! already, or the operator's statements add them.
//!
//! The other new columns are marked `left_out` in the source's definition. The mark therefore means
//! that values may have been omitted, and the coordinator's `MissingColumns` acts on it. A column
//! that is wrongly taken as provided loses no value, because its first row stops the task (36027).

use dm_ddl::Piece;

use super::parse::DdlEvent;
use crate::engine::{
    Blocked, Config,
    state::{PendingWork, Schemas},
};

/// The names of those columns.
#[derive(Debug, Default)]
pub(super) struct ProvidedColumns(Vec<String>);

impl ProvidedColumns {
    /// Waits for the target's definition only if the operator's statements leave a column open.
    pub(super) fn find(
        config: &Config,
        pending: &PendingWork,
        schemas: &mut Schemas,
        event: &DdlEvent<'_>,
    ) -> Result<Self, Blocked> {
        let mut provided = Self::default();
        if event.instead.is_none() {
            return Ok(provided);
        }

        // The planner reports a statement that cannot be parsed.
        let text = event.text;
        let given = event.before.iter().chain(text.statements(event.instead));
        let pieces = given.filter_map(|sql| {
            dm_ddl::split(&text.parse_given(sql, config).ok()?, &text.schema).ok()
        });
        for piece in pieces.flatten() {
            provided.0.extend(piece.added_columns().into_iter().map(str::to_owned));
        }

        for piece in event.ddl_pieces() {
            let open = provided.lacking(piece);
            if open.is_empty() {
                continue;
            }
            let Some(target) = piece.target().and_then(|it| schemas.target_name(&it)) else {
                continue;
            };

            if pending.changes_any(&schemas.catalog.uses(&target)) {
                return Err(Blocked::Ddl(target));
            }
            if let Some(table_def) = schemas.target_table_def(&target)? {
                let found = open.into_iter().filter(|name| table_def.column(name).is_some());
                provided.0.extend(found.map(str::to_owned));
            }
        }

        Ok(provided)
    }

    /// The columns that `piece` adds in the source only.
    pub(super) fn lacking<'a>(&self, piece: &'a Piece) -> Vec<&'a str> {
        let mut added = piece.added_columns();
        added.retain(|name| !self.0.iter().any(|provided| provided.eq_ignore_ascii_case(name)));
        added
    }
}
