//! DM's classic job from start to end, under writes: two shards are dumped from their replicas,
//! merged, altered, moved to their primaries and cut over.

use std::path::Path;

use anyhow::{Result, ensure};
use dm_tests::{
    ONLY_DISCARD, Server, ServerKind, ServerOptions, Version,
    server::{replica, sandbox, tidb_cluster::TidbCluster},
    tool,
};
use tokio::process::Command;

use super::job::{Job, order};

/// Debian's mydumper cannot read the binlog position of MySQL 8.4.
const MYSQL: Version = Version::MYSQL_8_0;

pub(super) async fn run(source: Version, target: &Server, name: &str) -> Result<()> {
    // With `gtid_strict_mode`, which is off by default, ANALYZE stops a MariaDB replica.
    let options = ServerOptions::default().with_gtid(source.kind == ServerKind::MySql);
    let (first, second) = tokio::try_join!(
        replica::start_with_primary(source, 10, options.clone()),
        replica::start_with_primary(source, 20, options)
    )?;
    let (primaries, replicas): (Vec<Server>, Vec<Server>) = [first, second].into_iter().unzip();

    let job = Job::new(primaries, target, name).await?;
    let application = job.application().await?;
    load_dumps(&job, &replicas).await?;
    job.replicates().await?;
    job.verdict("valid").await?;

    // Rows arrive from both shards while only one of them has the column.
    for primary in &job.primaries {
        job.execute(
            primary,
            &[
                "ALTER TABLE orders ADD note VARCHAR(20)",
                "UPDATE orders SET note = CONCAT('order ', id) ORDER BY id LIMIT 1",
            ],
        )
        .await?;
        job.replicates().await?;
    }

    // A slow ALTER detaches its table, and a source cannot change its server until that is back.
    job.until("the return of all tables", || async {
        let status = job.cluster.dmctl().status("app").await?;
        let mut syncs = status.subtasks().map(|subtask| subtask.sync());
        let are_back = syncs.all(|sync| sync.is_some_and(|sync| sync.detached_tables.is_empty()));
        Ok(are_back.then_some(()))
    })
    .await?;

    job.execute(&replicas[0], &["ANALYZE TABLE orders"]).await?;
    job.replicates().await?;

    for (source_idx, primary) in job.primaries.iter().enumerate() {
        job.operate_source("update", source_idx, primary).await?;
    }
    drop(replicas);
    job.replicates().await?;

    // A primary lists a dead replica until it next sends an event to it.
    job.switch("cutover", &format!("--accept={ONLY_DISCARD} --accept-items=readers")).await?;
    for primary in &job.primaries {
        ensure!(job.log_in(primary).await.is_err(), "a former source accepts the application");
    }
    job.same().await?;
    drop(application);

    order(&mut job.log_in(target).await?).await
}

async fn load_dumps(job: &Job<'_>, replicas: &[Server]) -> Result<()> {
    let mut settings =
        vec!["task-mode: load&sync\nshard-mode: optimistic\nmysql-instances:".to_owned()];

    for (source_idx, replica) in replicas.iter().enumerate() {
        let folder = job.cluster.folder().join(format!("dump{source_idx}"));
        replica::caught_up(&job.primaries[source_idx], replica).await?;
        dump(replica, job.name, &folder).await?;

        job.operate_source("create", source_idx, replica).await?;
        settings.push(format!(
            "- {{source-id: s{source_idx}, block-allow-list: app, loader: {{dir: '{}'}}}}",
            folder.display()
        ));
    }

    job.start_task(job.target.port(), &settings.join("\n")).await
}

async fn dump(server: &Server, database: &str, folder: &Path) -> Result<()> {
    let port = server.port().to_string();
    let output = Command::new(tool::find("mydumper")?)
        .args(["-h", "127.0.0.1", "-P", &port, "-u", "root", "-B", database, "-o"])
        .arg(folder)
        .output()
        .await?;

    ensure!(output.status.success(), "mydumper: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

async fn within(version: Version) -> Result<()> {
    let target = Server::start(version, ServerOptions::default()).await?;
    Box::pin(run(version, &target, "shop")).await
}

#[tokio::test]
async fn on_mysql() -> Result<()> {
    within(MYSQL).await
}

#[tokio::test]
async fn on_mariadb() -> Result<()> {
    within(Version::MARIADB_10_11).await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn from_mysql_into_tidb() -> Result<()> {
    sandbox::run(async |tidb, name| Box::pin(run(MYSQL, tidb, name)).await).await
}

#[tokio::test]
#[ignore = "needs TiDB"]
async fn from_mysql_on_several_tidb_servers() -> Result<()> {
    let (_cluster, target) = TidbCluster::start(3).await?;
    Box::pin(run(MYSQL, &target, "shop")).await
}
