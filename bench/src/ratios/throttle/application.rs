//! The throughput of an application that saturates the source: alone, beside a copy that backs off,
//! and beside one that does not. All processes share this machine, so the worker and the target
//! also compete with the application.

use std::{
    io::Write,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use anyhow::Result;
use dm_tests::{Pair, subtask::LIMIT, validated_task::ValidatedTask, wait};
use mysql_async::{Conn, prelude::Queryable};
use tokio::{task::JoinSet, time::sleep};

use super::filled_pair;
use crate::ratios::{
    Options,
    measurements::{Goal, Series, Verdicts},
};

const ROWS_PER_CORE: u64 = 750_000;
/// The application uses this many rows.
const HOT_ROWS: u64 = 100_000;
const WINDOW: Duration = Duration::from_secs(5);
/// Clients and `max-threads-running`: the default, and a threshold that suits a small server.
const CASES: [(u32, u32); 2] = [(80, 25), (12, 4)];

/// # Errors
/// A program or the application fails.
pub async fn run(options: &Options, out: &mut dyn Write, verdicts: &mut Verdicts) -> Result<()> {
    let n_cores = std::thread::available_parallelism()?.get().min(8) as u64;
    let mut pair = filled_pair(ROWS_PER_CORE * n_cores).await?;
    let task = Box::pin(ValidatedTask::prepare(&pair, 1)).await?;
    let sections = pair.sections.clone();

    for (n_clients, threshold) in CASES {
        writeln!(out, "back-off: {n_clients} clients, max-threads-running {threshold}")?;
        pair.sections = format!("{sections}throttle: {{max-threads-running: {threshold}}}");
        std::fs::write(task.cluster().folder().join("task.yaml"), pair.task_yaml())?;

        let mut with = Series::default();
        let mut without = Series::default();
        for _ in 0..options.n_repetitions.unwrap_or(if options.quick { 1 } else { 3 }) {
            let [alone, backing_off, unlimited] =
                Box::pin(repetition(&pair, &task, n_clients, out)).await?;
            writeln!(
                out,
                "  transactions/s: {alone:.0} alone, {backing_off:.0} with back-off, \
                 {unlimited:.0} without"
            )?;
            with.push(backing_off / alone);
            without.push(unlimited / alone);
        }

        verdicts.add(
            format!("{n_clients} clients: throughput beside a copy"),
            Goal::AtLeast(0.8),
            "×",
            with,
        );
        verdicts.add(
            format!("{n_clients} clients: the same without back-off"),
            Goal::None,
            "×",
            without,
        );
    }

    Ok(())
}

async fn repetition(
    pair: &Pair,
    task: &ValidatedTask,
    n_clients: u32,
    out: &mut dyn Write,
) -> Result<[f64; 3]> {
    let n_done = Arc::new(AtomicU64::new(0));
    let mut clients = JoinSet::new();
    for _ in 0..n_clients {
        clients.spawn(client(pair.source.session().await?, Arc::clone(&n_done)));
    }

    let alone = throughput(&n_done, WINDOW).await;
    task.dmctl("start-task task.yaml --remove-meta").await?;

    // The window includes the time that the copy needs to react.
    wait::until("the table", LIMIT, || async {
        pair.on_target(&["DESCRIBE app.t"]).await.map(Some)
    })
    .await?;

    let backing_off = throughput(&n_done, 2 * WINDOW).await;
    let explanation = task.dmctl("explain t").await?["subtasks"][0]["explanation"].take();
    writeln!(out, "  explain: {}", explanation["summary"].as_str().unwrap_or_default())?;
    task.dmctl("throttle t --max-threads-running 0").await?;

    let unlimited = throughput(&n_done, WINDOW).await;
    clients.try_join_next().transpose()?.transpose()?;
    clients.shutdown().await;
    task.dmctl("stop-task t").await?;
    pair.on_target(&["DROP DATABASE app"]).await?;

    Ok([alone, backing_off, unlimited])
}

async fn throughput(n_done: &AtomicU64, window: Duration) -> f64 {
    let began = Instant::now();
    let before = n_done.load(Relaxed);
    sleep(window).await;
    (n_done.load(Relaxed) - before) as f64 / began.elapsed().as_secs_f64()
}

/// Runs a report and an update, without think time.
async fn client(mut conn: Conn, n_done: Arc<AtomicU64>) -> Result<()> {
    loop {
        let id = rand::random_range(1..HOT_ROWS);
        conn.query_drop(format!(
            "SELECT SUM(CRC32(name)) FROM app.t WHERE id BETWEEN {id} AND {id} + 20000"
        ))
        .await?;
        conn.query_drop(format!("UPDATE app.t SET name = REVERSE(name) WHERE id = {id}")).await?;
        n_done.fetch_add(1, Relaxed);
    }
}
