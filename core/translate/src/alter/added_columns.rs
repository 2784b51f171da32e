//! MariaDB lets an ALTER change a column that it also adds. Existing rows then get the last default, so other targets
//! get one ADD with the final definition.

use super::editor::Editor;
use crate::alter::{AlterClause, Change};
use crate::column::ColumnDef;
use crate::{Error, Piece};

impl Piece {
    /// The same ALTER, in which no clause changes an added column.
    pub(super) fn with_final_columns(self) -> Result<Self, Error> {
        let mut piece = self;
        // Each round removes one clause.
        while let Some(next) = piece.with_one_change_merged()? {
            piece = next;
        }
        Ok(piece)
    }

    fn with_one_change_merged(&self) -> Result<Option<Self>, Error> {
        let mut editor = Editor::new(self);
        for (at, clause) in self.clauses().iter().enumerate() {
            let name = match &clause.change {
                Change::SetDefault { column: name, .. } | Change::ChangeColumn { old: name, .. } => name,
                Change::ModifyColumn { def, .. } => &def.column.name,
                _ => continue,
            };
            let Some((added_at, added)) = self.only_addition(name) else { continue };
            let obsolete = match &clause.change {
                Change::SetDefault { value, .. } => {
                    let defaults = added.attribute_runs.iter().filter(|run| editor.is(run.start, &["DEFAULT"]));
                    defaults.cloned().collect::<Vec<_>>().into_iter().for_each(|run| editor.remove(run));
                    if let Some(value) = value {
                        let last = added.attribute_runs.last().unwrap_or(&added.type_run);
                        editor.append(last.end - 1, &format!("DEFAULT {value}"));
                    }
                    at
                }
                Change::ModifyColumn { def, .. } | Change::ChangeColumn { def, .. } => {
                    editor.replace(clause.run.start..def.type_run.start - 1, "ADD");
                    added_at
                }
                _ => continue,
            };
            let edited = self.sibling(&editor.text(editor.all()))?;
            let kept: Vec<&AlterClause> =
                edited.clauses().iter().enumerate().filter(|(at, _)| *at != obsolete).map(|(_, it)| it).collect();
            return edited.with_clauses(&kept);
        }
        Ok(None)
    }

    /// The clause that adds a column of this name, if the table cannot have had one before.
    fn only_addition(&self, name: &str) -> Option<(usize, &ColumnDef)> {
        let frees_name = |change: &Change| match change {
            Change::DropColumn { name: old, .. } | Change::RenameColumn { from: old, .. } => {
                old.eq_ignore_ascii_case(name)
            }
            Change::ChangeColumn { old, def, .. } => {
                old.eq_ignore_ascii_case(name) && !def.column.name.eq_ignore_ascii_case(name)
            }
            _ => false,
        };
        let added = self.clauses().iter().enumerate().find_map(|(at, clause)| match &clause.change {
            Change::AddColumn { def, .. } if def.column.name.eq_ignore_ascii_case(name) => Some((at, &**def)),
            _ => None,
        });
        added.filter(|_| !self.alter_changes().any(frees_name))
    }
}
