//! A cluster that migrates `app.t` from a primary and its replica, which are the two addresses of
//! one source. Every function fails if a server or dmctl refuses, or a state is not reached in
//! time.

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::Value;
use tempfile::TempDir;

use super::{Cluster, Options};
use crate::{Server, ServerKind, ServerOptions, Version, config_text, server::replica, wait};

const LIMIT: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub struct ReplicaSet {
    pub cluster: Cluster,
    /// The primary at the start.
    pub old: Server,
    /// Its read-only replica at the start.
    pub new: Server,
    pub target: Server,
    /// Added to the task file.
    pub task_keys: &'static str,
    _folder: TempDir,
}

/// The value of `from` or `target-database` for these ports of this machine.
pub fn database(ports: &[u16]) -> String {
    let addresses: Vec<_> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    config_text::database_at(format!("'{}'", addresses.join(",")), 3306, "dm")
}

impl ReplicaSet {
    /// Creates the source `set`, with the replica's address first and `keys` added to its file. Its
    /// backoff is so long that only a failover resumes a task.
    pub async fn start(kind: ServerKind, target: Version, keys: &str) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let (old, target, cluster) = tokio::try_join!(
            Server::start(kind, ServerOptions::default()),
            Server::start(target, ServerOptions::default().with_server_id(2)),
            Cluster::start(
                folder.path(),
                Options { n_masters: 1, n_workers: 1, ..Options::default() }
            ),
        )?;
        let new = replica::start(&old).await?;
        new.execute(&["SET GLOBAL read_only = ON"]).await?;

        let table = "CREATE TABLE app.t (id INT PRIMARY KEY)";
        old.execute(&["CREATE DATABASE app", table, "INSERT INTO app.t VALUES (0)"]).await?;

        let source = config_text::source("set", &database(&[new.port(), old.port()]), true);
        std::fs::write(
            folder.path().join("set.yaml"),
            format!("{source}checker: {{backoff-min: 5m}}\n{keys}"),
        )?;
        cluster.dmctl().ok(&["operate-source", "create", "set.yaml"]).await?;

        Ok(Self { cluster, old, new, target, task_keys: "", _folder: folder })
    }

    /// The answer to `command` for the task `app` with a target at `ports`.
    pub async fn with_task(&self, command: &str, ports: &[u16]) -> Result<Value> {
        let head = config_text::task_head("app", "all", &database(ports));
        let rest = "mysql-instances: [{source-id: set, block-allow-list: b}]\n\
                    block-allow-list: {b: {do-dbs: [app]}}\n";
        std::fs::write(self.cluster.folder().join("app.yaml"), head + rest + self.task_keys)?;
        self.cluster.dmctl().json(&[command, "app.yaml"]).await
    }

    /// Starts the task, and waits until the target and the replica have the rows 0 and 1.
    pub async fn migrate(&self, ports: &[u16]) -> Result<()> {
        let answer = self.with_task("start-task", ports).await?;
        ensure!(answer["result"] == true, "{answer}");
        self.shows(r#""unit":"Sync""#).await?;
        self.flows(&self.old, 1).await?;
        replica::caught_up(&self.old, &self.new).await
    }

    pub async fn promote(&self) -> Result<()> {
        replica::promote(&self.new).await?;
        self.new.execute(&["SET GLOBAL read_only = OFF"]).await
    }

    /// Inserts a row, and waits for it in the target.
    pub async fn flows(&self, from: &Server, id: u32) -> Result<()> {
        from.execute(&[&format!("INSERT INTO app.t VALUES ({id})")]).await?;
        let sql = format!("SELECT COUNT(*) FROM app.t WHERE id = {id}");
        let arrived = wait::until(&sql, LIMIT, || async {
            Ok((self.target.number(&sql).await? == 1).then_some(()))
        });
        arrived.await.map_err(|error| error.context(self.cluster.log_tails()))
    }

    /// Waits until the task's status, as compact JSON, contains `text`.
    pub async fn shows(&self, text: &str) -> Result<()> {
        wait::until_every(LIMIT / 300, text, LIMIT, || async {
            let status = self.cluster.dmctl().json(&["query-status", "app"]).await?;
            ensure!(status.to_string().contains(text), "{status:#}");
            Ok(Some(()))
        })
        .await
    }
}
