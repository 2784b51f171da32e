//! Translates keys, foreign keys and checks. One that the target cannot have is left out: the source has enforced it.

use std::ops::Range;

use dm_model::{Flavor, name::quote_identifier};

use super::capabilities::Feature;
use super::expression::{functions, mentions};
use super::{editor::Editor, refusal::Refusal, rewrite::Rewrite};
use crate::Piece;
use crate::alter::Change;
use crate::index::{Constraint, IMPLICIT};
use crate::statement::Body;
use crate::table::{Index, IndexKind, IndexOn, IndexPart, Table, print};

/// The longest key of InnoDB, and of TiDB by default.
const MAX_KEY_BYTES: u32 = 3072;
/// No number or time takes more in a key.
const MAX_SCALAR_BYTES: u32 = 32;
/// Older ones take a CHECK and forget it, so their rows need not pass it.
const FIRST_MYSQL_WITH_CHECKS: u32 = 80_016;
/// Beside most JSON functions, TiDB allows only these in keys.
const TIDB_KEY_FUNCTIONS: [&str; 4] = ["lower", "upper", "md5", "reverse"];

impl<'a> Rewrite<'a> {
    pub(super) fn constraint(&mut self, constraint: &Constraint, run: Range<usize>) -> Result<(), Refusal> {
        match constraint {
            Constraint::Index(def) => return self.key(&def.index, run),
            Constraint::Check { .. } => return self.check(run),
            Constraint::ForeignKey(_) => {}
            Constraint::Other => {
                let lacks_vectors = self.servers.leaves_mariadb() || self.servers.target_lacks(Feature::Vector);
                if self.editor.is(run.start, &["VECTOR"]) && lacks_vectors {
                    self.warn("VECTOR keys are left out");
                    self.editor.remove(run);
                }
            }
        }
        Ok(())
    }

    pub(super) fn check(&mut self, run: Range<usize>) -> Result<(), Refusal> {
        let has_enforced = self.servers.is_to_mariadb() && self.editor.is(run.end - 1, &["ENFORCED"]);
        let context = &self.piece.statement.source.context;
        if context.flavor == Flavor::MySql && context.version.is_some_and(|version| version < FIRST_MYSQL_WITH_CHECKS) {
            self.warn("CHECK constraints are left out, because the source has ignored them");
            self.editor.remove(run);
        } else if self.servers.target_lacks(Feature::Check) {
            let setting = if self.servers.is_to_tidb() { " (`tidb_enable_check_constraint` is off)" } else { "" };
            self.warn(format!("CHECK constraints are left out, because the target ignores them{setting}"));
            self.editor.remove(run);
        } else if has_enforced && self.editor.is(run.end - 2, &["NOT"]) {
            self.warn("CHECK constraints that are NOT ENFORCED are left out");
            self.editor.remove(run);
        } else {
            self.editor.remove(run.end - usize::from(has_enforced)..run.end);
            self.expression(run)?;
        }
        Ok(())
    }

    /// The kind of the key, if the target lacks it.
    pub(super) fn missing_kind(&self, index: &Index) -> Option<&'static str> {
        let lacks_expression = |part: &IndexPart| match &part.on {
            IndexOn::Column(_) => false,
            IndexOn::Expression(text) => {
                self.servers.target_lacks(Feature::ExpressionKey) || (self.servers.is_to_tidb() && !tidb_indexes(text))
            }
        };
        match index.kind {
            IndexKind::Fulltext => self.servers.is_to_tidb().then_some("FULLTEXT keys"),
            IndexKind::Spatial => self.servers.target_lacks(Feature::Geometry).then_some("SPATIAL keys"),
            IndexKind::Primary => None,
            IndexKind::Unique => index.parts.iter().any(lacks_expression).then_some("UNIQUE keys on expressions"),
            IndexKind::Key => index.parts.iter().any(lacks_expression).then_some("keys on expressions"),
        }
    }

    fn key(&mut self, index: &Index, run: Range<usize>) -> Result<(), Refusal> {
        let name = self.name_in_source(index);
        if let Some(kind) = self.missing_kind(index) {
            self.warn(format!("{kind} are left out"));
            self.editor.remove(run);
            return Ok(());
        }
        let Some(open) = self.editor.find(run.clone(), &["("]) else { return Ok(()) };
        let options = self.editor.group_end(open);
        if let Some(parts) = self.after.and_then(|table| self.shortened(table, index)) {
            let name = name.unwrap_or(&index.name).to_owned();
            let loss = if index.kind == IndexKind::Unique { ", and is not unique there" } else { "" };
            self.warn(format!("key `{name}` is too long for the target: it covers prefixes of its columns{loss}"));
            let shortened = Index { name, kind: IndexKind::Key, parts, invisible: false, ..index.clone() };
            self.editor.replace(run, print::index(&shortened));
            return Ok(());
        }
        // Later statements use the name that the source has chosen, and the target might choose another one.
        let is_one_missing = self.after.iter().flat_map(|it| &it.indexes).any(|it| self.missing_kind(it).is_some());
        if let Some(name) = name.filter(|_| self.servers.is_to_tidb() || is_one_missing) {
            let place = self.editor.find(run.start..open, &["USING"]).unwrap_or(open);
            self.editor.append(place - 1, &quote_identifier(name));
        }
        self.key_options(options..run.end);
        self.expression(open..options)
    }

    fn key_options(&mut self, run: Range<usize>) {
        for at in run {
            if self.editor.is(at, &["VISIBLE", "INVISIBLE", "IGNORED"]) {
                let start = at - usize::from(self.editor.is(at - 1, &["NOT"]));
                let is_visible = start < at || self.editor.is(at, &["VISIBLE"]);
                let word = if is_visible { None } else { self.visibility_words().map(|(_, invisible)| invisible) };
                self.editor.replace(start..at + 1, word.unwrap_or_default());
            } else if self.editor.is(at, &[IMPLICIT]) {
                self.editor.remove(at..at + 1);
            } else if self.editor.is(at, &["PARSER"]) && self.servers.source.product != self.servers.target.product {
                self.leave_out_option("WITH PARSER", at - 1..at + 2);
            } else if self.editor.is(at, &["ENGINE_ATTRIBUTE", "SECONDARY_ENGINE_ATTRIBUTE"]) {
                self.leave_out_option(&self.editor.word(at), at..self.editor.value_end(at + 1));
            }
        }
    }

    /// The target's words for a visible and an invisible key. `None`, with a warning, if it has none.
    pub(super) fn visibility_words(&mut self) -> Option<(&'static str, &'static str)> {
        if !self.servers.target_lacks(Feature::IgnoredKey) {
            return Some(("NOT IGNORED", "IGNORED"));
        }
        if !self.servers.target_lacks(Feature::InvisibleKey) {
            return Some(("VISIBLE", "INVISIBLE"));
        }
        self.warn("invisible keys are visible");
        None
    }

    /// The name that the source has given to a key without one.
    fn name_in_source(&mut self, index: &Index) -> Option<&'a str> {
        let is_same = |other: &&Index| {
            other.kind == index.kind && other.parts.iter().map(|it| &it.on).eq(index.parts.iter().map(|it| &it.on))
        };
        let is_new = |name: &&str| {
            self.before.is_none_or(|table| table.index(name).is_none())
                && !self.given_names.contains(name)
                && !self.piece.alter_changes().any(|it| matches!(it, Change::RenameIndex { to, .. } if to == name))
        };
        let same: Vec<&str> =
            self.after?.indexes.iter().filter(is_same).map(|it| it.name.as_str()).filter(is_new).collect();
        // Of two equal keys, the other one may have its name in the text.
        let ([name], true) = (same.as_slice(), index.name.is_empty()) else { return None };
        self.given_names.insert(name);
        Some(name)
    }

    /// The parts of a secondary key with prefixes that fit; `None` if it fits as it is. Keys grow with their charset, and
    /// MariaDB has keys of any length.
    pub(super) fn shortened(&self, table: &Table, index: &Index) -> Option<Vec<IndexPart>> {
        let may_be_long = self.servers.is_to_tidb() || self.servers.leaves_mariadb();
        if !may_be_long || !matches!(index.kind, IndexKind::Key | IndexKind::Unique) {
            return None;
        }
        // Characters, and bytes of each; `None` for a part that is no string.
        let size = |part: &IndexPart| {
            let IndexOn::Column(name) = &part.on else { return None };
            let (_, column) = table.column(name)?;
            let data_type = self.type_in_target(Some(table), column);
            let n_chars = part.prefix.or(data_type.declared_length()).unwrap_or(u32::MAX).min(MAX_KEY_BYTES + 1);
            data_type.takes_prefix().then(|| (n_chars, self.char_bytes_in_target(table, column)))
        };
        let strings: Vec<(u32, u32)> = index.parts.iter().filter_map(size).collect();
        if strings.iter().map(|(n_chars, width)| n_chars * width).sum::<u32>() <= MAX_KEY_BYTES {
            return None;
        }
        let n_others = (index.parts.len() - strings.len()) as u32;
        let share = MAX_KEY_BYTES.saturating_sub(n_others * MAX_SCALAR_BYTES) / strings.len() as u32;
        let shorten = |part: &IndexPart| match size(part) {
            Some((n_chars, width)) if n_chars * width > share => {
                IndexPart { prefix: Some(share / width), ..part.clone() }
            }
            Some(_) | None => part.clone(),
        };
        Some(index.parts.iter().map(shorten).collect())
    }
}

/// Whether TiDB takes the expression in a key.
fn tidb_indexes(expression: &str) -> bool {
    let is_allowed = |name: &String| {
        TIDB_KEY_FUNCTIONS.contains(&name.as_str())
            || ["cast", "char", "binary", "decimal"].contains(&name.as_str())
            || (name.starts_with("json_") && name != "json_value")
    };
    functions(expression).iter().all(is_allowed) && !mentions(expression, "case")
}

/// The ALTER TABLE that means the same as a CREATE INDEX, and whether all servers know the words that it leaves out.
pub(super) fn as_alter(piece: &Piece) -> (String, bool) {
    let mut editor = Editor::new(piece);
    let all = editor.all();
    let Body::CreateIndex { or_replace, def } = &piece.statement.body else { return (editor.text(all), true) };
    let kind = editor.find(all.clone(), &["UNIQUE", "FULLTEXT", "SPATIAL", "VECTOR", "INDEX"]).unwrap_or(1);
    let on = editor.find(all.clone(), &["ON"]).unwrap_or(all.end);
    let open = editor.find(on..all.end, &["("]).unwrap_or(all.end);
    editor.remove(on..open);
    let mut is_portable = !or_replace;
    for at in editor.group_end(open)..all.end {
        if editor.is(at, &["ALGORITHM", "LOCK", "WAIT", "NOWAIT"]) {
            editor.remove(at..if editor.is(at, &["NOWAIT"]) { at + 1 } else { editor.value_end(at + 1) });
            is_portable = false;
        }
    }
    let drop = if *or_replace {
        format!("DROP INDEX IF EXISTS {}, ", quote_identifier(&def.index.name))
    } else {
        String::new()
    };
    (format!("ALTER TABLE {} {drop}ADD {}", piece.table(), editor.text(kind..all.end)), is_portable)
}
