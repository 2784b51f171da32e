//! Decides whether TiDB takes several clauses in one ALTER, which it calls a multi-schema change. Readers then never see a part
//! of the change.
//!
//! TiDB checks each clause against the table as it was before, and refuses a statement that names a column or a key twice.
//! Where that is not certain, the answer is no: [steps](super::steps) work in every case.

use std::collections::BTreeSet;

use crate::alter::{AlterClause, Change, ColumnPosition};
use crate::index::Constraint;
use crate::table::{Index, IndexKind, IndexOn, Table};

/// The names in the clauses so far, in lower case.
#[derive(Debug, Default)]
struct UsedNames {
    changed_columns: BTreeSet<String>,
    /// By a key, or by AFTER.
    mentioned_columns: BTreeSet<String>,
    keys: BTreeSet<String>,
}

pub(super) fn tidb_takes_together(clauses: &[AlterClause], before: &Table) -> bool {
    let mut names = UsedNames::default();
    clauses.iter().all(|clause| names.add(&clause.change, before))
        && names.changed_columns.is_disjoint(&names.mentioned_columns)
}

impl UsedNames {
    /// False if the clause needs a statement of its own.
    fn add(&mut self, change: &Change, before: &Table) -> bool {
        match change {
            Change::AddColumn { def, place, .. } => {
                if let ColumnPosition::After(other) = place {
                    self.mentioned_columns.insert(other.to_lowercase());
                }
                def.column.generated.is_none() && !def.column.auto_increment && self.change_column(&def.column.name)
            }
            Change::DropColumn { name, .. } => is_unused(before, name) && self.change_column(name),
            Change::ModifyColumn { def, place: ColumnPosition::Same, .. } => {
                is_unused(before, &def.column.name) && self.change_column(&def.column.name)
            }
            Change::SetDefault { column, .. } => self.change_column(column),
            Change::AddConstraint(Constraint::Index(def)) => {
                // A key without a name is called after its first column, or gets a number if the old table has that name.
                let name = match def.index.parts.first().map(|part| &part.on) {
                    Some(IndexOn::Column(column)) if def.index.name.is_empty() => column,
                    Some(_) | None => &def.index.name,
                };
                before.index(name).is_none() && self.change_key(name, &def.index)
            }
            Change::DropIndex { name, .. } => {
                // A foreign key or an AUTO_INCREMENT column may need the key until another one is there.
                let is_needed = !before.foreign_keys.is_empty() || before.columns.iter().any(|it| it.auto_increment);
                !is_needed && before.index(name).is_some_and(|key| self.change_key(name, key))
            }
            _ => false,
        }
    }

    fn change_column(&mut self, name: &str) -> bool {
        self.changed_columns.insert(name.to_lowercase())
    }

    fn change_key(&mut self, name: &str, key: &Index) -> bool {
        for part in &key.parts {
            let IndexOn::Column(column) = &part.on else { return false };
            self.mentioned_columns.insert(column.to_lowercase());
        }
        key.kind != IndexKind::Primary && self.keys.insert(name.to_lowercase())
    }
}

/// Whether nothing else in the table can depend on the column.
fn is_unused(table: &Table, column: &str) -> bool {
    let is_other = |on: &IndexOn| matches!(on, IndexOn::Column(name) if !name.eq_ignore_ascii_case(column));
    table.indexes.iter().flat_map(|key| &key.parts).all(|part| is_other(&part.on))
        && table.columns.iter().all(|it| it.generated.is_none())
        && table.partitioning().is_empty()
}
