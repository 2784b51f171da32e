//! Creates random DDL about the keys and foreign keys of a table. Few columns and few names are
//! used, so that keys often serve each other's foreign keys and ask for the same name.

use dm_ddl::table::Table;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

/// The table to which all foreign keys refer.
pub(crate) const PARENT: &str = "CREATE TABLE parent (id INT PRIMARY KEY, x INT, UNIQUE (id, x))";

/// After a refused RENAME INDEX, a server's cache has that key as an explicit one. No binlog shows
/// that.
pub(crate) const FORGET_REFUSAL: &str = "FLUSH LOCAL TABLES";

/// MariaDB and MySQL 5.7 sometimes do not show a foreign key any more after another key of its
/// table was dropped.
pub(crate) fn hides_foreign_key(sql: &str, before: &Table, after: &Table) -> bool {
    let n_kept = before.foreign_keys.len() + sql.matches("REFERENCES").count();
    let n_dropped = sql.matches("DROP FOREIGN KEY").count()
        + sql
            .split("DROP CONSTRAINT `")
            .skip(1)
            .filter_map(|rest| before.foreign_key(rest.split('`').next()?))
            .count();
    let n_missing = n_kept.saturating_sub(after.foreign_keys.len() + n_dropped);

    n_missing > 0 && sql.contains("DROP ") && !sql.contains("INT REFERENCES")
}

pub(crate) struct KeyDdlGenerator(StdRng);

impl KeyDdlGenerator {
    pub(crate) fn new(seed: u64) -> Self {
        Self(StdRng::seed_from_u64(seed))
    }

    fn any<'a>(&mut self, words: &[&'a str]) -> &'a str {
        words.choose(&mut self.0).copied().unwrap_or_default()
    }

    fn columns(&mut self) -> &'static str {
        self.any(&["p", "p", "p, q", "p, q", "q", "q, p", "r", "p, r"])
    }

    fn name(&mut self) -> &'static str {
        self.any(&["", "", "", "", "", "p", "q", "p_2", "f", "g"])
    }

    fn key(&mut self) -> String {
        let kind = self.any(&["KEY", "UNIQUE"]);
        let name = self.name();
        let columns = self.columns();
        format!("{kind} {name} ({columns}{})", self.any(&["", "", "", ", id"]))
    }

    fn foreign_key(&mut self, table: &str) -> String {
        let symbol = match self.0.random_range(0..12) {
            0..=2 => format!("CONSTRAINT {}", self.any(&["f", "g", "p"])),
            3 => format!("CONSTRAINT {table}_ibfk_{}", self.0.random_range(1..5)),
            _ => String::new(),
        };

        let name = self.any(&["", "", "", "", "", "i", "q"]);
        let columns = self.columns();
        let parent = if columns.contains(',') { "id, x" } else { "id" };
        format!("{symbol} FOREIGN KEY {name} ({columns}) REFERENCES parent ({parent})")
    }

    fn attributes(&mut self) -> &'static str {
        self.any(&["", "", "", "", "", " UNIQUE", " REFERENCES parent (id)"])
    }

    pub(crate) fn create(&mut self, table: &str) -> String {
        let mut lines = vec!["id INT PRIMARY KEY".to_owned()];
        lines.extend(["p", "q", "r"].map(|name| format!("{name} INT{}", self.attributes())));

        for _ in 0..self.0.random_range(0..4) {
            lines.push(if self.0.random_ratio(1, 3) {
                self.key()
            } else {
                self.foreign_key(table)
            });
        }

        format!("CREATE TABLE {table} ({})", lines.join(", "))
    }

    /// `other`: a free name for the table.
    pub(crate) fn change(&mut self, name: &str, other: &str, table: &Table) -> String {
        match self.0.random_range(0..16) {
            0 => format!(
                "CREATE INDEX {} ON {name} ({})",
                self.any(&["p", "f", "k"]),
                self.columns()
            ),
            1 => format!("DROP INDEX {} ON {name}", self.old_key(table)),
            2 => format!("RENAME TABLE {name} TO {other}"),
            // No server copies the table for this, so none loses its foreign keys.
            3 => format!("ALTER TABLE {name} ADD {}, RENAME TO {other}", self.key()),
            4 => format!("ALTER TABLE {name} {}", self.any(&["DROP r", "CHANGE r t INT"])),
            _ => {
                let n_clauses = *[1, 1, 1, 2, 2, 3].choose(&mut self.0).unwrap_or(&1);
                let clauses: Vec<String> =
                    (0..n_clauses).map(|_| self.clause(name, table)).collect();
                format!("ALTER TABLE {name} {}", clauses.join(", "))
            }
        }
    }

    fn old_key(&mut self, table: &Table) -> String {
        let names: Vec<&str> =
            table.indexes.iter().map(|it| it.name.as_str()).filter(|it| *it != "PRIMARY").collect();
        format!("`{}`", self.any(&names))
    }

    fn clause(&mut self, name: &str, table: &Table) -> String {
        let foreign_keys: Vec<&str> =
            table.foreign_keys.iter().filter_map(|key| key.name.as_deref()).collect();
        match self.0.random_range(0..20) {
            0..=4 => format!("ADD {}", self.key()),
            5..=9 => format!("ADD {}", self.foreign_key(name)),
            10..=12 if !foreign_keys.is_empty() => {
                format!("DROP FOREIGN KEY `{}`", self.any(&foreign_keys))
            }
            13 if !foreign_keys.is_empty() => {
                format!("DROP CONSTRAINT `{}`", self.any(&foreign_keys))
            }
            16 => format!("DROP CONSTRAINT {}", self.old_key(table)),
            14 => format!("RENAME INDEX {} TO {}", self.old_key(table), self.any(&["p", "q", "k"])),
            15 => format!("ADD s INT{}", self.attributes()),
            _ => format!("DROP KEY {}", self.old_key(table)),
        }
    }
}
