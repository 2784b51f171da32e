//! What the fleet costs without any fault: the time of commands and pages, and the load of idle
//! tasks.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use dm_tests::wait;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::{sleep, timeout},
};

use super::{
    deployment::{Fleet, Task},
    report::Report,
};
use crate::{
    ha::{deployment::RECOVERY_LIMIT, samples::Limit},
    ratios::process::cpu_seconds,
};

const N_CHECKS: usize = 7;
const READ_GATE: Limit = Limit::max(1000.0);
/// The pause before the idle load is measured, in which the effects of the previous step end.
const CALM_TIME: Duration = Duration::from_secs(10);
const IDLE_TIME: Duration = Duration::from_secs(20);

pub(super) async fn check_task(fleet: &Fleet) -> Result<Vec<Duration>> {
    let dmctl = fleet.cluster.dmctl();
    let file = fleet.spares[0].file();
    let mut times = Vec::new();
    for _ in 0..N_CHECKS {
        let begun = Instant::now();
        dmctl.ok(&["check-task", &file]).await?;
        times.push(begun.elapsed());
    }

    Ok(times)
}

/// The time from `start-task` until `task` replicates. The task is stopped afterwards.
pub(super) async fn copy(fleet: &Fleet, task: &Task) -> Result<Vec<Duration>> {
    let dmctl = fleet.cluster.dmctl();
    let begun = Instant::now();
    dmctl.ok(&["start-task", &task.file()]).await?;

    let copied = wait::until_every(
        Duration::from_millis(100),
        "the end of the copy",
        RECOVERY_LIMIT,
        || async {
            let status = dmctl.status(&task.name).await?;
            let is_copied = status.subtasks().any(|subtask| subtask.is_caught_up());
            Ok(is_copied.then(|| begun.elapsed()))
        },
    )
    .await;

    dmctl.ok(&["stop-task", &task.name]).await?;
    Ok(vec![copied?])
}

/// Asks every master, so that forwarding to the leader is included.
pub(super) async fn reads(fleet: &Fleet, report: &mut Report<'_>) -> Result<()> {
    let masters = fleet.cluster.master_addrs();
    let mut all = masters.clone();
    for worker in fleet.cluster.worker_names() {
        all.push(fleet.cluster.worker_addr(&worker)?);
    }

    for (what, times) in [
        ("query-status", query_status(fleet, &masters).await),
        ("the console's list of tasks", get(&masters, "/dashboard/", "fleet_").await),
        ("a metrics scrape of each process", get(&all, "/metrics", "dm_").await),
    ] {
        if let Some(times) = report.step(what, times) {
            report.times(what, READ_GATE, &times);
        }
    }

    Ok(())
}

async fn query_status(fleet: &Fleet, masters: &[String]) -> Result<Vec<Duration>> {
    let mut times = Vec::new();
    for addr in masters {
        let begun = Instant::now();
        let answer = fleet.cluster.dmctl().at(addr).ok(&["query-status"]).await?;
        times.push(begun.elapsed());
        // A master that cannot reach the leader answers by itself, with a note.
        ensure!(answer["msg"] == "", "{addr} answered with the note {}", answer["msg"]);
        let n_tasks = answer["tasks"].as_array().map_or(0, Vec::len);
        ensure!(n_tasks == fleet.tasks.len(), "{addr} listed {n_tasks} tasks");
    }

    Ok(times)
}

/// The page must contain `expected`, so that the time of an error page does not count.
async fn get(addrs: &[String], path: &str, expected: &str) -> Result<Vec<Duration>> {
    let mut times = Vec::new();
    for addr in addrs {
        let begun = Instant::now();
        let bytes =
            timeout(RECOVERY_LIMIT, download(addr, path)).await.context("wait for a page")??;
        times.push(begun.elapsed());

        let answer = String::from_utf8_lossy(&bytes);
        let (head, body) = answer.split_once("\r\n\r\n").context("read the head of a page")?;
        let is_ok = head.split(' ').nth(1) == Some("200");
        ensure!(is_ok && body.contains(expected), "{addr}{path} lacks `{expected}`: {head}");
    }

    Ok(times)
}

/// The whole answer, not decoded: a scrape has many megabytes, and decoding them is not the
/// server's time.
async fn download(addr: &str, path: &str) -> Result<Vec<u8>> {
    let mut stream = TcpStream::connect(addr).await?;
    // With this version, the body does not come in chunks.
    let request = format!("GET {path} HTTP/1.0\r\nHost: {addr}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;

    let mut bytes = Vec::new();
    stream.read_to_end(&mut bytes).await?;
    Ok(bytes)
}

pub(super) async fn idle(fleet: &mut Fleet, report: &mut Report<'_>) -> Result<()> {
    let master_names = fleet.cluster.master_names();
    let worker_names = fleet.cluster.worker_names();
    let servers = fleet.sources.iter().chain([&fleet.target]);
    let server_pids: Vec<u32> =
        servers.filter_map(|server| u32::try_from(server.pid()?).ok()).collect();
    let groups = [pids(fleet, &master_names)?, pids(fleet, &worker_names)?, server_pids];

    let cpu =
        || groups.each_ref().map(|group| group.iter().map(|pid| cpu_seconds(*pid)).sum::<f64>());
    sleep(CALM_TIME).await;

    let n_statements = sum_of_status(fleet, "Questions").await?;
    let before = cpu();
    let begun = Instant::now();
    sleep(IDLE_TIME).await;

    let after = cpu();
    let seconds = begun.elapsed().as_secs_f64();
    let n_statements = sum_of_status(fleet, "Questions").await? - n_statements;

    // The query itself has a connection to each server.
    let n_connections =
        sum_of_status(fleet, "Threads_connected").await? - (fleet.sources.len() + 1) as f64;

    let [masters, workers, servers] =
        [0, 1, 2].map(|idx: usize| (after[idx] - before[idx]) / seconds * 100.0);
    report.value("idle: CPU of the masters, of one core", "%", Limit::NONE, masters);
    report.value("idle: CPU of the workers, of one core", "%", Limit::NONE, workers);
    report.value(
        "idle: CPU of masters and workers, of one core",
        "%",
        Limit::max(100.0),
        masters + workers,
    );
    report.value("idle: CPU of the database servers, of one core", "%", Limit::NONE, servers);

    let n_tasks = fleet.tasks.len() as f64;
    report.value("idle: connections per task", "", Limit::NONE, n_connections / n_tasks);
    report.value(
        "idle: statements a second per task",
        "",
        Limit::NONE,
        n_statements / seconds / n_tasks,
    );

    Ok(())
}

fn pids(fleet: &mut Fleet, names: &[String]) -> Result<Vec<u32>> {
    names.iter().map(|name| Ok(fleet.cluster.process(name)?.pid())).collect()
}

/// The sum of a status variable over the sources and the target.
async fn sum_of_status(fleet: &Fleet, variable: &str) -> Result<f64> {
    let sql = format!(
        "SELECT CAST(VARIABLE_VALUE AS UNSIGNED) FROM information_schema.GLOBAL_STATUS \
         WHERE VARIABLE_NAME = '{variable}'"
    );
    let mut sum = 0.0;
    for server in fleet.sources.iter().chain([&fleet.target]) {
        sum += server.number(&sql).await? as f64;
    }

    Ok(sum)
}
