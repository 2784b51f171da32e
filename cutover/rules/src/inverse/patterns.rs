//! Matches names against single patterns of a task file.

use dm_model::TableName;
use dm_rules::{
    CaseSensitivity, Regexes,
    block_allow::TablePattern,
    pattern::{Pattern, case_sensitive, escape, literal},
};

pub(super) fn table_pattern(table: &TableName) -> TablePattern {
    TablePattern { db_name: escape(&table.schema), tbl_name: escape(&table.table) }
}

fn lowered(name: &str) -> impl Iterator<Item = char> {
    name.chars().flat_map(char::to_lowercase)
}

/// Matches single patterns. An invalid one matches nothing.
#[derive(Clone, Copy)]
pub(super) struct Matcher(pub(super) CaseSensitivity);

impl Matcher {
    pub(super) fn is_same(self, one: &str, other: &str) -> bool {
        match self.0 {
            CaseSensitivity::Sensitive => one == other,
            CaseSensitivity::Insensitive => lowered(one).eq(lowered(other)),
        }
    }

    pub(super) fn is_same_table(self, one: &TableName, other: &TableName) -> bool {
        self.is_same(&one.table, &other.table) && self.is_same(&one.schema, &other.schema)
    }

    /// The pattern for a database that matches none of `others`, even if they differ only by case.
    pub(super) fn database_among<'a>(
        self,
        name: &str,
        mut others: impl Iterator<Item = &'a str>,
    ) -> String {
        let has_twin = others.any(|other| other != name && self.is_same(other, name));
        if has_twin { case_sensitive(&escape(name)) } else { escape(name) }
    }

    /// As [`database_among`](Self::database_among), for a table.
    pub(super) fn table_among<'a>(
        self,
        table: &TableName,
        mut others: impl Iterator<Item = &'a TableName>,
    ) -> TablePattern {
        let TablePattern { db_name, tbl_name } = table_pattern(table);
        if others.any(|other| other != table && self.is_same_table(other, table)) {
            TablePattern { db_name: case_sensitive(&db_name), tbl_name: case_sensitive(&tbl_name) }
        } else {
            TablePattern { db_name, tbl_name }
        }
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
