//! What `resume-task` answers if the subtask does not run after ten seconds. `start-task` waits in
//! the same way.

use anyhow::{Result, ensure};
use dm_tests::{
    Pair, ServerKind,
    cluster::{Cluster, Options},
    wait,
};
use mysql_async::prelude::Queryable;
use nix::sys::signal::Signal;

async fn wait_replicating(cluster: &Cluster) -> Result<()> {
    wait::until("replication", std::time::Duration::from_secs(60), || async {
        let status = cluster.dmctl().status("t").await?;
        Ok(status.subtasks().any(|subtask| subtask.is_caught_up()).then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_takeover_is_no_failure_but_a_silent_worker_is() -> Result<()> {
    let mut pair = Pair::start(ServerKind::MariaDb, ServerKind::MariaDb, true).await?;
    pair.mode = "all";
    pair.source.root().await?.query_drop("CREATE DATABASE shop").await?;

    let folder = tempfile::tempdir()?;
    std::fs::write(folder.path().join("source.yaml"), pair.source_yaml())?;
    std::fs::write(folder.path().join("task.yaml"), pair.task_yaml())?;
    let options = Options { n_masters: 1, n_workers: 1, ..Options::default() };
    let mut cluster = Cluster::start(folder.path(), options).await?;
    let dmctl = cluster.dmctl();
    dmctl.ok(&["operate-source", "create", "source.yaml"]).await?;
    dmctl.ok(&["start-task", "task.yaml"]).await?;
    wait_replicating(&cluster).await?;
    dmctl.ok(&["pause-task", "t"]).await?;

    // The takeover waits for the locks on its progress rows.
    let mut blocker = pair.target.root().await?;
    let tables: Vec<String> = blocker.query("SHOW TABLES FROM dm_meta").await?;
    blocker.query_drop("BEGIN").await?;
    for table in tables {
        blocker.query_drop(format!("SELECT 1 FROM dm_meta.{table} FOR UPDATE")).await?;
    }

    let answer = dmctl.ok(&["resume-task", "t"]).await?;
    ensure!(answer["sources"][0]["msg"].to_string().contains("still starting"), "{answer:#}");

    blocker.query_drop("ROLLBACK").await?;
    wait_replicating(&cluster).await?;
    dmctl.ok(&["pause-task", "t"]).await?;

    cluster.process("worker1")?.signal(Signal::SIGSTOP)?;
    let answer = dmctl.json(&["resume-task", "t"]).await?;
    let entry = &answer["sources"][0];
    ensure!(entry["result"] == false && entry["msg"].to_string().contains("38033"), "{answer:#}");

    // The command was stored, as the error says.
    cluster.process("worker1")?.signal(Signal::SIGCONT)?;
    wait_replicating(&cluster).await
}
