//! SIGKILL of a worker whose source and target are both 30 ms away, with a task's defaults and TLS.
//! Each kind of target has its own servers and cluster; TiDB is measured if the machine has one.

use std::{
    fs,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use dm_tests::{
    Server, ServerKind, ServerOptions, Version,
    certificates::Authority,
    cluster::{Cluster, Options},
    config_text,
    server::{delay_proxy::DelayProxy, tidb},
    wait,
};
use mysql_async::prelude::Queryable;

use crate::ha::{
    deployment::RECOVERY_LIMIT,
    disk::Disk,
    samples::{Limit, Samples, Table},
};

const ROUND_TRIP: Duration = Duration::from_millis(30);
const GATE_MS: f64 = 2000.0;
const TASK: &str = "far";
const SOURCE: &str = "one";

/// Takes `n` samples for each kind of target.
///
/// # Errors
/// Something does not start, or a row does not arrive.
pub async fn run(n: usize, folder: &Path, disk: &Disk, table: &mut Table) -> Result<()> {
    let signed = Authority::create(folder, "far")?.sign("server", &["127.0.0.1"])?;
    let with_tls = ServerOptions::default()
        .with(format!("--ssl-cert={}", signed.cert.display()))
        .with(format!("--ssl-key={}", signed.key.display()));
    let tidb_file = folder.join("far-tidb.toml");
    fs::write(&tidb_file, "[security]\nauto-tls = true\n").context("write TiDB's settings")?;

    let mut targets = vec![
        ("MariaDB", ServerKind::MariaDb.into(), with_tls.clone()),
        ("MySQL", Version::MYSQL_8_4, with_tls.clone()),
    ];
    if tidb::origin().is_some() {
        let options = ServerOptions::default().with(format!("--config={}", tidb_file.display()));
        targets.push(("TiDB", Version::TIDB, options));
    }

    for (name, version, options) in targets {
        let (source, target) = tokio::try_join!(
            Server::start(Version::MYSQL_8_4, with_tls.clone().with_server_id(21)),
            Server::start(version, options.with_server_id(22)),
        )?;

        let what = format!("worker SIGKILL, servers 30 ms away: next row in {name}");
        let mut samples = Samples::new(what, " ms", Limit::max(GATE_MS)).wanting(n);
        let folder = folder.join(format!("far-{name}"));
        Box::pin(measure(&folder, [&source, &target], disk, &mut samples)).await?;
        table.add(samples);
    }

    Ok(())
}

async fn measure(
    folder: &Path,
    [source, target]: [&Server; 2],
    disk: &Disk,
    samples: &mut Samples,
) -> Result<()> {
    source.execute(&["CREATE DATABASE far", "CREATE TABLE far.t (id INT PRIMARY KEY)"]).await?;
    let to_source = DelayProxy::start(source.port(), ROUND_TRIP).await?;
    let to_target = DelayProxy::start(target.port(), ROUND_TRIP).await?;

    let options = Options { n_workers: 2, raft_profile: "lan", ..Options::default() };
    let mut cluster = Cluster::start(folder, options).await?;
    start_task(&cluster, folder, [to_source.port(), to_target.port()]).await?;

    // The full copy may bring this row, but the next one proves that replication runs.
    let mut id = 0;
    replicate_row(source, target, id).await?;

    while samples.wants_more() {
        id += 2;
        replicate_row(source, target, id).await?;
        wait::until("a standby worker", RECOVERY_LIMIT, || async {
            let members = cluster.dmctl().members().await?;
            Ok((members.workers().filter(|worker| worker.is_online()).count() == 2).then_some(()))
        })
        .await?;

        let status = cluster.dmctl().status(TASK).await?;
        let worker = status.worker_of(SOURCE).context("find the source's worker")?.to_owned();
        let killed_at = Instant::now();
        cluster.process(&worker)?.kill()?;
        replicate_row(source, target, id + 1).await?;

        samples.push_ms(killed_at.elapsed(), disk.p99(killed_at));
        cluster.start_worker(&worker)?;
    }

    Ok(())
}

async fn start_task(cluster: &Cluster, folder: &Path, [source, target]: [u16; 2]) -> Result<()> {
    let head = config_text::task_head(TASK, "all", &config_text::database(target));
    let task = format!("{head}mysql-instances: [{{source-id: {SOURCE}}}]\n");
    let source = config_text::source(SOURCE, &config_text::database(source), true);

    let file = folder.join("file.yaml").display().to_string();
    for (command, text) in [(&["operate-source", "create"][..], source), (&["start-task"], task)] {
        fs::write(&file, text).context("write a file of the task")?;
        cluster.dmctl().ok(&[command, &[file.as_str()]].concat()).await?;
    }

    Ok(())
}

/// Writes a row to the source, and returns when the target has it.
async fn replicate_row(source: &Server, target: &Server, id: u32) -> Result<()> {
    let begun = Instant::now();
    source.execute(&[&format!("INSERT INTO far.t VALUES ({id})")]).await?;

    // The table is missing until the copy has created it.
    let mut conn = target.root().await?;
    let sql = format!("SELECT id FROM far.t WHERE id = {id}");
    while !conn.query_first::<u32, _>(&sql).await.is_ok_and(|row| row.is_some()) {
        ensure!(begun.elapsed() < RECOVERY_LIMIT, "row {id} has not arrived");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }

    Ok(conn.disconnect().await?)
}
