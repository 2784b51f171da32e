//! Gives a whole ALTER the source's meaning in TiDB (ADR 17).
//!
//! TiDB reads each clause against the table as it was before. So it may choose other collations, other names for keys, and
//! more keys than the source. What the statement itself cannot say, a small statement before or after it does. Those
//! after it are right both for the whole and for its steps, so nobody has to remember which of them TiDB has taken.

use dm_model::name::quote_identifier;

use super::multi_change::{columns, has};
use super::{capabilities::Product, collation::charset_of, editor::Editor, refusal::Refusal, rewrite::Rewrite};
use crate::Piece;
use crate::alter::{AlterClause, Change};
use crate::column::ColumnDef;
use crate::create_table::TableOption;
use crate::index::Constraint;
use crate::table::{Column, ForeignKey, Index, IndexKind, Table, of_collation, print};

/// An ALTER in the words that TiDB gets, and the clauses of the statements around it.
pub(super) struct Corrected {
    pub(super) whole: Piece,
    /// Each is a statement before the whole.
    pub(super) earlier: Vec<String>,
    /// They undo the earlier ones, if TiDB refuses the whole.
    pub(super) undoing: Vec<String>,
    /// Each is a statement after the whole or its steps, with its [`n_fallbacks`](super::Step::n_fallbacks).
    pub(super) later: Vec<(String, u32)>,
}

impl Rewrite<'_> {
    /// `translated`: the whole ALTER, with clauses that TiDB understands.
    pub(super) fn corrected(&mut self, translated: &Piece) -> Result<Corrected, Refusal> {
        let mut editor = Editor::new(translated);
        let mut out =
            Corrected { whole: translated.clone(), earlier: Vec::new(), undoing: Vec::new(), later: Vec::new() };
        self.cover_foreign_keys(translated, &mut out);
        out.later.extend(self.corrections_of_implicit_keys().into_iter().map(|clause| (clause, 0)));
        self.name_keys(translated, &mut editor, &mut out);
        translated.write_collations(self.servers.source.product, &mut editor, &mut out);
        self.put_off_collations(translated, &mut editor, &mut out)?;
        Ok(Corrected { whole: translated.sibling(&editor.text(editor.all()))?, ..out })
    }

    /// TiDB adds a key for a foreign key unless the old table has one, also if another clause adds one. So the old table
    /// gets a spare key. To drop TiDB's key by its name would need a sure knowledge of all keys.
    fn cover_foreign_keys(&self, translated: &Piece, out: &mut Corrected) {
        let keys = translated.added_foreign_keys();
        for (at, key) in keys.iter().enumerate() {
            let is_equal = |other: &&&ForeignKey| other.columns.len() == key.columns.len() && serves(other, key);
            let has_key = self.before.is_some_and(|table| table.indexes.iter().any(|it| covers(it, key)));
            // TiDB refuses a new key on such a column, so it cannot add one too many.
            let is_changed = key.columns.iter().any(|name| translated.defines(name));
            let is_repeated = keys[..at].iter().any(|it| is_equal(&it));
            if has_key || is_changed || is_repeated || !translated.has_other_key_for(key) {
                continue;
            }
            let list = key.columns.iter().map(|name| quote_identifier(name)).collect::<Vec<_>>().join(", ");
            let spare = quote_identifier(&spare_name(&list));
            out.earlier.push(format!("ADD INDEX {spare} ({list})"));
            out.undoing.push(format!("DROP INDEX {spare}"));
            // Equal foreign keys share the key of the last one. TiDB refuses to drop the spare key if that is missing.
            let last = keys.iter().rfind(is_equal).filter(|last| !translated.has_other_key_for(last));
            let name = last.and_then(|last| last.name.as_ref().or(last.columns.first()));
            out.later.push((format!("DROP INDEX IF EXISTS {spare}"), u32::from(name.is_some())));
            out.later.extend(name.map(|name| (format!("RENAME INDEX {spare} TO {}", quote_identifier(name)), 0)));
        }
    }

    /// In the source, a key without a name may get a name that the same ALTER frees. TiDB would choose another one, and
    /// refuses this one. So the key has a spare name at first.
    fn name_keys(&self, translated: &Piece, editor: &mut Editor<'_>, out: &mut Corrected) {
        for (at, (clause, key)) in translated.new_keys().enumerate().filter(|(_, (_, key))| key.name.is_empty()) {
            let Some(open) = editor.find(clause.run.clone(), &["("]) else { continue };
            let before_name = editor.find(clause.run.start..open, &["USING"]).unwrap_or(open) - 1;
            let (known, first_choice) = (self.name_after(translated, at), Table::default().free_index_name(key));
            match known {
                Some(name) if self.before.is_some_and(|it| it.free_index_name(key).eq_ignore_ascii_case(name)) => {
                    editor.append(before_name, &quote_identifier(name));
                    continue;
                }
                None if !translated.may_free_name(&first_choice) => continue,
                Some(_) | None => {}
            }
            let unnamed = editor.text(clause.run.clone());
            let spare = quote_identifier(&spare_name(&format!("{at} {unnamed}")));
            editor.append(before_name, &spare);
            let rename = format!("RENAME INDEX {spare} TO {}", quote_identifier(known.unwrap_or(&first_choice)));
            out.later.extend(match known {
                Some(_) => vec![(rename, 0)],
                // If another key has the first choice, TiDB finds the next free name as the source did.
                None => vec![(rename, 2), (unnamed, 0), (format!("DROP INDEX {spare}"), 0)],
            });
        }
    }

    /// TiDB refuses another collation for a column in a key. If only the table's new default asks for it, TiDB takes the
    /// source's statement. So the column keeps its collation there, and changes afterwards without its keys.
    fn put_off_collations(
        &mut self,
        translated: &Piece,
        editor: &mut Editor<'_>,
        out: &mut Corrected,
    ) -> Result<(), Refusal> {
        let (Some(before), Some(after)) = (self.before, self.after) else { return Ok(()) };
        let (Some(default), None) = (translated.default_collation(), translated.converted_collation()) else {
            return Ok(());
        };
        let inherits = |def: &&ColumnDef| def.column.charset.is_none() && def.column.collation.is_none();
        for def in translated.definitions().filter(inherits) {
            let name = &def.column.name;
            let Some((old, new)) = self.kept_columns().find(|(_, new)| new.name.eq_ignore_ascii_case(name)) else {
                continue;
            };
            let is_held = self.gets_other_collation(old, new)
                && !self.rewrites_values(old, new)
                && before.indexes.iter().any(|key| has(key, &old.name) && self.is_in_the_way(key, before, after))
                && !translated.new_keys().any(|(_, key)| has(key, name));
            let own = self.column_collation(self.before, old).filter(|_| is_held && new.data_type.has_charset());
            let own = own.map(|own| self.key_collation(self.before, old).unwrap_or_else(|| self.in_target(&own, None)));
            let Some(own) = own.filter(|own| charset_of(own) == charset_of(default)) else { continue };
            let keys: Vec<&Index> =
                after.indexes.iter().filter(|key| has(key, name) && self.missing_kind(key).is_none()).collect();
            if keys.iter().any(|key| key.kind == IndexKind::Primary) {
                continue;
            }
            out.later.extend(keys.iter().map(|key| (format!("DROP INDEX {}", quote_identifier(&key.name)), 0)));
            out.later.push((modification(editor, def), 0));
            for key in keys {
                out.later.push((self.extra_clause(&format!("ADD {}", print::index(key)))?, 0));
            }
            editor.restore(def.type_run.end - 1);
            editor.write_collation(def, &def.column.data_type, &own);
        }
        Ok(())
    }

    /// The source's name for one of the new keys. These are the last keys of the table, in the order of the text.
    fn name_after(&self, translated: &Piece, number: usize) -> Option<&str> {
        let mut there = self.after?.indexes.iter().rev().filter(|it| self.missing_kind(it).is_none());
        let keys: Vec<&Index> = translated.new_keys().map(|(_, key)| key).skip(number).collect();
        let mut name = None;
        for key in keys.into_iter().rev() {
            name = Some(there.find(|it| columns(it) == columns(key))?.name.as_str());
        }
        name
    }
}

impl Piece {
    /// Whether TiDB gets the source's table only if it adds a key again that the statement does not name.
    pub(super) fn needs_keys_added_again(&self, target: &Table) -> bool {
        let is_dropped = |key: &Index| {
            self.alter_changes()
                .any(|it| matches!(it, Change::DropIndex { name, .. } if name.eq_ignore_ascii_case(&key.name)))
        };
        let has_key = |name: &str| target.indexes.iter().any(|key| has(key, name) && !is_dropped(key));
        // The source keeps the keys of a column that is dropped and added again.
        let is_replaced = |name: &str| has_key(name) && self.column_name_after(name).is_none();
        let gets_default = |(idx, old): (usize, &Column)| {
            let inherits = |def: &ColumnDef| {
                let Column { name, charset, collation, data_type, .. } = &def.column;
                self.column_name_after(&old.name) == Some(name)
                    && data_type.has_charset()
                    && charset.is_none()
                    && collation.is_none()
            };
            let is_new =
                self.default_collation().zip(target.column_collation(idx)).is_some_and(|(new, old)| new != old);
            is_new && has_key(&old.name) && self.definitions().any(inherits)
        };
        self.added_columns().into_iter().any(is_replaced) || target.columns.iter().enumerate().any(gets_default)
    }

    /// Whether the source needs no key of its own for one of the new foreign keys: it takes a new key, or the key of
    /// a longer foreign key, or that of a later equal one.
    pub(super) fn has_other_key_for(&self, key: &ForeignKey) -> bool {
        let keys = self.added_foreign_keys();
        let mut later = keys.iter().skip_while(|it| !std::ptr::eq(**it, key)).skip(1);
        self.new_keys().any(|(_, index)| covers(index, key))
            || keys.iter().any(|it| it.columns.len() > key.columns.len() && serves(it, key))
            || later.any(|it| serves(it, key))
    }

    fn new_keys(&self) -> impl Iterator<Item = (&AlterClause, &Index)> {
        self.clauses().iter().filter_map(|clause| match &clause.change {
            Change::AddConstraint(Constraint::Index(def)) => Some((clause, &def.index)),
            _ => None,
        })
    }

    /// Whether a clause gives a column this name or a definition under it.
    fn defines(&self, column: &str) -> bool {
        let mut names =
            self.definitions().map(|def| def.column.name.as_str()).chain(self.renamed_columns().map(|(_, new)| new));
        names.any(|name| name.eq_ignore_ascii_case(column))
    }

    /// Whether a key may lose a name that begins like this one. A key goes with its last column.
    fn may_free_name(&self, start: &str) -> bool {
        self.alter_changes().any(|change| match change {
            Change::DropIndex { name, .. } | Change::RenameIndex { from: name, .. } => {
                name.to_lowercase().starts_with(&start.to_lowercase())
            }
            other => matches!(other, Change::DropColumn { .. }),
        })
    }

    /// In the source, a text column that an ALTER defines gets the collation that the same ALTER gives the table. TiDB
    /// would give it the old one, so the new one is written into the definition.
    fn write_collations(&self, source: Product, editor: &mut Editor<'_>, out: &mut Corrected) {
        let (converted, default) = (self.converted_collation(), self.default_collation());
        let Some(new) = converted.or(default) else { return };
        for def in self.definitions().filter(|def| def.column.data_type.has_charset()) {
            let Column { charset, collation, data_type, .. } = &def.column;
            let inherits = charset.is_none() && collation.is_none();
            // CONVERT TO also overrules what a definition says, except for the word BINARY.
            if !inherits && (converted.is_none() || charset.as_deref() == Some("binary")) {
                continue;
            }
            let own = if def.binary_collation { format!("{}_bin", charset_of(new)) } else { new.to_owned() };
            editor.write_collation(def, data_type, &own);
            // In TiDB it overrules that, too.
            if converted.is_some_and(|it| it != own) {
                out.later.push((modification(editor, def), 0));
            }
        }
        // Of two defaults MySQL takes the last one, and MariaDB that of the option. TiDB overlooks one that the table had.
        if let Some((converted, default)) = converted.zip(default).filter(|(one, other)| one != other) {
            let mut last = self.alter_changes().skip_while(|it| !matches!(it, Change::ConvertCharset { .. }));
            let option_wins = source == Product::MariaDb || last.any(|it| option_collation(it).is_some());
            out.later.push((format!("DEFAULT COLLATE {}", if option_wins { default } else { converted }), 0));
        }
    }

    fn converted_collation(&self) -> Option<&str> {
        let named = self.alter_changes().find_map(|change| match change {
            Change::ConvertCharset { collation, .. } => collation.as_deref(),
            _ => None,
        });
        named.filter(|name| is_of_text(name))
    }

    fn default_collation(&self) -> Option<&str> {
        self.alter_changes().find_map(option_collation).filter(|name| is_of_text(name))
    }

    fn definitions(&self) -> impl Iterator<Item = &ColumnDef> {
        self.alter_changes().filter_map(|change| match change {
            Change::AddColumn { def, .. } | Change::ModifyColumn { def, .. } | Change::ChangeColumn { def, .. } => {
                Some(&**def)
            }
            _ => None,
        })
    }
}

/// The clause that gives a column its edited definition.
fn modification(editor: &Editor<'_>, def: &ColumnDef) -> String {
    let end = def.attribute_runs.last().unwrap_or(&def.type_run).end;
    format!("MODIFY COLUMN {}", editor.text(def.type_run.start - 1..end))
}

fn option_collation(change: &Change) -> Option<&str> {
    let Change::Options(options) = change else { return None };
    options.iter().find_map(|it| if let TableOption::Collation(name) = it { Some(name.as_str()) } else { None })
}

/// The translation names the collation of every charset but `binary` and `DEFAULT`. TiDB changes no table to these.
fn is_of_text(collation: &str) -> bool {
    of_collation(collation).is_some_and(|it| it != "binary")
}

fn covers(index: &Index, key: &ForeignKey) -> bool {
    index.begins_with(&Index::on_columns(IndexKind::Key, &key.columns))
}

/// Whether a key for the first foreign key is one for the second, too.
fn serves(first: &ForeignKey, second: &ForeignKey) -> bool {
    covers(&Index::on_columns(IndexKind::Key, &first.columns), second)
}

/// A name that depends on the key's definition. So a key that a skipped ALTER has left is not taken for another one.
pub(super) fn spare_name(definition: &str) -> String {
    let hash =
        definition.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    format!("_dm_key_{hash:08x}")
}
