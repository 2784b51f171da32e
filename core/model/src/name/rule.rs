//! When two names of databases, tables, views or sequences are the same in a server.
//!
//! Servers lower each letter separately, and compare the results byte by byte: `e` and `é` always
//! differ, and so do `σ` and `ς`. `the_rule_is_that_of_the_server` in `tests/cases/sync/twins.rs`
//! checks every letter against real servers.

use std::collections::{BTreeMap, BTreeSet};

use super::TableName;
use crate::server::ServerFacts;

/// How a server compares names.
///
/// ```
/// use dm_model::NameRule;
///
/// assert!(NameRule::TiDb.same("Straße", "STRAẞE"));
/// assert!(!NameRule::MySql.same("Straße", "STRAẞE"));
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum NameRule {
    /// `lower_case_table_names = 0`.
    #[default]
    Exact,
    /// MySQL and MariaDB with `lower_case_table_names` 1 or 2. They know the letters of Unicode 3.
    MySql,
    /// TiDB always ignores case. It knows the letters of Unicode 15.
    TiDb,
}

impl NameRule {
    pub fn of(server: &ServerFacts) -> Self {
        match server.lower_case_table_names {
            _ if server.is_tidb => Self::TiDb,
            0 => Self::Exact,
            _ => Self::MySql,
        }
    }

    /// The spelling that a name has in common with its twins.
    pub fn fold(self, name: &str) -> String {
        name.chars().map(|letter| self.lower(letter)).collect()
    }

    pub fn fold_table(self, name: &TableName) -> TableName {
        TableName::new(self.fold(&name.schema), self.fold(&name.table))
    }

    pub fn same(self, one: &str, other: &str) -> bool {
        one.chars().map(|it| self.lower(it)).eq(other.chars().map(|it| self.lower(it)))
    }

    pub fn same_table(self, one: &TableName, other: &TableName) -> bool {
        self.same(&one.table, &other.table) && self.same(&one.schema, &other.schema)
    }

    /// The groups of twins among `names`. A name that is merely repeated is not its own twin.
    pub fn twins<'a>(
        self,
        names: impl IntoIterator<Item = &'a TableName>,
    ) -> impl Iterator<Item = BTreeSet<&'a TableName>> {
        let mut groups: BTreeMap<TableName, BTreeSet<&TableName>> = BTreeMap::new();
        for name in names {
            groups.entry(self.fold_table(name)).or_default().insert(name);
        }

        groups.into_values().filter(|group| group.len() > 1)
    }

    fn lower(self, letter: char) -> char {
        let is_kept = match self {
            Self::Exact => true,
            Self::MySql => matches!(
                u32::from(letter),
                0x220 | 0x23A..=0x37F | 0x3CF..=0x3D8 | 0x3F4..=0x3FF | 0x48A | 0x4C0 | 0x4C5
                    | 0x4C9 | 0x4CD | 0x4F6 | 0x4FA..=0x52E | 0x10A0..=0x1CBF | 0x1E9E
                    | 0x1EFA..=0x1EFE | 0x2132 | 0x2183 | 0x2C00..=0xFF20
            ),
            Self::TiDb => matches!(
                u32::from(letter),
                0x1C89 | 0xA7CB..=0xA7CE | 0xA7D2 | 0xA7D4 | 0xA7DA..=0xA7E2 | 0xAB6C | 0xAB6D
            ),
        };

        // Only `İ` has a longer lower case, of which servers take the `i`.
        if is_kept { letter } else { letter.to_lowercase().next().unwrap_or(letter) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn twins_are_different_names_that_are_the_same() {
        let names = [("a", "t"), ("a", "t"), ("A", "T"), ("a", "u"), ("a", "u"), ("b", "T")]
            .map(|(schema, table)| TableName::new(schema, table));

        let twins: Vec<_> = NameRule::TiDb.twins(&names).collect();
        assert_eq!(twins, [[&names[0], &names[2]].into()]);
        assert_eq!(NameRule::Exact.twins(&names).count(), 0);
    }
}
