//! The random ALTERs that all shards of a table get, in one order. It does no I/O.
//!
//! In the terms of the lock, ADD and a wider type expand, DROP and a narrower type contract, and
//! RENAME switches. An ADD that another shard has made before is of the kind none. No name is used
//! twice, so no operator is needed.

use fastrand::Rng;

/// Every round has each kind once, in a random order.
const ROUND: [Kind; 4] = [Kind::Add, Kind::Retype, Kind::Rename, Kind::Drop];

#[derive(Debug, Clone, Copy)]
enum Kind {
    Add,
    Retype,
    Rename,
    Drop,
}

/// An integer column beside `id` and `n`.
#[derive(Debug, Clone)]
struct Column {
    name: String,
    is_wide: bool,
    options: &'static str,
}

impl Column {
    fn definition(&self) -> String {
        format!("{} {} {}", self.name, if self.is_wide { "BIGINT" } else { "INT" }, self.options)
    }
}

#[derive(Debug)]
pub struct Alters {
    random: Rng,
    clauses: Vec<String>,
    /// At the beginning, and after each clause.
    columns: Vec<Vec<Column>>,
}

impl Alters {
    /// After this many, there has been one of each kind.
    pub const N_KINDS: usize = ROUND.len();

    pub fn new(random: Rng) -> Self {
        let first = ["a", "b"].map(|name| Column {
            name: name.to_owned(),
            is_wide: false,
            options: "NULL",
        });
        Self { random, clauses: Vec::new(), columns: vec![first.to_vec()] }
    }

    /// The next clause for a shard that has got `n_done`.
    pub fn clause(&mut self, n_done: usize) -> &str {
        while self.clauses.len() <= n_done {
            let mut round = ROUND;
            self.random.shuffle(&mut round);
            round.into_iter().for_each(|kind| self.push(kind));
        }
        &self.clauses[n_done]
    }

    /// The columns of such a shard.
    pub fn columns(&self, n_done: usize) -> impl Iterator<Item = &str> {
        self.columns[n_done].iter().map(|column| column.name.as_str())
    }

    fn push(&mut self, kind: Kind) {
        let mut columns = self.columns[self.clauses.len()].clone();

        // A round begins with two columns and drops one, so there always is a first.
        self.random.shuffle(&mut columns);
        let name = format!("c{}", self.clauses.len());
        self.clauses.push(match kind {
            Kind::Add => {
                let options = self
                    .random
                    .choice(["NULL", "NOT NULL DEFAULT 7", "NOT NULL"])
                    .unwrap_or_default();
                let position =
                    self.random.choice(["", " AFTER id", " AFTER n"]).unwrap_or_default();
                columns.insert(0, Column { name, is_wide: self.random.bool(), options });

                format!("ADD COLUMN {}{position}", columns[0].definition())
            }
            Kind::Retype => {
                columns[0].is_wide ^= true;
                format!("MODIFY COLUMN {}", columns[0].definition())
            }
            Kind::Rename => {
                format!(
                    "RENAME COLUMN {} TO {name}",
                    std::mem::replace(&mut columns[0].name, name.clone())
                )
            }
            Kind::Drop => format!("DROP COLUMN {}", columns.remove(0).name),
        });
        self.columns.push(columns);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_round_has_every_kind() {
        let mut alters = Alters::new(Rng::with_seed(1));
        let mut verbs: Vec<String> = (0..100).map(|n| alters.clause(n)[..3].to_owned()).collect();
        for round in verbs.chunks_mut(Alters::N_KINDS) {
            round.sort();
            assert_eq!(round, ["ADD", "DRO", "MOD", "REN"]);
        }
    }
}
