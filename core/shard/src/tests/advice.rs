//! The statements that a waiting lock proposes for its missing shards.

use dm_model::TableName;

use super::world::{Phase, World, deliver, table};
use crate::Mode;

/// What is proposed for `s.b1` while `a1` waits at an ALTER TABLE with `clauses`.
fn proposed(clauses: &str) -> Option<Vec<String>> {
    let table_def =
        table("(x INT) PARTITION BY RANGE (x) (PARTITION p VALUES LESS THAN (5), PARTITION q VALUES LESS THAN (9))");
    let mut world = World::new(table_def.clone());
    for name in ["a1", "b1"] {
        world.add(name, table_def.clone(), Phase::Active);
    }
    world.shard("a1").todo.push_back(clauses.to_owned());
    world.advance("a1");
    let mut locks = world.leader(Mode::Optimistic);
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
