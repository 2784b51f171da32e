//! Marks tables for comparison with the source after a DDL that generates values for existing rows, such as `ALTER
//! TABLE t ADD id INT AUTO_INCREMENT PRIMARY KEY`. The binlog lacks those values, and the target may generate different
//! ones (internals/table-copy.md, "New numbers").
//!
//! `plan.followed` holds the DDL's single operations (*pieces*), and `plan.parts` the statements that the target
//! executes for them. `unchecked` carries pending comparisons through renames.

use std::collections::BTreeSet;

use dm_ddl::Piece;
use dm_fence::Existence;
use dm_model::TableName;
use dm_schema::StoredTableDef;
use dm_translate::NewNumbers;

use super::DdlExecutor;
use crate::{
    engine::ddl::{parse::DdlEvent, plan::DdlPlan},
    tables::catalog::is_replicated,
};

impl DdlExecutor<'_> {
    /// The tables to compare with the source after this DDL. Call it before the DDL is applied to the table
    /// definitions.
    pub(super) fn tables_to_check(&mut self, plan: &DdlPlan, event: &DdlEvent<'_>) -> BTreeSet<TableName> {
        let (ddl, config, table_defs) = (self.cursor.number(), self.config, &self.schemas.table_defs);
        if table_defs.is_stored(ddl) || self.cursor.numbering.was_committed(ddl) {
            return BTreeSet::new();
        }
        // An operator who replaces the statement decides about the rows.
        let is_executed = event.instead.is_none() && !plan.parts.is_empty();
        let renumbers = |piece: &Piece| {
            let Some(table) = piece.target().filter(|_| is_executed) else { return false };
            if config.compares_after(piece, table_defs.table(&table)) {
                return true;
            }
            config.translator.new_numbers(piece, table_defs.table(&table)).is_some_and(|numbers| {
                let may_have_other_rows = config.filters_rows_of(&table) || !config.event_filter.is_empty();
                // An online schema change tool numbers the rows while it copies them.
                numbers == NewNumbers::MayDiffer || event.rewritten.is_some() || may_have_other_rows
            })
        };
        self.schemas.unchecked.follow(&plan.followed, ddl, renumbers)
    }

    /// Sets `needs_check` on the definitions that the DDL stores, so that the pending comparison survives a restart.
    pub(super) fn add_checks(&self, tables: BTreeSet<TableName>, stored: &mut Vec<StoredTableDef>) {
        for table in tables.into_iter().filter(|table| is_replicated(self.config, table)) {
            match stored.iter_mut().find(|entry| entry.table == table) {
                Some(entry) => entry.needs_check = true,
                None => {
                    let entry = self.schemas.table_defs.entry(&table, self.cursor.number());
                    stored.push(StoredTableDef { existence: Existence::Exists, needs_check: true, ..entry });
                }
            }
        }
    }
}
