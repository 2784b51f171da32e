//! The way of the workers to the target, on which answers get lost and packets arrive late; and a
//! target that loses commits.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use dm_model::TableName;
use dm_tests::{
    Server, config_text,
    server::{Loss, LossyProxy},
    subtask::LIMIT,
    wait,
};
use mysql_async::{Conn, prelude::Queryable};

use super::{compare, step::Step, task::Task};

const BACKUP: &str = "backup";
const WORKERS: &str = "SELECT id FROM information_schema.processlist WHERE user = 'dm'";

pub(crate) struct Target<'a> {
    server: &'a Server,
    /// Only for histories that need it.
    proxy: Option<LossyProxy>,
    /// Holds the packet of the frozen worker.
    frozen: Option<LossyProxy>,
    saved: Vec<TableName>,
    /// Has an open transaction.
    holder: Option<Conn>,
    /// The counters of statements at the last comparison, in histories that ask for them.
    counted: Option<BTreeMap<String, u64>>,
}

impl<'a> Target<'a> {
    pub(crate) async fn new(server: &'a Server, steps: &[Step]) -> Result<Self> {
        let needs_proxy = steps.contains(&Step::LoseAnswer) || steps.contains(&Step::Freeze);
        let proxy = if needs_proxy { Some(LossyProxy::start(server.port()).await?) } else { None };
        let counted = steps.iter().any(|step| matches!(step, Step::AtMost(..))).then(BTreeMap::new);
        Ok(Self { server, proxy, frozen: None, saved: Vec::new(), holder: None, counted })
    }

    pub(crate) async fn hold(&mut self, sql: &str) -> Result<()> {
        Ok(self
            .holder
            .insert(self.server.root().await?)
            .query_drop(format!("BEGIN; {sql}"))
            .await?)
    }

    pub(crate) async fn release(&mut self) -> Result<()> {
        Ok(self.holder.take().context("no transaction is open")?.disconnect().await?)
    }

    /// Returns by how much each counter of statements has grown since the last call.
    pub(crate) async fn count(&mut self) -> Result<BTreeMap<String, u64>> {
        let Some(counted) = &mut self.counted else { return Ok(BTreeMap::new()) };
        let mut root = self.server.root().await?;
        let now: Vec<(String, u64)> = root.query(r"SHOW GLOBAL STATUS LIKE 'Com\_%'").await?;
        root.disconnect().await?;

        Ok(now
            .into_iter()
            .map(|(name, n)| (name.clone(), n - counted.insert(name, n).unwrap_or(0)))
            .collect())
    }

    /// `target-database` for the next worker.
    pub(crate) fn database(&self) -> String {
        let port = self.proxy.as_ref().map_or(self.server.port(), LossyProxy::port);
        config_text::database_at(
            "127.0.0.1",
            port,
            if self.frozen.is_some() { "later" } else { "dm" },
        )
    }

    pub(crate) fn lose_answer(&self) {
        // Only the packet that begins a DDL has this text.
        self.proxy.iter().for_each(|proxy| proxy.play(";/* dm:", [Loss::Answer]));
    }

    pub(crate) fn freeze_next_ddl(&self) {
        // A worker takes a user lock right before that packet.
        self.proxy.iter().for_each(|proxy| proxy.play("GET_LOCK", [Loss::Hang]));
    }

    pub(crate) fn has_worker_frozen(&self) -> bool {
        self.proxy.as_ref().is_some_and(LossyProxy::is_hung)
    }

    /// Later workers go past the frozen one, as another user.
    pub(crate) async fn change_user(&mut self, task: &Task) -> Result<()> {
        let mut root = self.server.root().await?;
        root.query_drop("CREATE USER IF NOT EXISTS later IDENTIFIED BY 'dm'").await?;
        for schema in task.target_schemas().into_iter().chain(["dm_meta"]) {
            root.query_drop(format!("GRANT ALL ON {schema}.* TO later")).await?;
        }

        self.frozen = self.proxy.replace(LossyProxy::start(self.server.port()).await?);
        Ok(root.disconnect().await?)
    }

    /// Returns when the target has dealt with the late packet; `false` if there is none.
    pub(crate) async fn thaw(&self) -> Result<bool> {
        let Some(frozen) = &self.frozen else { return Ok(false) };
        frozen.wake();

        wait::until("the end of the frozen worker's connection", LIMIT, || async {
            let mut root = self.server.root().await?;
            let left: Vec<u64> = root.query(WORKERS).await?;
            root.disconnect().await?;
            Ok(left.is_empty().then_some(true))
        })
        .await
    }

    /// The workers must have nothing to do.
    pub(crate) async fn back_up(&mut self, task: &Task) -> Result<()> {
        let mut root = self.server.root().await?;
        let schemas = compare::list(task.target_schemas().into_iter().chain(["dm_meta"]));
        self.saved = compare::tables(&mut root, &schemas).await?.into_iter().collect();
        root.query_drop(format!("CREATE DATABASE {BACKUP}")).await?;

        for (n, table) in self.saved.iter().enumerate() {
            root.query_drop(format!("CREATE TABLE {BACKUP}.t{n} SELECT * FROM {table}")).await?;
        }

        Ok(root.disconnect().await?)
    }

    pub(crate) async fn restore(&self) -> Result<()> {
        let mut root = self.server.root().await?;
        root.query_drop("BEGIN").await?;

        for (n, table) in self.saved.iter().enumerate() {
            root.query_drop(format!(
                "DELETE FROM {table}; INSERT INTO {table} SELECT * FROM {BACKUP}.t{n}"
            ))
            .await?;
        }

        root.query_drop("COMMIT").await?;
        for id in root.query::<u64, _>(WORKERS).await? {
            let _has_ended = root.query_drop(format!("KILL {id}")).await;
        }

        Ok(root.disconnect().await?)
    }
}
