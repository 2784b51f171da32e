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
        is_evicted: false,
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
        let better = topology(&[Healthy; 3], broken, online).better_than(1);
        assert!(better.iter().eq(expected), "{broken}, {online}: {better:?}");
    }
}

#[test]
fn a_slow_master_that_has_the_workers_gets_and_keeps_the_leadership() {
    for online in ["ab", ""] {
        let mut topology = topology(&[Slow { write: SECOND }, Healthy, Healthy], "a2 b2", online);
        topology.masters[2].is_evicted = true;

        assert_eq!(topology.worse_than(1), [2].into());
        assert_eq!(topology.better_than(1), [].into());
        assert_eq!(topology.better_than(2), [1].into());
    }
}

#[test]
fn a_master_is_worse_only_if_it_loses_a_worker_that_the_leader_can_serve() {
    for (health, broken, online, expected) in [
        (Healthy, "a2 b3", "ab", &[2, 3][..]),
        (NotChecked, "a2", "ab", &[2]),
        (Hanging { write: SECOND }, "a2", "ab", &[]),
        (Healthy, "a1 a2", "b", &[]),
        (Healthy, "", "abc", &[]),
    ] {
        let worse = topology(&[health, Healthy, Healthy], broken, online).worse_than(1);
        assert!(worse.iter().eq(expected), "{health}, {broken}, {online}: {worse:?}");
    }
}

#[test]
fn the_tolerance_depends_only_on_handovers_that_are_made() {
    for (broken, online, evicted, tolerance) in [
        ("", "ab", "3", Some(1)),
        ("", "ab", "23", Some(1)),
        ("a2 b2", "ab", "2", Some(1)),
        ("a2 b2", "ab", "3", Some(0)),
        ("a2 b2", "", "3", Some(0)),
        ("a2 a3", "", "", Some(0)),
        ("a1 a2 a3", "b", "", Some(1)),
        // c does not report, which prevents a handover.
        ("a2", "abc", "", None),
    ] {
        let mut topology = topology(&[Healthy; 3], broken, online);
        for master in &mut topology.masters {
            master.is_evicted = evicted.contains(master.member.name());
        }

        assert_eq!(topology.failure_tolerance(), tolerance, "{broken}, {online}, {evicted}");
    }
}

fn empty_report(member: Member) -> Report {
    Report { member, errors: BTreeMap::new(), age: Duration::ZERO }
}

#[test]
fn an_offline_worker_with_an_empty_report_prevents_no_handover() {
    let mut table = Table::default();
    report_all(&mut table, "a1", Duration::ZERO);
    report_all(&mut table, "a1", BROKEN_AFTER);
    table.on_report(empty_report(member('x')), BROKEN_AFTER);

    let topology = table.topology(masters(&[Healthy; 3]), BTreeSet::new());
    assert_eq!(topology.better_than(1), [2, 3].into());
}

#[test]
fn a_report_keeps_only_members_and_short_printable_errors() {
    let masters = masters(&[Healthy; 3]);
    let sanitized = |report: Report| report.sanitized(&masters, |name| name.as_str() != "x");
    for name in ['4', 'x', '\n'] {
        assert_eq!(sanitized(empty_report(member(name))), None, "{name:?}");
    }

    let mut report = empty_report(member('a'));
    for (addr, error) in [("1", ""), ("2", "\x1b\n"), ("3", &"é".repeat(9000)), ("4", "")] {
        report.errors.insert(addr.to_owned(), error.to_owned());
    }

    let errors: Vec<_> = sanitized(report).unwrap().errors.into_values().collect();
    assert_eq!(errors, ["", "  ", &"é".repeat(MAX_ERROR_BYTES / 2)]);
}

#[test]
fn a_full_table_accepts_only_masters_and_the_workers_that_it_has() {
    let mut table = Table::default();
    for now in [Duration::ZERO, SECOND] {
        let workers = (0..MAX_ROWS * 2).map(|number| Member::Worker(number.to_string()));
        for member in workers.chain([member('1')]) {
            table.on_report(empty_report(member), now);
        }
    }

    let reports = table.reports(SECOND);
    assert_eq!(reports.len(), MAX_ROWS + 1);
    assert!(reports.iter().all(|report| report.age.is_zero()));
}

#[test]
fn an_attached_worker_of_a_single_master_needs_no_advertised_address() {
    let topology = topology(&[Healthy], "a1 b1", "a");
    let has_fault = ['1', 'a', 'b'].map(|name| topology.fault_of(&member(name)).is_some());

    assert_eq!(has_fault, [false, false, true]);
}

#[test]
fn a_link_is_named_at_both_ends_unless_a_worker_reaches_nobody() {
    let topology = topology(&[Healthy; 3], "23 a1 a2 a3", "ab");
    let fault = |name| topology.fault_of(&member(name));

    assert!(fault('2').unwrap().starts_with("cannot connect to 3 (3): refused; check"));
    assert!(fault('3').unwrap().starts_with("2 cannot connect to this master (3): refused; check"));
    assert!(fault('a').unwrap().starts_with("cannot connect to 1 (1), 2 (2)"));
    assert!(fault('a').unwrap().ends_with("`advertise-addr`"));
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
