//! Decides about the columns that the target lacks because an operator has skipped or replaced
//! their ADD COLUMN (internals/table-copy.md, "Skipped columns").
//!
//! The only stored state is the mark `left_out` in the source table's definition. While a column
//! has it, the status asks the operator to add the column or to ignore it. Once the target has the
//! column, one transaction removes the mark and schedules the table's [check](crate::table_check),
//! whose repair fills in the omitted values.

use std::sync::Arc;

use dm_ddl::table::{Column, Table, print};
use dm_model::{
    TableName,
    error::{Class, Code, Level, Report, Retry, Scope},
    human,
    quoting::quote_identifier,
};
use dm_schema::StoredTableDef;

use super::Coordinator;

const MISSING: Code = Code::new(
    64140,
    Class::SyncUnit,
    Scope::Downstream,
    Level::High,
    "Add the column to the target table; DM then fills it. To migrate without it, \
     list it in `ignore-columns`, and run `dmctl config task update FILE`.",
);

/// The marked columns of one source table. Generated and ignored columns are not among them,
/// because no value of theirs is lost.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MissingColumns {
    pub table: TableName,
    pub target: TableName,
    /// Each name, with the clause of ALTER TABLE that adds the column to the target.
    columns: Vec<(String, String)>,
}

impl MissingColumns {
    /// One entry for each replicated table that has such columns.
    pub fn all(core: &Coordinator) -> Vec<Self> {
        let marked = core.existing().filter(|(_, table_def)| table_def.columns.iter().any(is_lost));
        marked.filter_map(|(table, table_def)| Self::of(core, table, table_def)).collect()
    }

    fn of(core: &Coordinator, table: &TableName, table_def: &Table) -> Option<Self> {
        let target = core.target_of(table)?;
        let source = core.config.ignored_columns.of(table).table(table_def);
        let translated = core.config.translator.table_def(table, &source);

        let mut columns = Vec::new();
        for (idx, column) in source.columns.iter().enumerate().filter(|(_, it)| is_lost(it)) {
            let in_target = translated.as_ref().and_then(|it| it.column(&column.name));
            let in_target = in_target.map_or(column, |(_, it)| it).clone();
            let definition =
                print::column(&Column { left_out: false, charset_guessed: false, ..in_target });

            // The server refuses an AUTO_INCREMENT column without a key.
            let key = if column.auto_increment { " UNIQUE" } else { "" };
            let position = match source.columns[..idx].iter().rfind(|it| it.generated.is_none()) {
                _ if source.columns[idx..].iter().all(is_lost) => String::new(),
                Some(previous) => format!(" AFTER {}", quote_identifier(&previous.name)),
                None => " FIRST".to_owned(),
            };
            columns.push((column.name.clone(), format!("ADD COLUMN {definition}{key}{position}")));
        }

        (!columns.is_empty()).then(|| Self { table: table.clone(), target, columns })
    }

    /// Whether the target's definition `there` has any of the columns.
    pub fn has_arrived(&self, there: &Table) -> bool {
        self.columns.iter().any(|(name, _)| there.column(name).is_some())
    }

    /// The definition to store in place of the table's newest one: without the marks of the columns
    /// that `there` has, and with the need for a check. No stream of the table may be running,
    /// because it would keep omitting the values, and would store the marks again.
    pub fn unmarked(&self, core: &Coordinator, there: &Table) -> Option<StoredTableDef> {
        let stored = core.table_defs.get(&self.table)?;
        let mut table_def = Table::clone(stored.table_def.as_ref()?);
        for column in &mut table_def.columns {
            column.left_out &= there.column(&column.name).is_none();
        }

        let table = stored.table.clone();
        Some(StoredTableDef {
            existence: stored.existence,
            needs_check: true,
            ..StoredTableDef::new(table, stored.from_sequence_number, Some(Arc::new(table_def)))
        })
    }

    /// The problem for the status, about the columns that `there` lacks. Without a definition of
    /// the target, it is about all of them.
    pub fn report(&self, there: Option<&Table>) -> Option<Report> {
        let is_lacking = |name: &str| there.is_none_or(|there| there.column(name).is_none());
        let (names, clauses): (Vec<String>, Vec<&str>) = self
            .columns
            .iter()
            .filter(|(name, _)| is_lacking(name))
            .map(|(name, clause)| (quote_identifier(name), clause.as_str()))
            .unzip();
        if names.is_empty() {
            return None;
        }

        let Self { table, target, .. } = self;
        let message = format!(
            "{table}: the values of {} are not replicated, because {target} in the target has no \
             such column since a DDL was skipped or replaced",
            human::list(&names)
        );
        let workaround = format!(
            "To migrate without these values, list the names in `ignore-columns`, and run \
             `dmctl config task update FILE`. Otherwise execute this in the target, and DM fills \
             in the values: ALTER TABLE {target} {};",
            clauses.join(", ")
        );

        Some(Report { workaround, ..Report::new(MISSING, Retry::Never, message) })
    }
}

fn is_lost(column: &Column) -> bool {
    column.left_out && column.generated.is_none()
}
