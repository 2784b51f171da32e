//! A cluster with an HTTP client, and a source and a target for it.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use dm_tests::{
    MariaDb, Server,
    cluster::{Cluster, Options},
    wait,
};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::process::Command;

pub(crate) const SOON: Duration = Duration::from_secs(120);
pub(crate) const NO_BODY: &Value = &Value::Null;

pub(crate) struct Api {
    pub(crate) cluster: Cluster,
    pub(crate) url: String,
    pub(crate) curl_flags: Vec<String>,
    _folder: TempDir,
}

/// The source has the tables `shop.items` and `shop.notes`.
pub(crate) struct Databases {
    pub(crate) source: Server,
    pub(crate) target: Server,
}

impl Api {
    pub(crate) async fn start(n_masters: usize, n_workers: usize) -> Result<Self> {
        Self::start_with(Options { n_masters, n_workers, ..Options::default() }).await
    }

    pub(crate) async fn start_with(options: Options) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let cluster = Cluster::start(folder.path(), options).await?;
        let url = format!("http://{}", cluster.master_addr("master1")?);
        Ok(Self { cluster, url, curl_flags: Vec::new(), _folder: folder })
    }

    /// A cluster with the source `s1`.
    pub(crate) async fn with_source() -> Result<(Self, Databases)> {
        let (api, databases) = tokio::try_join!(Self::start(1, 1), Databases::start())?;
        api.expect(201, "POST sources", &json!({"source": databases.source_object("s1")})).await?;
        Ok((api, databases))
    }

    /// A cluster in which the task `shop` replicates.
    pub(crate) async fn with_task() -> Result<(Self, Databases)> {
        let (api, databases) = Self::with_source().await?;
        api.expect(201, "POST tasks", &json!({"task": databases.task_object("shop")})).await?;
        api.post("tasks/shop/start").await?;
        api.synced().await?;
        Ok((api, databases))
    }

    /// Sends `METHOD path`, and returns status and body. A relative path is under `/api/v1/`.
    pub(crate) async fn curl(&self, request: &str, flags: &[&str]) -> Result<(u16, String)> {
        let (method, path) = request.split_once(' ').context("split the request")?;
        let url =
            format!("{}{}{path}", self.url, if path.starts_with('/') { "" } else { "/api/v1/" });
        let mut curl = Command::new("curl");
        curl.args([
            "-sSg",
            "--noproxy",
            "*",
            "-m",
            "120",
            "-w",
            "\n%{http_code}",
            "-X",
            method,
            &url,
        ]);

        let output = curl.args(&self.curl_flags).args(flags).output().await.context("run curl")?;
        ensure!(output.status.success(), "{request}: {}", String::from_utf8_lossy(&output.stderr));
        let text = String::from_utf8(output.stdout)?;
        let (body, status) = text.rsplit_once('\n').context("find the status")?;

        Ok((status.parse()?, body.to_owned()))
    }

    /// The response's JSON, or null if its body is empty.
    pub(crate) async fn expect(&self, status: u16, request: &str, body: &Value) -> Result<Value> {
        let data = ["--data-raw", &body.to_string()];
        let (found, text) = self.curl(request, if body.is_null() { &[] } else { &data }).await?;
        ensure!(found == status, "{request}: {found} {text}");
        Ok(if text.is_empty() { Value::Null } else { serde_json::from_str(&text)? })
    }

    pub(crate) async fn get(&self, path: &str) -> Result<Value> {
        self.expect(200, &format!("GET {path}"), NO_BODY).await
    }

    pub(crate) async fn post(&self, path: &str) -> Result<Value> {
        self.expect(200, &format!("POST {path}"), NO_BODY).await
    }

    pub(crate) async fn fails(&self, code: u32, request: &str, body: &Value) -> Result<()> {
        let error = self.expect(400, request, body).await?;
        ensure!(
            error["error_code"] == code && error["error_msg"].is_string(),
            "{request}: {error}"
        );
        Ok(())
    }

    /// Waits until the first subtask of `shop` has such a status.
    pub(crate) async fn status(&self, is_expected: impl Fn(&Value) -> bool) -> Result<Value> {
        wait::until("the status", SOON, || async {
            let status = self.get("tasks/shop/status").await?["data"][0].take();
            ensure!(is_expected(&status), "{status}");
            Ok(Some(status))
        })
        .await
    }

    pub(crate) async fn stage(&self, stage: &str) -> Result<Value> {
        self.status(|status| status["stage"] == stage).await
    }

    pub(crate) async fn synced(&self) -> Result<Value> {
        self.status(|status| {
            status["stage"] == "Running" && status["sync_status"]["synced"] == true
        })
        .await
    }
}

impl Databases {
    pub(crate) async fn start() -> Result<Self> {
        let (source, target) = tokio::try_join!(MariaDb::start(), MariaDb::start())?;
        let statements = [
            "CREATE DATABASE shop",
            "CREATE TABLE shop.items (id INT PRIMARY KEY)",
            "CREATE TABLE shop.notes (id INT PRIMARY KEY)",
            "INSERT INTO shop.items VALUES (1), (2)",
        ];
        source.execute(&statements).await?;

        Ok(Self { source, target })
    }

    pub(crate) fn source_object(&self, name: &str) -> Value {
        let port = self.source.port();
        json!({
            "source_name": name,
            "host": "127.0.0.1",
            "port": port,
            "user": "dm",
            "password": "dm",
            "enable": true,
        })
    }

    pub(crate) fn task_object(&self, name: &str) -> Value {
        task_object(name, self.target.port())
    }

    /// Waits until `store.items` in the target has exactly these IDs.
    pub(crate) async fn arrived(&self, ids: &str) -> Result<()> {
        wait::until("the rows", SOON, || async {
            let found = self
                .target
                .text("SELECT IFNULL(GROUP_CONCAT(id ORDER BY id), '') FROM store.items")
                .await?;
            ensure!(found == ids, "{found}");
            Ok(Some(()))
        })
        .await
    }
}

/// Migrates the database `shop` of `s1` to `store`.
pub(crate) fn task_object(name: &str, target_port: u16) -> Value {
    json!({
        "name": name,
        "task_mode": "all",
        "on_duplicate": "replace",
        "target_config": {"host": "127.0.0.1", "port": target_port, "user": "dm", "password": "dm"},
        "table_migrate_rule": [
            {
                "source": {"source_name": "s1", "schema": "shop", "table": ""},
                "target": {"schema": "store"},
            },
        ],
        "source_config": {
            "source_conf": [{"source_name": "s1"}],
            "incr_migrate_conf": {"repl_threads": 2},
        },
    })
}
