//! A source, a target, and a subtask between them that runs in the test's process, with a new epoch
//! for each owner.

use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context as _, Result};
use dm_model::Location;
use dm_mysql::{facts, schema};
use dm_subtask::assignment::Operator;
use tokio::sync::OnceCell;

use crate::{
    Server, ServerOptions, Version, config_text, contents,
    subtask::{Run, Subtask},
};

/// Where an incremental task begins whose instance has no `meta` and that has no start time.
#[derive(Debug)]
pub enum BeginsAt {
    /// Where the source's binlog ended when the subtask was first run.
    End(OnceCell<Location>),
    /// Nobody says it.
    Unsaid,
}

/// Two servers and what the task between them says.
#[derive(Debug)]
pub struct Pair {
    pub source: Server,
    pub target: Server,
    pub gtid: bool,
    /// `task-mode`.
    pub mode: &'static str,
    /// Further keys of the instance, as `route-rules: [r]`.
    pub instance: String,
    /// Further sections of the task.
    pub sections: String,
    /// Session variables of the target, as `foreign_key_checks: 1`.
    pub session: String,
    /// Of the task's `syncers` section.
    pub syncer: String,
    /// Where the target is reached, when not at its own port.
    pub target_port: Option<u16>,
    /// Where the source is reached, when not at its own port.
    pub source_port: Option<u16>,
    /// Neither connection uses TLS, so that a proxy can read the statements.
    pub disables_tls: bool,
    pub start_time: Option<String>,
    /// Which subtask of this name it is: one that was stopped and started again is another.
    pub created: u64,
    epoch: AtomicU64,
    pub begins_at: BeginsAt,
}

impl Pair {
    /// # Errors
    /// A server does not start.
    pub async fn start(
        source: impl Into<Version>,
        target: impl Into<Version>,
        gtid: bool,
    ) -> Result<Self> {
        let options = ServerOptions::default().with_gtid(gtid);
        Self::start_with(source, options, target).await.map(|pair| Self { gtid, ..pair })
    }

    /// # Errors
    /// A server does not start.
    pub async fn start_with(
        source: impl Into<Version>,
        options: ServerOptions,
        target: impl Into<Version>,
    ) -> Result<Self> {
        Self::start_both((source, options), (target, ServerOptions::default())).await
    }

    /// # Errors
    /// A server does not start.
    pub async fn start_both(
        (source, options): (impl Into<Version>, ServerOptions),
        (target, target_options): (impl Into<Version>, ServerOptions),
    ) -> Result<Self> {
        // `DM_TARGET=tidb` runs a case that was written for another target into TiDB.
        let target = if std::env::var("DM_TARGET").is_ok_and(|name| name == "tidb") {
            Version::TIDB
        } else {
            target.into()
        };

        let target_options = target_options.with_server_id(2);
        let (source, target) = tokio::try_join!(
            Server::start(source, options),
            Server::start(target, target_options)
        )?;

        Ok(Self::between(source, target))
    }

    /// An incremental task between servers that run already.
    pub fn between(source: Server, target: Server) -> Self {
        Self {
            source,
            target,
            gtid: true,
            mode: "incremental",
            instance: String::new(),
            sections: String::new(),
            session: String::new(),
            syncer: "worker-count: 4".to_owned(),
            target_port: None,
            source_port: None,
            disables_tls: false,
            start_time: None,
            created: 1,
            epoch: AtomicU64::new(0),
            begins_at: BeginsAt::End(OnceCell::new()),
        }
    }

    /// Replaces `instance` and `sections` with a validator that has these keys, as `mode: none`.
    pub fn set_validator(&mut self, keys: &str) {
        (self.instance, self.sections) =
            ("validator-config-name: v".to_owned(), format!("validators: {{v: {{{keys}}}}}\n"));
    }

    pub fn task_yaml(&self) -> String {
        let port = self.target_port.unwrap_or_else(|| self.target.port());
        let instance =
            if self.instance.is_empty() { String::new() } else { format!(", {}", self.instance) };

        format!(
            "name: t\ntask-mode: {}\nmeta-schema: dm_meta\n\
             target-database: {{host: 127.0.0.1, port: {port}, user: dm, password: dm, \
             session: {{{}}}}}\n\
             mysql-instances:\n  - {{source-id: one, syncer-config-name: s{instance}}}\n\
             syncers: {{s: {{{}}}}}\n{}\n",
            self.mode, self.session, self.syncer, self.sections,
        )
    }

    pub fn source_yaml(&self) -> String {
        let port = self.source_port.unwrap_or_else(|| self.source.port());
        if self.mode == "load" {
            // Without an address, so that a load cannot depend on its source.
            return format!("source-id: one\nflavor: {}\n", self.source.kind().as_str());
        }
        config_text::source("one", &config_text::database(port), self.gtid)
    }

    /// Runs the subtask under the next epoch; it reads the source already.
    ///
    /// # Errors
    /// It ends before replication runs.
    pub async fn begin(&self) -> Result<Run> {
        self.begin_with(Vec::new()).await
    }

    /// Runs the subtask under the next epoch, whatever comes of it.
    ///
    /// # Errors
    /// The source does not answer, or the task has no name.
    pub async fn spawn(&self) -> Result<Run> {
        self.spawn_with(Vec::new()).await
    }

    /// As [`begin`](Self::begin), with operators.
    ///
    /// # Errors
    /// As [`begin`](Self::begin).
    pub async fn begin_with(&self, operators: Vec<Operator>) -> Result<Run> {
        let run = self.spawn_with(operators).await?;
        run.until("replication runs", |view| !view.source.is_empty()).await?;
        Ok(run)
    }

    /// As [`spawn`](Self::spawn), with operators.
    ///
    /// # Errors
    /// As [`spawn`](Self::spawn).
    pub async fn spawn_with(&self, operators: Vec<Operator>) -> Result<Run> {
        let epoch = self.epoch.fetch_add(1, Ordering::Relaxed) + 1;
        let mut task_yaml = self.task_yaml();
        let is_unsaid = self.mode == "incremental"
            && self.start_time.is_none()
            && !self.instance.contains("meta:");

        if let BeginsAt::End(begin) = &self.begins_at
            && is_unsaid
        {
            let begin = begin.get_or_try_init(|| self.first_place()).await?;
            task_yaml = task_yaml.replace(
                "syncer-config-name: s",
                &format!("syncer-config-name: s, {}", meta(begin)),
            );
        }

        let mut source_yaml = self.source_yaml();
        if self.disables_tls {
            for yaml in [&mut task_yaml, &mut source_yaml] {
                *yaml = yaml.replace("password: dm", "password: dm, ssl-mode: DISABLED");
            }
        }

        let subtask = Subtask {
            task_yaml,
            source_yaml,
            created: self.created,
            start_time: self.start_time.clone(),
            operators,
            table_commands: Vec::new(),
        };

        subtask.run(epoch)
    }

    /// The end of the source's binlog. `meta` cannot say an empty GTID set, so a server that has
    /// none gets its first transaction.
    async fn first_place(&self) -> Result<Location> {
        let end = self.source_end().await?;
        if end.gtid.as_ref().is_some_and(|set| !set.is_empty()) {
            return Ok(end);
        }
        self.on_source(&["CREATE DATABASE IF NOT EXISTS before_the_task"]).await?;
        self.source_end().await
    }

    /// # Errors
    /// The source refuses a statement.
    pub async fn on_source(&self, statements: &[&str]) -> Result<()> {
        self.source.execute(statements).await
    }

    /// # Errors
    /// The target refuses a statement.
    pub async fn on_target(&self, statements: &[&str]) -> Result<()> {
        self.target.execute(statements).await
    }

    /// # Errors
    /// The target refuses the query.
    pub async fn number_on_target(&self, sql: &str) -> Result<u64> {
        self.target.number(sql).await
    }

    /// Where the source's binlog ends.
    ///
    /// # Errors
    /// The source does not answer.
    pub async fn source_end(&self) -> Result<Location> {
        end_of_log(&self.source).await
    }

    /// Waits until all that the source has is in the target.
    ///
    /// # Errors
    /// The run ends before.
    pub async fn settle(&self, run: &Run) -> Result<()> {
        let end = self.source_end().await?;
        run.until("the target has it all", |view| {
            view.is_synced && view.source.position >= end.position
        })
        .await
    }

    /// Waits until a progress row has a low watermark in the source's newest binlog file, and
    /// returns that file. Only then may a test purge the older files: the stored low watermark can
    /// be behind the applied transactions, and a new owner reads from there.
    ///
    /// # Errors
    /// No such row appears.
    pub async fn checkpoint_in_newest_file(&self) -> Result<String> {
        let file = self.source_end().await?.position.file;
        let count_rows = format!(
            "SELECT COUNT(*) FROM dm_meta.dm_applier_progress WHERE low_watermark_file = '{file}'"
        );

        let limit = std::time::Duration::from_secs(40);
        crate::wait::until("the low watermark is stored", limit, || async {
            Ok((self.number_on_target(&count_rows).await? > 0).then_some(()))
        })
        .await?;

        Ok(file)
    }

    /// Waits until what the source has now is in the target, whatever it writes meanwhile.
    ///
    /// # Errors
    /// The run ends before.
    pub async fn catch_up(&self, run: &Run) -> Result<()> {
        let end = self.source_end().await?;
        run.until("the target catches up", |view| view.synced.position >= end.position).await
    }

    /// Settles, then compares every table of the schemas.
    ///
    /// # Errors
    /// The run ends before, or the servers differ.
    pub async fn settle_same(&self, run: &Run, schemas: &[&str]) -> Result<()> {
        self.settle(run).await?;
        self.same(schemas).await
    }

    /// Names and rows of all tables are the same on both sides.
    ///
    /// # Errors
    /// They differ.
    pub async fn same(&self, schemas: &[&str]) -> Result<()> {
        for schema in schemas {
            contents::same((&self.source, schema), (&self.target, schema)).await?;
        }
        Ok(())
    }
}

/// Where a server's log ends.
///
/// # Errors
/// It does not answer.
pub async fn end_of_log(server: &Server) -> Result<Location> {
    let mut conn = server.session().await?;
    let found = facts(&mut conn).await?;
    let end = schema::binlog_status(&mut conn, &found).await?;
    conn.disconnect().await?;
    end.context("the server's position")
}

/// The key of an instance that makes an incremental task begin there.
fn meta(begin: &Location) -> String {
    let gtid = begin.gtid.as_ref().map(ToString::to_string).unwrap_or_default();
    let position = &begin.position;
    format!(
        "meta: {{binlog-name: {}, binlog-pos: {}, binlog-gtid: '{gtid}'}}",
        position.file, position.offset
    )
}
