//! Removes the ignored columns, and the indexes and constraints that use them, from the text of a
//! statement.
//!
//! The rewritten statement turns the projection of the old definition into that of the new one.
//!
//! A *hidden* index is one that uses an ignored column, so the target lacks it; this is unrelated
//! to INVISIBLE. A `run` is a range of tokens. The `keeps_*` methods return whether something stays
//! in the statement, and also record the edits within it.

use std::ops::Range;

use dm_ddl::{
    Editor, Piece,
    alter::{AlterClause, Change, ColumnPosition},
    create_table::Element,
    index::Constraint,
    statement::Body,
    table::{Index, IndexKind, Table, print},
};
use dm_model::quoting::quote_identifier;

use crate::Projection;

pub(crate) struct Rewrite<'a> {
    projection: &'a Projection,
    piece: &'a Piece,
    /// The complete definitions around the statement, where they are known.
    before: Option<&'a Table>,
    after: Option<&'a Table>,
    removed: Vec<Range<usize>>,
    replaced: Vec<(Range<usize>, String)>,
}

impl<'a> Rewrite<'a> {
    pub(crate) fn new(
        projection: &'a Projection,
        piece: &'a Piece,
        before: Option<&'a Table>,
        after: Option<&'a Table>,
    ) -> Self {
        Self { projection, piece, before, after, removed: Vec::new(), replaced: Vec::new() }
    }

    /// `None` if nothing is left of the statement.
    pub(crate) fn finish(mut self) -> Result<Option<Piece>, dm_ddl::Error> {
        let piece = self.piece;
        let is_kept = match &piece.statement().body {
            Body::CreateTable(create) => {
                create.like.is_some()
                    || self.keeps_list(create.elements.iter().zip(&create.element_runs))
            }
            Body::AlterTable(alter) => self.keeps_alter(&alter.clauses),
            // With OR REPLACE, the former index is still dropped.
            Body::CreateIndex { def, .. } if self.hides(&def.index) => {
                let alter = piece.index_as_alter().ok_or(dm_ddl::Error::Empty)?;
                return Rewrite::new(self.projection, &alter, self.before, self.after).finish();
            }
            Body::DropIndex { name, .. } => !self.was_hidden(name),
            Body::CreateIndex { .. }
            | Body::Database(_)
            | Body::DropTable { .. }
            | Body::RenameTable { .. }
            | Body::TruncateTable
            | Body::Head => true,
        };

        is_kept.then(|| piece.with_edits(self.removed, self.replaced)).transpose()
    }

    /// False if no clause remains except ALGORITHM and LOCK (`Change::Hint`). The ADD clauses for
    /// indexes that are no longer hidden take the place of the first removed clause.
    fn keeps_alter(&mut self, clauses: &[AlterClause]) -> bool {
        let mut is_kept = false;
        let mut additions = self.uncovered_indexes();
        for (at, clause) in clauses.iter().enumerate() {
            if self.keeps_clause(clause) {
                self.reposition(clause, &clauses[at..]);
                is_kept |= clause.change != Change::Hint;
            } else if additions.is_empty() {
                self.removed.push(clause.run.clone());
            } else {
                self.replaced.push((clause.run.clone(), std::mem::take(&mut additions).join(", ")));
                is_kept = true;
            }
        }

        is_kept
    }

    fn keeps_clause(&mut self, clause: &AlterClause) -> bool {
        match &clause.change {
            Change::AddColumn { def, .. } | Change::ModifyColumn { def, .. } => {
                !self.projection.ignores(&def.column.name)
            }
            Change::DropColumn { name, .. }
            | Change::ChangeColumn { old: name, .. }
            | Change::RenameColumn { from: name, .. }
            | Change::SetDefault { column: name, .. }
            | Change::SetVisibility { column: name, .. } => !self.projection.ignores(name),
            Change::AddList { elements, .. } => {
                self.keeps_list(elements.iter().map(|it| (&it.element, &it.run)))
            }
            Change::AddConstraint(constraint) => self.keeps_constraint(constraint, &clause.run),
            Change::DropIndex { name, .. }
            | Change::RenameIndex { from: name, .. }
            | Change::IndexVisibility { name, .. } => !self.was_hidden(name),
            Change::DropConstraint { name } => !self
                .before
                .and_then(|it| it.key_of_constraint(name))
                .is_some_and(|it| self.hides(it)),
            // Of the clauses that do not change the definition, ORDER BY can name a column.
            Change::Inert => !self.names_ignored(clause.run.clone()),
            Change::DropPrimaryKey
            | Change::DropForeignKey { .. }
            | Change::Check
            | Change::RenameTable { .. }
            | Change::ConvertCharset { .. }
            | Change::Options(_)
            | Change::Partition(_)
            | Change::Ttl { .. }
            | Change::Hint
            | Change::NotModelled => true,
        }
    }

    /// Removes elements from a list. If none would be left, the caller must remove the whole list.
    fn keeps_list<'e>(
        &mut self,
        elements: impl Iterator<Item = (&'e Element, &'e Range<usize>)>,
    ) -> bool {
        let (kept, removed): (Vec<_>, Vec<_>) =
            elements.partition(|(element, run)| match element {
                Element::Column(def) => !self.projection.ignores(&def.column.name),
                Element::Constraint(constraint) => self.keeps_constraint(constraint, run),
            });
        if !kept.is_empty() {
            self.removed.extend(removed.into_iter().map(|(_, run)| run.clone()));
        }

        !kept.is_empty()
    }

    fn keeps_constraint(&mut self, constraint: &Constraint, run: &Range<usize>) -> bool {
        let tokens = Editor::new(self.piece);
        let after_name = tokens.find(run.clone(), &["(", "USING"]).unwrap_or(run.start);
        match constraint {
            Constraint::Index(def) if self.hides(&def.index) => false,
            Constraint::Index(def) => {
                if let Some(name) = self.generated_name(&def.index) {
                    self.replaced.push((
                        after_name..after_name + 1,
                        format!(" {name} {}", tokens.raw(after_name)),
                    ));
                }
                true
            }
            Constraint::ForeignKey(_) => true,
            Constraint::Check { .. } | Constraint::Other => {
                !self.names_ignored(after_name..run.end)
            }
        }
    }

    /// The quoted name that the source gave an unnamed index. After `KEY (a, ignored)`, the source
    /// calls `KEY (a)` `a_2`, and the target would call it `a`.
    fn generated_name(&self, index: &Index) -> Option<String> {
        if !index.name.is_empty() || index.kind == IndexKind::Primary {
            return None;
        }

        let all = &self.after?.indexes;
        let named = all.iter().rfind(|it| it.kind == index.kind && it.parts == index.parts)?;
        all.iter().any(|it| self.hides(it)).then(|| quote_identifier(&named.name))
    }

    /// Replaces `AFTER ignored` with the nearest earlier column that none of the `pending` clauses
    /// has yet to place.
    fn reposition(&mut self, clause: &AlterClause, pending: &[AlterClause]) {
        let Some((_, ColumnPosition::After(anchor))) = placement(clause) else { return };
        if !self.projection.ignores(anchor) {
            return;
        }

        let is_pending = |name: &str| {
            let mut placed = pending.iter().filter_map(placement);
            placed.any(|(placed_name, position)| {
                placed_name.eq_ignore_ascii_case(name) && *position != ColumnPosition::Same
            })
        };

        let position = self.after.and_then(|table| {
            let earlier = &table.columns[..table.column(anchor)?.0];
            let kept = earlier.iter().rfind(|column| {
                !self.projection.ignores(&column.name) && !is_pending(&column.name)
            });

            Some(kept.map_or_else(
                || "FIRST".to_owned(),
                |column| format!("AFTER {}", quote_identifier(&column.name)),
            ))
        });

        // The last two tokens are `AFTER name`. If the definition is unknown, they are removed.
        self.replaced.push((clause.run.end - 2..clause.run.end, position.unwrap_or_default()));
    }

    /// An ADD clause for each index that loses its last ignored column to a DROP COLUMN. For
    /// example, `DROP ssn` turns the hidden `KEY (a, ssn)` into `KEY (a)`, which the target must
    /// now get.
    fn uncovered_indexes(&self) -> Vec<String> {
        let is_replaced = |index: &Index| {
            self.piece.alter_changes().any(|change| {
                matches!(
                    change,
                    Change::DropIndex { name, .. }
                        | Change::DropConstraint { name }
                        | Change::RenameIndex { from: name, .. }
                        if name.eq_ignore_ascii_case(&index.name)
                )
            })
        };

        let indexes = self.after.iter().flat_map(|table| &table.indexes);
        let uncovered =
            indexes.filter(|it| self.was_hidden(&it.name) && !self.hides(it) && !is_replaced(it));

        uncovered.map(|index| format!("ADD {}", print::index(index))).collect()
    }

    fn hides(&self, index: &Index) -> bool {
        self.projection.used_by_index(index).is_some()
    }

    fn was_hidden(&self, index: &str) -> bool {
        self.before.and_then(|table| table.index(index)).is_some_and(|index| self.hides(index))
    }

    fn names_ignored(&self, run: Range<usize>) -> bool {
        self.projection
            .used_by(
                &Editor::new(self.piece).original(run),
                self.piece.statement().context().sql_mode,
            )
            .is_some()
    }
}

/// The column that a clause defines, and where it goes.
fn placement(clause: &AlterClause) -> Option<(&str, &ColumnPosition)> {
    match &clause.change {
        Change::AddColumn { def, position, .. }
        | Change::ModifyColumn { def, position, .. }
        | Change::ChangeColumn { def, position, .. } => Some((&def.column.name, position)),
        _ => None,
    }
}
