//! Tables that share one target, in one source or in two, and the statements on them that need no
//! `shard-mode`.
//!
//! The rows of a shard that is emptied or dropped stay in the target. So they are deleted first,
//! and the comparison shows whether those of the other shards have survived.

use rand::{RngExt as _, rngs::StdRng};

#[derive(Debug, Clone)]
struct Shard {
    schema: &'static str,
    /// In its name.
    number: u32,
    /// In its keys.
    id: u32,
}

impl Shard {
    fn name(&self) -> String {
        format!("{}.orders_{}", self.schema, self.number)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Shards {
    all: Vec<Shard>,
    n_numbers: u32,
}

impl Shards {
    /// One shard in each schema, and the statements that make them.
    pub(crate) fn new(rng: &mut StdRng, schemas: &[&'static str]) -> (Self, Vec<String>) {
        let mut shards = Self::default();
        let mut statements = Vec::new();
        for schema in schemas {
            let shard = shards.add(schema);
            statements.push(format!("CREATE DATABASE {schema}"));
            statements.push(format!(
                "CREATE TABLE {} (shard INT, id INT, v INT, PRIMARY KEY (shard, id))",
                shard.name()
            ));
            statements.push(insert(rng, &shard));
        }

        (shards, statements)
    }

    pub(crate) fn statements(&mut self, rng: &mut StdRng) -> Vec<String> {
        let at = rng.random_range(0..self.all.len().max(1));
        let Some(shard) = self.all.get(at).cloned() else { return Vec::new() };
        let name = shard.name();
        let is_last = self.all.iter().filter(|it| it.schema == shard.schema).count() == 1;
        match rng.random_range(0..8) {
            0 | 1 => {
                let new = self.add(shard.schema);
                vec![format!("CREATE TABLE {} LIKE {name}", new.name()), insert(rng, &new)]
            }
            2 => {
                self.n_numbers += 1;
                self.all[at].number = self.n_numbers;
                vec![format!("RENAME TABLE {name} TO {}", self.all[at].name())]
            }
            // One step, so that a smaller history cannot lack the DELETE.
            3 | 4 => vec![format!("DELETE FROM {name}; TRUNCATE {name}"), insert(rng, &shard)],
            5 if !is_last => {
                self.all.remove(at);
                vec![format!("DELETE FROM {name}; DROP TABLE {name}")]
            }
            _ => vec![insert(rng, &shard), format!("UPDATE {name} SET v = v + 1 WHERE id % 2")],
        }
    }

    fn add(&mut self, schema: &'static str) -> Shard {
        self.n_numbers += 1;
        let shard = Shard { schema, number: self.n_numbers, id: self.n_numbers };
        self.all.push(shard.clone());
        shard
    }
}

fn insert(rng: &mut StdRng, shard: &Shard) -> String {
    let rows = [0; 3].map(|_| format!("({}, {}, 0)", shard.id, rng.random_range(0..9)));
    format!("REPLACE INTO {} VALUES {}", shard.name(), rows.join(", "))
}
