//! Extreme cases: many shards or one, many groups, long statements and broken reports.

use dm_model::TableName;

use super::world::{Phase, World, deliver, source, table};
use crate::{Locks, Member, Mode, Verdict};

/// All shards wait at the same DDL. Each has a definition of its own.
fn waiting(n_shards: usize, clauses: &str) -> World {
    let mut world = World::new(table("(x INT)"));
    world.checks_rows = false;

    for n in 0..n_shards {
        let name = format!("{}{n}", ["a", "b", "c", "d"][n % 4]);
        world.add(&name, table(&format!("(x INT) COMMENT '{n}'")), Phase::Active);
        world.shard(&name).todo.push_back(clauses.to_owned());
        world.advance(&name);
    }

    world
}

fn informed(world: &World, mode: Mode) -> Locks {
    let mut locks = world.leader(mode);
    world.stored.keys().for_each(|source| deliver(&mut locks, source, world.report(source)));
    locks
}

#[test]
fn one_execution_lets_2000_shards_pass() {
    for (mode, clauses) in
        [(Mode::Optimistic, "RENAME COLUMN x TO z"), (Mode::Pessimistic, "ADD c INT")]
    {
        let mut world = waiting(2000, clauses);
        let owner = source("a");
        let mut locks = informed(&world, mode);
        world.begin(&owner, &locks.answer(&owner).executions[0]);
        world.finish(&owner);
        deliver(&mut locks, &owner, world.report(&owner));

        let verdicts = world.stored.keys().flat_map(|source| locks.answer(source).verdicts);
        assert_eq!(verdicts.filter(|(_, it)| *it == Verdict::Skip { number: 1 }).count(), 2000);
        assert_eq!((world.log.len(), locks.list().len()), (1, 0));
    }
}

#[test]
fn each_of_500_groups_has_its_own_lock() {
    let mut world = waiting(2, "RENAME COLUMN x TO z");
    world.shard("b1").phase = Phase::Active;

    let mut locks = world.leader(Mode::Optimistic);
    for source in world.stored.keys() {
        let mut report = world.report(source);
        let names = (0..500).map(|n| TableName::new("d", format!("t{n}")));
        report.members = names
            .map(|it| Member { table: it.clone(), target: it, ..report.members[0].clone() })
            .collect();

        for member in &mut report.members {
            if let crate::MemberState::Waiting(it) = &mut member.state {
                it.statements = vec![format!("ALTER TABLE {} RENAME COLUMN x TO z", member.target)];
            }
        }

        deliver(&mut locks, source, report);
    }

    assert_eq!(
        locks
            .list()
            .iter()
            .filter(|it| it.missing.len() == 1 && it.missing[0].table == it.target)
            .count(),
        500
    );
}

#[test]
fn a_long_statement_runs_whole_is_kept_once_per_source_and_is_shown_cut() {
    let clauses = format!("ADD CHECK (x <> '{}')", "é".repeat(500_000));
    let locks = informed(&waiting(12, &clauses), Mode::Optimistic);
    assert!(locks.answer(&source("a")).executions[0].statements[0].ends_with(&clauses));
    assert!(rmp_serde::to_vec(&locks).unwrap().len() < 5_100_000);
    assert!(format!("{:?}{:?}", locks.list(), locks.answer(&source("b"))).len() < 5_000);
}

#[test]
fn a_report_without_its_definitions_decides_nothing() {
    let world = waiting(2, "ADD c INT");
    let mut locks = world.leader(Mode::Optimistic);
    let mut broken = world.report(&source("b"));
    broken.table_defs.clear();
    deliver(&mut locks, &source("a"), world.report(&source("a")));
    deliver(&mut locks, &source("b"), broken);
    assert_eq!(locks.list()[0].missing_sources, [source("b")]);
    assert_eq!(locks.answer(&source("a")).executions, []);
}

/// A worker leaves out TRUNCATE and DROP of every target that has a version.
#[test]
fn a_table_with_one_shard_gets_no_version_from_a_silent_source_or_a_new_copy() {
    let mut world = World::new(table("(x INT)"));
    let own = source("a");
    world.add("a1", table("(x INT)"), Phase::Active);
    world.add("b1", table("(x INT)"), Phase::Absent);

    let mut locks = world.leader(Mode::Optimistic);
    for (from, phase) in
        [("a", Phase::Active), ("b", Phase::Active), ("a", Phase::NeedsCopy), ("a", Phase::Joining)]
    {
        world.shard("a1").phase = phase;
        deliver(&mut locks, &source(from), world.report(&source(from)));
        let answer = locks.answer(&own);
        assert!(answer.versions.is_empty() && answer.executions.is_empty(), "{answer:?}");
    }

    assert_eq!(locks.answer(&own).verdicts[0].1, Verdict::Skip { number: 0 });
}
