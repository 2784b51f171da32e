//! What is known of a source table since its copy was planned.
//!
//! When an interrupted full copy resumes, this shows whether the source table has changed, and whether its target table
//! may be emptied to start over.

use dm_ddl::table::Table;
use dm_store::fence::table_def::{CopiedTable, TableDefRow};

use crate::{error::Error, identity::TableIdentity, source};

/// A source table as it was when its copy was planned.
#[derive(Debug, Clone)]
pub(super) struct PlannedTable {
    pub(super) table_def: Table,
    pub(super) identity: TableIdentity,
    /// The target table had no rows then. So all its rows come from this copy, unless others have written to it since.
    /// False when that is not known.
    pub(super) found_empty: bool,
}

impl PlannedTable {
    /// What is stored together with the table's definition.
    pub(super) fn to_stored(&self) -> CopiedTable {
        CopiedTable {
            created: self.identity.created.clone(),
            table_id: self.identity.number,
            target_was_empty: self.found_empty,
            deleted_sql: None,
        }
    }

    /// Reads a stored row. Fails when its text is not the definition of a table.
    pub(super) fn read(row: &TableDefRow) -> Result<Self, Error> {
        let copied = row.copied.clone().unwrap_or_default();
        Ok(Self {
            table_def: source::parse(&row.table, row.planned_sql())?,
            identity: TableIdentity { created: copied.created, number: copied.table_id },
            found_empty: copied.target_was_empty,
        })
    }
}
