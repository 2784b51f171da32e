//! Three shards make the same long, random history of DDLs, each at its own speed. No operator helps.

use dm_ddl::table::Table;
use fastrand::Rng;

use super::world::{Phase, World, deliver, source, statements, table, target};
use crate::Mode;
use crate::alter::follow;

const SHARDS: [&str; 3] = ["a1", "a2", "b1"];

fn pick<'a>(rng: &mut Rng, all: &[&'a str]) -> &'a str {
    all[rng.usize(..all.len())]
}

fn clause(rng: &mut Rng, column: &str, new: &str, table: &Table) -> String {
    let data_type = pick(rng, &["INT", "BIGINT", "INT", "BIGINT", "VARCHAR(9)"]);
    let definition = format!("{data_type} {}", pick(rng, &["", "NOT NULL", "DEFAULT 1", "NOT NULL DEFAULT 2"]));
    match rng.usize(..10) {
        0 | 1 => format!("ADD {new} {definition}"),
        2 if table.columns.len() > 4 => format!("DROP {column}"),
        3 => format!("CHANGE {column} {new} {definition}"),
        4 => format!("ALTER {column} {}", pick(rng, &["DROP DEFAULT", "SET DEFAULT 3"])),
        5 => format!("ADD {} k{new} ({column}{})", pick(rng, &["KEY", "UNIQUE"]), pick(rng, &["", ", id"])),
        6 if table.indexes.len() > 1 => format!("DROP INDEX {}", table.indexes[1].name),
        _ => format!("MODIFY {column} {definition}"),
    }
}

fn history(rng: &mut Rng, table: &mut Table) -> Vec<String> {
    let step = |n: usize| {
        let (first, n_clauses) = (rng.usize(..100), rng.usize(1..=2));
        let column = |at: usize| &table.columns[1 + (first + at) % (table.columns.len() - 1)].name;
        let clauses = Vec::from_iter((0..n_clauses).map(|at| clause(rng, column(at), &format!("c{n}_{at}"), table)));
        *table = follow(&target(), table, &statements(&clauses.join(", ")), 0)?;
        Some(clauses.join(", "))
    };
    (0..10).filter_map(step).collect()
}

#[test]
#[allow(clippy::disallowed_methods, reason = "the environment chooses the bounds")]
fn every_history_ends_with_equal_tables_and_no_lock() {
    let n_seeds = if std::env::var("DM_SHARD_BOUNDS").is_ok_and(|it| it == "large") { 200 } else { 15 };
    let failed: Vec<u64> = (0..n_seeds).filter(|&seed| std::panic::catch_unwind(|| play(seed)).is_err()).collect();
    assert!(failed.is_empty(), "seeds {failed:?}");
}

fn play(seed: u64) {
    let (mut rng, mut last) = (Rng::with_seed(seed), table("(id INT PRIMARY KEY, x INT, y INT, z INT)"));
    let mut world = World::new(last.clone());
    let history = history(&mut rng, &mut last);
    for name in SHARDS {
        world.add(name, world.target.clone(), Phase::Active);
        world.shard(name).todo.extend(history.clone());
    }
    let mut locks = world.leader(if seed.is_multiple_of(5) { Mode::Pessimistic } else { Mode::Optimistic });
    for _ in 0..400 {
        let name = pick(&mut rng, &SHARDS);
        for _ in 0..rng.usize(..12) {
            let before = world.clone();
            world.advance(name);
            deliver(&mut locks, &source(name), world.report(&source(name)));
            let answer = locks.answer(&source(name));
            answer.verdicts.iter().for_each(|(name, verdict)| world.obey(&name.table, verdict));
            answer.executions.iter().for_each(|execution| world.begin(&source(name), execution));
            world.finish(&source(name));
            if world == before {
                break;
            }
        }
        if world.shards.values().all(|it| it.todo.is_empty()) && locks.list().is_empty() {
            return assert_eq!(world.target.clauses_to(&last), Ok(Vec::new()), "{history:?} ran as {:?}", world.log);
        }
    }
    panic!("{history:?} does not end: {:?}", locks.list());
}
