//! Tables that random foreign keys connect, and statements on them. There are few key values, so
//! that parents have children and deleted keys come again.

use dm_model::TableName;
use rand::{RngExt as _, rngs::StdRng};

use super::column::pick;

pub(super) const N_TABLES: usize = 4;
const N_KEYS: u32 = 9;
const RULES: &[&str] =
    &["CASCADE", "CASCADE", "CASCADE", "CASCADE", "SET NULL", "SET NULL", "RESTRICT"];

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

/// Each table has the keys `(id)` and `(part, id)`. Its columns `(a)` and `(b_part, b)` refer to
/// them.
#[derive(Debug)]
pub(crate) struct FkGroup {
    pub(super) key_type: (&'static str, [&'static str; 2]),
    /// The present names of each table and of its `id`.
    pub(super) names: Vec<(String, String)>,
    /// The end of the names of each table's constraints, which begin with `a`, `b` and `k`.
    pub(super) labels: [String; N_TABLES],
    schemas: &'static [&'static str],
    /// All that were ever given.
    pub(crate) table_names: Vec<TableName>,
    n_names: u32,
}

impl FkGroup {
    /// The foreign-key group, and the statements that create and fill it.
    pub(crate) fn new(rng: &mut StdRng, schemas: &'static [&'static str]) -> (Self, Vec<String>) {
        let key_type = pick(rng, KEY_TYPES);
        let labels = std::array::from_fn(|table| table.to_string());
        let mut fk_group = Self {
            key_type,
            labels,
            names: Vec::new(),
            schemas,
            table_names: Vec::new(),
            n_names: 0,
        };

        let mut statements: Vec<String> =
            schemas.iter().map(|schema| format!("CREATE DATABASE {schema}")).collect();
        statements.push(format!("USE {}", schemas[0]));

        for table in 0..N_TABLES {
            let name = fk_group.table_name(rng, &format!("f{table}"));
            fk_group.names.push((name.clone(), "id".to_owned()));
            statements.push(format!("CREATE TABLE {name} {}", fk_group.definition(rng, table)));
            statements.extend((0..3).map(|_| fk_group.insert(rng, table)));
        }

        (fk_group, statements)
    }

    /// One or more statements that change rows.
    pub(crate) fn rows(&self, rng: &mut StdRng) -> Vec<String> {
        let table = rng.random_range(0..N_TABLES);
        let (name, id) = &self.names[table];
        let one = self.value(rng);
        let other = self.value(rng);
        let delete = format!("DELETE FROM {name} WHERE {id} = {one}");

        match rng.random_range(0..16) {
            0 | 1 => vec![delete],
            2 => vec![
                "SET foreign_key_checks = 0".to_owned(),
                delete,
                "SET foreign_key_checks = 1".to_owned(),
            ],
            3 | 4 => vec![delete, format!("UPDATE {name} SET {id} = {one} WHERE {id} = {other}")],
            5 => vec![format!("UPDATE {name} SET part = 3 - part WHERE {id} = {one}")],
            6 => vec![format!("REPLACE INTO {name} ({id}, part) VALUES ({one}, 1)")],
            7 | 8 => vec![format!("UPDATE {name} SET a = {other} WHERE {id} = {one}")],
            _ => vec![self.insert(rng, table)],
        }
    }

    /// A name that was not used before.
    pub(super) fn name(&mut self) -> String {
        self.n_names += 1;
        format!("n{}", self.n_names)
    }

    /// What stands behind the name in a CREATE TABLE. The parents are the table itself or older
    /// ones.
    pub(super) fn definition(&self, rng: &mut StdRng, table: usize) -> String {
        let key = self.key_type.0;
        let id = &self.names[table].1;
        let label = &self.labels[table];
        let [a, b] = [0; 2].map(|_| rng.random_range(0..=table));
        let (parent, parent_id) = &self.names[b];

        format!(
            "({id} {key} PRIMARY KEY, part INT, a {key}, b_part INT, b {key}, v INT, \
             at DATETIME(6) DEFAULT '2001-01-01' ON UPDATE CURRENT_TIMESTAMP(6), UNIQUE KEY (part, \
             {id}), KEY (a), CONSTRAINT k{label} CHECK (v > 0), {}, CONSTRAINT b{label} \
             FOREIGN KEY (b_part, b) REFERENCES {parent} (part, {parent_id}) {})",
            self.key_a(rng, table, a),
            rules(rng)
        )
    }

    /// With two schemas all names say theirs: a parent without one is looked for beside its child.
    pub(super) fn table_name(&mut self, rng: &mut StdRng, name: &str) -> String {
        let schema = pick(rng, self.schemas);
        self.table_names.push(TableName::new(schema, name));
        if self.schemas.len() == 1 { name.to_owned() } else { format!("{schema}.{name}") }
    }

    pub(super) fn key_a(&self, rng: &mut StdRng, table: usize, parent: usize) -> String {
        let (parent, id) = &self.names[parent];
        format!(
            "CONSTRAINT a{} FOREIGN KEY (a) REFERENCES {parent} ({id}) {}",
            self.labels[table],
            rules(rng)
        )
    }

    pub(super) fn insert(&self, rng: &mut StdRng, table: usize) -> String {
        let row = |_| {
            let [a, b] = [0.7, 0.4]
                .map(|p| if rng.random_bool(p) { self.value(rng) } else { "NULL".to_owned() });
            format!("({}, 1, {a}, 1, {b})", self.value(rng))
        };

        let (name, id) = &self.names[table];
        let rows = (0..8).map(row).collect::<Vec<_>>().join(", ");
        format!("INSERT IGNORE INTO {name} ({id}, part, a, b_part, b) VALUES {rows}")
    }

    fn value(&self, rng: &mut StdRng) -> String {
        self.key_type.1.join(&rng.random_range(1..=N_KEYS).to_string())
    }
}

fn rules(rng: &mut StdRng) -> String {
    format!("ON DELETE {} ON UPDATE {}", pick(rng, RULES), pick(rng, RULES))
}
