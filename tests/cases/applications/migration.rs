//! The servers and the task of one application, operated through dmctl.

use std::{fs, time::Duration};

use anyhow::{Context, Result, ensure};
use dm_tests::{
    Server, ServerOptions, Version,
    cluster::{Cluster, Options},
    config_text,
    proxy::{Proxy, start_mirror},
    wait,
};
use serde_json::Value;
use tempfile::TempDir;

pub(crate) const LIMIT: Duration = Duration::from_secs(600);

pub(crate) struct Migration {
    /// Of the task and the database.
    name: &'static str,
    cluster: Cluster,
    pub(crate) source: Server,
    pub(crate) target: Server,
    folder: TempDir,
}

impl Migration {
    /// Starts the servers, with the account `app` on both and an empty database in the source.
    pub(crate) async fn prepare(
        name: &'static str,
        source: Version,
        target: Version,
    ) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let (source, target, cluster) = tokio::try_join!(
            Server::start(source, ServerOptions::default().with("--performance-schema=ON")),
            Server::start(target, ServerOptions::default().with_server_id(2)),
            Cluster::start(
                folder.path(),
                Options { n_masters: 1, n_workers: 1, ..Options::default() }
            ),
        )?;
        let grant = format!("GRANT ALL ON {name}.* TO app");

        for server in [&source, &target] {
            server.execute_as_root(&["CREATE USER app IDENTIFIED BY 'app'", &grant]).await?;
        }
        source.execute_as_root(&[&format!("CREATE DATABASE {name}")]).await?;

        Ok(Self { name, cluster, source, target, folder })
    }

    /// Starts the task, and waits for the end of the full copy.
    pub(crate) async fn start(&self) -> Result<()> {
        let [from, to] = [&self.source, &self.target].map(|it| config_text::database(it.port()));
        let task = format!(
            "{}mysql-instances: [{{source-id: s, block-allow-list: b}}]\n\
             block-allow-list: {{b: {{do-dbs: [{}]}}}}\n",
            config_text::task_head(self.name, "all", &to),
            self.name
        );

        fs::write(self.folder.path().join("source.yaml"), config_text::source("s", &from, true))?;
        fs::write(self.folder.path().join("task.yaml"), task)?;
        self.cluster.dmctl().ok(&["operate-source", "create", "source.yaml"]).await?;
        self.cluster.dmctl().ok(&["start-task", "task.yaml"]).await?;

        self.wait_until_synced().await
    }

    /// Waits until replication has caught up. Nobody resumes the task or handles a DDL error.
    pub(crate) async fn wait_until_synced(&self) -> Result<()> {
        wait::until_every(Duration::from_secs(1), "replication", LIMIT, || async {
            let status = self.cluster.dmctl().json(&["query-status", self.name]).await?;
            let subtask = &status["sources"][0]["subTaskStatus"][0];
            wait::always(subtask["stage"] != "Paused", || format!("{subtask:#}"))?;
            ensure!(subtask["sync"]["synced"] == true, "{subtask:#}");
            Ok(Some(()))
        })
        .await
    }

    /// The result of `usage`, and the source's general log of it. `performance_schema` forgets
    /// earlier statements.
    pub(crate) async fn record<T>(
        &self,
        usage: impl Future<Output = Result<T>>,
    ) -> Result<(T, String)> {
        let file = self.source.dir().join("general.log");
        let enable =
            format!("SET GLOBAL general_log_file = '{}', GLOBAL general_log = ON", file.display());
        let digests = "TRUNCATE performance_schema.events_statements_summary_by_digest";
        self.source.execute_as_root(&[digests, &enable]).await?;

        let result = usage.await?;
        self.source.execute_as_root(&["SET GLOBAL general_log = OFF"]).await?;
        Ok((result, String::from_utf8_lossy(&fs::read(file)?).into_owned()))
    }

    /// Checks the statements of `log`, or else those of `performance_schema`.
    pub(crate) async fn check(&self, log: Option<&str>) -> Result<Value> {
        fs::write(self.folder.path().join("workload.log"), log.unwrap_or_default())?;
        let origin = if log.is_some() { "--log=workload.log" } else { "--forget-log" };
        let mut answer =
            self.cluster.dmctl().json(&["check-statements", self.name, origin]).await?;
        ensure!(answer["check"]["state"].as_str().is_some_and(|it| it != "failed"), "{answer:#}");
        Ok(answer["check"].take())
    }

    pub(crate) async fn proxy(&self) -> Result<Proxy> {
        Proxy::start(&self.cluster, self.name, "proxy", &[]).await
    }

    /// Mirrors `usage`, prints the report as an operator sees it, and returns it.
    pub(crate) async fn mirror(&self, usage: impl Future<Output = Result<()>>) -> Result<Value> {
        start_mirror(&self.cluster, self.name).await?;
        usage.await?;

        let mut answer = self.cluster.dmctl().json(&["mirror", self.name, "--stop"]).await?;
        println!(
            "{}",
            self.cluster
                .dmctl()
                .run(&["mirror", self.name, "--stop", "--output=table"])
                .await?
                .stdout
        );

        Ok(answer["mirror"].take())
    }

    /// Cuts over, and accepts the differences between the servers that the checklist still reports.
    pub(crate) async fn cut_over(&self) -> Result<()> {
        let mut command = vec![
            "cutover",
            self.name,
            "--block=accounts",
            "--accept-items=schema,accounts,settings,statements",
        ];
        command.extend((self.target.version() == Version::TIDB).then_some("--no-reverse"));

        let answer = self.cluster.dmctl().ok(&command).await.context("cut over")?;
        for item in
            items(&answer["cutover"]["checklist"]["items"]).filter(|it| it["state"] == "accepted")
        {
            for finding in items(&item["findings"]).filter(|it| it["severity"] == "accepted") {
                println!("accepted in {}: {}", text(&item["title"]), text(&finding["msg"]));
            }
        }

        Ok(())
    }
}

/// Prints the findings and gaps of a check.
pub(crate) fn print(origin: &str, check: &Value) {
    let [total, checked, compared] =
        ["total", "checked", "compared"].map(|it| text(&check[it]["calls"]));
    println!(
        "{origin}: {total} calls, {checked} checked ({}%), {compared} compared",
        check["checkedPercent"]
    );

    for group in items(&check["findings"]).chain(items(&check["gaps"])) {
        println!(
            "  {}, {} calls: {}",
            text(&group["effect"]),
            text(&group["count"]["calls"]),
            text(&group["msg"])
        );
        println!("    fix: {} {}", text(&group["fix"]), text(&group["command"]));

        if let Some(statement) = group["statements"].get(0) {
            println!("    {}\n      {}", text(&statement["text"]), text(&statement["observation"]));
        }
    }
}

pub(crate) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
