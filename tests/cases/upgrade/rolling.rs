//! `make upgrade-test`: replaces the programs in the folder `DM_UPGRADE_FROM` with this build's,
//! one process at a time, under writes and with a pending shard DDL. Without the variable, this is
//! a rolling restart.

use std::{env, fs, path::PathBuf};

use anyhow::{Context, Result, ensure};
use dm_model::TableName;
use dm_tests::{
    Server,
    cluster::{Cluster, Options},
    config_text, contents,
    server::Version,
    wait,
    writer::Writer,
};
use mysql_async::prelude::Queryable;

use crate::upgrade::site::{LIMIT, servers};

/// `events` has no key, so a transaction that is applied twice leaves a second row.
const TABLES: [&str; 5] = [
    "CREATE DATABASE shop COLLATE utf8mb4_bin",
    "CREATE TABLE shop.events (n INT)",
    "CREATE TABLE shop.counter (id INT PRIMARY KEY, n INT) SELECT 1 id, 0 n",
    "CREATE TABLE shop.orders_0 (id INT PRIMARY KEY)",
    "CREATE TABLE shop.orders_1 (id INT PRIMARY KEY)",
];

const TASK: &str = "shard-mode: pessimistic
mysql-instances: [{source-id: s, block-allow-list: b, route-rules: [r]}]
block-allow-list: {b: {do-dbs: [shop]}}
routes: {r: {schema-pattern: shop, table-pattern: 'orders_*', target-schema: shop, \
    target-table: orders}}";

struct Upgrade {
    cluster: Cluster,
    source: Server,
    target: Server,
    old_programs: PathBuf,
}

#[tokio::test(flavor = "multi_thread")]
async fn into_mariadb() -> Result<()> {
    run(Version::MARIADB_10_11).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs TiDB"]
async fn into_tidb() -> Result<()> {
    run(Version::TIDB).await
}

async fn run(target: Version) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let old_programs = env::var_os("DM_UPGRADE_FROM").map(PathBuf::from).unwrap_or_default();
    let options = Options { programs: old_programs.clone(), ..Options::default() };
    let (cluster, (source, target)) =
        tokio::try_join!(Cluster::start(folder.path(), options), servers(target))?;
    let mut upgrade = Upgrade { cluster, source, target, old_programs };

    upgrade.run().await.with_context(|| upgrade.cluster.log_tails())
}

impl Upgrade {
    async fn run(&mut self) -> Result<()> {
        self.source.execute(&TABLES).await?;
        let writer = write(&self.source).await?;
        self.start_task().await?;
        self.replicates(&writer).await?;
        self.source.execute(&["ALTER TABLE shop.orders_0 ADD c INT DEFAULT 7"]).await?;
        self.old_dmctl_prints(&["shard-ddl-lock", "shop"], "orders_1").await?;

        self.cluster.set_programs(PathBuf::new());
        for name in [self.cluster.master_names(), self.cluster.worker_names()].concat() {
            self.replace(&name).await?;
            self.source
                .execute(&[&format!("ALTER TABLE shop.counter ADD after_{name} INT")])
                .await?;

            // An old worker also takes over from a new one, and each step adds entries to the Raft
            // log.
            for worker in self.cluster.worker_names() {
                self.old_dmctl_prints(&["transfer-source", "s", &worker], "\"result\": true")
                    .await?;
                self.replicates(&writer).await?;
            }

            println!("{name} is upgraded, and the task replicates on both workers");
        }

        self.source.execute(&["ALTER TABLE shop.orders_1 ADD c INT DEFAULT 7"]).await?;
        let n_transactions = writer.stop().await?;
        wait::until("equal rows", LIMIT, || async { self.compare().await.map(Some) }).await?;

        let panics = self.cluster.log_lines_with("panicked");
        ensure!(panics.is_empty(), "{panics:#?}");
        println!("source and target are equal after {n_transactions} transactions");

        Ok(())
    }

    async fn start_task(&self) -> Result<()> {
        let [from, to] =
            [&self.source, &self.target].map(|server| config_text::database(server.port()));
        fs::write(
            self.cluster.folder().join("source.yaml"),
            config_text::source("s", &from, true),
        )?;
        fs::write(
            self.cluster.folder().join("task.yaml"),
            config_text::task_head("shop", "all", &to) + TASK,
        )?;

        self.old_dmctl_prints(&["operate-source", "create", "source.yaml"], "\"result\": true")
            .await?;
        self.old_dmctl_prints(&["start-task", "task.yaml"], "\"result\": true").await?;

        self.old_dmctl_prints(&["query-status", "shop"], "\"Sync\"").await
    }

    /// Restarts a process with this build. A master then leads, so that the old masters must apply
    /// its entries.
    async fn replace(&mut self, name: &str) -> Result<()> {
        let process = self.cluster.process(name)?;
        ensure!(process.is_running(), "{name} has exited beside the upgraded processes");
        ensure!(process.terminate(LIMIT)? == Some(0), "{name} did not stop cleanly");

        if name.starts_with("master") {
            self.cluster.start_master(name)?;
            self.make_leader(name).await?;
        } else {
            self.cluster.start_worker(name)?;
        }

        self.cluster.wait_workers().await
    }

    /// Judges by the leader's name. A drill can fail after the leadership has moved, and each
    /// repetition is then refused.
    async fn make_leader(&self, name: &str) -> Result<()> {
        let dmctl = self.cluster.dmctl().with_programs(&self.old_programs);
        wait::until(&format!("{name} to lead"), LIMIT, || async {
            let drill = dmctl.run(&["transfer-leader", name]).await?;
            let answer = dmctl.json(&["list-member", "--leader"]).await?;
            ensure!(answer["members"][0]["leader"]["name"] == name, "{drill:?}");
            Ok(Some(()))
        })
        .await
    }

    async fn replicates(&self, writer: &Writer) -> Result<()> {
        let goal = writer.n_done() + 10;
        let ask = || async {
            Ok((self.target.number("SELECT n FROM shop.counter").await? >= goal).then_some(()))
        };
        wait::until("new rows in the target", LIMIT, ask).await
    }

    /// Repeats a command, which may meet an election, until its output contains `text`.
    async fn old_dmctl_prints(&self, args: &[&str], text: &str) -> Result<()> {
        let dmctl = self.cluster.dmctl().with_programs(&self.old_programs);
        wait::until(&args.join(" "), LIMIT, || async {
            let output = dmctl.run(args).await?;
            ensure!(output.stdout.contains(text), "{}{}", output.stdout, output.stderr);
            Ok(Some(()))
        })
        .await
    }

    async fn compare(&self) -> Result<()> {
        for table in ["events", "counter"] {
            contents::same_rows((&self.source, "shop"), (&self.target, "shop"), table).await?;
        }

        let mut from = self.source.session().await?;
        let mut to = self.target.session().await?;
        let [merged, shards @ ..] =
            ["orders", "orders_0", "orders_1"].map(|table| TableName::new("shop", table));
        contents::same_table((&mut from, &shards), (&mut to, &merged)).await
    }
}

async fn write(source: &Server) -> Result<Writer> {
    let mut conn = source.session().await?;
    Ok(Writer::spawn(|control| async move {
        for n in (1_u32..).take_while(|_| !control.is_stopped()) {
            let shard = n % 2;
            conn.query_drop(format!(
                "BEGIN; INSERT INTO shop.events VALUES ({n}); INSERT INTO shop.orders_{shard} (id) \
                 VALUES ({n}); UPDATE shop.counter SET n = n + 1; COMMIT; DO SLEEP(0.04)"
            ))
            .await?;
            control.count_change();
        }
        Ok(())
    }))
}
