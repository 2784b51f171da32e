//! Decides whether TiDB takes an ALTER whole and makes of it what the source did. Readers then never see a part of the change.
//!
//! TiDB checks each clause against the table as it was before, and refuses a statement that names a column or a key twice.
//! Where the source's structure does not show whether TiDB will refuse, the whole is tried. But TiDB takes some
//! statements with another meaning, and these are never tried (ADR 17).
//! `tests/cases/servers/translation/together.rs` compares these rules with a real TiDB.

use std::collections::BTreeSet;

use super::{capabilities::Feature, editor::Editor, expression::mentions, rewrite::Rewrite};
use crate::alter::{Change, ColumnPosition};
use crate::column::ColumnDef;
use crate::create_table::TableOption;
use crate::index::Constraint;
use crate::table::{Column, ForeignKey, Index, IndexOn, Table, of_collation};
use crate::{Error, Piece};

/// Whether TiDB takes a statement with the source's meaning.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Taken {
    Yes,
    /// It does, or it refuses the statement.
    Maybe,
    No,
}

/// The clauses so far. Names are in lower case.
struct Whole<'a> {
    rewrite: &'a Rewrite<'a>,
    translated: &'a Piece,
    before: &'a Table,
    after: &'a Table,
    /// Added, dropped, or the old or new name of a renamed one.
    named_columns: BTreeSet<String>,
    modified_columns: BTreeSet<String>,
    /// By a key or an expression.
    used_columns: BTreeSet<String>,
    /// By AFTER.
    neighbours: BTreeSet<String>,
    keys: BTreeSet<String>,
    /// The answer depends on other tables, or on TiDB's release.
    is_unsure: bool,
}

impl Rewrite<'_> {
    /// `translated`: the whole ALTER, with clauses that TiDB understands.
    pub(super) fn tidb_takes_whole(&self, translated: &Piece) -> Taken {
        if !translated.alter_changes().all(may_have_company)
            || translated.gives_old_collation()
            || translated.has_two_defaults()
        {
            return Taken::No;
        }
        let (Some(before), Some(after)) = (self.before, self.after) else {
            return if translated.may_give_other_keys() { Taken::No } else { Taken::Maybe };
        };
        let [named_columns, modified_columns, used_columns, neighbours, keys] = Default::default();
        let mut whole = Whole {
            rewrite: self,
            translated,
            before,
            after,
            named_columns,
            modified_columns,
            used_columns,
            neighbours,
            keys,
            is_unsure: false,
        };
        let is_taken = translated.alter_changes().all(|change| whole.takes(change))
            && whole.named_columns.is_disjoint(&whole.modified_columns)
            && whole.named_columns.is_disjoint(&whole.neighbours)
            && whole.named_columns.is_disjoint(&whole.used_columns)
            && whole.modified_columns.is_disjoint(&whole.used_columns)
            && !before
                .indexes
                .iter()
                .any(|key| self.missing_kind(key).is_none() && self.is_in_the_way(key, before, after));
        match (is_taken, whole.is_unsure) {
            (true, false) => Taken::Yes,
            (true, true) => Taken::Maybe,
            (false, _) => Taken::No,
        }
    }
}

impl Piece {
    /// In the source, a text column that an ALTER defines gets the collation that the same ALTER gives the table. TiDB
    /// would give it the old one, so the new one is written into the definition.
    pub(super) fn with_new_collation(&self) -> Result<Self, Error> {
        let mut editor = Editor::new(self);
        if let Some(collation) = self.new_collation() {
            for def in self.text_definitions().filter(|def| self.takes_new_collation(def)) {
                editor.write_collation(def, &def.column.data_type, collation);
            }
        }
        self.sibling(&editor.text(editor.all()))
    }

    /// CONVERT TO also overrules what a definition says.
    fn takes_new_collation(&self, def: &ColumnDef) -> bool {
        let Column { charset, collation, .. } = &def.column;
        let inherits = charset.is_none() && collation.is_none();
        !def.binary_collation && (inherits || (self.is_conversion() && charset.as_deref() != Some("binary")))
    }

    /// Whether a definition relies on a new default that [`Self::with_new_collation`] could not write out.
    fn gives_old_collation(&self) -> bool {
        let inherits = |def: &ColumnDef| def.column.charset.is_none() && def.column.collation.is_none();
        (self.is_conversion() || self.default_options().next().is_some()) && self.text_definitions().any(inherits)
    }

    /// TiDB and the source may not choose the same one.
    fn has_two_defaults(&self) -> bool {
        let n_conversions = self.alter_changes().filter(|it| matches!(it, Change::ConvertCharset { .. })).count();
        let is_same = |it: &TableOption| matches!(it, TableOption::Collation(name) if Some(name.as_str()) == self.new_collation());
        let has_other_option = self.default_options().next().is_some() && !self.default_options().any(is_same);
        n_conversions > 1 || (n_conversions == 1 && has_other_option)
    }

    fn new_collation(&self) -> Option<&str> {
        let converted = self.alter_changes().filter_map(|change| match change {
            Change::ConvertCharset { collation, .. } => Some(collation.as_deref()),
            _ => None,
        });
        let mut defaults = self.default_options().filter_map(|option| match option {
            TableOption::Collation(name) => Some(name.as_str()),
            _ => None,
        });
        converted
            .last()
            .unwrap_or_else(|| defaults.next())
            .filter(|name| of_collation(name).is_some_and(|it| it != "binary"))
    }

    fn default_options(&self) -> impl Iterator<Item = &TableOption> {
        let options = self.alter_changes().flat_map(|it| if let Change::Options(list) = it { &list[..] } else { &[] });
        options.filter(|it| matches!(it, TableOption::Charset(_) | TableOption::Collation(_)))
    }

    fn text_definitions(&self) -> impl Iterator<Item = &ColumnDef> {
        let all = self.alter_changes().filter_map(|change| match change {
            Change::AddColumn { def, .. } | Change::ModifyColumn { def, .. } | Change::ChangeColumn { def, .. } => {
                Some(&**def)
            }
            _ => None,
        });
        all.filter(|def| def.column.data_type.has_charset())
    }

    fn is_conversion(&self) -> bool {
        self.alter_changes().any(|it| matches!(it, Change::ConvertCharset { .. }))
    }

    /// Whether there is a table to which TiDB would give other keys than the source, without an error.
    fn may_give_other_keys(&self) -> bool {
        let first_column = |change: &Change| match change {
            Change::AddConstraint(Constraint::Index(def)) => columns(&def.index).into_iter().next(),
            Change::AddConstraint(Constraint::ForeignKey(key)) => key.columns.first().map(|it| it.to_lowercase()),
            _ => None,
        };
        let may_free_name = |column: &str, change: &Change| match change {
            Change::DropIndex { name, .. } | Change::RenameIndex { from: name, .. } => {
                name.to_lowercase().starts_with(if column.is_empty() { "functional_index" } else { column })
            }
            other => matches!(other, Change::DropColumn { .. }),
        };
        self.alter_changes().any(|change| {
            let Some(first) = first_column(change) else { return false };
            match change {
                Change::AddConstraint(Constraint::Index(def)) => {
                    def.index.name.is_empty() && self.alter_changes().any(|it| may_free_name(&first, it))
                }
                _ => self.alter_changes().filter(|it| first_column(it).as_ref() == Some(&first)).count() > 1,
            }
        })
    }
}

/// Whether TiDB takes this kind of clause together with others.
fn may_have_company(change: &Change) -> bool {
    match change {
        Change::AddColumn { .. }
        | Change::DropColumn { .. }
        | Change::ModifyColumn { .. }
        | Change::ChangeColumn { .. }
        | Change::RenameColumn { .. }
        | Change::SetDefault { .. }
        | Change::AddConstraint(Constraint::Index(_) | Constraint::ForeignKey(_))
        | Change::DropIndex { .. }
        | Change::DropPrimaryKey
        | Change::DropForeignKey { .. }
        | Change::RenameIndex { .. }
        | Change::IndexVisibility { .. }
        | Change::ConvertCharset { .. } => true,
        Change::Options(options) => {
            !options.iter().any(|it| matches!(it, TableOption::Engine(_) | TableOption::Other(_)))
        }
        Change::AddList { .. }
        | Change::AddConstraint(Constraint::Check { .. } | Constraint::Other)
        | Change::SetVisibility { .. }
        | Change::DropConstraint { .. }
        | Change::Check
        | Change::RenameTable { .. }
        | Change::Partition(_)
        | Change::Ttl { .. }
        | Change::Hint
        | Change::Inert
        | Change::NotModelled => false,
    }
}

impl<'a> Whole<'a> {
    fn takes(&mut self, change: &Change) -> bool {
        let before = self.before;
        match change {
            Change::AddColumn { def, place, .. } => {
                self.define(&def.column, place);
                self.add_name(&def.column.name)
            }
            Change::DropColumn { name, .. } => {
                before.columns.len() > 1
                    && !self.is_computed_from(name)
                    && !self.is_in_foreign_key(name)
                    && self.named_columns.insert(name.to_lowercase())
            }
            Change::ModifyColumn { def, place, .. } => {
                self.define(&def.column, place);
                self.change(&def.column.name, &def.column.name)
            }
            Change::ChangeColumn { old, def, place, .. } => {
                self.define(&def.column, place);
                self.change(old, &def.column.name)
            }
            Change::RenameColumn { from, to } => self.change(from, to),
            Change::SetDefault { column, .. } => {
                before.column(column).is_some() && self.modified_columns.insert(column.to_lowercase())
            }
            Change::AddConstraint(Constraint::Index(def)) => self.add_key(&def.index),
            Change::AddConstraint(Constraint::ForeignKey(key)) => self.add_foreign_key(key),
            Change::DropIndex { name, .. } => before.index(name).is_some_and(|key| self.drop_key(key)),
            Change::DropPrimaryKey => before.primary_key().is_some_and(|key| self.drop_key(key)),
            Change::DropForeignKey { .. } => {
                self.is_unsure |= self.rewrite.servers.target_lacks(Feature::DropWithOtherClauses);
                true
            }
            Change::RenameIndex { from, to } => {
                before.index(to).is_none()
                    && self.keys.insert(from.to_lowercase())
                    && self.keys.insert(to.to_lowercase())
            }
            Change::IndexVisibility { name, .. } => self.keys.insert(name.to_lowercase()),
            other => may_have_company(other),
        }
    }

    fn add_name(&mut self, column: &str) -> bool {
        self.before.column(column).is_none() && self.named_columns.insert(column.to_lowercase())
    }

    fn change(&mut self, old: &str, new: &str) -> bool {
        let column =
            |table: &'a Table, name| table.column(name).map(|(_, it)| (&it.data_type, it.unsigned, it.nullable));
        let Some(was) = column(self.before, old) else { return false };
        // A constraint forbids a new type also if the statement drops it.
        let is_in_dropped_primary_key =
            self.before.primary_key().is_some_and(|key| self.rewrite.is_dropped(key) && has(key, old));
        let is_held =
            Some(was) != column(self.after, new) && (is_in_dropped_primary_key || self.is_in_foreign_key(old));
        if is_held || self.is_computed_from(old) {
            return false;
        }
        if old.eq_ignore_ascii_case(new) {
            return self.modified_columns.insert(old.to_lowercase());
        }
        self.add_name(new) && self.named_columns.insert(old.to_lowercase())
    }

    fn define(&mut self, column: &Column, place: &ColumnPosition) {
        if let ColumnPosition::After(other) = place {
            self.neighbours.insert(other.to_lowercase());
        }
        if let Some(generated) = &column.generated {
            self.use_expression(&generated.expression);
        }
    }

    fn add_key(&mut self, key: &Index) -> bool {
        for part in &key.parts {
            match &part.on {
                IndexOn::Column(name) => self.used_columns.extend([name.to_lowercase()]),
                IndexOn::Expression(text) => self.use_expression(text),
            }
        }
        // TiDB builds the key first, and then refuses to change its collation.
        let is_reordered =
            |(old, new): (&Column, &Column)| has(key, &old.name) && self.rewrite.gets_other_collation(old, new);
        if self.rewrite.kept_columns().any(is_reordered) {
            return false;
        }
        // TiDB chooses a name that the old table does not have; the source may take that of a dropped key.
        let name = if key.name.is_empty() { self.before.free_index_name(key) } else { key.name.clone() };
        let is_named_alike =
            self.after.index(&name).is_some_and(|there| there.kind == key.kind && columns(there) == columns(key));
        self.before.index(&name).is_none()
            && (is_named_alike || !key.name.is_empty())
            && self.keys.insert(name.to_lowercase())
    }

    fn add_foreign_key(&mut self, key: &ForeignKey) -> bool {
        let is_own = key.parent(&self.translated.table()) == self.translated.table();
        let parent_columns = if is_own { key.parent_columns.as_slice() } else { &[] };
        self.used_columns.extend(key.columns.iter().chain(parent_columns).map(|name| name.to_lowercase()));
        let name = key.name.as_deref().unwrap_or_default();
        // Without a key for it in the old table, TiDB adds one, also where another clause does.
        let n_alike = self.after.foreign_keys.iter().filter(|it| it.columns.first() == key.columns.first()).count();
        let gets_own_key = n_alike == 1
            && self.before.index(name).is_none()
            && !self.before.indexes.iter().chain(&self.after.indexes).any(|index| begins_with(index, &key.columns));
        self.before.foreign_key(name).is_none()
            && (!is_own || self.keeps_key_for(parent_columns))
            && (gets_own_key || self.keeps_key_for(&key.columns))
    }

    fn drop_key(&mut self, key: &Index) -> bool {
        let is_needed_for = |columns: &[String]| begins_with(key, columns) && !self.keeps_key_for(columns);
        // The structure does not show the foreign keys of other tables. If one needs the key, a new key replaces it.
        let own = columns(key);
        let is_added = |new: &&Index| !self.before.indexes.contains(new);
        let is_replaced = self.after.indexes.iter().filter(is_added).any(|new| columns(new).first() == own.first());
        let has_counter = self.rewrite.servers.target_lacks(Feature::DropWithOtherClauses)
            && self.before.columns.iter().any(|it| it.auto_increment && has(key, &it.name));
        let is_free = !self.before.foreign_keys.iter().any(|it| is_needed_for(&it.columns));
        self.is_unsure |= has_counter || (is_replaced && !self.keeps_key_for(&own));
        is_free && self.keys.insert(key.name.to_lowercase())
    }

    fn use_expression(&mut self, expression: &str) {
        let all = self.before.columns.iter().chain(&self.after.columns);
        self.used_columns.extend(all.filter(|it| mentions(expression, &it.name)).map(|it| it.name.to_lowercase()));
    }

    /// Whether a key that begins with these columns is there before and after the statement.
    fn keeps_key_for(&self, columns: &[String]) -> bool {
        self.before.indexes.iter().any(|key| begins_with(key, columns) && !self.rewrite.is_dropped(key))
    }

    fn is_computed_from(&self, column: &str) -> bool {
        let keys = self.before.indexes.iter().filter(|key| self.rewrite.missing_kind(key).is_none());
        let mut generated = self.before.columns.iter().filter_map(|it| it.generated.as_ref());
        generated.any(|it| mentions(&it.expression, column))
            || keys
                .flat_map(|key| &key.parts)
                .any(|part| matches!(&part.on, IndexOn::Expression(text) if mentions(text, column)))
    }

    fn is_in_foreign_key(&self, column: &str) -> bool {
        self.before.foreign_keys.iter().flat_map(|key| &key.columns).any(|name| name.eq_ignore_ascii_case(column))
    }
}

/// In lower case. An expression has no name.
fn columns(key: &Index) -> Vec<String> {
    let name = |on: &IndexOn| if let IndexOn::Column(name) = on { name.to_lowercase() } else { String::new() };
    key.parts.iter().map(|part| name(&part.on)).collect()
}

fn has(key: &Index, column: &str) -> bool {
    columns(key).contains(&column.to_lowercase())
}

fn begins_with(key: &Index, first: &[String]) -> bool {
    columns(key).starts_with(&first.iter().map(|name| name.to_lowercase()).collect::<Vec<_>>())
}
