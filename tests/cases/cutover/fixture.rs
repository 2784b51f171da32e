//! A cluster with a MariaDB source, a MySQL source and a target.

use std::{fs::File, time::Duration};

use anyhow::{Context, Result, ensure};
use dm_tests::{
    Server, ServerKind, ServerOptions, Version,
    cluster::{Cluster, Options},
    config_text,
};
use serde_json::Value;
use tempfile::TempDir;
use tokio::process::Command;

pub(crate) const SOON: Duration = Duration::from_secs(60);
pub(crate) const UTF8: &str = "CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci";

pub(crate) struct Environment {
    pub(crate) cluster: Cluster,
    pub(crate) maria: Server,
    pub(crate) mysql: Server,
    pub(crate) target: Server,
    pub(crate) folder: TempDir,
}

impl Environment {
    pub(crate) async fn start(target: Version, n_masters: usize) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let (maria, mysql, target) = tokio::try_join!(
            Server::start(ServerKind::MariaDb, ServerOptions::default()),
            Server::start(ServerKind::MySql, ServerOptions::default()),
            Server::start(target, ServerOptions::default().with_server_id(2)),
        )?;
        let cluster = Cluster::start(folder.path(), Options { n_masters, n_workers: 1, ..Options::default() }).await?;
        let env = Self { cluster, maria, mysql, target, folder };
        let by_position = config_text::source("maria", &config_text::database(env.maria.port()), false);
        env.with_file(&["operate-source", "create"], &by_position).await?;
        env.with_file(&["operate-source", "create"], &source_text("mysql", &env.mysql)).await?;
        Ok(env)
    }

    pub(crate) async fn with_file(&self, command: &[&str], text: &str) -> Result<()> {
        std::fs::write(self.folder.path().join("given.yaml"), text)?;
        let answer = self.cluster.dmctl().json(&[command, &["given.yaml"]].concat()).await?;
        ensure!(answer["result"] == true, "{answer}");
        Ok(())
    }

    /// Starts a task for the schema of the same name, and waits until the target has everything.
    pub(crate) async fn migrate(&self, name: &str, sources: &[&str], instance: &str, sections: &str) -> Result<()> {
        let instances: Vec<String> =
            sources.iter().map(|id| format!("{{source-id: {id}, block-allow-list: b, {instance}}}")).collect();
        let text = format!(
            "{}mysql-instances: [{}]\nblock-allow-list: {{b: {{do-dbs: [{name}]}}}}\n{sections}",
            config_text::task_head(name, "all", &config_text::database(self.target.port())),
            instances.join(", ")
        );
        self.with_file(&["start-task"], &text).await?;
        self.cutover(&format!("{name} --dry-run --skip * --accept-incomplete"), &[]).await.map(drop)
    }

    /// The report, which must have the obstacles with these codes.
    pub(crate) async fn cutover(&self, arguments: &str, obstacles: &[u64]) -> Result<Value> {
        let timeout = if arguments.contains("--timeout") { "" } else { "--timeout 80s" };
        let quiet_time = if arguments.contains("--quiet-time") { "" } else { "--quiet-time 200ms" };
        let line = format!("cutover --recompare {quiet_time} {timeout} {arguments}");
        let output = self.cluster.dmctl().run(&line.split_whitespace().collect::<Vec<_>>()).await?;
        let report: Value = serde_json::from_str(&output.stdout).context(output.stderr)?;
        let codes: Vec<u64> = items(&report["obstacles"]).filter_map(|obstacle| obstacle["code"].as_u64()).collect();
        ensure!(codes == obstacles, "{line}: {report}\n{}", self.shown("query-status").await?);
        ensure!(output.code == Some(i32::from(!obstacles.is_empty())));
        Ok(report)
    }

    pub(crate) async fn shown(&self, line: &str) -> Result<String> {
        let words: Vec<&str> = line.split(' ').chain(["--output", "table"]).collect();
        Ok(self.cluster.dmctl().run(&words).await?.stdout)
    }

    pub(crate) fn file(&self, name: &str) -> Result<String> {
        Ok(std::fs::read_to_string(self.folder.path().join(name))?)
    }

    /// Runs a script with the command-line client, as an administrator would.
    pub(crate) async fn run_script(&self, name: &str, server: &Server) -> Result<()> {
        let mut client = Command::new("mariadb");
        client.args(["--no-defaults", "--binary-mode", "-uroot", "-h127.0.0.1", &format!("-P{}", server.port())]);
        let output = client.stdin(File::open(self.folder.path().join(name))?).output().await?;
        ensure!(output.status.success(), "{output:?}\n{}", self.file(name)?);
        Ok(())
    }

    pub(crate) async fn stop(&self, task: &str) -> Result<()> {
        self.cluster.dmctl().ok(&["stop-task", task]).await.map(drop)
    }
}

pub(crate) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub(crate) fn results(report: &Value) -> Vec<&str> {
    items(&report["tables"]).filter_map(|table| table["result"].as_str()).collect()
}

/// The kinds of objects that Sakila has, and an event. The first view by name depends on the second.
const LIBRARY: [&str; 11] = [
    "CREATE DATABASE lib CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci",
    "USE lib",
    "CREATE TABLE book (id INT PRIMARY KEY)",
    "CREATE TABLE audit (n INT AUTO_INCREMENT PRIMARY KEY, book_id INT)",
    "CREATE TRIGGER log_book AFTER INSERT ON book FOR EACH ROW BEGIN INSERT INTO audit (book_id) VALUES (NEW.id); END",
    "CREATE FUNCTION twice(n INT) RETURNS INT DETERMINISTIC RETURN 2 * n",
    "CREATE PROCEDURE add_book(n INT) BEGIN DO ';'; INSERT INTO lib.book VALUES (n); END",
    "CREATE VIEW z_ids AS SELECT id FROM book",
    "CREATE VIEW a_count AS SELECT COUNT(*) AS n FROM z_ids",
    "CREATE EVENT nightly ON SCHEDULE EVERY 1 DAY DO DO 1",
    "CALL add_book(1)",
];

pub(crate) async fn migrate_library(env: &Environment, id: &str, source: &Server) -> Result<()> {
    source.execute(&LIBRARY).await?;
    env.migrate("lib", &[id], "route-rules: [r]", "routes: {r: {schema-pattern: lib, target-schema: moved}}").await
}

pub(crate) fn source_text(id: &str, server: &Server) -> String {
    config_text::source(id, &config_text::database(server.port()), true)
}
