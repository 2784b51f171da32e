//! Matches names against single patterns of a task file.

use dm_model::TableName;
use dm_rules::{
    CaseSensitivity, Regexes,
    block_allow::TablePattern,
    pattern::{Pattern, escape, literal},
};

pub(super) fn table_pattern(table: &TableName) -> TablePattern {
    TablePattern { db_name: escape(&table.schema), tbl_name: escape(&table.table) }
}

/// Matches single patterns. An invalid one matches nothing.
#[derive(Clone, Copy)]
pub(super) struct Matcher(pub(super) CaseSensitivity);

impl Matcher {
    pub(super) fn is_same(self, one: &str, other: &str) -> bool {
        one == other
            || (self.0 == CaseSensitivity::Insensitive
                && one.to_lowercase() == other.to_lowercase())
    }

    pub(super) fn is_same_table(self, one: &TableName, other: &TableName) -> bool {
        self.is_same(&one.table, &other.table) && self.is_same(&one.schema, &other.schema)
    }

    pub(super) fn matches(self, pattern: &str, name: &str) -> bool {
        Pattern::compile(pattern, self.0, &mut Regexes::default()).is_ok_and(|it| it.matches(name))
    }

    pub(super) fn matches_any(self, patterns: &[String], name: &str) -> bool {
        patterns.iter().any(|pattern| self.matches(pattern, name))
    }

    pub(super) fn matches_table(self, pattern: &TablePattern, table: &TableName) -> bool {
        self.matches(&pattern.db_name, &table.schema)
            && self.matches(&pattern.tbl_name, &table.table)
    }

    /// Whether the pattern matches this table and no other.
    pub(super) fn names_table(self, pattern: &TablePattern, table: &TableName) -> bool {
        literal(&pattern.db_name).is_some()
            && literal(&pattern.tbl_name).is_some()
            && self.matches_table(pattern, table)
    }
}
