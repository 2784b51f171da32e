//! Notes the tables whose rows may get other numbers in the target than in the source (internals/table-copy.md, "New numbers").

use std::collections::BTreeSet;

use dm_ddl::Piece;
use dm_fence::Existence;
use dm_model::TableName;
use dm_schema::StoredStructure;
use dm_translate::NewNumbers;

use super::{DdlEvent, Reader, decision::Decision};
use crate::tables::catalog::is_replicated;

impl Reader {
    /// Call it before the structures follow the DDL.
    pub(super) fn tables_to_check(&mut self, decision: &Decision, event: &DdlEvent<'_>) -> BTreeSet<TableName> {
        let (ddl, config, structures) = (self.intake.current(), &self.config, &self.structures);
        if structures.is_stored(ddl) || self.numbering.was_committed(ddl) {
            return BTreeSet::new();
        }
        // An operator who replaces the statement decides about the rows.
        let is_executed = event.instead.is_none() && !decision.parts.is_empty();
        let renumbers = |piece: &Piece| {
            let Some(table) = piece.target().filter(|_| is_executed) else { return false };
            config.translator.new_numbers(piece, structures.table(&table)).is_some_and(|numbers| {
                let may_have_other_rows = config.filters_rows_of(&table) || !config.event_filter.is_empty();
                // An online schema change tool numbers the rows while it copies them.
                numbers == NewNumbers::MayDiffer || event.rewritten.is_some() || may_have_other_rows
            })
        };
        self.unchecked.follow(&decision.followed, ddl, renumbers)
    }

    pub(super) fn add_checks(&self, tables: BTreeSet<TableName>, stored: &mut Vec<StoredStructure>) {
        for table in tables.into_iter().filter(|table| is_replicated(&self.config, table)) {
            match stored.iter_mut().find(|entry| entry.table == table) {
                Some(entry) => entry.needs_check = true,
                None => {
                    let entry = self.structures.entry(&table, self.intake.current());
                    stored.push(StoredStructure { existence: Existence::Exists, needs_check: true, ..entry });
                }
            }
        }
    }
}
