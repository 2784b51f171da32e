//! Migrates a database for each customer, each with one table of one row, and measures every stage.

use std::{
    collections::BTreeMap,
    io::Write,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use dm_tests::{Pair, ServerKind, validated_task::ValidatedTask, wait};
use mysql_async::prelude::Queryable;

use crate::ratios::{data, process};

const LIMIT: Duration = Duration::from_secs(1_800);
const POLL: Duration = Duration::from_millis(25);
/// Every tenth table has it.
const CASCADE: &str = ", FOREIGN KEY (parent) REFERENCES t (id) ON DELETE CASCADE";

/// What a stage costs per table. The CPU time is that of master and worker.
pub(super) struct Cost {
    pub(super) stage: &'static str,
    pub(super) wall_ms: f64,
    pub(super) cpu_ms: f64,
}

struct Customers<'a> {
    pair: &'a Pair,
    n_tables: u32,
    task: ValidatedTask,
    costs: Vec<Cost>,
    out: &'a mut dyn Write,
}

pub(super) async fn measure(n_tables: u32, out: &mut dyn Write) -> Result<Vec<Cost>> {
    writeln!(out, "{n_tables} databases of one table, MariaDB")?;

    // A shared tablespace keeps file creation from hiding DM's own cost.
    let server = |id| (ServerKind::MariaDb, data::options(id, 2).with("--innodb-file-per-table=0"));
    let mut pair = Pair::start_both(server(1), server(2)).await?;
    (pair.mode, pair.syncer) = ("all", String::new());
    pair.set_validator("mode: none");

    let task = Box::pin(ValidatedTask::prepare(&pair, 1)).await?;
    let mut customers = Customers { pair: &pair, n_tables, task, costs: Vec::new(), out };
    customers.create().await?;
    Box::pin(customers.migrate()).await?;

    Ok(customers.costs)
}

impl Customers<'_> {
    async fn create(&self) -> Result<()> {
        self.for_each(|n| {
            let key = if n.is_multiple_of(10) { CASCADE } else { "" };
            format!(
                "CREATE DATABASE c{n}; CREATE TABLE c{n}.t (id INT PRIMARY KEY, v INT, \
                 parent INT{key}); INSERT INTO c{n}.t VALUES (1, 1, NULL)"
            )
        })
        .await
    }

    async fn migrate(&mut self) -> Result<()> {
        let pair = self.pair;
        self.time("precheck", async |task| task.dmctl("check-task task.yaml").await.map(drop))
            .await?;
        self.time("copy", async |task| task.start().await).await?;
        self.backlog("rows", |n| format!("UPDATE c{n}.t SET v = 2"), "v = 2").await?;
        self.backlog(
            "DDL",
            |n| format!("ALTER TABLE c{n}.t ADD w INT; UPDATE c{n}.t SET w = 3"),
            "w = 3",
        )
        .await?;

        self.time("takeover", async |task| {
            task.kill_owner().await?;
            pair.on_source(&["UPDATE c1.t SET v = 4"]).await?;
            arrival(pair, 1, "v = 4").await
        })
        .await?;
        self.task.dmctl("validation update t --budget 100%").await?;
        self.time("validation", async |task| task.run_pass().await.map(drop)).await?;

        let status = self.task.status().await?;
        ensure!(
            status.n_pass_rows == u64::from(self.n_tables),
            "not every row was compared: {status:?}"
        );
        ensure!(
            self.task.differences().await?.is_empty(),
            "the target has other rows than the source"
        );

        Box::pin(self.ddl_without_copy()).await
    }

    /// An incremental task has no stored definitions, and derives each from the binlog ahead.
    async fn ddl_without_copy(&mut self) -> Result<()> {
        self.task.dmctl("stop-task t").await?;
        let task = self.pair.task_yaml().replace("task-mode: all", "task-mode: incremental");
        std::fs::write(self.task.cluster().folder().join("task.yaml"), task)?;
        self.task.dmctl("start-task task.yaml --remove-meta").await?;

        self.backlog(
            "DDL, no copy",
            |n| format!("ALTER TABLE c{n}.t ADD x INT; UPDATE c{n}.t SET x = 5"),
            "x = 5",
        )
        .await
    }

    /// Changes every table while the task is paused, and measures until the last one's row meets
    /// `condition`.
    async fn backlog(
        &mut self,
        stage: &'static str,
        change: fn(u32) -> String,
        condition: &str,
    ) -> Result<()> {
        self.task.dmctl("pause-task t").await?;
        self.for_each(change).await?;

        let pair = self.pair;
        let last = self.n_tables;
        self.time(stage, async |task| {
            task.dmctl("resume-task t").await?;
            arrival(pair, last, condition).await
        })
        .await
    }

    async fn for_each(&self, statements: fn(u32) -> String) -> Result<()> {
        let mut conn = self.pair.source.session().await?;
        for n in 1..=self.n_tables {
            conn.query_drop(statements(n)).await?;
        }
        Ok(())
    }

    async fn time(
        &mut self,
        stage: &'static str,
        work: impl AsyncFnOnce(&mut ValidatedTask) -> Result<()>,
    ) -> Result<()> {
        let before: BTreeMap<u32, f64> =
            self.task.pids()?.into_iter().map(|pid| (pid, process::cpu_seconds(pid))).collect();
        let began = Instant::now();
        Box::pin(work(&mut self.task)).await?;

        let wall = began.elapsed().as_secs_f64();
        let cpu: f64 = self
            .task
            .pids()?
            .iter()
            .map(|pid| process::cpu_seconds(*pid) - before.get(pid).unwrap_or(&0.0))
            .sum();

        let [wall_ms, cpu_ms] =
            [wall, cpu].map(|seconds| 1_000.0 * seconds / f64::from(self.n_tables));
        writeln!(
            self.out,
            "  {stage:<12} {wall:>6.1} s; per table {wall_ms:>6.2} ms, and {cpu_ms:.2} ms of CPU"
        )?;
        self.costs.push(Cost { stage, wall_ms, cpu_ms });

        Ok(())
    }
}

async fn arrival(pair: &Pair, customer: u32, condition: &str) -> Result<()> {
    let sql = format!("SELECT COUNT(*) FROM c{customer}.t WHERE {condition}");
    // The query fails until a new column has arrived.
    wait::until_every(POLL, &sql, LIMIT, || async {
        Ok(pair.target.number(&sql).await.ok().filter(|n| *n == 1))
    })
    .await
    .map(drop)
}
