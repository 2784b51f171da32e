//! Large shard-DDL locks on three real masters: 2,000 shards of 4 sources in one lock, and in 500
//! locks.
//!
//! The workers are part of this process. They ask the lock with the worker's own client and write
//! to no target, so the measurements do not include the DDL itself or the catching up.

mod shards;

use std::{
    fs,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use dm_subtask::{lock_client, lock_client::LockClient};
use dm_tests::{
    Server, ServerKind, ServerOptions,
    cluster::{Cluster, Dmctl, Options},
    config_text, wait,
};
use futures::future::try_join_all;
use tokio::sync::watch;
use tonic::transport::Channel;

use self::shards::Shards;
use super::{
    deployment::RECOVERY_LIMIT,
    samples::{Limit, Samples, Table},
    scale::start_worker,
};
use crate::ratios::process::peak_mb;

const SOURCES: [&str; 4] = ["s1", "s2", "s3", "s4"];
/// Of each source.
const N_TABLES: usize = 500;
const N_SAMPLES: usize = 5;

/// # Errors
/// The leader changes, or a lock is missing, does not end, or has its DDL executed more than once.
pub async fn run(folder: &Path, table: &mut Table) -> Result<()> {
    let server = Server::start(ServerKind::MariaDb, ServerOptions::default()).await?;
    let mut cluster = Cluster::start(
        &folder.join("locks"),
        Options { n_workers: 0, raft_profile: "lan", ..Options::default() },
    )
    .await?;
    let worker = start_worker("idle", &cluster);
    let dmctl = cluster.dmctl();

    wait::until("the worker's session", RECOVERY_LIMIT, || async {
        Ok((worker.session() != 0).then_some(()))
    })
    .await?;

    let db = config_text::database(server.port());
    let file = folder.join("locks.yaml").display().to_string();
    for source in SOURCES {
        fs::write(&file, config_text::source(source, &db, false))?;
        dmctl.ok(&["operate-source", "create", &file]).await?;
    }

    let leader = cluster.wait_leader(RECOVERY_LIMIT).await?;
    let channel = Channel::from_shared(format!("http://{}", cluster.master_addr(&leader)?))?
        .connect()
        .await?;

    let (client, requests) = LockClient::channel();
    let leader = watch::Sender::new(Some(channel));
    tokio::spawn(lock_client::serve(requests, move |question| {
        lock_client::ask_leader(leader.subscribe(), question)
    }));

    for n_locks in [1, N_TABLES] {
        let task = format!("locks-{n_locks}");
        let instances = SOURCES.map(|id| format!("{{source-id: {id}}}")).join(", ");
        let head = config_text::task_head(&task, "all", &db);
        let settings = "shard-mode: optimistic\nignore-checking-items: [all]";
        fs::write(&file, format!("{head}{settings}\nmysql-instances: [{instances}]\n"))?;
        dmctl.ok(&["start-task", &file]).await?;

        let assigned = worker.assignments().into_iter().filter(|it| it.task == task);
        let sources = assigned
            .map(|it| Shards::new(client.clone(), it, N_TABLES, n_locks))
            .collect::<Result<_>>()?;
        measure(&dmctl, sources, n_locks, table).await?;
    }

    let mut memory =
        Samples::new("a master's peak memory with these locks", " MB", Limit::max(200.0));
    for name in cluster.master_names() {
        memory.push(peak_mb(cluster.process(&name)?.pid()), Duration::ZERO);
    }
    table.add(memory);

    Ok(())
}

/// In each repetition all shards rename a column. One shard of each lock comes after the locks were
/// listed.
async fn measure(
    dmctl: &Dmctl,
    mut sources: Vec<Shards>,
    n_locks: usize,
    table: &mut Table,
) -> Result<()> {
    ensure!(sources.len() == SOURCES.len(), "not all subtasks are assigned");
    let what = format!("{} shards in {n_locks} lock(s)", SOURCES.len() * N_TABLES);
    let mut listed = Samples::new(format!("{what}: shard-ddl-lock"), " ms", Limit::max(1000.0));
    let mut resolved =
        Samples::new(format!("{what}: last DDL until all go on"), " ms", Limit::max(5000.0));
    try_join_all(sources.iter_mut().map(Shards::settle)).await?;

    for repetition in 0..N_SAMPLES {
        for (at, shards) in sources.iter_mut().enumerate() {
            shards.rename(repetition, if at == 0 { n_locks..N_TABLES } else { 0..N_TABLES })?;
            shards.ask().await?;
        }

        let begun = Instant::now();
        let text = dmctl.run(&["shard-ddl-lock"]).await?.stdout;
        listed.push_ms(begun.elapsed(), Duration::ZERO);
        ensure!(text.matches("\"ID\"").count() == n_locks, "not {n_locks} locks: {text:.2000}");

        sources[0].rename(repetition, 0..n_locks)?;
        let begun = Instant::now();
        let n_executed: usize =
            try_join_all(sources.iter_mut().map(Shards::settle)).await?.into_iter().sum();
        resolved.push_ms(begun.elapsed(), Duration::ZERO);
        ensure!(n_executed == n_locks, "{n_executed} DDLs were executed for {n_locks} locks");
    }

    table.add(listed);
    table.add(resolved);

    Ok(())
}
