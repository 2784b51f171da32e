//! The tables of a random copy, and random statements for them. The same seed and calls give the
//! same statements.
//!
//! The source must accept every DDL. It may refuse a write because of a duplicate key or a foreign
//! key.

use std::ops::Range;

use dm_tests::Version;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use super::shape::{Role, Shape};

/// The rows of the session's table `numbers`, and so the most that one statement inserts.
const N_NUMBERS: u32 = 1000;
/// Rows that are appended have numbers from here on, above all others.
const FIRST_APPENDED: u32 = 100_000_000;
const PARTITIONS: &str = " PARTITION BY RANGE (id) (PARTITION p0 VALUES LESS THAN (200), PARTITION \
                          p1 VALUES LESS THAN (400), PARTITION rest VALUES LESS THAN MAXVALUE)";

/// Something that a deploy or a nightly job does to a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Event {
    AddColumn,
    /// `MODIFY id BIGINT UNSIGNED`.
    Unsigned,
    Rename,
    /// Two tables swap their names.
    Swap,
    /// A filled copy takes the table's name, as in an online schema change.
    Replace,
    /// DROP TABLE and CREATE TABLE.
    Recreate,
    Truncate,
    TruncatePartition,
    Exchange,
    /// Keys of a parent change. This is the only event that is no DDL.
    Cascade,
}

impl Event {
    pub(super) const ALL: [Self; 10] = [
        Self::AddColumn,
        Self::Unsigned,
        Self::Rename,
        Self::Swap,
        Self::Replace,
        Self::Recreate,
        Self::Truncate,
        Self::TruncatePartition,
        Self::Exchange,
        Self::Cascade,
    ];
}

/// An event with its statements.
#[derive(Debug)]
pub(super) struct Change {
    pub(super) event: Event,
    /// The table's name before the statements.
    pub(super) table: String,
    pub(super) statements: Vec<String>,
}

#[derive(Debug)]
struct Table {
    name: String,
    shape: &'static Shape,
    /// At the start.
    n_rows: u32,
}

#[derive(Debug)]
pub(super) struct Schema {
    random: StdRng,
    target: Version,
    /// The last one grows at its tail.
    tables: Vec<Table>,
    n_names: u32,
    next_appended: u32,
}

impl Schema {
    /// Returns the statements that create and fill the tables, too. All statements must run in one
    /// session.
    pub(super) fn new(
        seed: u64,
        target: Version,
        shapes: &[&'static Shape],
        n_rows: Range<u32>,
    ) -> (Self, Vec<String>) {
        let random = StdRng::seed_from_u64(seed);
        let mut schema =
            Self { random, target, tables: Vec::new(), n_names: 0, next_appended: FIRST_APPENDED };
        let numbers = (0..N_NUMBERS).map(|n| format!("({n})")).collect::<Vec<_>>().join(",");
        let mut statements = vec![
            "USE app".to_owned(),
            "SET sql_mode = 'ALLOW_INVALID_DATES'".to_owned(),
            "CREATE TEMPORARY TABLE numbers (n INT PRIMARY KEY)".to_owned(),
            format!("INSERT INTO numbers VALUES {numbers}"),
        ];

        for (at, &shape) in shapes.iter().enumerate() {
            let table = Table {
                name: schema.new_name(),
                shape,
                n_rows: schema.random.random_range(n_rows.clone()),
            };

            schema.tables.push(table);
            statements.extend(schema.create(at));
            statements.push(format!("ANALYZE TABLE {}", schema.tables[at].name));
        }

        (schema, statements)
    }

    /// The current name of the table that grows.
    pub(super) fn growing_table(&self) -> &str {
        &self.tables[self.tables.len() - 1].name
    }

    /// Adds rows after the last key of the table that grows.
    pub(super) fn append(&mut self, n_rows: u32) -> String {
        let numbers = self.next_appended..self.next_appended + n_rows;
        self.next_appended = numbers.end;
        self.insert(self.tables.len() - 1, numbers).join("; ")
    }

    /// Statements that change a few rows, separated by `; `.
    pub(super) fn write(&mut self) -> String {
        let at = self.random.random_range(0..self.tables.len());
        let Table { ref name, shape, n_rows } = self.tables[at];
        let name = name.clone();
        let [one, other] = [(); 2].map(|()| self.random.random_range(0..n_rows + n_rows / 3));
        let update = format!("UPDATE {name} SET v = v + 1 WHERE u BETWEEN {one} AND {one} + 9");
        let delete = format!("DELETE FROM {name} WHERE u = {one}");

        match self.random.random_range(0..8) {
            0 => update,
            1 => format!(
                "XA START 'x'; {update}; XA END 'x'; XA PREPARE 'x'; DO SLEEP(0.01); XA COMMIT 'x'"
            ),
            2 => self.insert(at, one..one + 3).join("; "),
            3 => format!("{delete}; {}", self.insert(at, one..one + 1).join("; ")),
            // A unique value moves to another row.
            4 => format!("{delete}; UPDATE {name} SET u = {one} WHERE u = {other}"),
            5 => self.append(3),
            _ => {
                let (column, value) = shape.values[self.random.random_range(0..shape.values.len())];
                format!(
                    "UPDATE {name} SET {column} = {} WHERE u = {one}",
                    value.replace('#', &other.to_string())
                )
            }
        }
    }

    /// Draws one of `events`, and a table for it. Returns `None` if none of them fits any table.
    pub(super) fn change(&mut self, events: &[Event]) -> Option<Change> {
        let tables_for =
            |event| (0..self.tables.len()).filter(|at| self.fits(event, *at)).collect::<Vec<_>>();
        let mut choices: Vec<_> = events.iter().map(|event| (*event, tables_for(*event))).collect();
        choices.retain(|(_, tables)| !tables.is_empty());

        let (event, tables) = choices.choose(&mut self.random)?;
        let at = *tables.choose(&mut self.random)?;
        let table = self.tables[at].name.clone();
        Some(Change { event: *event, table, statements: self.statements(*event, at) })
    }

    fn fits(&self, event: Event, at: usize) -> bool {
        let shape = self.tables[at].shape;
        match event {
            Event::AddColumn | Event::Rename => true,
            // TiDB does not change the type of a partitioned table's column ("MODIFY COLUMN" in its
            // manual).
            Event::Unsigned if self.target == Version::TIDB && self.with_partner(at).len() > 1 => {
                false
            }
            Event::Unsigned => {
                !self.has_foreign_key(at) && shape.values.iter().any(|(column, _)| *column == "id")
            }
            Event::Swap => !self.has_foreign_key(at) && !self.swappable_with(at).is_empty(),
            Event::Replace => !self.has_foreign_key(at),
            Event::Recreate | Event::Truncate => !self.is_parent(at),
            Event::TruncatePartition | Event::Exchange => shape.role == Role::Partitioned,
            Event::Cascade => self.is_parent(at),
        }
    }

    fn statements(&mut self, event: Event, at: usize) -> Vec<String> {
        let name = self.tables[at].name.clone();
        let new = self.new_name();
        let number = self.random.random_range(0..self.tables[at].n_rows);

        match event {
            // A server may refuse to exchange a partition after an instant ADD COLUMN.
            Event::AddColumn if self.with_partner(at).len() > 1 => {
                self.alter(at, &format!("ADD {new} INT DEFAULT {number}, ALGORITHM = COPY"))
            }
            Event::AddColumn => {
                let place = if self.random.random_bool(0.5) { " FIRST" } else { "" };
                self.alter(at, &format!("ADD {new} INT DEFAULT {number}{place}"))
            }
            Event::Unsigned => self.alter(at, "MODIFY id BIGINT UNSIGNED"),
            Event::Rename => {
                self.tables[at].name.clone_from(&new);
                vec![format!("RENAME TABLE {name} TO {new}")]
            }
            Event::Swap => {
                let others = self.swappable_with(at);
                let other_at = others[self.random.random_range(0..others.len())];
                let other = std::mem::replace(&mut self.tables[other_at].name, name.clone());
                self.tables[at].name.clone_from(&other);
                vec![format!("RENAME TABLE {name} TO {new}, {other} TO {name}, {new} TO {other}")]
            }
            Event::Replace => vec![
                format!("CREATE TABLE {new} LIKE {name}"),
                format!("INSERT INTO {new} SELECT * FROM {name} WHERE u % 7 > 0"),
                format!("RENAME TABLE {name} TO {new}_old, {new} TO {name}"),
                format!("DROP TABLE {new}_old"),
            ],
            Event::Recreate => {
                let mut statements = Vec::new();
                for at in self.with_partner(at) {
                    statements.push(format!("DROP TABLE {}", self.tables[at].name));
                    statements.extend(self.create(at));
                }
                statements
            }
            Event::Truncate => {
                [vec![format!("TRUNCATE {name}")], self.insert(at, 0..number)].concat()
            }
            Event::TruncatePartition => {
                vec![format!("ALTER TABLE {name} TRUNCATE PARTITION p{}", number % 2)]
            }
            Event::Exchange => {
                let spare = &self.tables[at + 1].name;
                let truncate = self.random.random_bool(0.3).then(|| format!("TRUNCATE {spare}"));
                let exchange =
                    format!("ALTER TABLE {name} EXCHANGE PARTITION p0 WITH TABLE {spare}");
                truncate.into_iter().chain([exchange]).collect()
            }
            Event::Cascade => {
                let distance = self.n_names * self.tables[at].n_rows * 2;
                vec![format!(
                    "UPDATE IGNORE {name} SET id = id + {distance} WHERE u % 50 = {number} % 50"
                )]
            }
        }
    }

    fn is_parent(&self, at: usize) -> bool {
        self.tables.get(at + 1).is_some_and(|next| next.shape.role == Role::Child)
    }

    fn has_foreign_key(&self, at: usize) -> bool {
        self.is_parent(at) || matches!(self.tables[at].shape.role, Role::Child | Role::Tree)
    }

    fn swappable_with(&self, at: usize) -> Vec<usize> {
        (0..self.tables.len())
            .filter(|other| *other != at && !self.has_foreign_key(*other))
            .collect()
    }

    /// A partitioned table and its spare table must keep the same columns.
    fn with_partner(&self, at: usize) -> Range<usize> {
        match self.tables[at].shape.role {
            Role::Partitioned => at..at + 2,
            Role::Spare => at - 1..at + 1,
            Role::Plain | Role::Child | Role::Tree => at..at + 1,
        }
    }

    fn alter(&self, at: usize, clause: &str) -> Vec<String> {
        let tables = &self.tables[self.with_partner(at)];
        tables.iter().map(|table| format!("ALTER TABLE {} {clause}", table.name)).collect()
    }

    /// The first letter is random, so that the order of the names says nothing about the tables.
    fn new_name(&mut self) -> String {
        self.n_names += 1;
        format!("{}_{}", self.random.random_range('a'..='z'), self.n_names)
    }

    fn create(&mut self, at: usize) -> Vec<String> {
        let Table { ref name, shape, n_rows } = self.tables[at];
        let refer_to = |parent: &str| {
            format!(
                ", FOREIGN KEY (p) REFERENCES {parent} (id) ON DELETE CASCADE ON UPDATE CASCADE"
            )
        };

        let (foreign_key, partitions) = match shape.role {
            Role::Child => (refer_to(&self.tables[at - 1].name), ""),
            Role::Tree => (refer_to(name), ""),
            Role::Partitioned => (String::new(), PARTITIONS),
            Role::Plain | Role::Spare => (String::new(), ""),
        };

        let definition = shape.definition;
        let create = format!(
            "CREATE TABLE {name} (u INT, v INT, {definition}, KEY v (v){foreign_key}){partitions}"
        );

        [vec![create], self.insert(at, 0..n_rows)].concat()
    }

    /// Inserts the rows with these numbers. `v` is random, so that tables of one shape have
    /// different rows.
    fn insert(&mut self, at: usize, numbers: Range<u32>) -> Vec<String> {
        let v = self.random.random_range(0..1_000_000_u32);
        let Table { name, shape, .. } = &self.tables[at];
        let columns = shape.values.iter().map(|(column, _)| *column).collect::<Vec<_>>().join(", ");
        let values = shape
            .values
            .iter()
            .map(|(_, value)| value.replace('#', "i"))
            .collect::<Vec<_>>()
            .join(", ");
        let end = numbers.end;
        let insert_from = |first: u32| {
            format!(
                "INSERT IGNORE INTO {name} (u, v, {columns}) SELECT i, {v}, {values} \
                 FROM (SELECT {first} + n AS i FROM numbers WHERE n < {}) x ORDER BY i",
                end - first
            )
        };

        numbers.step_by(N_NUMBERS as usize).map(insert_from).collect()
    }
}
