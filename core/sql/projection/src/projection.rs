//! The ignored columns of one table, and its definition without them.

use std::{borrow::Cow, collections::BTreeSet};

use dm_ddl::{
    SqlMode,
    table::{Index, IndexOn, Table, plain_words},
};

/// The column names that are ignored in one table, whether it has them or not. The default ignores
/// nothing.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Projection {
    /// In lower case.
    pub(crate) names: BTreeSet<String>,
}

impl Projection {
    /// Whether no rule matches the table.
    pub fn keeps_all(&self) -> bool {
        self.names.is_empty()
    }

    /// Whether a column of this name is left out. Letter case does not matter.
    pub fn ignores(&self, column: &str) -> bool {
        !self.keeps_all() && self.names.contains(&column.to_lowercase())
    }

    /// The ignored columns that `table` has.
    pub fn ignored_in<'a>(&self, table: &'a Table) -> impl Iterator<Item = &'a str> {
        table.columns.iter().map(|column| column.name.as_str()).filter(|name| self.ignores(name))
    }

    /// The definition without the ignored columns and their indexes.
    pub fn table<'a>(&self, table: &'a Table) -> Cow<'a, Table> {
        let mut table = self.masked(table);
        if let Cow::Owned(table) = &mut table {
            table.columns.retain(|column| !column.name.is_empty());
        }
        table
    }

    /// As [`table`](Self::table), but with a nameless placeholder for each ignored column, so that
    /// the other columns keep their positions in row images.
    pub fn masked<'a>(&self, table: &'a Table) -> Cow<'a, Table> {
        if self.ignored_in(table).next().is_none() {
            return Cow::Borrowed(table);
        }

        let mut table = table.clone();
        table.indexes.retain(|index| self.used_by_index(index).is_none());
        for column in table.columns.iter_mut().filter(|column| self.ignores(&column.name)) {
            (column.name, column.left_out) = (String::new(), true);
        }

        Cow::Owned(table)
    }

    /// The unique keys of `target` in which distinct rows of `source` collide because DM does not
    /// write an ignored column. For `UNIQUE (a, ignored)` in the source, these are the same key if
    /// the target fills `ignored` with a default, and `UNIQUE (a)`, which MySQL leaves when
    /// `ignored` is dropped. See the MySQL manual, "ALTER TABLE Statement".
    pub fn colliding_keys<'a>(&self, source: &Table, target: &'a Table) -> Vec<&'a Index> {
        // The columns of a key for which DM writes values.
        let written = |key: &Index| -> BTreeSet<String> {
            column_names(key).filter(|name| !self.ignores(name)).map(str::to_lowercase).collect()
        };

        // The target fills such a column with a new number or with NULL, so no two keys are equal.
        let never_collides = |name: &str| {
            self.ignores(name)
                && target.column(name).is_some_and(|(_, column)| {
                    column.auto_increment
                        || (column.nullable
                            && column
                                .default
                                .as_ref()
                                .is_none_or(|default| default.eq_ignore_ascii_case("NULL")))
                })
        };

        let (lost, kept): (Vec<_>, Vec<_>) =
            source.unique_keys().partition(|key| self.used_by_index(key).is_some());
        // A key without expressions collides if its written columns are what remains of a `lost`
        // key, unless a `kept` key of the source already makes these columns unique.
        let collides = |key: &&Index| {
            column_names(key).count() == key.parts.len()
                && !column_names(key).any(never_collides)
                && lost.iter().any(|lost_key| written(lost_key) == written(key))
                && !kept.iter().any(|kept_key| written(kept_key).is_subset(&written(key)))
        };

        target.unique_keys().filter(collides).collect()
    }

    /// The first ignored column that the index uses.
    pub fn used_by_index(&self, index: &Index) -> Option<String> {
        index.parts.iter().find_map(|part| match &part.on {
            IndexOn::Column(name) => self.ignores(name).then(|| name.clone()),
            IndexOn::Expression(sql) => self.used_by(sql, SqlMode::default()),
        })
    }

    /// The first ignored column that an SQL expression names. A word before a parenthesis is a
    /// function.
    pub(crate) fn used_by(&self, sql: &str, sql_mode: SqlMode) -> Option<String> {
        let words = plain_words(sql, sql_mode);
        let is_column = |at: &usize| {
            self.names.contains(&words[*at]) && words.get(at + 1).is_none_or(|next| next != "(")
        };
        (0..words.len()).find(is_column).map(|at| words[at].clone())
    }
}

fn column_names(index: &Index) -> impl Iterator<Item = &str> {
    index.parts.iter().filter_map(|part| match &part.on {
        IndexOn::Column(name) => Some(name.as_str()),
        IndexOn::Expression(_) => None,
    })
}
