//! A cluster with the task `shop` between two servers.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use dm_proto::pb::{self, master_client::MasterClient};
use dm_tests::{
    cluster::{Cluster, Options},
    config_text,
    server::{MariaDb, Server, ServerKind, ServerOptions, Version},
    wait,
};
use serde_json::Value;
use tempfile::TempDir;
use tonic::transport::Channel;

use super::slow_link::SlowLink;

pub(crate) const LIMIT: Duration = Duration::from_secs(150);

pub(crate) struct Migration {
    pub(super) cluster: Cluster,
    pub(crate) source: Server,
    pub(crate) target: Server,
    pub(super) source_link: SlowLink,
    pub(super) target_link: SlowLink,
    folder: TempDir,
}

pub(crate) fn small_cluster() -> Options {
    Options { n_masters: 1, n_workers: 1, ..Options::default() }
}

impl Migration {
    /// The source has `shop.orders` with one row. The task is not started yet.
    pub(super) async fn prepare(options: Options) -> Result<Self> {
        Box::pin(Self::prepare_into(ServerKind::MariaDb.into(), options)).await
    }

    pub(crate) async fn prepare_into(target: Version, options: Options) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let (source, target) =
            tokio::try_join!(MariaDb::start(), Server::start(target, ServerOptions::default()))?;
        let create =
            "CREATE TABLE shop.orders (id INT AUTO_INCREMENT PRIMARY KEY, n INT, note TEXT)";
        source
            .execute(&["CREATE DATABASE shop", create, "INSERT INTO shop.orders VALUES (1, 0, '')"])
            .await?;

        let source_link = SlowLink::start(source.port()).await?;
        let target_link = SlowLink::start(target.port()).await?;
        let cluster = Cluster::start(folder.path(), options).await?;
        Ok(Self { cluster, source, target, source_link, target_link, folder })
    }

    /// A small cluster whose task has caught up.
    pub(super) async fn running(instance: &str, sections: &str) -> Result<Self> {
        let migration = Self::prepare(small_cluster()).await?;
        migration.start_task(instance, sections).await?;
        migration.wait_cause("none").await?;
        Ok(migration)
    }

    /// `instance` has further keys of the task's only instance.
    pub(crate) async fn start_task(&self, instance: &str, sections: &str) -> Result<()> {
        let source =
            config_text::source("s1", &config_text::database(self.source_link.port), false);
        let head =
            config_text::task_head("shop", "all", &config_text::database(self.target_link.port));
        let task = format!(
            "{head}mysql-instances: [{{source-id: s1, block-allow-list: b, {instance}}}]\n\
             block-allow-list: {{b: {{do-dbs: [shop]}}}}\n{sections}\n"
        );

        std::fs::write(self.folder.path().join("source.yaml"), source)?;
        std::fs::write(self.folder.path().join("task.yaml"), task)?;
        self.dmctl(&["operate-source", "create", "source.yaml"]).await?;

        self.dmctl(&["start-task", "task.yaml"]).await.map(drop)
    }

    pub(crate) async fn dmctl(&self, args: &[&str]) -> Result<Value> {
        self.cluster.dmctl().ok(args).await
    }

    pub(super) async fn client(&self, master: &str) -> Result<MasterClient<Channel>> {
        Ok(MasterClient::connect(format!("http://{}", self.cluster.master_addr(master)?)).await?)
    }

    pub(super) async fn timeline(&self, master: &str) -> Result<pb::GetTimelineResponse> {
        let request = pb::GetTimelineRequest { task: "shop".into(), since_ms: 0 };
        Ok(self.client(master).await?.get_timeline(request).await?.into_inner())
    }

    /// Waits until `dmctl explain` reports this cause, and returns the explanation.
    pub(crate) async fn wait_cause(&self, cause: &str) -> Result<Value> {
        let found = wait::until_every(Duration::from_millis(500), cause, LIMIT, || async {
            let explanation =
                self.dmctl(&["explain", "shop"]).await?["subtasks"][0]["explanation"].take();
            ensure!(explanation["cause"] == cause, "{explanation}");
            Ok(Some(explanation))
        });
        found.await.with_context(|| self.cluster.log_tails())
    }

    /// Runs a statement on the source `n` times, each in a transaction of its own.
    pub(super) async fn repeat(&self, n: u32, sql: &str) -> Result<()> {
        self.source
            .execute(&[&format!("BEGIN NOT ATOMIC FOR i IN 1..{n} DO {sql}; END FOR; END")])
            .await
    }
}
