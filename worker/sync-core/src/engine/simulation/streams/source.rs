//! A random history of five tables. Every change gives a row its next version; a DDL counts as a change of all its rows.

use dm_binlog::EventType;
use dm_model::{Flavor, GtidSet, Location, TableName};

use super::Dice;
use crate::engine::testbed::{Binlog, Shape};

pub(super) const SHAPE: Shape = Shape::MySqlGtid;
/// Two shards of `s.m`, two tables that swap their names, and one in a schema that is dropped.
pub(super) const TABLES: [(&str, &str); 5] = [("s", "m0"), ("s", "m1"), ("s", "a"), ("s", "b"), ("d", "c")];
/// Table `t` has the ids `2t` and `2t + 1`.
pub(super) const N_ROWS: usize = 2 * TABLES.len();
pub(super) const MAX_COLUMNS: usize = 6;

pub(super) fn name(table: usize) -> TableName {
    TableName::new(TABLES[table].0, TABLES[table].1)
}

pub(super) fn add_column(table: &TableName, n_columns_before: usize, number: i32) -> String {
    format!("ALTER TABLE {table} ADD COLUMN c{n_columns_before} INT /* {number} */")
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Change {
    pub(super) id: usize,
    pub(super) version: i32,
    n_columns: usize,
}

#[derive(Debug, Clone, PartialEq)]
enum Kind {
    Rows,
    Prepare,
    Statement(String),
}

#[derive(Debug, Clone)]
struct Transaction {
    gtid: u64,
    kind: Kind,
    changes: Vec<Change>,
    /// Those that it changes or reads.
    tables: Vec<usize>,
}

#[derive(Debug, Default)]
pub(super) struct Source {
    log: Vec<Transaction>,
    n_added_columns: [usize; TABLES.len()],
    pub(super) versions: [i32; N_ROWS],
    pub(super) has_failed_over: bool,
}

impl Source {
    pub(super) fn random(dice: &mut Dice) -> Self {
        let mut source = Self::default();
        for number in 0..24 {
            let table = dice.roll(TABLES.len());
            match dice.roll(16) {
                0..=3 if 2 + source.n_added_columns[table] < MAX_COLUMNS => {
                    // The statement of a shard is found again by its number of columns.
                    let number = if table < 2 { 0 } else { number };
                    source.ddl(add_column(&name(table), 2 + source.n_added_columns[table], number), &[table], &[]);
                    source.n_added_columns[table] += 1;
                }
                4 => {
                    source.ddl(format!("RENAME TABLE a TO x{number}, b TO a, x{number} TO b"), &[2, 3], &[]);
                    source.n_added_columns.swap(2, 3);
                }
                5 => {
                    let like = 2 + dice.roll(2);
                    source.ddl(format!("DROP DATABASE d /* {number} */"), &[4], &[]);
                    source.ddl(format!("CREATE DATABASE d /* {number} */"), &[4], &[]);
                    source.ddl(format!("CREATE TABLE d.c LIKE {} /* {number} */", name(like)), &[4], &[like]);
                    source.n_added_columns[4] = source.n_added_columns[like];
                }
                6 | 7 => {
                    let xid = source.log.len() + 1;
                    source.push(Kind::Prepare, &[2 * table], &[]);
                    source.push(Kind::Rows, &[2 * table + 1], &[]);
                    source.push(Kind::Statement(format!("XA COMMIT X'{xid:02x}',X'',1")), &[], &[table]);
                }
                _ => {
                    let ids: Vec<usize> = (0..=dice.roll(4)).map(|_| dice.roll(N_ROWS)).collect();
                    source.push(Kind::Rows, &ids, &[]);
                }
            }
        }
        source
    }

    fn ddl(&mut self, sql: String, changed: &[usize], read: &[usize]) {
        let ids: Vec<usize> = changed.iter().flat_map(|table| [2 * table, 2 * table + 1]).collect();
        self.push(Kind::Statement(sql), &ids, read);
    }

    fn push(&mut self, kind: Kind, ids: &[usize], read: &[usize]) {
        let change = |&id: &usize| {
            self.versions[id] += 1;
            Change { id, version: self.versions[id], n_columns: 2 + self.n_added_columns[id / 2] }
        };
        let changes = ids.iter().map(change).collect();
        let tables = ids.iter().map(|id| id / 2).chain(read.iter().copied()).collect();
        self.log.push(Transaction { gtid: self.log.len() as u64 + 1, kind, changes, tables });
    }

    /// A replica takes over, which has logged independent transactions in another order.
    pub(super) fn fail_over(&mut self, dice: &mut Dice) {
        self.has_failed_over = true;
        for _ in 0..self.log.len() {
            let at = dice.roll(self.log.len() - 1);
            if self.log[at].tables.iter().all(|table| !self.log[at + 1].tables.contains(table)) {
                self.log.swap(at, at + 1);
            }
        }
    }

    pub(super) fn describe(&self) -> String {
        self.log.iter().map(|it| format!("g{} {:?} {:?}; ", it.gtid, it.kind, it.tables)).collect()
    }

    pub(super) fn server(&self) -> String {
        if self.has_failed_over { "replica" } else { "primary" }.to_owned()
    }

    pub(super) fn changes_of(&self, sql: &str) -> Vec<Change> {
        let kind = Kind::Statement(sql.to_owned());
        self.log.iter().find(|it| it.kind == kind).expect("a statement of the history").changes.clone()
    }

    /// The events of all transactions that the location's GTID set lacks.
    pub(super) fn events(&self, from: &Location) -> Vec<Vec<u8>> {
        let mut binlog = Binlog::new(SHAPE);
        binlog.end = from.position.offset;
        for transaction in &self.log {
            let gtid = format!("11111111-1111-1111-1111-111111111111:{}", transaction.gtid);
            if !from.gtid.as_ref().unwrap().contains_set(&GtidSet::parse(Flavor::MySql, &gtid).unwrap()) {
                transaction.write(&mut binlog);
            }
        }
        binlog.stream(&from.position)
    }
}

impl Transaction {
    fn write(&self, binlog: &mut Binlog) {
        binlog.n_transactions = self.gtid - 1;
        match &self.kind {
            Kind::Statement(sql) => binlog.statement("s", sql),
            Kind::Rows => {
                binlog.begin();
                self.write_rows(binlog);
                binlog.commit();
            }
            Kind::Prepare => {
                binlog.statement("s", &format!("XA START X'{:02x}',X'',1", self.gtid));
                self.write_rows(binlog);
                binlog.event(EventType::XA_PREPARE, &[0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, self.gtid as u8]);
            }
        }
    }

    fn write_rows(&self, binlog: &mut Binlog) {
        let row = |change: &Change, version| {
            [vec![Some(change.id as i32), Some(version)], vec![None; change.n_columns - 2]].concat()
        };
        for changes in self.changes.chunk_by(|a, b| a.id / 2 == b.id / 2) {
            let rows: Vec<_> = changes.iter().map(|it| (row(it, it.version - 1), row(it, it.version))).collect();
            binlog.table_map(1, &name(changes[0].id / 2), changes[0].n_columns);
            binlog.update(1, &rows);
        }
    }
}
