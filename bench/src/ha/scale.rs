//! Many subtasks on many workers: three masters, a hundred workers that only communicate with them,
//! a thousand subtasks.
//!
//! The workers are part of this process. Once a second they report every assigned subtask as
//! running.

use std::{
    collections::BTreeMap,
    fs,
    io::Write,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use dm_tests::{
    Server, ServerKind, ServerOptions,
    cluster::{Cluster, Dmctl, FakeWorker, Options},
    config_text, wait,
};
use mysql_async::prelude::Queryable;

use super::{
    deployment::RECOVERY_LIMIT,
    disk::Disk,
    samples::{Limit, Samples, Table},
};
use crate::ratios::process::cpu_seconds;

const N_WORKERS: usize = 100;
const N_SOURCES: usize = 100;
const N_TASKS: usize = 10;
const N_SAMPLES: usize = 3;
const CPU_TIME: Duration = Duration::from_secs(10);
/// All prechecks of a task with a hundred sources.
const CREATE_LIMIT: Duration = Duration::from_secs(120);

/// # Errors
/// A task cannot be created, or subtasks are not placed in time.
pub async fn run(folder: &Path, disk: &Disk, table: &mut Table, out: &mut dyn Write) -> Result<()> {
    let options = ServerOptions::default().with("--max-connections=2000");
    let server = Server::start(ServerKind::MariaDb, options).await?;
    let mut conn = server.root().await?;
    conn.query_drop("CREATE DATABASE many").await?;
    conn.query_drop("CREATE TABLE many.t (id INT PRIMARY KEY)").await?;
    conn.disconnect().await?;

    let mut cluster = Cluster::start(
        &folder.join("scale"),
        Options { n_workers: 0, raft_profile: "lan", ..Options::default() },
    )
    .await?;
    let mut workers: BTreeMap<String, FakeWorker> = BTreeMap::new();
    for at in 0..N_WORKERS {
        let name = format!("idle-{at:03}");
        workers.insert(name.clone(), start_worker(&name, &cluster));
    }

    wait::until_every(wait::PAUSE, "all workers to be welcome", RECOVERY_LIMIT, || async {
        Ok(workers.values().all(|worker| worker.session() != 0).then_some(()))
    })
    .await?;

    let begun = Instant::now();
    create(folder, &cluster.dmctl(), &server).await?;
    let n_subtasks = N_SOURCES * N_TASKS;
    wait_placed(&workers, n_subtasks).await.context("place all subtasks")?;

    writeln!(
        out,
        "  {n_subtasks} subtasks of {N_TASKS} tasks on {N_WORKERS} workers after {:.1?}",
        begun.elapsed()
    )?;

    let leader = cluster.wait_leader(RECOVERY_LIMIT).await?;
    let pid = cluster.process(&leader)?.pid();

    let mut cpu = Samples::new(
        format!("CPU of a core, leader of {n_subtasks} subtasks, progress at 1 Hz"),
        "%",
        Limit::max(20.0),
    );
    let before = cpu_seconds(pid);
    tokio::time::sleep(CPU_TIME).await;
    cpu.push((cpu_seconds(pid) - before) / CPU_TIME.as_secs_f64() * 100.0, Duration::ZERO);

    let mut moved = Samples::new(
        format!("half of {n_subtasks} subtasks placed again after their workers' end"),
        " ms",
        Limit::max(3000.0),
    )
    .wanting(N_SAMPLES);
    while moved.wants_more() {
        let begun = Instant::now();
        end_half(&mut workers, n_subtasks);
        wait_placed(&workers, n_subtasks).await.context("place subtasks again")?;
        moved.push_ms(begun.elapsed(), disk.p99(begun));
        write!(out, "  {:.0} ms", begun.elapsed().as_secs_f64() * 1000.0)?;
    }

    writeln!(out)?;
    for samples in [cpu, moved] {
        table.add(samples);
    }

    Ok(())
}

/// A fake worker that sends its heartbeats as often as a real one.
pub(super) fn start_worker(name: &str, cluster: &Cluster) -> FakeWorker {
    FakeWorker::start(FakeWorker::hello(name, name), cluster.master_addrs(), Duration::from_secs(1))
}

async fn create(folder: &Path, dmctl: &Dmctl, server: &Server) -> Result<()> {
    let db = config_text::database(server.port());
    for at in 0..N_SOURCES {
        let file = folder.join("many.yaml");
        fs::write(&file, config_text::source(&format!("many-{at:03}"), &db, true))?;
        dmctl.ok(&["operate-source", "create", &file.display().to_string()]).await?;
    }

    for at in 0..N_TASKS {
        let instances: String = (0..N_SOURCES)
            .map(|source| {
                format!("  - source-id: \"many-{source:03}\"\n    block-allow-list: \"all\"\n")
            })
            .collect();

        let head = config_text::task_head(&format!("many-{at}"), "incremental", &db);
        let text = format!(
            "{head}ignore-checking-items: [\"all\"]\n\
             mysql-instances:\n{instances}block-allow-list:\n  all:\n    do-dbs: [\"many\"]\n"
        );
        let file = folder.join("many-task.yaml");
        fs::write(&file, text)?;

        let file = file.display().to_string();
        let args = ["start-task", &file, "--start-time", "2020-01-01 00:00:00"];
        tokio::time::timeout(CREATE_LIMIT, dmctl.ok(&args)).await.context("wait for a task")??;
    }

    Ok(())
}

/// Until the workers that are there have all subtasks.
async fn wait_placed(workers: &BTreeMap<String, FakeWorker>, n_subtasks: usize) -> Result<()> {
    wait::until_every(wait::PAUSE, "all subtasks to be placed", RECOVERY_LIMIT, || async {
        let n_placed: usize = workers.values().map(FakeWorker::n_subtasks).sum();
        ensure!(n_placed == n_subtasks, "{n_placed} subtasks are placed");
        Ok(Some(()))
    })
    .await
}

/// Ends workers without notice until half of the subtasks are without a worker.
fn end_half(workers: &mut BTreeMap<String, FakeWorker>, n_subtasks: usize) {
    let mut n_ended = 0;
    while n_ended * 2 < n_subtasks {
        let busy = workers
            .iter()
            .find(|(_, worker)| worker.n_subtasks() > 0)
            .map(|(name, _)| name.clone());
        let Some(worker) = busy.and_then(|name| workers.remove(&name)) else { return };
        n_ended += worker.n_subtasks();
    }
}
