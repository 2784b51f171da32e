//! Keeps the copy of a table away from the target table of a twin: a source table whose target has
//! another spelling of the same name.

use std::collections::BTreeSet;

use dm_model::{NameRule, TableName};
use dm_rules::Twins;

use super::{CopyOrder, DueTable};
use crate::{config::Config, tables::catalog::target_of};

/// Who has the target of a table that is to be copied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TargetClaim {
    Own,
    /// The source has replaced the table with a twin, whose copy in the same order takes over the
    /// target table.
    Successor,
}

impl CopyOrder {
    /// `listed`: the replicated tables that the source has now.
    ///
    /// # Errors
    /// The copy would delete or overwrite the rows of a twin.
    pub fn claim(
        &self,
        config: &Config,
        due: &DueTable,
        listed: &BTreeSet<TableName>,
    ) -> Result<TargetClaim, Twins> {
        if config.target_names == NameRule::Exact {
            return Ok(TargetClaim::Own);
        }

        let (table, target) = (&due.row.table, &due.target.table);
        let is_twin = |other: &&TableName| {
            target_of(config, other)
                .is_some_and(|its| its != *target && config.target_names.same_table(&its, target))
        };
        let Some(twin) = listed.iter().find(is_twin) else { return Ok(TargetClaim::Own) };

        let is_gone = !listed.contains(table);
        if is_gone && self.tables.iter().any(|other| other.row.table == *twin) {
            Ok(TargetClaim::Successor)
        } else if is_gone && !self.known.contains(twin) {
            // Replication has yet to create the twin.
            Ok(TargetClaim::Own)
        } else {
            Err(Twins::Tables(table.clone(), twin.clone()))
        }
    }
}
