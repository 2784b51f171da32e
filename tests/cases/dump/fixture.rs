//! A cluster with one source, whose database `shop` is dumped by the task `dump`.

use std::{fs, path::PathBuf, time::Duration};

use anyhow::{Result, ensure};
use dm_tests::{
    Server,
    cluster::{Cluster, Options},
    config_text,
    server::{ServerOptions, Version},
    wait,
};
use serde_json::Value;
use tempfile::TempDir;
use tokio::process::Command;

pub(crate) const LIMIT: Duration = Duration::from_secs(120);

pub(crate) struct Fixture {
    pub(crate) cluster: Cluster,
    pub(crate) source: Server,
    _folder: TempDir,
}

impl Fixture {
    /// `shop.t` has the ids 1 to 900.
    pub(crate) async fn start(version: Version, n_workers: usize) -> Result<Self> {
        Self::start_with(version, Options { n_masters: 1, n_workers, ..Options::default() }).await
    }

    pub(crate) async fn start_with(version: Version, options: Options) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let (cluster, source) = tokio::try_join!(
            Cluster::start(folder.path(), options),
            Server::start(version, ServerOptions::default())
        )?;

        let rows: Vec<String> = (1..=900).map(|id| format!("({id}, 0)")).collect();
        let insert = format!("INSERT INTO shop.t VALUES {}", rows.join(","));
        let create = "CREATE TABLE shop.t (id INT PRIMARY KEY, v INT)";
        source
            .execute(&[
                "CREATE DATABASE shop CHARSET utf8mb4 COLLATE utf8mb4_bin",
                create,
                &insert,
                "ANALYZE TABLE shop.t",
            ])
            .await?;

        fs::write(
            folder.path().join("s.yaml"),
            config_text::source("s", &config_text::database(source.port()), true),
        )?;
        cluster.dmctl().ok(&["operate-source", "create", "s.yaml"]).await?;

        let fixture = Self { cluster, source, _folder: folder };
        let bound = || async {
            let sources = fixture.cluster.dmctl().ok(&["operate-source", "show"]).await?;
            Ok((sources["sources"][0]["worker"] != "").then_some(()))
        };
        wait::until("a worker", LIMIT, bound).await?;

        Ok(fixture)
    }

    /// The folder that `dir: out` refers to.
    pub(crate) fn out(&self) -> PathBuf {
        self.cluster.folder().join("out")
    }

    /// Returns the answer of `start-task`. The task file has no target.
    pub(crate) async fn start_dump(&self, dir: &str, mydumper: &str) -> Result<Value> {
        let settings = format!("loader: {{dir: '{dir}'}}, mydumper: {{{mydumper}}}");
        self.start_task("name: dump\ntask-mode: dump\n", &settings).await
    }

    pub(crate) async fn start_task(&self, head: &str, settings: &str) -> Result<Value> {
        let instance = format!("{{source-id: s, block-allow-list: b, {settings}}}");
        let text = format!(
            "{head}block-allow-list: {{b: {{do-dbs: [shop]}}}}\nmysql-instances: [{instance}]\n"
        );
        fs::write(self.cluster.folder().join("task.yaml"), text)?;

        let answer =
            self.cluster.dmctl().json(&["start-task", "task.yaml", "--remove-meta"]).await?;
        ensure!(answer["sources"][0].is_object(), "{answer}");
        Ok(answer)
    }

    /// Returns the source's entry in `query-status`.
    pub(crate) async fn wait_stage(&self, stage: &str) -> Result<Value> {
        let ask = || async {
            let status =
                self.cluster.dmctl().json(&["query-status", "dump"]).await?["sources"][0].take();
            ensure!(status["subTaskStatus"][0]["stage"] == stage, "{status}");
            Ok(Some(status))
        };
        wait::until(stage, LIMIT, ask).await
    }

    /// Loads [`Self::out`] into a new server that has another time zone.
    pub(crate) async fn myloader(&self, version: Version) -> Result<Server> {
        let target =
            Server::start(version, ServerOptions { server_id: 2, ..ServerOptions::default() })
                .await?;
        target.execute_as_root(&["SET GLOBAL time_zone = '+05:00'"]).await?;

        let mut command = Command::new("myloader");
        command.arg("--defaults-file=/dev/null");

        // Its threads can deadlock on an empty table of MariaDB, and it does not retry.
        command.arg("--threads=1");
        command
            .args(["-h", "127.0.0.1", "-P", &target.port().to_string(), "-u", "root", "-d"])
            .arg(self.out());
        let output = command.output().await?;
        ensure!(output.status.success(), "myloader: {}", String::from_utf8_lossy(&output.stderr));

        Ok(target)
    }
}
