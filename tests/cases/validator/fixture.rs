//! A task with a validator, and its records in the target.

use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result, ensure};
use dm_config::{SourceConfig, SubtaskConfig, TaskConfig};
use dm_store::validation::{Selection, ValidationStore};
use dm_tests::{
    Server, ServerKind, Version,
    pair::{Pair, end_of_log},
    subtask::{LIMIT, Run},
    wait,
};
use dm_validation::record::{DifferenceState, Shortfall, Status, TableState};
use mysql_async::prelude::Queryable;

/// Only the first pass runs by itself.
pub(crate) const FULL: &str = "mode: full, budget: 100%, validate-interval: 1h";

pub(crate) async fn pair(
    source: impl Into<Version>,
    target: impl Into<Version>,
    validator: &str,
) -> Result<Pair> {
    validating(Pair::start(source, target, true).await?, validator).await
}

pub(crate) async fn validating(mut pair: Pair, validator: &str) -> Result<Pair> {
    (pair.mode, pair.instance) = ("all", "validator-config-name: v".to_owned());
    pair.sections = format!("validators: {{v: {{{validator}}}}}\n");
    pair.on_source(&["CREATE DATABASE app COLLATE utf8mb4_general_ci"]).await?;
    Ok(pair)
}

pub(crate) async fn mariadb_pair(validator: &str) -> Result<Pair> {
    pair(ServerKind::MariaDb, ServerKind::MariaDb, validator).await
}

/// Executes statements in the database `app`.
pub(crate) async fn script(server: &Server, sql: &str) -> Result<()> {
    server.execute(&["USE app"].into_iter().chain(sql.split(';')).collect::<Vec<_>>()).await
}

/// Repeats a script, with a counter in place of `#`, until `meanwhile` has ended. Slows down if
/// `run` falls behind.
pub(crate) async fn while_writing(
    server: &Server,
    run: &Run,
    sql: &str,
    meanwhile: impl Future<Output = Result<()>>,
) -> Result<()> {
    let is_over = AtomicBool::new(false);
    let write = async {
        let mut conn = server.session().await?;
        conn.query_drop("USE app").await?;

        let mut end = end_of_log(server).await?;
        for n in (1..).take_while(|_| !is_over.load(Ordering::Relaxed)) {
            if n % 50 == 0 {
                run.until("replication follows", |view| view.synced.position >= end.position)
                    .await?;
                end = end_of_log(server).await?;
            }
            for statement in sql.replace('#', &n.to_string()).split(';').chain(["DO SLEEP(0.01)"]) {
                conn.query_drop(statement).await.with_context(|| statement.to_owned())?;
            }
        }

        Ok(())
    };

    tokio::try_join!(
        Box::pin(write),
        Box::pin(async { meanwhile.await.map(|()| is_over.store(true, Ordering::Relaxed)) })
    )
    .map(drop)
}

pub(crate) struct Records(pub(crate) SubtaskConfig);

impl Records {
    pub(crate) fn new(task_yaml: &str, source_yaml: &str) -> Result<Self> {
        Ok(Self(SubtaskConfig::resolve(
            &TaskConfig::parse(task_yaml)?.0,
            &SourceConfig::parse(source_yaml)?.0,
            None,
        )?))
    }

    pub(crate) fn of(pair: &Pair) -> Result<Self> {
        Self::new(&pair.task_yaml(), &pair.source_yaml())
    }

    pub(crate) async fn store(&self) -> Result<ValidationStore> {
        Ok(ValidationStore::connect(&self.0).await?)
    }

    pub(crate) async fn until(
        &self,
        what: &str,
        is_so: impl Fn(&Status) -> bool,
    ) -> Result<Status> {
        let store = tokio::sync::Mutex::new(self.store().await?);
        let waited = wait::until(what, LIMIT, || async {
            Ok(Some(store.lock().await.status().await?).filter(&is_so))
        })
        .await;
        let mut store = store.into_inner();
        waited.context(format!("{:?}\n{:?}", store.status().await?, store.tables().await?))
    }

    /// Waits until all tables and all changes that the source has now are compared.
    pub(crate) async fn validated(&self, source: &Server) -> Result<Status> {
        let end = end_of_log(source).await?;
        self.until("validation catches up", |status| {
            status.shortfall(Some(&end)) <= Some(Shortfall::TablesNotCompared)
        })
        .await
    }

    pub(crate) async fn run_pass(&self) -> Result<()> {
        let pass = self.store().await?.request_pass().await?;
        self.until("a pass ends", |status| {
            status.min_pass >= pass
                && status.finished_pass >= pass
                && status.shortfall(None) != Some(Shortfall::TablesPending)
        })
        .await
        .map(drop)
    }

    /// Checks every difference that was ever stored, and every table that is not compared.
    pub(crate) async fn expect(&self, expected: &[&str]) -> Result<()> {
        let mut store = self.store().await?;
        let mut lines = Vec::new();
        for stored in store.differences(Selection::default(), 100).await? {
            let it = stored.difference;
            let state = Some(stored.state).filter(|it| *it != DifferenceState::Open);
            let words = [it.source.table, format!("{:?}", it.kind), it.key.to_string()]
                .into_iter()
                .chain(it.columns);
            lines.push(
                words.chain(state.map(|it| it.as_str().to_owned())).collect::<Vec<_>>().join(" "),
            );
        }

        for table in store.tables().await? {
            if let TableState::Different(reason) | TableState::NotCompared(reason) = table.state {
                lines.push(format!("{}: {reason}", table.source.table));
            }
        }

        lines.sort();
        ensure!(lines == expected, "{lines:#?}");

        Ok(())
    }
}
