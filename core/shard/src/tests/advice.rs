//! The statements that a waiting lock proposes for its missing shards.

use dm_model::TableName;

use super::world::{Phase, World, deliver, table};
use crate::{LockView, Locks, Mode};

/// What is proposed for `s.b1` while `a1` waits at an ALTER TABLE with `clauses` in the pessimistic
/// mode.
fn proposed(clauses: &str) -> Option<Vec<String>> {
    let table_def = table(
        "(x INT) PARTITION BY RANGE (x) (PARTITION p VALUES LESS THAN (5), PARTITION q \
         VALUES LESS THAN (9))",
    );
    let mut world = World::new(table_def.clone());
    for name in ["a1", "b1"] {
        world.add(name, table_def.clone(), Phase::Active);
    }

    world.shard("a1").todo.push_back(clauses.to_owned());
    world.advance("a1");

    let mut locks = world.leader(Mode::Pessimistic);
    world.stored.keys().for_each(|source| deliver(&mut locks, source, world.report(source)));
    locks.list()[0].statements_for(&TableName::new("s", "b1"))
}

#[test]
fn a_missing_shard_is_told_the_ddl_unless_it_deletes_rows() {
    let addition = "ADD PARTITION (PARTITION r VALUES LESS THAN (20))";
    assert_eq!(proposed(addition), Some(vec![format!("ALTER TABLE `s`.`b1` {addition}")]));
    assert_eq!(proposed("DROP PARTITION p"), None);
    assert_eq!(proposed("TRUNCATE PARTITION p"), None);
}

/// The lock of the shards `a1`, `a2` and `b1` while the first ones wait at ALTER TABLEs with
/// `clauses`.
fn lock_of_three(clauses: &[&str]) -> LockView {
    locks_of_three(clauses).list().remove(0)
}

fn locks_of_three(clauses: &[&str]) -> Locks {
    let table_def = table("(x INT, y INT)");
    let mut world = World::new(table_def.clone());
    let names = ["a1", "a2", "b1"];
    for name in names {
        world.add(name, table_def.clone(), Phase::Active);
    }

    for (name, clause) in names.into_iter().zip(clauses) {
        world.shard(name).todo.push_back((*clause).to_owned());
        world.advance(name);
    }

    let mut locks = world.leader(Mode::Optimistic);
    world.stored.keys().for_each(|source| deliver(&mut locks, source, world.report(source)));
    locks
}

#[test]
fn a_missing_shard_is_told_the_ddl_of_a_minority_but_not_one_of_two_ddls() {
    let missing = TableName::new("s", "b1");
    let rename = "RENAME COLUMN x TO z";
    assert_eq!(
        lock_of_three(&[rename]).statements_for(&missing),
        Some(vec![format!("ALTER TABLE `s`.`b1` {rename}")])
    );
    assert_eq!(lock_of_three(&[rename, "RENAME COLUMN y TO w"]).statements_for(&missing), None);
}

#[test]
fn only_a_rename_is_taken_back() {
    for (clause, expected) in [
        ("RENAME COLUMN x TO z", Some("RENAME COLUMN `z` TO `x`")),
        ("CHANGE x `a``b` INTEGER", Some("CHANGE COLUMN `a``b` `x` INTEGER")),
        (
            "RENAME COLUMN x TO y, RENAME COLUMN y TO x",
            Some("RENAME COLUMN `y` TO `x`, RENAME COLUMN `x` TO `y`"),
        ),
        ("CHANGE x z INT NOT NULL", Some("CHANGE COLUMN `z` `x` int NULL")),
        ("RENAME COLUMN x TO z, DROP y", None),
        ("RENAME COLUMN x TO z, ADD w INT", None),
        ("ADD PRIMARY KEY (x)", None),
    ] {
        let locks = locks_of_three(&[clause]);
        let reversal = locks.reversal(&locks.list()[0].target);
        let statements =
            reversal.map(|found| found.statements.into_iter().map(|(_, sql)| sql).collect());
        let expected = expected.map(|clauses| vec![format!("ALTER TABLE `s`.`a1` {clauses}")]);
        assert_eq!(statements, expected, "{clause}");
    }
}
