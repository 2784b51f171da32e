//! Random tables that reference each other, and random statements on them.

use rand::{RngExt, rngs::StdRng};

pub(super) const N_TABLES: usize = 5;
const STRING: &str = "VARCHAR(20)";

/// The tables `t0`, `t1` and so on. Each references earlier ones or itself.
pub(super) struct Graph {
    tables: Vec<Table>,
    n_statements: usize,
    /// New keys are chosen from so many values. With few, they are often reused.
    n_keys: usize,
}

/// Has the key `id`, the nullable unique key `u`, and the number of its last statement in `v`.
struct Table {
    columns: Vec<(String, &'static str)>,
    /// `id`, maybe after the first foreign key. Empty for a table without keys.
    primary: Vec<String>,
    references: Vec<Reference>,
}

struct Reference {
    parent: usize,
    columns: Vec<String>,
    referenced: Vec<String>,
    actions: [&'static str; 2],
}

impl Graph {
    pub(super) fn new(rng: &mut StdRng) -> Self {
        let n_keys = pick(rng, &[40, 300, 9_000_000]);
        let mut graph = Self { tables: Vec::new(), n_statements: 0, n_keys };

        for at in 0..N_TABLES {
            let kind = pick(rng, &["INT", "INT", STRING, "VARBINARY(20)"]);
            let columns = [("id", kind), ("u", "INT"), ("v", "INT")];
            let has_keys = at + 1 < N_TABLES || rng.random_bool(0.7);
            graph.tables.push(Table {
                columns: columns.map(|(name, kind)| (name.to_owned(), kind)).to_vec(),
                primary: has_keys.then(|| "id".to_owned()).into_iter().collect::<Vec<_>>(),
                references: Vec::new(),
            });

            if at > 0 {
                graph.add_reference(at, at - pick(rng, &[1, 1, at]), rng);
            }
            if has_keys && rng.random_bool(0.4) {
                graph.add_reference(at, rng.random_range(0..=at), rng);
            }
        }

        graph
    }

    fn add_reference(&mut self, child: usize, parent: usize, rng: &mut StdRng) {
        let Table { columns: kinds, primary, .. } = &self.tables[parent];
        let referenced = if rng.random_bool(0.2) { vec!["u".to_owned()] } else { primary.clone() };
        let kinds = kinds.clone();

        let table = &mut self.tables[child];
        let own = |name: &String| format!("f{}{name}", table.references.len());
        let columns: Vec<_> = referenced.iter().map(own).collect();
        let kinds = kinds.iter().filter(|(name, _)| referenced.contains(name));
        table.columns.extend(kinds.map(|(name, kind)| (own(name), *kind)));

        let mut actions = vec!["CASCADE", "CASCADE", "CASCADE", "CASCADE", "RESTRICT"];
        let may_identify = table.references.is_empty() && !table.primary.is_empty();
        if may_identify && parent < child && referenced != ["u"] && rng.random_bool(0.4) {
            table.primary.splice(..0, columns.clone());
        } else {
            actions.extend(["SET NULL"; 2]);
        }

        let actions = [pick(rng, &actions), pick(rng, &actions)];
        table.references.push(Reference { parent, columns, referenced, actions });
    }

    pub(super) fn columns(&self, at: usize) -> String {
        self.tables[at].columns.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(", ")
    }

    /// The CREATE TABLE of the source, or that of a target with this shard column.
    pub(super) fn create(&self, at: usize, shard: Option<&str>) -> String {
        let Table { columns, primary, references } = &self.tables[at];
        let mut parts: Vec<_> =
            columns.iter().map(|(name, kind)| format!("{name} {kind}")).collect();
        parts.extend(shard.map(|name| format!("{name} CHAR(1)")));

        let tail = shard.map(|name| format!(", {name}")).unwrap_or_default();
        if !primary.is_empty() {
            parts.push(format!("PRIMARY KEY ({}{tail}), UNIQUE (u{tail})", primary.join(", ")));
        }
        for Reference { parent, columns, referenced, actions: [delete, update] } in references {
            parts.push(match shard {
                Some(_) => format!("KEY ({})", columns.join(", ")),
                None => format!(
                    "FOREIGN KEY ({}) REFERENCES t{parent} ({}) \
                     ON DELETE {delete} ON UPDATE {update}",
                    columns.join(", "),
                    referenced.join(", ")
                ),
            });
        }

        format!("CREATE TABLE t{at} ({}) COLLATE utf8mb4_general_ci", parts.join(", "))
    }

    /// A statement that the source may refuse. Its new keys end with `digit`.
    pub(super) fn statement(&mut self, digit: usize, rng: &mut StdRng) -> String {
        self.n_statements += 1;
        let at = rng.random_range(0..N_TABLES);
        let table = &self.tables[at];

        let number = rng.random_range(1..self.n_keys) * 10 + digit;
        let letter = if table.columns[0].1 == "INT" { "" } else { pick(rng, &["k", "K"]) };
        let id = format!("id = '{letter}{number}'");
        let unique =
            format!("u = {}", pick(rng, &[&number.to_string(), &format!("1{number}"), "NULL"]));
        let version = format!("v = {}", self.n_statements);

        let mut parents: Vec<_> = table.references.iter().map(|key| key.assign(rng)).collect();
        let row = any_row(rng);
        let set = match rng.random_range(0..20) {
            0..=11 => {
                parents.extend([id, unique, version]);
                let verb = if rng.random_bool(0.9) { "INSERT" } else { "REPLACE" };
                return format!("{verb} t{at} SET {}", parents.join(", "));
            }
            12 | 13 => return format!("DELETE FROM t{at} {row}"),
            15 if table.primary.len() > 1 => format!("{id}, {}", parents[0]),
            14 | 15 => id,
            16 => unique,
            17 | 18 if !parents.is_empty() => parents.remove(rng.random_range(0..parents.len())),
            _ => version,
        };

        format!("UPDATE t{at} SET {set} {row}")
    }
}

impl Reference {
    fn assign(&self, rng: &mut StdRng) -> String {
        let from = format!("t{} AS p {}", self.parent, any_row(rng));
        let spelling = if rng.random_bool(0.1) { "UPPER" } else { "" };
        let values = self.columns.iter().zip(&self.referenced).map(|(own, name)| {
            format!("{own} = (SELECT {spelling}(x) FROM (SELECT {name} AS x FROM {from}) AS d)")
        });
        values.into_iter().collect::<Vec<_>>().join(", ")
    }
}

/// Prefers recent rows, so that the changes of one batch depend on each other.
fn any_row(rng: &mut StdRng) -> String {
    let spread = pick(rng, &[30, 100_000]);
    format!("ORDER BY v + CRC32(v * {}) % {spread} DESC LIMIT 1", rng.random::<u16>())
}

fn pick<T: Copy>(rng: &mut StdRng, choices: &[T]) -> T {
    choices[rng.random_range(0..choices.len())]
}
