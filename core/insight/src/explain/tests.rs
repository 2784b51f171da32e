//! From queue samples to explanations.

use dm_model::TableName;

use super::*;
use crate::profile::{
    Binlog, Profile, Profiler, QueueSample, ReaderState, StatementSample, TargetTimes,
};

const fn secs(n: u64) -> Duration {
    Duration::from_secs(n)
}

/// Each phase repeats its queue sample for some seconds.
fn profile(phases: &[(u64, QueueSample, Binlog)], lag_at: fn(Duration) -> Duration) -> Profile {
    let mut profiler = Profiler::default();
    let mut now_ms = 0;
    for (seconds, queue_sample, binlog) in phases {
        for _ in 0..seconds * 4 {
            now_ms += 250;
            profiler.record(
                now_ms,
                queue_sample.clone(),
                *binlog,
                Some(lag_at(Duration::from_millis(now_ms))),
            );
        }
    }

    profiler.profile()
}

fn lagging(profile: &Profile) -> Replication<'_> {
    Replication {
        lag: Some(secs(60)),
        profile,
        sample_age: Duration::ZERO,
        running_ddl: None,
        cascade: None,
        blocked_on: None,
        source_error: None,
        throttle: &[],
        lacks_change_buffering: false,
        is_row_by_row: false,
        detached: vec![],
    }
}

fn cause(phases: &[(u64, QueueSample, Binlog)]) -> Cause {
    lagging(&profile(phases, |now| now)).explain().cause
}

fn reading(reader: ReaderState) -> QueueSample {
    QueueSample { reader, n_appliers: 16, ..QueueSample::default() }
}

fn backlog(statements_ms: u64, commit_ms: u64) -> QueueSample {
    let statements = Duration::from_millis(statements_ms);
    let commits = Duration::from_millis(commit_ms);
    let times = TargetTimes { statements, commits, n_commits: 1, n_rows: 100 };

    QueueSample {
        last_read: 900,
        oldest_uncommitted: Some(1),
        n_ready: 800,
        n_appliers_busy: 16,
        times,
        ..reading(ReaderState::Decoding)
    }
}

fn serial(queue_sample: QueueSample) -> QueueSample {
    QueueSample { n_ready: 0, n_dependent: 800, n_appliers_busy: 1, ..queue_sample }
}

#[test]
fn lag_between_rounds_needs_a_person_only_if_it_grows() {
    let needs_action = |lag_at| {
        let profile = profile(&[(20, backlog(900, 1), Binlog::HasMore)], lag_at);
        explain(&Measured::BetweenRounds(lagging(&profile))).needs_action
    };
    assert!(needs_action(|now| now));
    assert!(!needs_action(|_| secs(60)));
}

#[test]
fn the_last_stage_with_a_queue_is_the_cause() {
    for (queue_sample, expected) in [
        (QueueSample { is_ddl_running: true, ..serial(backlog(5, 1)) }, Cause::Ddl),
        (backlog(5, 30), Cause::TargetCommit),
        (backlog(30, 5), Cause::TargetStatements),
        (serial(backlog(5, 30)), Cause::HotRows),
        (serial(backlog(5, 900)), Cause::TargetCommit),
        (serial(backlog(3_000, 5)), Cause::TargetStatements),
        (QueueSample { n_appliers: 1, ..serial(backlog(30, 5)) }, Cause::TargetStatements),
        (QueueSample { oldest_batch_age: secs(8), ..serial(backlog(5, 1)) }, Cause::TargetStalled),
        (QueueSample { oldest_batch_age: secs(6), ..backlog(5, 7_000) }, Cause::TargetCommit),
        (QueueSample { oldest_uncommitted: Some(901), ..backlog(5, 1) }, Cause::WorkerCpu),
        (reading(ReaderState::Starved), Cause::Source),
        (reading(ReaderState::Blocked), Cause::Waiting),
    ] {
        assert_eq!(
            cause(&[(12, queue_sample.clone(), Binlog::HasMore)]),
            expected,
            "{queue_sample:?}"
        );
    }
}

#[test]
fn a_long_cascade_needs_a_person_only_if_it_waits_for_a_lock() {
    let cascade = crate::cascade::RunningCascade { table: TableName::new("s", "t"), n_rows: 9_000 };
    let explain = |sample| {
        let queue_sample =
            QueueSample { statement: Some(sample), oldest_batch_age: secs(60), ..backlog(5, 1) };
        let profile = profile(&[(12, queue_sample, Binlog::HasMore)], |now| now);
        Replication { cascade: Some(&cascade), ..lagging(&profile) }.explain()
    };

    let running = explain(StatementSample::Executing);
    assert_eq!((running.cause, running.actor()), (Cause::Cascade, None));
    assert!(running.summary.contains("`s`.`t`, and has changed about 9,000 rows"));
    assert_eq!(explain(StatementSample::LockWait { holders: Vec::new() }).cause, Cause::TargetLock);
}

#[test]
fn a_lock_or_an_index_is_blamed_only_if_most_samples_show_it() {
    let lock = Some(StatementSample::LockWait { holders: Vec::new() });
    let table = TableName::new("s", "t");
    let scan = Some(StatementSample::Scan { table, add_index: String::new() });
    let busy = Some(StatementSample::Executing);

    for (mostly, lately, expected) in [
        (&busy, &lock, Cause::TargetStatements),
        (&busy, &scan, Cause::TargetStatements),
        (&scan, &busy, Cause::MissingIndex),
        (&lock, &scan, Cause::TargetLock),
        // An applier pauses after each lock wait timeout.
        (&None, &lock, Cause::TargetLock),
        (&None, &None, Cause::TargetStalled),
    ] {
        let phases = [(9, mostly.clone()), (3, lately.clone())].map(|(seconds, statement)| {
            let queue_sample =
                QueueSample { oldest_batch_age: secs(8), statement, ..serial(backlog(5, 1)) };
            (seconds, queue_sample, Binlog::HasMore)
        });
        assert_eq!(cause(&phases), expected, "{mostly:?}, {lately:?}");
    }
}

#[test]
fn the_change_buffer_is_named_only_for_slow_statements_of_a_target_without_it() {
    let is_named = |queue_sample: QueueSample, lacks_change_buffering: bool| {
        let profile = profile(&[(12, queue_sample, Binlog::HasMore)], |now| now);
        Replication { lacks_change_buffering, ..lagging(&profile) }
            .explain()
            .advice
            .contains("innodb_change_buffering")
    };
    assert!(is_named(backlog(30, 5), true));
    assert!(!is_named(backlog(30, 5), false));
    assert!(!is_named(backlog(5, 30), true));
}

#[test]
fn a_worker_that_is_too_busy_to_sample_is_busy() {
    let stale = profile(&[(12, reading(ReaderState::Starved), Binlog::HasMore)], |now| now);
    assert_eq!(
        Replication { sample_age: secs(4), ..lagging(&stale) }.explain().cause,
        Cause::WorkerCpu
    );
}

#[test]
fn an_idle_source_is_not_a_slow_one() {
    let idle = (60, reading(ReaderState::Starved), Binlog::Exhausted);
    let busy = |seconds| (seconds, reading(ReaderState::Decoding), Binlog::HasMore);
    assert_eq!(cause(&[idle.clone(), busy(1)]), Cause::Measuring);
    assert_eq!(cause(&[idle, busy(3)]), Cause::WorkerCpu);
}

#[test]
fn a_new_cause_replaces_the_old_one_within_six_seconds() {
    let phases = [
        (600, backlog(5, 30), Binlog::HasMore),
        (6, reading(ReaderState::Starved), Binlog::HasMore),
    ];
    assert_eq!(cause(&phases), Cause::Source);
}

#[test]
fn nobody_must_act_while_the_lag_shrinks() {
    let phases = [(20, backlog(5, 30), Binlog::HasMore)];
    assert_eq!(lagging(&profile(&phases, |now| now)).explain().actor(), Some("target's DBA"));
    let shrinking = lagging(&profile(&phases, |now| secs(101) - now * 2)).explain();
    assert_eq!(shrinking.actor(), None);
    assert!(shrinking.summary.ends_with("shrinking: about 30 s left."), "{shrinking:?}");
}

#[test]
fn detached_tables_are_the_cause_only_if_the_others_keep_up() {
    let profile = profile(&[(12, backlog(5, 30), Binlog::HasMore)], |now| now);
    let table = TableName::new("s", "t");
    let detached = vec![DetachedGroup {
        cause: Cause::ShardLock,
        oldest: &table,
        age: secs(720),
        n_others: 2,
    }];

    let behind = Replication { detached, ..lagging(&profile) };
    assert_eq!(behind.explain().cause, Cause::TargetCommit);
    assert_eq!(
        behind.explain().notes,
        ["For 12 min, `s`.`t` (and 2 more) has been waiting at a shard DDL."]
    );
    assert_eq!(Replication { lag: Some(secs(1)), ..behind }.explain().cause, Cause::ShardLock);
}

#[test]
fn many_inserts_at_a_rising_key_are_named_unless_replication_catches_up() {
    let notes = |n_per_sample: u64, lag_at: fn(Duration) -> Duration| {
        let rising_inserts = [(TableName::new("shop", "log"), n_per_sample)].into();
        let queue_sample = QueueSample { rising_inserts, ..reading(ReaderState::Starved) };
        lagging(&profile(&[(20, queue_sample, Binlog::Exhausted)], lag_at)).explain().notes.concat()
    };
    assert!(notes(500, |_| secs(0)).contains("`shop.log=scattered`"));
    assert_eq!(notes(200, |_| secs(0)), "");
    assert_eq!(notes(500, |now| secs(60) - now), "");
}

#[test]
fn row_by_row_is_named_while_such_a_task_lags() {
    let profile = profile(&[(12, backlog(30, 5), Binlog::HasMore)], |now| now);
    let notes = |is_row_by_row, lag| {
        Replication { is_row_by_row, lag: Some(lag), ..lagging(&profile) }.explain().notes.concat()
    };

    assert!(notes(true, secs(60)).contains("`row-by-row: true`"));
    assert_eq!(notes(true, secs(1)), "");
    assert_eq!(notes(false, secs(60)), "");
}
