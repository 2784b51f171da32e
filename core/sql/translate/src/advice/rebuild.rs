//! Generates a rebuild, the `binlog replace` command for an ALTER that the target cannot execute: create a table with
//! the new definition, copy the rows into it, and give it the name of the old one.
//!
//! A rebuild is only suggested, never run automatically, because it copies the table in one transaction and drops the
//! old one.

use std::collections::BTreeMap;

use dm_ddl::alter::Change;
use dm_ddl::table::{Checks, Column, IndexOn, Table};
use dm_ddl::{Editor, Piece, Statement};
use dm_model::TableName;
use dm_model::name::quote_identifier;

use super::copy_again;
use crate::expression::is_volatile;
use crate::mapping::implicit_default;
use crate::refusal::{Unsupported, replace_command};
use crate::source_ddl::Subject;
use crate::text::table_of;

const PREFIX: &str = "_dm_rebuild_";
const MAX_NAME_CHARS: usize = 64;

/// Maps the new name of each column that the target would convert differently to an expression over the old table that
/// yields the source's result, if one exists.
pub(crate) type Conversions = BTreeMap<String, Option<String>>;

/// Whether the table is the new table of a rebuild. It exists only in the target, so no rule filters or routes it.
pub fn is_rebuild_table(table: &TableName) -> bool {
    table.table.starts_with(PREFIX)
}

/// Whether the statement writes to the new table of a rebuild. This is the only DML that `binlog replace` accepts.
pub fn fills_rebuild_table(statement: &Statement) -> bool {
    statement.written_table().is_some_and(|table| is_rebuild_table(&table))
}

/// Tracks the steps of an ALTER, so that the suggested rebuild matches the table after the steps executed so far.
pub(crate) struct Rebuild {
    /// `None`: the table definition is not known, or the target cannot compute the rows after the statement.
    plan: Option<RebuildPlan>,
    /// The advice to give if `plan` is `None`.
    copy_again: String,
}

struct RebuildPlan {
    create: String,
    /// The statements that replace the old table with the new one.
    swap: String,
    /// The names in the target.
    old: TableName,
    new: TableName,
    /// Each column of the new table, with what the `INSERT … SELECT` selects for it.
    values: Vec<(String, ColumnOrigin)>,
    /// New columns whose values in existing rows only the source knows.
    left_out: Vec<String>,
}

enum ColumnOrigin {
    Column(String),
    Expression(String),
}

impl Rebuild {
    /// `subject` has the table's old definition and its name in the target. `translate` translates a CREATE TABLE.
    pub(crate) fn new(
        alter: &Piece,
        subject: Subject<'_>,
        after: Option<&Table>,
        conversions: &Conversions,
        translate: impl Fn(&Piece) -> Option<Piece>,
    ) -> Self {
        // Copying all rows would be wrong after DROP PARTITION, or after IMPORT TABLESPACE, which is one of the `Inert`
        // clauses that leave the definition unchanged.
        let may_change_rows =
            alter.clauses().iter().any(|it| matches!(it.change, Change::Partition(_) | Change::Inert));
        Self {
            plan: after
                .filter(|_| !may_change_rows)
                .and_then(|after| RebuildPlan::new(alter, subject, after, conversions, translate)),
            copy_again: copy_again::advice(alter),
        }
    }

    /// Applies the column renames of `step` to the plan.
    pub(crate) fn follow(&mut self, step: &Piece) {
        for (_, value) in self.plan.iter_mut().flat_map(|plan| &mut plan.values) {
            if let ColumnOrigin::Column(name) = value {
                *name = step.column_name_after(name).unwrap_or(name).to_owned();
            }
        }
    }

    pub(crate) fn is_possible(&self) -> bool {
        self.plan.is_some()
    }

    /// Attaches the workaround to an error: the rebuild if there is one, otherwise `dmctl table copy`.
    pub(crate) fn offer(&self, reason: Unsupported) -> Unsupported {
        Unsupported {
            advice: self.plan.as_ref().map_or_else(|| self.copy_again.clone(), RebuildPlan::advice),
            ..reason
        }
    }
}

impl RebuildPlan {
    fn new(
        alter: &Piece,
        subject: Subject<'_>,
        after: &Table,
        conversions: &Conversions,
        translate: impl Fn(&Piece) -> Option<Piece>,
    ) -> Option<Self> {
        let (before, name) = (subject.before?, table_of(alter));
        let old = subject.target.unwrap_or(&name).clone();
        let short: String = PREFIX.chars().chain(old.table.chars()).take(MAX_NAME_CHARS).collect();
        let new = TableName::new(old.schema.clone(), short);
        let (mut values, mut left_out) = (Vec::new(), Vec::new());
        // Each column is filled from a conversion, its old column or its default. Without any of these, it is omitted
        // together with its indexes.
        for column in after.columns.iter().filter(|column| column.generated.is_none()) {
            let found = match conversions.get(&column.name) {
                Some(expression) => Some(ColumnOrigin::Expression(expression.clone()?)),
                None => value(alter, before, column),
            };
            match found {
                Some(value) => values.push((quote_identifier(&column.name), value)),
                None => left_out.push(column.name.clone()),
            }
        }
        let is_left_out = |name: &str| left_out.iter().any(|it| it.eq_ignore_ascii_case(name));
        let mut table = Table { checks: Checks::None, ..after.clone() };
        table.columns.retain(|column| !is_left_out(&column.name));
        // These are DM's own marks on a column, and must not be printed into the SQL.
        table.columns.iter_mut().for_each(|column| (column.left_out, column.charset_guessed) = (false, false));
        table
            .indexes
            .retain(|key| !key.parts.iter().any(|it| matches!(&it.on, IndexOn::Column(name) if is_left_out(name))));
        // Qualify the parent table, because the new table may be in another database.
        for key in &mut table.foreign_keys {
            key.parent_schema.get_or_insert_with(|| name.schema.clone());
        }
        let create = translate(&alter.printed_sibling(&table.to_create_sql(&new)).ok()?)?;
        let create = Editor::new(&create).single_line();
        let swap = format!("DROP TABLE {name}; RENAME TABLE {new} TO {}", alter.renamed_to().as_ref().unwrap_or(&name));
        Some(Self { create, swap, old, new, values, left_out })
    }

    fn advice(&self) -> String {
        let Self { create, swap, old, new, values, left_out } = self;
        let columns: Vec<&str> = values.iter().map(|(column, _)| column.as_str()).collect();
        let select = |(_, value): &(String, ColumnOrigin)| match value {
            ColumnOrigin::Column(name) => quote_identifier(name),
            ColumnOrigin::Expression(text) => text.clone(),
        };
        let (columns, values) = (columns.join(", "), values.iter().map(select).collect::<Vec<_>>().join(", "));
        // NOT EXISTS makes the INSERT idempotent, so a worker can retry it after a lost response.
        let copy =
            format!("INSERT INTO {new} ({columns}) SELECT {values} FROM {old} WHERE NOT EXISTS (SELECT 1 FROM {new})");
        let loss = match left_out.join("`, `") {
            names if names.is_empty() => names,
            names => format!(
                " It leaves out `{names}`, whose values in existing rows only the source knows; to get them, use `dmctl table copy` instead."
            ),
        };
        let command = replace_command(&[create.clone(), copy, swap.clone()]);
        format!(
            "This command copies the rows into a new table, in one transaction, and drops the old table.{loss} \
             First add what else SHOW CREATE TABLE shows in the target (own columns and keys, checks, newer partitions): \
             {command}"
        )
    }
}

/// Where a column of the new table gets its values. `None` if the target cannot compute them.
fn value(alter: &Piece, before: &Table, column: &Column) -> Option<ColumnOrigin> {
    let becomes_it =
        |old: &&Column| alter.column_name_after(&old.name).is_some_and(|it| it.eq_ignore_ascii_case(&column.name));
    if let Some(old) = before.columns.iter().find(becomes_it) {
        return Some(ColumnOrigin::Column(old.name.clone()));
    }
    let implicit = if column.nullable { "NULL" } else { implicit_default(&column.data_type) };
    let text = column.default.as_deref().unwrap_or(implicit);
    let expression = dm_ddl::lexer::in_sql_mode(text, alter.statement().context().sql_mode);
    (!column.auto_increment && !is_volatile(text)).then_some(ColumnOrigin::Expression(expression))
}
