//! Measures the work that a master does for a page of 1,000 tasks or 10,000 tables, once it has the
//! API's answer. Fails if the median of a page exceeds the goal.

use std::{
    process::ExitCode,
    sync::Arc,
    time::{Duration, Instant},
};

use dm_proto::pb::{self, sub_task_status::Status};
use dm_web::{
    frame::{Fetched, Frame},
    page::{
        overview,
        task::{self, Setup, Tab, tables::Tables},
    },
    status::LastKnown,
    url::Url,
};

const GOAL: Duration = Duration::from_millis(200);
const N_ROUNDS: usize = 11;

fn main() -> ExitCode {
    let all = status(1_000);
    let one = status(1);
    let tables = tables(10_000);

    let mut last_known = LastKnown::default();
    let mut slowest = Duration::ZERO;
    for query in ["", "q=99", "sort=lag&page=20"] {
        slowest = slowest.max(measure("1,000 tasks", query, |frame| {
            last_known.record(all.clone(), 0);
            overview::render(frame, &all, &[])
        }));
    }

    for query in ["", "q=99", "sort=rows&page=200"] {
        let render = |frame: &Frame| {
            task::render(frame, &one, &Setup::default(), &tables).unwrap_or_default()
        };
        slowest = slowest.max(measure("10,000 tables", query, render));
    }

    if slowest < GOAL { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn measure(title: &str, query: &str, mut render: impl FnMut(&Frame) -> String) -> Duration {
    let url = Url::parse(&format!("/dashboard/?{query}")).unwrap_or_default();
    let frame = Frame {
        url,
        now_ms: 0,
        master: "master1".into(),
        user: None,
        warning: None,
        leaderless_since_ms: None,
        may_migrate: true,
        allows: Box::new(|_| true),
    };

    let mut rounds = [(); N_ROUNDS].map(|()| {
        let began = Instant::now();
        let n_bytes = render(&frame).len();
        (began.elapsed(), n_bytes)
    });
    rounds.sort();

    let (median, n_bytes) = rounds[N_ROUNDS / 2];
    println!("{title:14} {query:20} {median:>8.1?} {n_bytes:>7} bytes");
    median
}

/// Each task has two sources, and every tenth has an error.
fn status(n_tasks: i64) -> pb::QueryStatusListResponse {
    let error = pb::ProcessError { workaround: "Use `binlog skip`.".into(), ..Default::default() };
    let subtask = |n: i64| pb::SubTaskStatus {
        name: format!("task-{n}"),
        stage: pb::Stage::Running.into(),
        state: Some(pb::TaskState {
            condition: if n % 10 == 9 { "retrying" } else { "catching-up" }.into(),
            lag_seconds: n * 37 % 101,
            ..Default::default()
        }),
        result: (n % 10 == 9)
            .then(|| pb::ProcessResult { errors: vec![error.clone()], ..Default::default() }),
        status: Some(Status::Sync(pb::SyncStatus {
            seconds_behind_master: n * 37 % 101,
            ..Default::default()
        })),
        ..Default::default()
    };

    let source = |n| pb::QueryStatusResponse {
        result: true,
        source_status: Some(pb::SourceStatus {
            source: format!("source-{n}"),
            ..Default::default()
        }),
        sub_task_status: (0..n_tasks).map(subtask).collect(),
        ..Default::default()
    };

    pb::QueryStatusListResponse {
        result: true,
        sources: (0..2).map(source).collect(),
        ..Default::default()
    }
}

fn tables(n_tables: u64) -> Tab {
    let table = |n: u64| pb::ReportedTable {
        source: format!("source-{}", n * 2 / n_tables),
        src_table: format!("`shop`.`orders_{n:05}`"),
        state: if n % 100 == 99 { "different" } else { "equal" }.into(),
        rows: n * 7919 % 10_007,
        compared_at: "2026-01-01 00:00:00".into(),
        ..Default::default()
    };

    let known = Fetched {
        value: Arc::new((0..n_tables).map(table).collect()),
        time_ms: Some(0),
        error: None,
    };

    Tab::Tables(Tables { known, ..Tables::default() })
}
