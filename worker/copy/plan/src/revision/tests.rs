use dm_ddl::{SqlMode, table::parse_create};
use dm_fence::{ChunkRow, ChunkState};
use dm_model::{BinlogPosition, Location};

use super::{
    super::{from_bounds, ledger::planned},
    *,
};

const BY_ID: &str = "CREATE TABLE t (id INT PRIMARY KEY, v INT)";
const WIDER: &str = "CREATE TABLE t (id INT PRIMARY KEY, v INT, w INT)";
const BY_TEXT: &str = "CREATE TABLE t (id VARCHAR(9) PRIMARY KEY, v INT)";
const BAG: &str = "CREATE TABLE t (id INT, v INT)";

const UNTOUCHED: PartiallyCopied = PartiallyCopied { own: false, of_shards: false };
const COPIED: PartiallyCopied = PartiallyCopied { own: true, of_shards: false };
const SHARDS_COPIED: PartiallyCopied = PartiallyCopied { own: false, of_shards: true };

fn table(sql: &str) -> Table {
    parse_create(sql, SqlMode::default()).expect("a definition").2
}

/// What becomes of a table that was `then` and is `now`, once its rows were counted where that is asked for.
fn of(then: &str, now: &str, same_table: SameTable, copied: PartiallyCopied, are_own: bool) -> CopyDecision {
    let (then, now) = (table(then), table(now));
    let mut unfinished = Unfinished {
        then: Some(&then),
        now: &now,
        same_table,
        is_invalidated: false,
        target: Some(&then),
        copied,
        own_rows: OwnRows::NotCounted,
        checks_parents: false,
    };
    match evaluate(&unfinished) {
        CopyDecision::Count => {
            unfinished.own_rows = if are_own { OwnRows::Yes } else { OwnRows::No };
            evaluate(&unfinished)
        }
        verdict => verdict,
    }
}

#[test]
fn a_table_that_is_as_it_was_goes_on() {
    for copied in [UNTOUCHED, COPIED, SHARDS_COPIED] {
        assert_eq!(of(BY_ID, BY_ID, SameTable::Certain, copied, false), CopyDecision::GoesOn, "{copied:?}");
    }
}

#[test]
fn a_table_that_changed_begins_again_unless_others_have_rows_there() {
    for (now, same_table) in [(WIDER, SameTable::Certain), (BY_ID, SameTable::No)] {
        assert_eq!(of(BY_ID, now, same_table, COPIED, true), CopyDecision::BeginsAgain);
        assert_eq!(of(BY_ID, now, same_table, COPIED, false), CopyDecision::Refused);
        assert_eq!(of(BY_ID, now, same_table, UNTOUCHED, false), CopyDecision::BeginsAgain, "nothing of it has to go");
    }
}

#[test]
fn a_table_that_may_have_been_emptied_begins_again_where_that_can_be_done() {
    assert_eq!(of(BY_ID, BY_ID, SameTable::Likely, COPIED, true), CopyDecision::BeginsAgain);
    assert_eq!(of(BY_ID, BY_ID, SameTable::Likely, COPIED, false), CopyDecision::GoesOn);
    assert_eq!(of(BY_ID, BY_ID, SameTable::Likely, UNTOUCHED, true), CopyDecision::GoesOn);
}

#[test]
fn older_changes_of_shards_are_not_read_by_a_newer_definition() {
    assert_eq!(of(BY_ID, WIDER, SameTable::Certain, SHARDS_COPIED, false), CopyDecision::Refused);
    assert_eq!(of(BAG, "CREATE TABLE t (id INT)", SameTable::Certain, SHARDS_COPIED, false), CopyDecision::BeginsAgain);
}

/// Every combination of table definitions and facts.
fn for_all(mut check: impl FnMut(&Unfinished<'_>)) {
    let table_defs = [BY_ID, WIDER, BY_TEXT, BAG].map(table);
    let pairs = || [(false, false), (false, true), (true, false), (true, true)];
    for then in &table_defs {
        for (now, target) in table_defs.iter().flat_map(|now| table_defs.iter().map(move |target| (now, target))) {
            for (own, of_shards) in pairs() {
                for (is_invalidated, checks_parents) in pairs() {
                    for same_table in [SameTable::Certain, SameTable::Likely, SameTable::No] {
                        for own_rows in [OwnRows::Yes, OwnRows::No, OwnRows::NotCounted] {
                            check(&Unfinished {
                                then: Some(then),
                                now,
                                same_table,
                                is_invalidated,
                                target: Some(target),
                                copied: PartiallyCopied { own, of_shards },
                                own_rows,
                                checks_parents,
                            });
                        }
                    }
                }
            }
        }
    }
}

#[test]
fn rows_of_others_never_go_and_are_counted_once_at_most() {
    for_all(|unfinished| match evaluate(unfinished) {
        CopyDecision::BeginsAgain => {
            assert!(!unfinished.copied.own || unfinished.own_rows == OwnRows::Yes, "{unfinished:?}");
        }
        CopyDecision::Count => {
            assert!(unfinished.copied.own && unfinished.own_rows == OwnRows::NotCounted, "{unfinished:?}");
        }
        CopyDecision::GoesOn => {
            let is_same = unfinished.same_table != SameTable::No && unfinished.then == Some(unfinished.now);
            assert!(is_same && !unfinished.is_invalidated, "{unfinished:?}");
        }
        CopyDecision::Refused => {}
    });
}

#[test]
fn a_target_table_of_an_older_definition_is_made_again() {
    let (old, new, other) = (table(BY_ID), table(WIDER), table(BY_TEXT));
    let left = Leftover {
        then: Some(&old),
        now: &new,
        target: Some(&old),
        is_alone: true,
        is_partially_copied: false,
        is_empty: true,
        needs_binary: false,
    };
    assert_eq!(clear(&Leftover { now: &old, needs_binary: true, ..left }), Clearing::Drop);
    assert_eq!(clear(&left), Clearing::Drop);
    assert_eq!(clear(&Leftover { is_partially_copied: true, is_empty: false, ..left }), Clearing::Drop);
    for kept in [
        Leftover { is_empty: false, ..left },
        Leftover { is_alone: false, ..left },
        Leftover { then: None, ..left },
        Leftover { target: Some(&other), ..left },
        Leftover { target: Some(&new), ..left },
        Leftover { target: None, ..left },
    ] {
        assert_eq!(clear(&kept), Clearing::Nothing, "{kept:?}");
    }
    let copied = Leftover { target: Some(&new), is_partially_copied: true, is_empty: false, ..left };
    assert_eq!(clear(&copied), Clearing::Delete);
}

#[test]
fn what_one_server_makes_of_another_servers_table_has_its_layout() {
    let here = table("CREATE TABLE `t` (`a` int NOT NULL, `v` varchar(9), PRIMARY KEY (`a`)) DEFAULT CHARSET=utf8mb4");
    let there = table(
        "CREATE TABLE `t` (`a` int(11) NOT NULL, `v` varchar(9) DEFAULT NULL, PRIMARY KEY (`a`)) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_general_ci",
    );
    assert!(same_layout(&here, &there));
    for other in [
        "CREATE TABLE `t` (`a` bigint NOT NULL, `v` varchar(9), PRIMARY KEY (`a`))",
        "CREATE TABLE `t` (`a` int NOT NULL, `v` varchar(10), PRIMARY KEY (`a`))",
        "CREATE TABLE `t` (`a` int NOT NULL, `v` varchar(9), `w` int, PRIMARY KEY (`a`))",
        "CREATE TABLE `t` (`a` int NOT NULL, `v` varchar(9), PRIMARY KEY (`a`), KEY (`v`))",
        "CREATE TABLE `t` (`a` int NOT NULL, `u` varchar(9), PRIMARY KEY (`a`))",
    ] {
        assert!(!same_layout(&here, &table(other)), "{other}");
    }
}

fn name(table: &str) -> TableName {
    TableName::new("s", table)
}

/// A plan of tables, each one chunk that was read at its position; 0: not read.
fn ledger(tables: &[(&str, u64)]) -> Ledger {
    let rows = tables.iter().flat_map(|(table, offset)| {
        planned(&name(table), &from_bounds(Vec::new())).into_iter().map(|row| match offset {
            0 => row,
            _ => ChunkRow {
                state: ChunkState::Copying,
                snapshot: Some(Location::new(BinlogPosition::new("b.000001", *offset), None)),
                ..row
            },
        })
    });
    Ledger::new(rows.collect())
}

fn added(ledger: &Ledger, verdicts: &[(&str, Option<CopyDecision>)], targets: &[(&str, &str)]) -> Vec<String> {
    let verdicts = verdicts.iter().map(|(table, verdict)| (name(table), *verdict)).collect();
    let targets = targets.iter().map(|(table, target)| (name(table), name(target))).collect();
    missing(ledger, &verdicts, &targets).expect("one server").into_iter().map(|table| table.table.clone()).collect()
}

#[test]
fn replication_brings_later_tables_unless_it_begins_after_them() {
    let plan = ledger(&[("a", 100), ("b", 200)]);
    let targets = [("a", "a"), ("b", "b"), ("new", "new")];
    let goes_on = Some(CopyDecision::GoesOn);
    assert!(added(&plan, &[("a", goes_on), ("b", goes_on)], &targets).is_empty());
    assert!(added(&plan, &[("a", goes_on), ("b", Some(CopyDecision::BeginsAgain))], &targets).is_empty());
    assert_eq!(added(&plan, &[("a", Some(CopyDecision::BeginsAgain)), ("b", goes_on)], &targets), ["new"]);
    assert_eq!(added(&plan, &[("a", goes_on), ("b", None)], &targets), ["new"], "it may be b under another name");
}

#[test]
fn shards_of_a_target_are_read_together() {
    let plan = ledger(&[("a", 100), ("b", 0)]);
    let targets = [("a", "all"), ("b", "b"), ("new", "all"), ("newer", "newer")];
    assert_eq!(
        added(&plan, &[("a", Some(CopyDecision::GoesOn)), ("b", Some(CopyDecision::GoesOn))], &targets),
        ["new"]
    );
}
