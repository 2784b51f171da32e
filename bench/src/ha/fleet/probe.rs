//! Measures how long a row takes from a task's source to the target, and compares all rows at the
//! end.
//!
//! Probing must not load the machine that it measures. So a probe writes one transaction per
//! server, never a second row for a task whose first has not arrived, and looks for all missing
//! rows with one query.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use mysql_async::{Conn, prelude::Queryable};
use tokio::{sync::watch, task::JoinHandle, time::sleep};

use super::{
    deployment::{Fleet, Task},
    report::Report,
};
use crate::ha::{deployment::RECOVERY_LIMIT, samples::Limit};

/// The pause between two queries for missing rows, each of which may open hundreds of tables.
const POLL_PAUSE: Duration = Duration::from_millis(200);
/// The pause between two rows of a canary. A stall may be longer than measured by this much.
const CANARY_PAUSE: Duration = Duration::from_millis(250);
/// How long the rows may take that are written to all tasks at once.
const BURST_LIMIT: Duration = Duration::from_secs(300);

/// Shared by all probes, because two may write to the same table. Every table begins with the
/// row 1.
static NEXT_ROW_ID: AtomicU64 = AtomicU64::new(2);

pub(super) struct Probe {
    sources: Vec<Conn>,
    target: Conn,
    /// By task: the ID of the row that has not arrived, and the time from which its delay counts.
    missing: BTreeMap<String, (u64, Instant)>,
    /// By task: the longest delay of a row.
    delays: BTreeMap<String, Duration>,
}

impl Probe {
    pub(super) async fn connect(fleet: &Fleet) -> Result<Self> {
        let mut sources = Vec::new();
        for server in &fleet.sources {
            sources.push(server.root().await?);
        }

        Ok(Self {
            sources,
            target: fleet.target.root().await?,
            missing: BTreeMap::new(),
            delays: BTreeMap::new(),
        })
    }

    /// Writes a row for each task that has none on its way. Its delay counts from `since`.
    pub(super) async fn write(&mut self, tasks: &[Task], since: Instant) -> Result<()> {
        let id = NEXT_ROW_ID.fetch_add(1, Ordering::Relaxed);
        let mut inserts: BTreeMap<usize, Vec<String>> = BTreeMap::new();
        for task in tasks {
            if self.missing.entry(task.name.clone()).or_insert((id, since)).0 == id {
                inserts
                    .entry(task.server_idx)
                    .or_default()
                    .push(format!("INSERT INTO {}.t VALUES ({id})", task.name));
            }
        }

        for (server_idx, statements) in inserts {
            let conn = &mut self.sources[server_idx];
            conn.query_drop("BEGIN").await?;
            for sql in statements {
                conn.query_drop(sql).await?;
            }
            conn.query_drop("COMMIT").await?;
        }

        Ok(())
    }

    /// Waits for the missing rows, and returns the longest delay of each task. A row that has not
    /// arrived within [`RECOVERY_LIMIT`] counts with the time until then.
    pub(super) async fn finish(mut self) -> Result<Vec<Duration>> {
        self.wait(RECOVERY_LIMIT).await?;
        for conn in self.sources {
            conn.disconnect().await?;
        }
        self.target.disconnect().await?;
        Ok(self.delays.into_values().collect())
    }

    async fn wait(&mut self, limit: Duration) -> Result<()> {
        let begun = Instant::now();
        while !self.missing.is_empty() && begun.elapsed() < limit {
            sleep(POLL_PAUSE).await;
            self.poll().await?;
        }
        Ok(())
    }

    async fn poll(&mut self) -> Result<()> {
        if self.missing.is_empty() {
            return Ok(());
        }

        let sql = union(self.missing.keys(), "COALESCE(MAX(id), 0)");
        let newest: Vec<(String, u64)> = self.target.query(sql).await?;
        for (task, newest_id) in newest {
            let Some(&(id, since)) = self.missing.get(&task) else { continue };
            if newest_id >= id {
                self.missing.remove(&task);
            }
            let longest = self.delays.entry(task).or_default();
            *longest = since.elapsed().max(*longest);
        }

        Ok(())
    }
}

/// Writes to the canaries continuously, so that it notices a stall whenever it begins.
pub(super) struct Canaries {
    /// Dropping it ends the writes.
    running: watch::Sender<()>,
    writer: JoinHandle<Result<Probe>>,
}

impl Canaries {
    pub(super) async fn start(fleet: &Fleet) -> Result<Self> {
        let canaries: Vec<Task> =
            fleet.tasks.iter().filter(|task| task.is_canary()).cloned().collect();
        let mut probe = Probe::connect(fleet).await?;
        let (running, is_running) = watch::channel(());
        let writer = tokio::spawn(async move {
            while is_running.has_changed().is_ok() {
                probe.write(&canaries, Instant::now()).await?;
                for _ in 0..2 {
                    sleep(CANARY_PAUSE / 2).await;
                    probe.poll().await?;
                }
            }
            anyhow::Ok(probe)
        });

        Ok(Self { running, writer })
    }

    /// The longest stall of each canary.
    pub(super) async fn stop(self) -> Result<Vec<Duration>> {
        drop(self.running);
        self.writer.await.context("end the writes to the canaries")??.finish().await
    }
}

/// Writes a last row for all tasks at once. Then compares source and target of each task whose row
/// has arrived.
pub(super) async fn burst_and_compare(fleet: &Fleet, report: &mut Report<'_>) -> Result<()> {
    let n_expired = || fleet.cluster.log_lines_with("session expired, ending its subtasks").len();
    let n_expired_before = n_expired();
    let term_before = fleet.term().await?;
    let mut probe = Probe::connect(fleet).await?;
    probe.write(&fleet.tasks, Instant::now()).await?;
    probe.wait(BURST_LIMIT).await?;

    let late = mem::take(&mut probe.missing);
    report.times(
        "burst: until the row of each task has arrived",
        Limit::NONE,
        &probe.finish().await?,
    );
    report.count("burst: tasks whose row has not arrived", Limit::max(0.0), late.len());
    report.count(
        "burst: sessions that expired",
        Limit::max(0.0),
        n_expired().saturating_sub(n_expired_before),
    );

    if let Some(term) = report.step("burst: read the term", fleet.term().await) {
        report.count(
            "burst: elections (Raft terms)",
            Limit::NONE,
            term.saturating_sub(term_before),
        );
    }

    let n_different =
        different_tasks(fleet).await?.iter().filter(|task| !late.contains_key(*task)).count();
    report.count("tasks whose rows differ at the end", Limit::max(0.0), n_different);

    Ok(())
}

async fn different_tasks(fleet: &Fleet) -> Result<BTreeSet<String>> {
    let mut different = BTreeSet::new();
    for (server_idx, source) in fleet.sources.iter().enumerate() {
        let tasks = fleet.tasks.iter().filter(|task| task.server_idx == server_idx);
        let sql = union(tasks.map(|task| &task.name), "id");
        let written = rows(source.root().await?, &sql).await?;
        let arrived = rows(fleet.target.root().await?, &sql).await?;
        different.extend(written.symmetric_difference(&arrived).map(|(task, _)| task.clone()));
    }

    Ok(different)
}

async fn rows(mut conn: Conn, sql: &str) -> Result<BTreeSet<(String, u64)>> {
    let rows: Vec<(String, u64)> = conn.query(sql).await?;
    conn.disconnect().await?;
    Ok(rows.into_iter().collect())
}

/// A query for the name and `column` of each task. There must be at least one.
fn union<'a>(tasks: impl Iterator<Item = &'a String>, column: &str) -> String {
    tasks
        .map(|task| format!("SELECT '{task}', {column} FROM {task}.t"))
        .collect::<Vec<_>>()
        .join(" UNION ALL ")
}
