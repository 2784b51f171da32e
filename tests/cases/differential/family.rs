//! Tables that random foreign keys connect, and statements on them. There are few key values, so that parents have
//! children and deleted keys come again.

use dm_model::TableName;
use dm_tests::Version;
use rand::{Rng as _, rngs::StdRng};

use super::column::pick;

const N_TABLES: usize = 4;
const N_KEYS: u32 = 9;
const RULES: &[&str] = &["CASCADE", "CASCADE", "CASCADE", "CASCADE", "SET NULL", "SET NULL", "RESTRICT"];
/// A type, and the text of a value around its digit.
const KEY_TYPES: &[(&str, [&str; 2])] = &[
    ("INT", ["", ""]),
    ("BIGINT UNSIGNED", ["1844674407370955160", ""]),
    ("VARCHAR(9) COLLATE utf8mb4_general_ci", ["'ä''", "'"]),
    ("CHAR(5) CHARACTER SET latin1", ["'é", "'"]),
    ("BINARY(3)", ["x'ff0", "'"]),
    ("DECIMAL(5,2)", ["0.1", ""]),
    ("DATETIME(1)", ["'2020-01-01 00:00:00.", "'"]),
];

/// Each table has the keys `(id)` and `(part, id)`. Its columns `(a)` and `(b_part, b)` refer to them.
#[derive(Debug)]
pub(crate) struct Family {
    key_type: (&'static str, [&'static str; 2]),
    /// The present names of each table and of its `id`.
    names: Vec<(String, String)>,
    schemas: &'static [&'static str],
    /// All that were ever given.
    pub(crate) table_names: Vec<TableName>,
    n_names: u32,
}

impl Family {
    /// The family, and the statements that create and fill it.
    pub(crate) fn new(dice: &mut StdRng, schemas: &'static [&'static str]) -> (Self, Vec<String>) {
        let key_type = pick(dice, KEY_TYPES);
        let mut family = Self { key_type, names: Vec::new(), schemas, table_names: Vec::new(), n_names: 0 };
        let key = key_type.0;
        let mut statements: Vec<String> = schemas.iter().map(|schema| format!("CREATE DATABASE {schema}")).collect();
        statements.push(format!("USE {}", schemas[0]));
        for table in 0..N_TABLES {
            let name = family.table_name(dice, &format!("f{table}"));
            family.names.push((name.clone(), "id".to_owned()));
            let [a, b] = [0; 2].map(|_| dice.random_range(0..=table));
            statements.push(format!(
                "CREATE TABLE {name} (id {key} PRIMARY KEY, part INT, a {key}, b_part INT, b {key}, \
                 at DATETIME(6) DEFAULT '2001-01-01' ON UPDATE CURRENT_TIMESTAMP(6), UNIQUE KEY (part, id), KEY (a), \
                 {}, CONSTRAINT b{table} FOREIGN KEY (b_part, b) REFERENCES {} (part, id) {})",
                family.key_a(dice, table, a),
                family.names[b].0,
                rules(dice)
            ));
            statements.extend((0..3).map(|_| family.insert(dice, table)));
        }
        (family, statements)
    }

    /// One or more statements that change rows.
    pub(crate) fn rows(&self, dice: &mut StdRng) -> Vec<String> {
        let table = dice.random_range(0..N_TABLES);
        let (name, id) = &self.names[table];
        let (one, other) = (self.value(dice), self.value(dice));
        let delete = format!("DELETE FROM {name} WHERE {id} = {one}");
        match dice.random_range(0..16) {
            0 | 1 => vec![delete],
            2 => vec!["SET foreign_key_checks = 0".to_owned(), delete, "SET foreign_key_checks = 1".to_owned()],
            3 | 4 => vec![delete, format!("UPDATE {name} SET {id} = {one} WHERE {id} = {other}")],
            5 => vec![format!("UPDATE {name} SET part = 3 - part WHERE {id} = {one}")],
            6 => vec![format!("REPLACE INTO {name} ({id}, part) VALUES ({one}, 1)")],
            7 | 8 => vec![format!("UPDATE {name} SET a = {other} WHERE {id} = {one}")],
            _ => vec![self.insert(dice, table)],
        }
    }

    /// Renames a table or its key, or gives it another parent, perhaps one of its own children.
    pub(crate) fn ddl(&mut self, dice: &mut StdRng, source: Version) -> Vec<String> {
        let [table, parent] = [0; 2].map(|_| dice.random_range(0..N_TABLES));
        let (name, id) = self.names[table].clone();
        self.n_names += 1;
        let new = format!("n{}", self.n_names);
        // MySQL 5.7 has no DROP CONSTRAINT.
        let kind =
            if self.n_names.is_multiple_of(2) || source == Version::MYSQL_5_7 { "FOREIGN KEY" } else { "CONSTRAINT" };
        match dice.random_range(0..4) {
            0 => {
                self.names[table].0 = self.table_name(dice, &new);
                vec![format!("RENAME TABLE {name} TO {}", self.names[table].0)]
            }
            1 => {
                self.names[table].1.clone_from(&new);
                vec![format!("ALTER TABLE {name} CHANGE {id} {new} {} NOT NULL", self.key_type.0)]
            }
            2 => vec![format!("ALTER TABLE {name} ADD {new} INT")],
            _ => vec![
                format!("ALTER TABLE {name} DROP {kind} a{table}"),
                "SET foreign_key_checks = 0".to_owned(),
                format!("ALTER TABLE {name} ADD {}", self.key_a(dice, table, parent)),
                "SET foreign_key_checks = 1".to_owned(),
            ],
        }
    }

    /// With two schemas all names say theirs: a parent without one is looked for beside its child.
    fn table_name(&mut self, dice: &mut StdRng, name: &str) -> String {
        let schema = pick(dice, self.schemas);
        self.table_names.push(TableName::new(schema, name));
        if self.schemas.len() == 1 { name.to_owned() } else { format!("{schema}.{name}") }
    }

    fn key_a(&self, dice: &mut StdRng, table: usize, parent: usize) -> String {
        let (parent, id) = &self.names[parent];
        format!("CONSTRAINT a{table} FOREIGN KEY (a) REFERENCES {parent} ({id}) {}", rules(dice))
    }

    fn insert(&self, dice: &mut StdRng, table: usize) -> String {
        let row = |_| {
            let [a, b] = [0.7, 0.4].map(|p| if dice.random_bool(p) { self.value(dice) } else { "NULL".to_owned() });
            format!("({}, 1, {a}, 1, {b})", self.value(dice))
        };
        let ((name, id), rows) = (&self.names[table], (0..8).map(row).collect::<Vec<_>>().join(", "));
        format!("INSERT IGNORE INTO {name} ({id}, part, a, b_part, b) VALUES {rows}")
    }

    fn value(&self, dice: &mut StdRng) -> String {
        self.key_type.1.join(&dice.random_range(1..=N_KEYS).to_string())
    }
}

fn rules(dice: &mut StdRng) -> String {
    format!("ON DELETE {} ON UPDATE {}", pick(dice, RULES), pick(dice, RULES))
}
