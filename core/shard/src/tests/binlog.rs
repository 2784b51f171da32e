//! Which DDLs a `binlog` command without a position is for.

use dm_model::{BinlogPosition, SourceId, TableName};

use super::world::{Phase, World, deliver, source, table, target};
use crate::{Locks, MemberState, Mode, ShardReport};

fn second_target() -> TableName {
    TableName::new("d", "u")
}

/// A world in which the first `n_waiting` shards wait at a switch, at offset 1 of their binlogs.
fn at_switch(names: [&str; 2], n_waiting: usize) -> World {
    let table_def = table("(x INT, y INT)");
    let mut world = World::new(table_def.clone());
    for name in names {
        world.add(name, table_def.clone(), Phase::Active);
    }

    for name in names.into_iter().take(n_waiting) {
        world.shard(name).todo.push_back("RENAME COLUMN x TO z".to_owned());
        world.advance(name);
    }

    world
}

/// Turns a report into one about the second merged table, whose DDLs are at `offset`.
fn for_second_target(mut report: ShardReport, offset: u64) -> ShardReport {
    for member in &mut report.members {
        member.target = second_target();
        if let MemberState::Waiting(ddl) = &mut member.state {
            ddl.statements = vec![format!("ALTER TABLE {} RENAME COLUMN x TO z", second_target())];
            ddl.positions = vec![BinlogPosition::new("binlog.000001", offset)];
        }
    }
    report
}

/// Sources `a` and `b` wait for an operator in the first lock. Source `a` also waits in the second
/// one, at `offset`.
fn two_locks(offset: u64) -> Locks {
    let first = at_switch(["a1", "b1"], 2);
    let second = at_switch(["a2", "b2"], 1);
    let mut locks = first.leader(Mode::StrictOptimistic);
    for id in first.stored.keys() {
        let mut report = first.report(id);
        // Both tables have the same definitions.
        report.members.extend(for_second_target(second.report(id), offset).members);
        deliver(&mut locks, id, report);
    }

    assert_eq!(locks.list().len(), 2);
    locks
}

fn chosen(locks: &Locks, id: &SourceId) -> Option<TableName> {
    locks.unlock_for_binlog_command(id, None, &[]).map(|(merged, _)| merged)
}

#[test]
fn a_command_is_for_the_oldest_ddl_of_each_source() {
    assert_eq!(chosen(&two_locks(9), &source("a")), Some(target()));
    assert_eq!(chosen(&two_locks(0), &source("a")), Some(second_target()));
    assert_eq!(chosen(&two_locks(0), &source("b")), Some(target()));
}

#[test]
fn a_command_splits_a_lock_only_if_several_sources_choose_it() {
    let a = source("a");
    let b = source("b");
    assert_eq!(two_locks(9).lock_split_by_binlog_command(&[&a, &b], None), Some(target()));
    assert_eq!(two_locks(9).lock_split_by_binlog_command(&[&a], None), None);
    assert_eq!(two_locks(0).lock_split_by_binlog_command(&[&a, &b], None), None);
}
