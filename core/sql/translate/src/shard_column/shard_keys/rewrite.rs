//! Edits the text of a statement, so that it turns the extended old definition into the extended
//! new one.
//!
//! A `run` is a range of token indexes. `add` is `"ADD "` for a clause of an ALTER, and empty
//! within a list.
//!
//! A foreign key to another shard is left out.

use std::{collections::BTreeMap, ops::Range};

use dm_ddl::{
    Editor, Error, Piece,
    alter::{AlterClause, Change},
    column::ColumnDef,
    create_table::Element,
    index::Constraint,
    statement::Body,
    table::{ForeignKey, Index, IndexKind, IndexOn, Table, print},
};
use dm_model::quoting::quote_identifier;

use super::{ForeignKeyRewrite, ShardKeys, is_index_of, key_indexes};

struct Rewrite<'a> {
    keys: ShardKeys<'a>,
    tokens: Editor<'a>,
    /// The source's definitions around the statement, where they are known.
    before: Option<&'a Table>,
    after: Option<Table>,
    removed: Vec<Range<usize>>,
    replaced: BTreeMap<usize, String>,
    warnings: Vec<String>,
}

pub(super) fn statement<'a>(
    keys: ShardKeys<'a>,
    piece: &'a Piece,
    before: Option<&'a Table>,
) -> Result<(Option<Piece>, Vec<String>), Error> {
    let after = piece.table_def_after(before, None).map(|(table, _)| table);
    let (removed, replaced, warnings) = Default::default();
    let mut rewrite =
        Rewrite { keys, tokens: Editor::new(piece), before, after, removed, replaced, warnings };

    match &piece.statement().body {
        Body::CreateTable(create) => {
            let mut elements = create.elements.iter().zip(&create.element_runs);
            elements.clone().for_each(|(element, run)| rewrite.element(element, run));
            if let Some(((_, last), column)) = elements.next_back().zip(keys.column_sql()) {
                let indexes = rewrite.after.iter().flat_map(|table| key_indexes::of(keys, table));
                let mut added = vec![column];
                added.extend(indexes.map(|index| print::index(&index)));
                rewrite.token(last.end).insert_str(0, &format!(", {}", added.join(", ")));
            }
        }
        Body::AlterTable(alter) => {
            alter.clauses.iter().for_each(|clause| rewrite.clause(clause));
            rewrite.drop_emptied_indexes(piece);
            let is_void =
                |it: &AlterClause| it.change == Change::Hint || rewrite.removed.contains(&it.run);
            if !rewrite.removed.is_empty() && alter.clauses.iter().all(is_void) {
                return Ok((None, rewrite.warnings));
            }
        }
        Body::CreateIndex { def, .. } => rewrite.index(&def.index, rewrite.tokens.all()),
        Body::DropIndex { .. }
        | Body::Database(_)
        | Body::DropTable { .. }
        | Body::RenameTable { .. }
        | Body::TruncateTable
        | Body::Head => return Ok((Some(piece.clone()), Vec::new())),
    }

    let replaced = rewrite.replaced.into_iter().map(|(at, text)| (at..at + 1, text)).collect();
    Ok((Some(piece.with_edits(rewrite.removed, replaced)?), rewrite.warnings))
}

impl Rewrite<'_> {
    fn clause(&mut self, AlterClause { change, run, .. }: &AlterClause) {
        match change {
            Change::AddColumn { def, .. }
            | Change::ModifyColumn { def, .. }
            | Change::ChangeColumn { def, .. } => {
                self.column(def, run, "ADD ");
            }
            Change::AddList { elements, .. } => {
                elements.iter().for_each(|it| self.element(&it.element, &it.run))
            }
            Change::AddConstraint(constraint) => self.constraint(constraint, run, "ADD "),
            Change::DropForeignKey { name } | Change::DropConstraint { name } => {
                let key = self.before.and_then(|table| table.foreign_key(name));
                self.removed.extend(
                    key.filter(|key| {
                        self.keys.foreign_key_rewrite(key) == ForeignKeyRewrite::LeftOut
                    })
                    .map(|_| run.clone()),
                );
            }
            _ => {}
        }
    }

    fn element(&mut self, element: &Element, run: &Range<usize>) {
        match element {
            Element::Column(def) => self.column(def, run, ""),
            Element::Constraint(constraint) => self.constraint(constraint, run, ""),
        }
    }

    /// A key in the definition of a column cannot have a second part, so it becomes a separate
    /// constraint.
    fn column(&mut self, def: &ColumnDef, run: &Range<usize>, add: &str) {
        let mut constraints = Vec::new();
        if (def.primary || def.unique)
            && let Some(shard) = self.keys.name()
        {
            let parts =
                format!("({}, {})", quote_identifier(&def.column.name), quote_identifier(shard));
            constraints.extend(def.primary.then(|| format!("PRIMARY KEY {parts}")));
            constraints.extend(def.unique.then(|| format!("UNIQUE {parts}")));
            self.replace_attributes(def, &["PRIMARY", "KEY"], "NOT NULL");
            self.replace_attributes(def, &["UNIQUE"], "");
            self.replace_attributes(def, &["SERIAL"], "NOT NULL AUTO_INCREMENT");

            if self.tokens.is(def.type_run.start, &["SERIAL"]) {
                self.replace(def.type_run.clone(), "BIGINT UNSIGNED NOT NULL AUTO_INCREMENT");
            }
        }

        if let Some(key) = def
            .references
            .as_ref()
            .filter(|key| self.keys.foreign_key_rewrite(key) != ForeignKeyRewrite::Unchanged)
        {
            self.replace_attributes(def, &["REFERENCES"], "");
            if self.keys.foreign_key_rewrite(key) == ForeignKeyRewrite::Extended {
                constraints.push(print::foreign_key(&self.keys.extended(key)));
            } else {
                constraints.extend(self.leave_out(key));
            }
        }

        for constraint in constraints {
            self.token(run.end - 1).push_str(&format!(", {add}{constraint}"));
        }
    }

    fn constraint(&mut self, constraint: &Constraint, run: &Range<usize>, add: &str) {
        match constraint {
            Constraint::Index(def) => self.index(&def.index, run.clone()),
            Constraint::ForeignKey(key) => match self.keys.foreign_key_rewrite(key) {
                ForeignKeyRewrite::Unchanged => {}
                ForeignKeyRewrite::Extended => {
                    let references =
                        self.tokens.find(run.clone(), &["REFERENCES"]).unwrap_or(run.end);
                    self.extend_list(run.clone());
                    self.extend_list(references..run.end);
                }
                ForeignKeyRewrite::LeftOut => match self.leave_out(key) {
                    Some(index) => self.replace(run.clone(), &format!("{add}{index}")),
                    None => self.removed.push(run.clone()),
                },
            },
            Constraint::Check { .. } | Constraint::Other => {}
        }
    }

    fn index(&mut self, index: &Index, run: Range<usize>) {
        if self.keys.extends(index, self.after.as_ref()) {
            self.extend_list(run);
        }
    }

    /// Warns, and returns the index that the source has created for the key. Replicated cascades
    /// need it.
    fn leave_out(&mut self, key: &ForeignKey) -> Option<String> {
        self.warnings.extend(self.keys.warning(key));
        let is_new = |index: &Index| {
            index.implicit && self.before.is_none_or(|table| table.index(&index.name).is_none())
        };

        self.after
            .as_ref()?
            .indexes
            .iter()
            .find(|it| is_new(it) && is_index_of(key, it))
            .map(print::index)
    }

    /// The source drops an index together with its last column. The target would keep it on the
    /// shard column alone.
    fn drop_emptied_indexes(&mut self, piece: &Piece) {
        let drop = piece.clauses().iter().find(|it| matches!(it.change, Change::DropColumn { .. }));
        let (Some(drop), Some(before), Some(_)) = (drop, self.before, self.keys.name()) else {
            return;
        };

        let added = piece.added_columns();
        let is_gone = |on: &IndexOn| {
            matches!(
                on,
                IndexOn::Column(name)
                    if piece.column_name_after(name).is_none()
                        && !added.iter().any(|added_name| added_name.eq_ignore_ascii_case(name))
            )
        };

        for index in
            before.indexes.iter().filter(|index| index.parts.iter().all(|part| is_gone(&part.on)))
        {
            let drops_it = |change: &Change| match change {
                Change::DropIndex { name, .. } | Change::DropConstraint { name } => {
                    name.eq_ignore_ascii_case(&index.name)
                }
                other => *other == Change::DropPrimaryKey && index.kind == IndexKind::Primary,
            };

            let clause = match index.kind {
                IndexKind::Primary => "DROP PRIMARY KEY, ".to_owned(),
                // A plain index stays extended after its foreign key is dropped.
                IndexKind::Unique | IndexKind::Key => {
                    format!("DROP INDEX {}, ", quote_identifier(&index.name))
                }
                IndexKind::Fulltext | IndexKind::Spatial => continue,
            };

            if !piece.alter_changes().any(drops_it) {
                self.token(drop.run.start).insert_str(0, &clause);
            }
        }
    }

    /// Appends the shard column to the first list in parentheses.
    fn extend_list(&mut self, run: Range<usize>) {
        if let Some((open, name)) = self.tokens.find(run, &["("]).zip(self.keys.name()) {
            self.token(self.tokens.group_end(open) - 1)
                .insert_str(0, &format!(", {}", quote_identifier(name)));
        }
    }

    fn replace_attributes(&mut self, def: &ColumnDef, first_words: &[&str], text: &str) {
        for run in &def.attribute_runs {
            if self.tokens.is(run.start, first_words) {
                self.replace(run.clone(), text);
            }
        }
    }

    /// The first token of `run` gets the text, and the others become empty.
    fn replace(&mut self, run: Range<usize>, text: &str) {
        let mut text = text.to_owned();
        self.replaced.extend(run.map(|at| (at, std::mem::take(&mut text))));
    }

    /// The text that replaces the token `at`, for editing. It starts as the original text.
    fn token(&mut self, at: usize) -> &mut String {
        self.replaced.entry(at).or_insert_with(|| self.tokens.raw(at).to_owned())
    }
}
