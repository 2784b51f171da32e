//! A server whose schema `src` is copied to its schema `dst`. So the server itself can compare
//! them. The copy reads no binlog, so nothing brings older rows up to date after an interruption.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use dm_fence::ProgressRow;
use dm_model::{ClusterId, Epoch, Location, SourceId, Stage, SubtaskId, TaskName};
use dm_subtask::{
    assignment::{Assignment, PasswordKey},
    config::ResolvedSubtask,
    context::UnitContext,
    end::{EarlyEnd, Stop},
    ownership::{FullCopy, Ownership},
    start_queue::StartSlot,
    status::StatusRegistry,
};
use dm_tests::{Server, ServerKind, ServerOptions, config_text};
use mysql_async::{Conn, Row, prelude::Queryable};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

pub(crate) struct Fixture {
    pub(crate) server: Server,
    pub(crate) board: StatusRegistry,
    /// Lines for the `mydumpers` section.
    pub(crate) dump: &'static str,
    /// The user who reads the source.
    pub(crate) reader: &'static str,
}

/// A run of the copy with its epoch.
pub(crate) struct Run {
    pub(crate) stop: Stop,
    pub(crate) ended: JoinHandle<Result<FinishedCopy, EarlyEnd>>,
}

/// What the copy passes on to replication.
#[derive(Debug)]
pub(crate) struct FinishedCopy {
    pub(crate) location: Location,
    pub(crate) rows: Vec<ProgressRow>,
}

impl Fixture {
    pub(crate) async fn start(kind: ServerKind, dump: &'static str) -> Result<Self> {
        let server = Server::start(kind, ServerOptions::default()).await?;
        let fixture = Self { server, board: StatusRegistry::new(), dump, reader: "dm" };
        fixture.run_sql(&["CREATE DATABASE src"]).await?;
        Ok(fixture)
    }

    pub(crate) async fn conn(&self) -> Result<Conn> {
        let mut conn = self.server.connect().await?;
        conn.query_drop("SET NAMES utf8mb4").await?;
        conn.query_drop("SET sql_mode = '', time_zone = '+00:00'").await?;
        Ok(conn)
    }

    pub(crate) async fn run_sql(&self, statements: &[&str]) -> Result<()> {
        let mut conn = self.conn().await?;
        for sql in statements {
            conn.query_drop(*sql).await.with_context(|| (*sql).to_owned())?;
        }
        conn.disconnect().await?;
        Ok(())
    }

    pub(crate) async fn number(&self, sql: &str) -> Result<u64> {
        let mut conn = self.conn().await?;
        let number: Option<Option<u64>> =
            conn.query_first(sql).await.with_context(|| sql.to_owned())?;
        conn.disconnect().await?;
        Ok(number.flatten().unwrap_or_default())
    }

    pub(crate) fn context(&self, epoch: u64) -> Result<(UnitContext, ResolvedSubtask)> {
        let port = self.server.port();
        let head = config_text::task_head("copy", "full", &config_text::database(port));
        let task_yaml = format!(
            "{head}mysql-instances:\n  - {{source-id: one, block-allow-list: ba, route-rules: [r], \
             mydumper-config-name: d}}\n\
             block-allow-list: {{ba: {{do-dbs: [src]}}}}\n\
             routes: {{r: {{schema-pattern: src, target-schema: dst}}}}\n\
             mydumpers: {{d: {{{}}}}}\n",
            self.dump
        );

        let source_yaml = config_text::source(
            "one",
            &config_text::database_at("127.0.0.1", port, self.reader),
            false,
        );
        let assignment = Assignment {
            epoch: Epoch(epoch),
            desired_stage: Stage::Running,
            desired_revision: 1,
            task_yaml: task_yaml.into(),
            source_yaml: source_yaml.into(),
            peer_source_yamls: Default::default(),
            created: 1,
            start_time: None,
            operators: Vec::new(),
            table_commands: Vec::new(),
            take_over: false,
            issuer: Default::default(),
        };

        let resolved = ResolvedSubtask::of(&assignment, &PasswordKey::None)
            .map_err(|report| anyhow::anyhow!("{report}"))?;
        let id = SubtaskId::new(TaskName::parse("copy")?, SourceId::parse("one")?);
        let context = UnitContext {
            cluster_id: ClusterId("cluster-a".to_owned()),
            secret_key: PasswordKey::None,
            cell: self.board.open(id.clone(), Epoch(epoch), 1),
            id,
            desired: tokio::sync::watch::channel(assignment.clone()).1,
            assignment,
            locks: dm_subtask::lock_client::LockClient::channel().0,
            start_slot: StartSlot::default(),
        };

        Ok((context, resolved))
    }

    /// Takes the target over and starts the copy in the background.
    pub(crate) async fn begin(&self, epoch: u64) -> Result<Run> {
        let (context, resolved) = self.context(epoch)?;
        let mut ownership = Ownership::begin(&context, &resolved, Default::default(), async {})
            .await
            .map_err(|leave| anyhow::anyhow!("{leave:?}"))?;

        let stop = Stop { drain: CancellationToken::new(), kill: CancellationToken::new() };
        let told = stop.clone();
        let ended = tokio::spawn(async move {
            dm_copy::Copier::new(&ownership).begin(&mut ownership, &told).await?;
            let FullCopy { location, .. } =
                ownership.copy.take().expect("a complete copy is handed over");
            Ok(FinishedCopy { location, rows: ownership.takeover.taken.rows })
        });

        Ok(Run { stop, ended })
    }

    pub(crate) async fn copy(&self, epoch: u64) -> Result<FinishedCopy> {
        match self.begin(epoch).await?.ended.await? {
            Ok(finished) => Ok(finished),
            Err(leave) => bail!("the copy ended: {leave:?}"),
        }
    }

    /// Compares the server's checksum of each table in both schemas.
    pub(crate) async fn same(&self, tables: &[&str]) -> Result<()> {
        let mut conn = self.conn().await?;
        for table in tables {
            let rows: Vec<Row> =
                conn.query(format!("CHECKSUM TABLE src.{table}, dst.{table}")).await?;
            let sums: Vec<Option<u64>> = rows.iter().map(|row| row.get(1).flatten()).collect();
            let [there, here] = sums.as_slice() else { bail!("two checksums of {table}") };
            ensure!(there.is_some() && there == here, "{table}: {there:?} and {here:?}");
        }

        conn.disconnect().await?;
        Ok(())
    }

    /// Locks a row in the target's `dst.big`, so that the copy stops in the middle. It continues
    /// when the connection is dropped.
    pub(crate) async fn obstacle(&self) -> Result<Conn> {
        self.run_sql(&["CREATE DATABASE dst", "CREATE TABLE dst.big LIKE src.big"]).await?;
        let mut conn = self.conn().await?;
        conn.query_drop("BEGIN").await?;
        conn.query_drop("INSERT INTO dst.big (id) VALUES (35000)").await?;
        Ok(conn)
    }

    /// Waits until the first transactions of `src.big` are in the target.
    pub(crate) async fn half_copied(&self) -> Result<()> {
        let sql = "SELECT row_count FROM dm_meta.dm_snapshot_chunk \
                   WHERE src_table = 'big' AND state = 'copying'";
        wait_until(|| async { Ok(self.number(sql).await? >= 20_000) }).await
    }
}

/// Repeats a check until it is true. Fails after a minute.
pub(crate) async fn wait_until<F: Future<Output = Result<bool>>>(
    is_so: impl Fn() -> F,
) -> Result<()> {
    for _ in 0..600 {
        if is_so().await? {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    bail!("not so within a minute")
}

/// `src.big` has 60 000 rows with integer keys.
pub(crate) const BIG: [&str; 4] = [
    "CREATE TABLE src.big (id INT PRIMARY KEY, v VARCHAR(20), n INT)",
    "INSERT INTO src.big WITH RECURSIVE d AS (SELECT 0 AS i UNION ALL SELECT i + 1 FROM d \
     WHERE i < 244) SELECT a.i * 245 + b.i + 1, CONCAT('v', a.i), b.i FROM d a, d b \
     WHERE a.i * 245 + b.i < 60000",
    "ANALYZE TABLE src.big",
    "CREATE VIEW src.seen AS SELECT id FROM src.big",
];
