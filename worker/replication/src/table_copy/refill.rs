//! Decides when an automatic copy keeps the target table (internals/table-copy.md, "Refilled
//! names"): if its definition still fits, or if the source has only renamed the table to an
//! excluded name.
//!
//! Such a copy follows a DDL like `RENAME TABLE tmp_prices TO prices`, where the task excludes
//! `tmp_prices`. `before` is the source's definition that was last replicated, `now` its current
//! one, and `there` the target's. Checks are CHECK constraints.

use dm_ddl::table::{Checks, Column, DataType, IndexKind, Table};
use dm_model::TableName;
use dm_schema::{changed_tables::FreedNames, history::LaterStatement};

use super::{
    CopyConditions, DueTable,
    fit::{Fit, is_same},
};
use crate::{config::Config, tables::catalog::name_in_target};

/// How the source's definition differs from the one for which the target table was made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    None,
    /// Only foreign keys, partitions, checks or the comment may differ.
    Minor,
    /// Columns or indexes differ, or one of the two tables is missing.
    Major,
}

impl Change {
    pub(super) fn of(config: &Config, due: &DueTable, found: CopyConditions<'_>) -> Self {
        let Some((source, there)) = found.source.zip(found.target) else { return Self::Major };
        let mut fit = Fit::new(config, due, &due.to_store(source));

        // A table that had no row event may have no stored definition. The target's stands in for
        // it, without the indexes that cannot refuse a row.
        if due.stored.is_none() {
            fit.before = there.clone();
            fit.before.indexes.retain(|index| {
                index.kind != IndexKind::Key || fit.now.index(&index.name).is_some()
            });
        }

        let Fit { before, now, .. } = &fit;
        let essential =
            |table: &Table| Table { foreign_keys: Vec::new(), comment: None, ..table.clone() };
        if !is_same(&essential(before), &essential(now)) || !has_columns(due, now, there) {
            return Self::Major;
        }

        // Definitions do not hold the expressions of checks, so a target table with checks of its
        // own (`Checks::Any`) cannot be shown to have the same ones.
        let has_same_checks = there.checks != Checks::Any && before.checks == now.checks;
        let has_same_rest = is_same(before, now) && fit.partition_clause(there).is_none();

        match (has_same_checks, has_same_rest) {
            (true, true) => Self::None,
            // Without the earlier definition, the copy cannot alter the emptied table.
            (_, false) if due.stored.is_none() => Self::Major,
            _ => Self::Minor,
        }
    }
}

/// Whether `there` stores exactly the values of `now`. The stored definition does not prove that:
/// the user may have added a column, or an ALTER may have run although its stream has ended.
fn has_columns(due: &DueTable, now: &Table, there: &Table) -> bool {
    let is_in_target = |column: &Column| {
        there.column(&column.name).is_some_and(|(_, found)| {
            // MariaDB shows JSON as LONGTEXT.
            found.data_type == column.data_type
                || (column.data_type == DataType::Json && found.data_type == DataType::LongText)
        })
    };
    let is_refilled = |column: &Column| {
        now.column(&column.name).is_some()
            || column.generated.is_some()
            || due.target.extracted.iter().any(|(name, _)| name.eq_ignore_ascii_case(&column.name))
    };

    now.columns.iter().all(is_in_target) && there.columns.iter().all(is_refilled)
}

/// Why the source no longer has a table that waits for its copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Absence {
    Dropped,
    /// It has got another replicated name, which has this target.
    Renamed(TableName),
    /// It has got an excluded name, or nothing proves otherwise.
    RenamedToExcluded,
}

impl Absence {
    /// The last of the `skipped` statements that frees the table's name decides.
    pub fn of(config: &Config, table: &TableName, skipped: &[LaterStatement]) -> Self {
        let mut pieces = skipped.iter().filter_map(|it| it.pieces.as_deref()).flatten();
        let Some(last) = pieces.rfind(|piece| FreedNames::by(piece).contains(table)) else {
            return Self::RenamedToExcluded;
        };

        match last.renamed_to() {
            None => Self::Dropped,
            Some(name) if config.block_allow.allows_table(&name) => {
                Self::Renamed(name_in_target(config, &name))
            }
            Some(_) => Self::RenamedToExcluded,
        }
    }
}
