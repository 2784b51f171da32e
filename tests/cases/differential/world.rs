//! The approximate state of the tables that a history has created. A statement that the source
//! refuses is ignored, and later statements may then be invalid, too. This wastes statements, but
//! does not affect the result, because the servers are compared.

use dm_model::TableName;
use dm_tests::{ServerKind, Version};
use rand::{RngExt, SeedableRng as _, rngs::StdRng};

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
        [self.source, self.target]
            .iter()
            .all(|of| of.kind == ServerKind::MySql && *of != Version::MYSQL_5_7)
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
    /// The names of its checks and of some unique keys.
    pub(crate) constraints: Vec<String>,
    /// What stood behind the name in its CREATE TABLE.
    pub(crate) first_definition: Option<String>,
    pub(crate) has_primary_key: bool,
    /// The condition for the rows of its partition `p0`, if it was made with partitions.
    pub(crate) first_partition: Option<&'static str>,
}

impl Table {
    pub(crate) fn new(name: String, columns: Vec<Column>) -> Self {
        Self {
            name,
            columns,
            indexes: Vec::new(),
            constraints: Vec::new(),
            first_definition: None,
            has_primary_key: true,
            first_partition: None,
        }
    }
}

#[derive(Debug)]
pub(crate) struct World {
    pub(crate) rng: StdRng,
    pub(crate) servers: Servers,
    /// Of the source whose turn it is, by the names that statements use.
    pub(crate) tables: Vec<Table>,
    /// Of that source. The session uses the first.
    pub(crate) schemas: &'static [&'static str],
    /// The same of the other source.
    other: (Vec<Table>, &'static [&'static str]),
    /// All that were ever given.
    pub(crate) table_names: Vec<TableName>,
    pub(crate) may_drop_schemas: bool,
    n_names: u32,
}

impl World {
    pub(crate) fn new(seed: u64, servers: Servers) -> Self {
        Self {
            rng: StdRng::seed_from_u64(seed),
            servers,
            tables: Vec::new(),
            schemas: &[],
            other: (Vec::new(), &[]),
            table_names: Vec::new(),
            may_drop_schemas: true,
            n_names: 0,
        }
    }

    /// Makes the schemas of a source, and tables with rows. Then it is its turn.
    pub(crate) fn add_source(
        &mut self,
        schemas: &'static [&'static str],
        n_tables: usize,
    ) -> Vec<String> {
        self.other.1 = schemas;
        let mut statements: Vec<String> =
            schemas.iter().map(|schema| self.create_schema(schema)).collect();
        statements.push(self.change_source());
        statements.extend((0..n_tables).map(|_| self.create_table()));
        statements.extend((0..2 * n_tables).filter_map(|n| self.insert(n % n_tables)));
        statements
    }

    /// Later statements are about the tables of the other source.
    pub(crate) fn change_source(&mut self) -> String {
        std::mem::swap(&mut self.tables, &mut self.other.0);
        std::mem::swap(&mut self.schemas, &mut self.other.1);
        format!("USE {}", self.schemas[0])
    }

    pub(crate) fn create_schema(&mut self, schema: &str) -> String {
        format!("CREATE DATABASE {schema}{}", self.table_charset())
    }

    /// A new name for a table. It may lack its schema if the session uses that.
    pub(crate) fn table_name(&mut self) -> String {
        let schema = pick(&mut self.rng, self.schemas);
        let name = self.name("t");
        self.table_names.push(TableName::new(schema, &name));

        if schema == self.schemas[0] && self.rng.random_bool(0.7) {
            name
        } else {
            format!("{schema}.{name}")
        }
    }

    /// A name that was not used before.
    pub(crate) fn name(&mut self, prefix: &str) -> String {
        self.n_names += 1;
        format!("{prefix}{}", self.n_names)
    }

    pub(crate) fn any_type(&mut self) -> Type {
        column::any(&mut self.rng, self.servers)
    }

    /// The index of a table.
    pub(crate) fn some_table(&mut self) -> usize {
        let n = self.tables.len();
        self.rng.random_range(0..n.max(1))
    }

    /// A column whose values clients write, not the server.
    pub(crate) fn some_column(&mut self, table: usize) -> Option<Column> {
        let columns: Vec<Column> =
            self.tables.get(table)?.columns.iter().filter(|c| !c.is_generated).cloned().collect();
        (!columns.is_empty()).then(|| columns[self.rng.random_range(0..columns.len())].clone())
    }

    /// A definition for a new column.
    pub(crate) fn new_column(&mut self) -> (String, Column) {
        // JSON is compared by value, not as text, only if the column's name says that it is JSON
        let (prefix, kind) = match self.rng.random_range(0..100) {
            0..6 => ("j", Type { sql: "JSON".to_owned(), class: Class::Json }),
            // Only columns with a `c` get other types later. These have few conversions.
            6..14 => ("u", column::special(&mut self.rng, self.servers)),
            _ => ("c", self.any_type()),
        };

        let name = self.name(prefix);
        let default = if self.rng.random_bool(0.3) && kind.class == Class::Integer {
            " NOT NULL DEFAULT 7"
        } else {
            ""
        };
        let column = Column { name: name.clone(), class: kind.class, is_generated: false };
        (format!("{name} {}{default}", kind.sql), column)
    }

    /// A new table with an integer key, another key, only unique keys, or no key.
    pub(crate) fn create_table(&mut self) -> String {
        let name = self.table_name();
        self.create_table_called(&name)
    }

    pub(crate) fn create_table_called(&mut self, name: &str) -> String {
        let mut parts = Vec::new();
        let mut table = Table::new(name.to_owned(), Vec::new());
        let mut add = |definition: String, name: &str, class| {
            parts.push(definition);
            table.columns.push(Column { name: name.to_owned(), class, is_generated: false });
        };

        let key = column::of_key(&mut self.rng, self.servers);
        let keys = match self.rng.random_range(0..6) {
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
        for _ in 0..self.rng.random_range(1..6) {
            let (definition, column) = self.new_column();
            parts.push(definition);
            table.columns.push(column);
        }

        if !keys.is_empty() {
            parts.push(keys.to_owned());
        }

        if keys.is_empty() && self.rng.random_bool(0.5) {
            let check = self.name("k");
            parts.push(format!("CONSTRAINT {check} CHECK (a <> 11)"));
            table.constraints.push(check);
        }

        let definition = format!("({}){}", parts.join(", "), self.table_charset());
        let create = format!("CREATE TABLE {name} {definition}");
        self.tables.push(Table { first_definition: Some(definition), ..table });

        create
    }

    /// ` DEFAULT CHARACTER SET …`, or an empty text. Then the schema's character set applies.
    pub(crate) fn table_charset(&mut self) -> String {
        let clause = column::text_clause(&mut self.rng, self.servers);
        if clause.is_empty() { clause } else { format!(" DEFAULT{clause}") }
    }

    /// One or more rows for a table.
    pub(crate) fn insert(&mut self, at: usize) -> Option<String> {
        let table = self.tables.get(at)?.clone();
        let columns: Vec<&Column> =
            table.columns.iter().filter(|column| !column.is_generated).collect();
        let names: Vec<&str> = columns.iter().map(|column| column.name.as_str()).collect();
        let rows: Vec<String> = (0..self.rng.random_range(1..5))
            .map(|_| {
                let values: Vec<String> =
                    columns.iter().map(|column| value(&mut self.rng, column.class)).collect();
                format!("({})", values.join(", "))
            })
            .collect();

        let verb = pick(&mut self.rng, &["INSERT", "INSERT IGNORE", "INSERT IGNORE", "REPLACE"]);
        Some(format!(
            "{verb} INTO {} ({}) VALUES {}",
            table.name,
            names.join(", "),
            rows.join(", ")
        ))
    }

    /// A change of some rows of a table.
    pub(crate) fn change(&mut self, at: usize) -> Option<String> {
        let name = self.tables.get(at)?.name.clone();
        let by = self.some_column(at)?;
        let set = self.some_column(at)?;
        let condition = match self.rng.random_range(0..4) {
            0 => format!("{} IS NOT NULL", by.name),
            1 => format!("{} <> {}", by.name, value(&mut self.rng, by.class)),
            _ => format!("{} = {}", by.name, value(&mut self.rng, by.class)),
        };
        let limit = self.rng.random_range(1..6);

        Some(match self.rng.random_range(0..4) {
            0 => format!("DELETE FROM {name} WHERE {condition} LIMIT {limit}"),
            _ => {
                let new = value(&mut self.rng, set.class);
                format!(
                    "UPDATE IGNORE {name} SET {} = {new} WHERE {condition} LIMIT {limit}",
                    set.name
                )
            }
        })
    }
}
