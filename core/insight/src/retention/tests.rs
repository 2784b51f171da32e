use std::ops::RangeInclusive;

use dm_model::{BinlogPosition, Flavor};

use super::*;

const SECONDS: &str = "binlog_expire_logs_seconds";
const RDS: &str = "binlog retention hours";

fn settings(values: &[(&str, &str)]) -> Settings {
    Settings::parse(
        Flavor::MySql,
        &values.iter().map(|&(name, value)| (name.into(), value.into())).collect(),
    )
}

fn file(number: u64) -> BinlogPosition {
    BinlogPosition::new(format!("bin.{number:06}"), 1_000)
}

/// File N is created in hour N.
fn listing(numbers: RangeInclusive<u64>, values: &[(&str, &str)]) -> Listing {
    Listing {
        server: "a".into(),
        at: numbers.end() * 3_600,
        settings: settings(values),
        files: numbers.map(file).collect(),
    }
}

fn forecast(tracker: &mut Tracker, number: u64, activity: Activity, hour: u64) -> Forecast {
    for name in tracker.undated(&file(number)) {
        let at = name[4..].parse::<u64>().unwrap() * 3_600;
        tracker.set_created(name, at);
    }
    tracker.forecast(&file(number), activity, hour * 3_600).unwrap()
}

#[test]
fn the_precheck_wants_a_day_or_twice_the_longest_view() {
    let check = |values: &[(&str, &str)], n_gib: u64, expected: &str| {
        let fix: String = settings(values)
            .check(1 << 50, n_gib << 30, HOUR)
            .into_iter()
            .map(|(_, fix)| fix)
            .collect();
        assert!(
            fix.contains(expected) && fix.is_empty() == expected.is_empty(),
            "{values:?}: {fix}"
        );
    };

    check(&[(SECONDS, "86399")], 0, "SET PERSIST binlog_expire_logs_seconds = 259200;");
    check(&[(SECONDS, "86400")], 200, "");
    check(&[(SECONDS, "86400")], 1_000, "= 432000;");
    check(&[(SECONDS, "0")], 1_000, "");
    check(&[(SECONDS, "60"), ("binlog_expire_logs_auto_purge", "OFF")], 0, "");
    check(&[(SECONDS, "0"), ("expire_logs_days", "1")], 1_000, "SET GLOBAL expire_logs_days = 5;");

    check(&[(SECONDS, "2592000"), (RDS, "")], 0, "'binlog retention hours', 72);");
    check(&[(RDS, "denied")], 0, "Grant SELECT");
    check(&[(RDS, "24")], 5_000, ", 168);");
    check(&[(RDS, "168")], 5_000, "enable-relay");
    check(&[(RDS, "168"), ("aurora_version", "3")], 5_000, ", 504);");
    check(&[("max_binlog_total_size", "4096")], 0, "max_binlog_total_size = 0;");
    check(&[(SECONDS, "1e300"), ("expire_logs_days", "NaN")], 0, "");
}

#[test]
fn the_risk_depends_on_how_long_the_file_is_needed() {
    let mut tracker = Tracker::new(listing(2..=10, &[(SECONDS, "28800")]));
    let copying = |n_hours: u32| Activity::Copying { remaining: Some(HOUR * n_hours) };
    for (number, activity, n_hours, risk) in [
        (11, Activity::Replicating, 8, Risk::Safe),
        (10, Activity::Paused, 8, Risk::Safe),
        (6, Activity::Paused, 5, Risk::Expiring),
        (6, Activity::Replicating, 5, Risk::Safe),
        (4, Activity::Replicating, 3, Risk::Expiring),
        (4, copying(1), 3, Risk::Safe),
        (10, copying(9), 8, Risk::Expiring),
        (1, Activity::Replicating, 0, Risk::Purged),
    ] {
        let forecast = forecast(&mut tracker, number, activity, 10);
        assert_eq!(
            (forecast.remaining(), forecast.risk),
            (Some(HOUR * n_hours), risk),
            "{forecast:?}"
        );
    }
}

#[test]
fn the_binlog_need_only_outlast_a_round() {
    let day = settings(&[(SECONDS, "86400")]);
    assert_eq!(day.check(1 << 50, 0, HOUR * 12), []);
    assert!(day.check(1 << 50, 0, HOUR * 13)[0].0.contains("`max-view-age`"));
    assert_eq!(day.check(1 << 30, 0, HOUR * 13), [], "the copy ends before its first round does");

    let mut tracker = Tracker::new(listing(2..=10, &[(SECONDS, "28800")]));
    let mut risk = |view_age| {
        forecast(&mut tracker, 10, Activity::in_round(Some(HOUR * 99), view_age, HOUR), 10).risk
    };
    assert_eq!([HOUR / 2, HOUR, HOUR * 2].map(&mut risk), [Risk::Safe, Risk::Safe, Risk::Expiring]);
}

#[test]
fn a_task_that_keeps_up_is_safe_without_any_retention() {
    let mut tracker = Tracker::new(listing(1..=2, &[(RDS, "")]));
    assert_eq!(forecast(&mut tracker, 1, Activity::Replicating, 2).risk, Risk::Safe);
    assert_eq!(forecast(&mut tracker, 2, Activity::Paused, 2).risk, Risk::Expiring);
}

#[test]
fn a_purge_counts_until_it_is_old_or_the_source_changes() {
    let purged = || {
        let mut tracker = Tracker::new(listing(1..=9, &[]));
        tracker.observe(listing(6..=10, &[]));
        tracker
    };

    let seen = forecast(&mut purged(), 8, Activity::Paused, 10);
    assert_eq!(
        (seen.by_settings, seen.by_purges, seen.risk),
        (None, Some(HOUR * 3), Risk::Expiring)
    );
    assert_eq!(forecast(&mut purged(), 8, Activity::Paused, 36).risk, Risk::Safe);

    let failed_over = Listing { server: "b".into(), ..listing(7..=10, &[]) };
    for next in [listing(6..=10, &[(SECONDS, "259200")]), failed_over, listing(1..=1, &[])] {
        let mut tracker = purged();
        tracker.observe(next);
        assert_eq!(forecast(&mut tracker, 8, Activity::Paused, 10).by_purges, None);
    }
}

#[test]
fn a_size_limit_is_reached_at_the_recent_write_rate() {
    let limit = [("max_binlog_total_size", "5000")];
    let mut tracker = Tracker::new(listing(1..=3, &limit));
    tracker.observe(listing(1..=4, &limit));
    assert_eq!(forecast(&mut tracker, 2, Activity::Paused, 4).by_settings, Some(HOUR * 2));
}

#[test]
fn a_rotation_between_close_listings_needs_no_binlog_read() {
    let mut tracker = Tracker::new(listing(1..=2, &[]));
    tracker.observe(Listing { at: 7_205, ..listing(1..=3, &[]) });
    assert_eq!(
        (tracker.undated(&file(1)), tracker.undated(&file(2))),
        (vec![file(2).file], Vec::new())
    );
}
