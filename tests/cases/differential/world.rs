//! The approximate state of the tables that a history has created. A statement that the source refuses is ignored, and
//! later statements may then be invalid, too. This wastes statements, but does not affect the result, because the
//! servers are compared.

use dm_tests::{ServerKind, Version};
use rand::{Rng, SeedableRng as _, rngs::StdRng};

use super::column::{self, Class, Type, pick, value};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Servers {
    pub(crate) source: Version,
    pub(crate) target: Version,
}

impl Servers {
    pub(crate) fn both_mariadb(self) -> bool {
        self.source.kind == ServerKind::MariaDb && self.target.kind == ServerKind::MariaDb
    }

    /// The target's TIMESTAMP may lack moments that the source's has.
    pub(crate) fn has_shorter_timestamps(self) -> bool {
        (self.source.kind == ServerKind::MariaDb && self.target.kind != ServerKind::MariaDb)
            || (self.source == Version::MARIADB_11_8 && self.target != self.source)
    }

    pub(crate) fn both_mysql_8(self) -> bool {
        [self.source, self.target].iter().all(|of| of.kind == ServerKind::MySql && *of != Version::MYSQL_5_7)
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Column {
    pub(crate) name: String,
    pub(crate) class: Class,
    /// The server computes the values.
    pub(crate) is_generated: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct Table {
    pub(crate) name: String,
    pub(crate) columns: Vec<Column>,
    pub(crate) indexes: Vec<String>,
    pub(crate) has_primary_key: bool,
}

#[derive(Debug)]
pub(crate) struct World {
    pub(crate) dice: StdRng,
    pub(crate) servers: Servers,
    pub(crate) tables: Vec<Table>,
    n_names: u32,
}

impl World {
    pub(crate) fn new(seed: u64, servers: Servers) -> Self {
        Self { dice: StdRng::seed_from_u64(seed), servers, tables: Vec::new(), n_names: 0 }
    }

    /// A name that was not used before.
    pub(crate) fn name(&mut self, prefix: &str) -> String {
        self.n_names += 1;
        format!("{prefix}{}", self.n_names)
    }

    pub(crate) fn any_type(&mut self) -> Type {
        column::any(&mut self.dice, self.servers)
    }

    /// The index of a table.
    pub(crate) fn some_table(&mut self) -> usize {
        let n = self.tables.len();
        self.dice.random_range(0..n.max(1))
    }

    /// A column whose values clients write, not the server.
    pub(crate) fn some_column(&mut self, table: usize) -> Option<Column> {
        let columns: Vec<Column> =
            self.tables.get(table)?.columns.iter().filter(|c| !c.is_generated).cloned().collect();
        (!columns.is_empty()).then(|| columns[self.dice.random_range(0..columns.len())].clone())
    }

    /// A definition for a new column.
    pub(crate) fn new_column(&mut self) -> (String, Column) {
        // JSON is compared by value, not as text, only if the column's name says that it is JSON
        let (prefix, kind) = match self.dice.random_range(0..100) {
            0..6 => ("j", Type { sql: "JSON".to_owned(), class: Class::Json }),
            // Only columns with a `c` get other types later. These have few conversions.
            6..14 => ("u", column::special(&mut self.dice, self.servers)),
            _ => ("c", self.any_type()),
        };
        let name = self.name(prefix);
        let default =
            if self.dice.random_bool(0.3) && kind.class == Class::Integer { " NOT NULL DEFAULT 7" } else { "" };
        let column = Column { name: name.clone(), class: kind.class, is_generated: false };
        (format!("{name} {}{default}", kind.sql), column)
    }

    /// A new table with an integer key, another key, only unique keys, or no key.
    pub(crate) fn create_table(&mut self) -> String {
        let name = self.name("t");
        let mut parts = Vec::new();
        let mut table = Table { name: name.clone(), columns: Vec::new(), indexes: Vec::new(), has_primary_key: true };
        let mut add = |definition: String, name: &str, class| {
            parts.push(definition);
            table.columns.push(Column { name: name.to_owned(), class, is_generated: false });
        };
        let key = column::of_key(&mut self.dice, self.servers);
        let keys = match self.dice.random_range(0..6) {
            0 | 1 => {
                add("id INT NOT NULL AUTO_INCREMENT".to_owned(), "id", Class::Integer);
                "PRIMARY KEY (id)"
            }
            2 => {
                add(format!("k {} NOT NULL", key.sql), "k", key.class);
                "PRIMARY KEY (k)"
            }
            3 => {
                add("id INT NOT NULL".to_owned(), "id", Class::Integer);
                add(format!("k {} NOT NULL", key.sql), "k", key.class);
                "PRIMARY KEY (id, k)"
            }
            4 => {
                add("id INT NOT NULL".to_owned(), "id", Class::Integer);
                add(format!("k {}", key.sql), "k", key.class);
                "PRIMARY KEY (id), UNIQUE KEY (k)"
            }
            _ => {
                add("a INT".to_owned(), "a", Class::Integer);
                ""
            }
        };
        table.has_primary_key = !keys.is_empty();
        for _ in 0..self.dice.random_range(1..6) {
            let (definition, column) = self.new_column();
            parts.push(definition);
            table.columns.push(column);
        }
        if !keys.is_empty() {
            parts.push(keys.to_owned());
        }
        let options = self.table_charset();
        self.tables.push(table);
        format!("CREATE TABLE {name} ({}){options}", parts.join(", "))
    }

    /// ` DEFAULT CHARACTER SET …`, or an empty text. Then the schema's character set applies.
    pub(crate) fn table_charset(&mut self) -> String {
        let clause = column::text_clause(&mut self.dice, self.servers);
        if clause.is_empty() { clause } else { format!(" DEFAULT{clause}") }
    }

    /// One or more rows for a table.
    pub(crate) fn insert(&mut self, at: usize) -> Option<String> {
        let table = self.tables.get(at)?.clone();
        let columns: Vec<&Column> = table.columns.iter().filter(|column| !column.is_generated).collect();
        let names: Vec<&str> = columns.iter().map(|column| column.name.as_str()).collect();
        let rows: Vec<String> = (0..self.dice.random_range(1..5))
            .map(|_| {
                let values: Vec<String> = columns.iter().map(|column| value(&mut self.dice, column.class)).collect();
                format!("({})", values.join(", "))
            })
            .collect();
        let verb = pick(&mut self.dice, &["INSERT", "INSERT IGNORE", "INSERT IGNORE", "REPLACE"]);
        Some(format!("{verb} INTO {} ({}) VALUES {}", table.name, names.join(", "), rows.join(", ")))
    }

    /// A change of some rows of a table.
    pub(crate) fn change(&mut self, at: usize) -> Option<String> {
        let name = self.tables.get(at)?.name.clone();
        let by = self.some_column(at)?;
        let set = self.some_column(at)?;
        let condition = match self.dice.random_range(0..4) {
            0 => format!("{} IS NOT NULL", by.name),
            1 => format!("{} <> {}", by.name, value(&mut self.dice, by.class)),
            _ => format!("{} = {}", by.name, value(&mut self.dice, by.class)),
        };
        let limit = self.dice.random_range(1..6);
        Some(match self.dice.random_range(0..4) {
            0 => format!("DELETE FROM {name} WHERE {condition} LIMIT {limit}"),
            _ => {
                let new = value(&mut self.dice, set.class);
                format!("UPDATE IGNORE {name} SET {} = {new} WHERE {condition} LIMIT {limit}", set.name)
            }
        })
    }
}
