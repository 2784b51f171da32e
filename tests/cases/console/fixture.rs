//! A replicating task whose name, source, table and rows contain HTML.

use std::fs;

use anyhow::Result;
use dm_tests::{
    MariaDb, Server,
    cluster::{Cluster, Options},
    config_text,
};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::console::client::{Client, LIMIT, encode};

pub(crate) const TASK: &str = "<xss> \"it's\" &x=#/../🦀";
pub(crate) const OVERVIEW: &str = "/dashboard/";
pub(crate) const CLUSTER: &str = "/dashboard/cluster";
pub(crate) const HISTORY: &str = "/dashboard/history";

pub(crate) const TABS: [&str; 9] = [
    "",
    "tables",
    "shards",
    "differences",
    "statements",
    "mirror",
    "timeline",
    "cutover",
    "config",
];

pub(crate) const REPLICATING: &str = "data-state=\"Replicating\"";

pub(crate) struct Fixture {
    pub(crate) cluster: Cluster,
    pub(crate) source: Server,
    pub(crate) target: Server,
    /// The master that `client` asks: a follower, if there is one.
    pub(crate) master: String,
    pub(crate) client: Client,
    _folder: TempDir,
}

impl Fixture {
    /// Starts that many masters and as many workers.
    /// The task replicates the table `app.<xss>`, and merges `app.shard_1` and `app.shard_2`.
    pub(crate) async fn start(n_members: usize) -> Result<Self> {
        let (source, target) = tokio::try_join!(MariaDb::start(), MariaDb::start())?;
        let statements = [
            "CREATE DATABASE app",
            "CREATE TABLE app.`<xss>` (id INT PRIMARY KEY, v TEXT)",
            "INSERT INTO app.`<xss>` VALUES (1, '<xss>private'), (2, 'b')",
            "CREATE TABLE app.shard_1 (id INT PRIMARY KEY, v INT)",
            "CREATE TABLE app.shard_2 LIKE app.shard_1",
        ];
        source.execute(&statements).await?;

        let task = config_text::task_head(
            &json!(TASK).to_string(),
            "all",
            &config_text::database(target.port()),
        ) + "shard-mode: pessimistic\n\
             mysql-instances: [{source-id: <xss>, block-allow-list: b, route-rules: [r], \
             validator-config-name: v}]\n\
             block-allow-list: {b: {do-dbs: [app]}}\n\
             routes: {r: {schema-pattern: app, table-pattern: 'shard_*', target-schema: app, \
             target-table: merged}}\n\
             validators: {v: {mode: full, budget: 100%}}\n";
        let folder = tempfile::tempdir()?;
        fs::write(folder.path().join("task.yaml"), task)?;
        fs::write(
            folder.path().join("source.yaml"),
            config_text::source("<xss>", &config_text::database(source.port()), true),
        )?;

        let mut cluster = Cluster::start(
            folder.path(),
            Options { n_masters: n_members, n_workers: n_members, ..Options::default() },
        )
        .await?;
        let leader = cluster.wait_leader(LIMIT).await?;
        cluster.dmctl().ok(&["operate-source", "create", "source.yaml"]).await?;
        cluster.dmctl().ok(&["start-task", "task.yaml"]).await?;

        let master =
            cluster.master_names().into_iter().find(|name| *name != leader).unwrap_or(leader);
        let client = Client::new(cluster.master_addr(&master)?);
        client.until(OVERVIEW, REPLICATING).await?;

        Ok(Self { cluster, source, target, master, client, _folder: folder })
    }

    /// The task's stage according to dmctl.
    pub(crate) async fn stage(&self) -> Result<Value> {
        Ok(self.cluster.dmctl().json(&["query-status", TASK]).await?["sources"][0]["subTaskStatus"]
            [0]["stage"]
            .take())
    }

    /// Changes a row in the target, and waits until the console shows the difference.
    pub(crate) async fn damage_row(&self) -> Result<()> {
        self.target.execute(&["UPDATE app.`<xss>` SET v = 'wrong' WHERE id = 1"]).await?;
        self.client.execute(&tab("differences"), "validation start").await?;
        self.client
            .until(&tab("differences"), "data-state=\"open\"")
            .await?
            .expect(&["private", "wrong"])
    }
}

/// The address of a tab of the task.
pub(crate) fn tab(name: &str) -> String {
    format!("/dashboard/task?{}", encode([("name", TASK), ("tab", name)]))
}
