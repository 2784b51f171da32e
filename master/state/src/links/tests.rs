//! The masters are 1, 2, 3, …, and the workers a and b. `23` is a broken link from 2 to 3.

use Health::{Hanging, Healthy, NotChecked, Slow, Stalled, Unreachable};

use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn member(name: char) -> Member {
    if name.is_numeric() { Member::Master(name.into()) } else { Member::Worker(name.into()) }
}

fn masters(healths: &[Health]) -> Vec<Master> {
    let masters = (1..).zip(healths).map(|(node, health): (u64, _)| Master {
        node,
        member: Member::Master(node.to_string()),
        addr: node.to_string(),
        is_voter: true,
        health: *health,
    });

    masters.collect()
}

fn report_all(table: &mut Table, broken: &str, now: Duration) {
    for from in "12345ab".chars() {
        let errors = (1..=5).map(|to| {
            let error = if broken.contains(&format!("{from}{to}")) { "refused" } else { "" };
            (to.to_string(), error.to_owned())
        });

        let report = Report { member: member(from), errors: errors.collect(), age: Duration::ZERO };
        table.on_report(report, now);
    }
}

fn topology(healths: &[Health], broken: &str, online: &str) -> Topology {
    let mut table = Table::default();
    report_all(&mut table, broken, Duration::ZERO);
    report_all(&mut table, broken, BROKEN_AFTER);

    table.topology(masters(healths), online.chars().map(member).collect())
}

fn tolerance_of_three(table: &Table) -> Option<usize> {
    table.topology(masters(&[Healthy; 3]), BTreeSet::new()).failure_tolerance()
}

#[test]
fn the_tolerance_holds_whichever_masters_fail() {
    for (healths, broken, tolerance) in [
        (&[Healthy; 1][..], "", Some(0)),
        (&[Healthy; 4], "", Some(1)),
        (&[Healthy; 5], "", Some(2)),
        (&[Healthy, Healthy, Slow { write: SECOND }], "", Some(1)),
        (&[Healthy, Healthy, Hanging { write: SECOND }], "", Some(0)),
        (&[Healthy, Healthy, Stalled], "", Some(0)),
        (&[Healthy, Unreachable, Stalled], "", Some(0)),
        (&[Healthy, Healthy, NotChecked], "", None),
        (&[Healthy; 3], "23", Some(0)),
        (&[Healthy; 5], "23 32", Some(1)),
        (&[Healthy; 5], "23 45", Some(0)),
        (&[Healthy; 3], "a2 b2", Some(1)),
        (&[Healthy; 3], "a2 b3", Some(0)),
    ] {
        let found = topology(healths, broken, "ab").failure_tolerance();
        assert_eq!(found, tolerance, "{healths:?} {broken}");
    }
}

#[test]
fn a_successor_gains_a_worker_and_loses_none() {
    for (broken, online, expected) in [
        ("", "ab", &[][..]),
        ("a1 b1", "", &[2, 3]),
        ("a1 b1 b2", "", &[3]),
        ("a1 b2", "b", &[3]),
        ("a1 b2 b3", "b", &[]),
        ("a1 b1 21 23", "", &[3]),
        ("a1 b1 b2 b3", "", &[2, 3]),
        // b has only the connection of its session, and c does not report.
        ("a1 b1 b2 b3", "b", &[]),
        ("a1", "bc", &[]),
    ] {
        let better = topology(&[Healthy; 3], broken, online).better_than(1, &[].into());
        assert!(better.iter().eq(expected), "{broken}, {online}: {better:?}");
    }

    let slow = Slow { write: SECOND };
    assert_eq!(topology(&[Healthy, slow, slow], "a1", "b").better_than(1, &[].into()), [].into());
    assert_eq!(topology(&[slow; 3], "a1", "b").better_than(1, &[2].into()), [3].into());
}

#[test]
fn a_link_is_named_at_both_ends_unless_a_worker_reaches_nobody() {
    let topology = topology(&[Healthy; 3], "23 a1 a2 a3", "ab");
    let fault = |name| topology.fault_of(&member(name));

    assert_eq!(fault('2').unwrap(), "2 cannot connect to 3: refused");
    assert_eq!(fault('3'), fault('2'));
    assert!(fault('a').unwrap().starts_with("a cannot connect to 1, 2"));
    assert_eq!([fault('1'), fault('b')], [None, None]);
}

#[test]
fn only_a_failure_that_lasts_while_the_master_runs_breaks_a_link() {
    let mut table = Table::default();
    for (second, broken) in [(0, "23"), (7, ""), (8, "23"), (15, "23")] {
        report_all(&mut table, broken, SECOND * second);
    }
    assert_eq!(tolerance_of_three(&table), None);

    table.on_tick(&masters(&[Healthy, Healthy, Unreachable]), SECOND * 16);
    report_all(&mut table, "23", SECOND * 23);
    assert_eq!(tolerance_of_three(&table), None);

    report_all(&mut table, "23", SECOND * 24);
    assert_eq!(tolerance_of_three(&table), Some(0));
}

#[test]
fn a_report_expires_although_it_circulates() {
    let mut table = Table::default();
    report_all(&mut table, "", SECOND);
    report_all(&mut table, "23", Duration::ZERO);
    for report in table.reports(MAX_AGE) {
        table.on_report(report, MAX_AGE);
    }
    assert_eq!(tolerance_of_three(&table), Some(1));

    table.on_tick(&[], MAX_AGE + SECOND * 2);
    assert_eq!(tolerance_of_three(&table), None);
}
