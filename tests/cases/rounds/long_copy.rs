//! One throttled copy that lasts `DM_SOAK` seconds, under writes and DDL, in a worker process whose
//! memory is measured.
//!
//! The source has more rows than the throttle admits in that time. Then the throttle is lifted, so
//! a busy machine prolongs the test only by the time that the remaining rows take at full speed.
//!
//! `DM_SEED` draws the statements. `DM_PROGRAMS` names a folder with other programs than those of
//! this build.

use std::{
    fs,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use dm_tests::{
    Pair, ServerKind,
    cluster::{Cluster, Options},
    process::{copy_programs, memory_kib},
    wait,
};
use mysql_async::Conn;
use serde_json::Value;
use tokio::time::{MissedTickBehavior, interval};

use super::{
    execute_ddl, execute_write, number_from_env,
    schema::{Event, Schema},
    servers,
    shape::{self, Shape},
};

/// None of them can need one read view, which would replace many rounds by one.
const SHAPES: [&Shape; 10] = [
    &shape::TEXT,
    &shape::BINARY,
    &shape::ENUM_FIRST,
    &shape::PREFIX,
    &shape::DATE,
    &shape::INTEGER,
    &shape::CHILD,
    &shape::PARTITIONED,
    &shape::SPARE,
    &shape::ASCENDING_TEXT,
];

/// None of them removes many rows, which would end the copy early.
const EVENTS: [Event; 5] =
    [Event::AddColumn, Event::Unsigned, Event::Rename, Event::Exchange, Event::Cascade];
const N_EVENTS: u32 = 40;
const ROWS_PER_SECOND: u64 = 5;
const WRITE_PAUSE: Duration = Duration::from_secs(1);
/// An idle machine has about this many rounds, and a busy one must have [`MIN_ROUNDS`].
const N_ROUNDS: u32 = 250;
const MIN_ROUNDS: u64 = 100;
/// A starved worker may lose a connection. The task must resume by itself within this many reports.
const MAX_BAD_REPORTS: u32 = 5;
/// For the end of the copy and the catch-up, on a busy machine.
const END_LIMIT: Duration = Duration::from_secs(900);

#[tokio::test]
#[ignore = "takes hours: make soak-copy"]
async fn measure_the_memory_of_a_throttled_copy() -> Result<()> {
    let duration = Duration::from_secs(number_from_env("DM_SOAK")?.unwrap_or(7200));
    ensure!(duration.as_secs() >= 120, "DM_SOAK must be at least 120 seconds");
    let folder = tempfile::tempdir()?;
    copy_programs(folder.path())?;

    let mut pair = Box::pin(servers(ServerKind::MySql, ServerKind::MariaDb, true, &[])).await?;
    // The tables have half as many rows again as the throttle admits. The spare one has hardly any.
    let n_rows =
        u32::try_from(duration.as_secs() * ROWS_PER_SECOND * 3 / 2)? / (SHAPES.len() as u32 - 1);
    let seed = number_from_env("DM_SEED")?.unwrap_or(0);
    let (schema, statements) =
        Schema::new(seed, pair.target.version(), &SHAPES, n_rows..n_rows + 1);
    let mut session = pair.source.session().await?;
    execute_ddl(&mut session, &statements).await?;

    let age_ms = (duration / N_ROUNDS).as_millis();
    pair.instance = format!(
        "mydumper: {{rows: 1000, max-view-age: {age_ms}ms}}, loader: {{defer-indexes: always}}"
    );
    pair.sections = format!("throttle: {{copy-rows-per-second: {ROWS_PER_SECOND}}}");
    fs::write(folder.path().join("task.yaml"), pair.task_yaml())?;
    fs::write(folder.path().join("source.yaml"), pair.source_yaml())?;
    let cluster = Box::pin(Cluster::start(folder.path(), options(folder.path())?)).await?;
    cluster.dmctl().ok(&["operate-source", "create", "source.yaml"]).await?;
    cluster.dmctl().ok(&["start-task", "task.yaml"]).await?;

    let mut copy = LongCopy {
        pair,
        cluster,
        session,
        schema,
        duration,
        started_at: Instant::now(),
        memory: Vec::new(),
    };
    let outcome = Box::pin(copy.run()).await;
    outcome.with_context(|| copy.cluster.log_tails())
}

/// `folder` has the programs.
fn options(folder: &Path) -> Result<Options> {
    // A starved worker must keep its subtask, because a restart would hide a leak.
    let worker_args = vec!["--keepalive-ttl=300".to_owned()];
    Ok(Options {
        raft_profile: "wan",
        worker_args,
        ..Options::plain(&std::path::absolute(folder)?)
    })
}

struct LongCopy {
    pair: Pair,
    cluster: Cluster,
    /// Runs all statements of the schema.
    session: Conn,
    schema: Schema,
    duration: Duration,
    started_at: Instant,
    /// The worker's memory in KiB, by the time since the start.
    memory: Vec<(Duration, u64)>,
}

impl LongCopy {
    async fn run(&mut self) -> Result<()> {
        let (n_writes, n_events) = Box::pin(self.write_until_the_end()).await?;
        let n_rounds = self.n_rounds();
        Box::pin(self.finish()).await?;

        let second = self.median_memory(1)?;
        let last = self.median_memory(3)?;

        // Each further epoch is a restart of the subtask, which frees what it may have leaked.
        let n_epochs = self
            .pair
            .target
            .number("SELECT COUNT(DISTINCT epoch) FROM dm_meta.dm_snapshot_chunk")
            .await?;
        println!(
            "summary: {} s in all, {} s throttled, {n_rounds} throttled rounds, \
             {} rows copied in {n_epochs} epochs, {n_writes} writes, {n_events} DDLs and cascades; \
             memory: {second} KiB in the second quarter, {last} KiB in the last",
            self.started_at.elapsed().as_secs(),
            self.duration.as_secs(),
            self.n_rows().await?,
        );
        self.pair.same(&["app"]).await?;
        println!("source and target are equal");

        // A short trial has no time for all rounds.
        ensure!(
            n_rounds >= MIN_ROUNDS.min(self.duration.as_secs() / 10),
            "the copy had only {n_rounds} rounds"
        );
        ensure!(last <= second + second / 10, "the worker's memory has grown by more than a tenth");

        let panics = self.cluster.log_lines_with("panicked");
        ensure!(panics.is_empty(), "{panics:#?}");

        Ok(())
    }

    /// Returns the numbers of writes and of events.
    async fn write_until_the_end(&mut self) -> Result<(u64, u32)> {
        let mut n_writes = 0;
        let mut n_events = 0;
        let mut n_bad_reports = 0;
        let mut next_report = Duration::ZERO;
        let mut ticks = interval(WRITE_PAUSE);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        loop {
            ticks.tick().await;
            let elapsed = self.started_at.elapsed();
            let pid = self.cluster.process("worker1")?.pid();
            let memory = memory_kib(pid).context("the worker has exited")?;
            self.memory.push((elapsed, memory));

            if elapsed >= next_report.min(self.duration) {
                next_report = elapsed + Duration::from_secs(60);
                n_bad_reports = if self.report(memory).await? { 0 } else { n_bad_reports + 1 };
                ensure!(n_bad_reports < MAX_BAD_REPORTS, "the task does not run");
            }

            if elapsed >= self.duration {
                return Ok((n_writes, n_events));
            }

            execute_write(&mut self.session, &self.schema.write()).await?;
            n_writes += 1;

            if elapsed >= self.duration / N_EVENTS * (n_events + 1) {
                let change = self.schema.change(&EVENTS).context("draw a DDL")?;
                println!("{}", change.statements.join("; "));
                execute_ddl(&mut self.session, &change.statements).await?;
                n_events += 1;
            }
        }
    }

    /// Prints the progress, and returns whether the task runs.
    async fn report(&self, memory: u64) -> Result<bool> {
        let seconds = self.started_at.elapsed().as_secs();
        let n_rounds = self.n_rounds();

        // The meta tables may not exist yet.
        let n_rows = self.n_rows().await.unwrap_or_default();
        println!("{seconds:>6} s: {n_rounds} rounds, {n_rows} rows, {memory} KiB");

        match self.status().await {
            Ok(status) if status["stage"] == "Running" => {
                ensure!(status["unit"] != "Sync", "the copy has ended too early");
                Ok(true)
            }
            other => {
                println!("the task does not run: {other:?}");
                Ok(false)
            }
        }
    }

    /// Lifts the throttle, and waits until the target has everything.
    async fn finish(&self) -> Result<()> {
        let dmctl = self.cluster.dmctl();
        let pause = Duration::from_secs(2);
        wait::until_every(pause, "the throttle to be lifted", END_LIMIT, || async {
            dmctl.ok(&["throttle", "t", "--copy-rows-per-second", "0"]).await.map(Some)
        })
        .await?;

        // Replication creates this table only after everything before it.
        self.pair.on_source(&["CREATE TABLE app.the_end (id INT PRIMARY KEY)"]).await?;
        wait::until_every(pause, "the end of the copy", END_LIMIT, || async {
            self.pair.target.number("SELECT COUNT(*) FROM app.the_end").await?;
            let status = self.status().await?;
            ensure!(status["unit"] == "Sync" && status["sync"]["synced"] == true, "{status:#}");
            Ok(Some(()))
        })
        .await
    }

    async fn status(&self) -> Result<Value> {
        let answer = self.cluster.dmctl().json(&["query-status", "t"]).await?;
        Ok(answer["sources"][0]["subTaskStatus"][0].clone())
    }

    fn n_rounds(&self) -> u64 {
        self.cluster.log_lines_with("round ended").len() as u64
    }

    /// The rows that the copy has written. Those of a table that starts again no longer count.
    async fn n_rows(&self) -> Result<u64> {
        self.pair.target.number("SELECT SUM(row_count) FROM dm_meta.dm_snapshot_chunk").await
    }

    /// Of one quarter of the throttled time. The first is 0.
    fn median_memory(&self, quarter: u32) -> Result<u64> {
        let times = self.duration * quarter / 4..self.duration * (quarter + 1) / 4;
        let mut sizes: Vec<_> =
            self.memory.iter().filter(|(at, _)| times.contains(at)).map(|(_, kib)| *kib).collect();
        sizes.sort_unstable();
        sizes
            .get(sizes.len() / 2)
            .copied()
            .context("the memory was not measured for a quarter of the time")
    }
}
