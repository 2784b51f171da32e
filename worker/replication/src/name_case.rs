//! Normalizes table names for a case-insensitive source (`lower_case_table_names` 1 or 2).
//!
//! Such a server logs row events with lower-case names, logs statements as they were typed, and
//! lists tables as they are stored. `TRUNCATE Orders` would then not wait for earlier rows of
//! `orders`. So statements and copies are converted to the spelling of row events.
//!
//! The tests are in `tests/cases/sync/names.rs`.

use dm_ddl::{Statement, statement::Body};
use dm_model::{NameRule, TableName};

use crate::config::{Config, Start};

/// How the source spells names in rows events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Spelling {
    case_sensitive: bool,
}

impl Spelling {
    pub fn new(config: &Config) -> Self {
        Self::with_case(config.case_sensitive)
    }

    /// `case_sensitive`: names stay as they are (`lower_case_table_names=0`). Otherwise they are
    /// lowercased.
    pub fn with_case(case_sensitive: bool) -> Self {
        Self { case_sensitive }
    }

    /// The name under which the source logs rows.
    pub fn of(self, name: &str) -> String {
        if self.case_sensitive { name.to_owned() } else { NameRule::MySql.fold(name) }
    }

    pub fn of_table(self, name: &TableName) -> TableName {
        TableName::new(self.of(&name.schema), self.of(&name.table))
    }

    /// Corrects all names of databases and tables in a statement; its SQL text gets the new
    /// spelling only when it is split into pieces.
    pub fn correct(self, statement: &mut Statement) {
        for name in statement.tables.iter_mut().chain(&mut statement.sequences) {
            name.schema = name.schema.as_deref().map(|schema| self.of(schema));
            name.table = self.of(&name.table);
        }
        if let Body::Database(database) = &mut statement.body {
            database.name = database.name.as_deref().map(|name| self.of(name));
        }
    }

    /// Normalizes the names in the state from which replication starts, which may be spelled as the
    /// source lists its tables.
    pub(crate) fn correct_start(self, start: &mut Start) {
        for entry in &mut start.table_defs {
            entry.table = self.of_table(&entry.table);
        }

        let unfinished = std::mem::take(&mut start.unfinished).into_iter();
        start.unfinished =
            unfinished.map(|(table, coverage)| (self.of_table(&table), coverage)).collect();

        for table in &mut start.children {
            *table = self.of_table(table);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_lowered_as_mariadb_lowers_them() {
        let ignoring = Spelling { case_sensitive: false };
        let names =
            [("Orders", "orders"), ("ΟΔΟΣ", "οδοσ"), ("İx", "ix"), ("naïve_Äẞ", "naïve_äẞ")];
        for (given, logged) in names {
            assert_eq!(ignoring.of(given), logged);
            assert_eq!(Spelling { case_sensitive: true }.of(given), given);
        }
    }
}
