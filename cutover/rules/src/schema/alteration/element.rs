//! The indexes, foreign keys and CHECK constraints of a table, behind one interface.
//!
//! A rollback matches them between the definitions of a table in the former source and in the
//! target. Unlike an element of the shard-DDL lock, an element here is never a column.

use dm_ddl::table::{ForeignKey, Index, IndexKind, IndexOn, IndexPart, print};
use dm_model::quoting::quote_identifier;

use super::expression;
use crate::tokens::Dialects;

/// Begins the name of an index that DM adds because the server requires one.
const SUPPORT_PREFIX: &str = "dm_";
const MAX_NAME_CHARS: usize = 64;

pub(super) trait Element: Clone {
    /// Whether it is the same element only under the same name. A constraint may get another one.
    const KEEPS_NAME: bool = false;

    fn name(&self) -> Option<&str>;

    /// Whether both are the same except for their names.
    fn agrees(&self, other: &Self, dialects: Dialects) -> bool;

    /// Whether one may be the other's translation.
    fn resembles(&self, other: &Self) -> bool {
        self.agrees(other, Dialects::Different)
    }

    fn uses(&self, column: &str) -> bool;

    /// The definition as in ADD.
    fn to_sql(&self) -> String;

    fn has_name_of(&self, other: &Self) -> bool {
        self.name().zip(other.name()).is_some_and(|(one, two)| one.eq_ignore_ascii_case(two))
    }

    /// Whether one of `others`, which the same server has printed, is this element.
    fn is_in(&self, others: &[Self]) -> bool {
        others.iter().any(|other| self.name() == other.name() && self.agrees(other, Dialects::Same))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Key {
    /// Never invisible: that is among the `options`, in the server's own word.
    pub(super) def: Index,
    pub(super) options: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Check {
    pub(super) name: Option<String>,
    /// From the word CHECK on.
    pub(super) sql: String,
    /// The column in whose definition MariaDB keeps it.
    pub(super) column: Option<String>,
}

impl Key {
    /// A plain index for a foreign key or an AUTO_INCREMENT column on `columns`.
    pub(super) fn support(columns: &[String]) -> Self {
        let name = format!("{SUPPORT_PREFIX}{}", columns.join("_"));
        let name = name.chars().take(MAX_NAME_CHARS).collect();
        Self {
            def: Index { name, ..Index::on_columns(IndexKind::Key, columns) },
            options: String::new(),
        }
    }

    /// Whether it is a result of [`support`](Self::support).
    pub(super) fn is_support(&self) -> bool {
        let columns: Vec<String> = self.columns().map(str::to_owned).collect();
        self.agrees(&Self::support(&columns), Dialects::Same)
            && self.has_name_of(&Self::support(&columns))
    }

    /// Whether it makes the [`support`](Self::support) of `columns` unnecessary.
    pub(super) fn supports(&self, columns: &[String]) -> bool {
        !matches!(self.def.kind, IndexKind::Fulltext | IndexKind::Spatial)
            && self.def.begins_with(&Index::on_columns(IndexKind::Key, columns))
    }

    pub(super) fn is_unique(&self) -> bool {
        matches!(self.def.kind, IndexKind::Primary | IndexKind::Unique)
    }

    /// The key parts that are no expressions.
    pub(super) fn columns(&self) -> impl Iterator<Item = &str> {
        self.def.parts.iter().filter_map(|part| match &part.on {
            IndexOn::Column(name) => Some(name.as_str()),
            IndexOn::Expression(_) => None,
        })
    }

    /// Whether both have the same kind and key parts.
    pub(super) fn has_parts_of(&self, other: &Self, dialects: Dialects) -> bool {
        let is_same = |(one, two): (&IndexPart, &IndexPart)| {
            is_on_same(one, two, dialects)
                && one.prefix == two.prefix
                && one.descending == two.descending
        };

        self.def.kind == other.def.kind
            && self.def.parts.len() == other.def.parts.len()
            && self.def.parts.iter().zip(&other.def.parts).all(is_same)
    }

    /// Whether rows that are unique in this key are also unique in `other`.
    pub(super) fn implies(&self, other: &Self) -> bool {
        let length = |part: &IndexPart| part.prefix.unwrap_or(u32::MAX);
        self.is_unique()
            && self.def.parts.iter().all(|own| {
                let mut parts = other.def.parts.iter();
                parts.any(|part| {
                    is_on_same(own, part, Dialects::Same) && length(own) <= length(part)
                })
            })
    }
}

impl Element for Key {
    const KEEPS_NAME: bool = true;

    fn name(&self) -> Option<&str> {
        Some(&self.def.name)
    }

    fn agrees(&self, other: &Self, dialects: Dialects) -> bool {
        self.has_parts_of(other, dialects) && self.options == other.options
    }

    fn resembles(&self, other: &Self) -> bool {
        self.has_parts_of(other, Dialects::Different)
    }

    fn uses(&self, column: &str) -> bool {
        self.def.parts.iter().any(|part| match &part.on {
            IndexOn::Column(name) => name.eq_ignore_ascii_case(column),
            IndexOn::Expression(text) => expression::uses(text, column),
        })
    }

    fn to_sql(&self) -> String {
        format!("{} {}", print::index(&self.def), self.options).trim_end().to_owned()
    }
}

impl Element for ForeignKey {
    fn name(&self) -> Option<&str> {
        self.name.as_deref()
    }

    fn agrees(&self, other: &Self, _: Dialects) -> bool {
        let [one, two] = [self, other].map(|key| Self { name: None, ..key.clone() }.to_sql());
        self.parent_table == other.parent_table && one.eq_ignore_ascii_case(&two)
    }

    fn uses(&self, column: &str) -> bool {
        self.columns.iter().any(|name| name.eq_ignore_ascii_case(column))
    }

    fn to_sql(&self) -> String {
        print::foreign_key(self)
    }
}

impl Element for Check {
    fn name(&self) -> Option<&str> {
        self.name.as_deref()
    }

    fn agrees(&self, other: &Self, dialects: Dialects) -> bool {
        expression::agrees(&self.sql, &other.sql, dialects)
    }

    fn resembles(&self, other: &Self) -> bool {
        Dialects::Different.agree(&self.sql, &other.sql)
    }

    fn uses(&self, column: &str) -> bool {
        expression::uses(&self.sql, column)
    }

    fn to_sql(&self) -> String {
        match &self.name {
            Some(name) => format!("CONSTRAINT {} {}", quote_identifier(name), self.sql),
            None => self.sql.clone(),
        }
    }
}

fn is_on_same(one: &IndexPart, two: &IndexPart, dialects: Dialects) -> bool {
    match (&one.on, &two.on) {
        (IndexOn::Column(one), IndexOn::Column(two)) => one.eq_ignore_ascii_case(two),
        (IndexOn::Expression(one), IndexOn::Expression(two)) => {
            expression::agrees(one, two, dialects)
        }
        (IndexOn::Column(_), IndexOn::Expression(_))
        | (IndexOn::Expression(_), IndexOn::Column(_)) => false,
    }
}
