//! What a cutover works with: the operator's request, the task's sources and target, and the channel for progress.
//!
//! A cutover runs on the master that dmctl has called, which need not be the Raft leader.

use std::time::Duration;

use dm_config::{SecretKey, SubtaskConfig, db::DbConfig, subtask::Rules};
use dm_cutover::writes;
use dm_model::{SourceId, TableName, TaskName, error::Scope};
use dm_mysql::inspector::Inspector;
use dm_proto::pb;
use dm_rules::{
    CaseSensitivity,
    online_ddl::{OnlineDdl, TableKind},
    pattern::Wildcard,
};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::obstacle::{Failure, Obstacle};
use crate::{context::Context, error::Error, leader::fence::config_with_target};

/// How often a long step says how far it is.
pub(super) const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// InnoDB refreshes its list of transactions only if nobody has read it for 100 ms.
const MIN_QUIET_TIME: Duration = Duration::from_millis(200);
/// The reverse task creates this database in the source, which is no write by the application.
const REVERSE_META_SCHEMA: &str = "dm_meta";

/// What a cutover asks of the leader, whichever master that is at the moment.
pub(crate) trait LeaderApi: Sync {
    fn status(&self, task: &str) -> impl Future<Output = pb::QueryStatusListResponse> + Send;
    fn validation_report(
        &self,
        task: &str,
    ) -> impl Future<Output = Result<pb::ValidationReportResponse, String>> + Send;
    fn has_task(&self, task: &str) -> impl Future<Output = Result<bool, String>> + Send;
    fn execute(&self, command: Command) -> impl Future<Output = Result<(), String>> + Send;
}

/// A change of the cluster. `Start` and `CreateSource` hold a file with passwords, the others a name.
pub(crate) enum Command {
    Pause(String),
    Resume(String),
    Stop(String),
    /// Discards the checkpoint of an earlier task of the same name.
    Start(String),
    CreateSource(String),
    RemoveSource(String),
}

pub(crate) struct CutoverJob {
    pub(super) context: Context,
    pub(super) request: pb::CutoverRequest,
    pub(super) sources: Vec<JobSource>,
    pub(super) target: DbConfig,
    pub(super) secret_key: Option<SecretKey>,
    pub(super) lock_lost: CancellationToken,
    skipped: Vec<Wildcard>,
    shutdown: CancellationToken,
    progress: mpsc::Sender<pb::CutoverEvent>,
}

pub(super) struct JobSource {
    pub(super) config: SubtaskConfig,
    pub(super) rules: Rules,
    online_ddl: Option<OnlineDdl>,
}

impl CutoverJob {
    /// `None`: there is no such task.
    pub(crate) async fn new(
        context: &Context,
        request: pb::CutoverRequest,
        progress: mpsc::Sender<pb::CutoverEvent>,
    ) -> Result<Option<Self>, Error> {
        let Ok(task) = TaskName::parse(request.task.clone()) else { return Ok(None) };
        let state = context.cluster.read().await?;
        let sources = state
            .subtasks_of_task(&task)
            .map(|subtask| JobSource::new(config_with_target(context, &state, &subtask.id)?));
        let sources = sources.collect::<Result<Vec<_>, _>>()?;
        let Some(target) = sources.first().map(|source| source.config.target.clone()) else { return Ok(None) };
        let skipped = request.skip.iter().map(|text| {
            Wildcard::compile(text, CaseSensitivity::Insensitive)
                .map_err(|_| Error::BadArgument { what: "--skip", text: text.clone() })
        });
        let skipped = skipped.collect::<Result<_, _>>()?;
        let (secret_key, shutdown) = (context.secret_key.clone(), context.cutovers.interrupt.clone());
        Ok(Some(Self {
            context: context.clone(),
            request,
            sources,
            target,
            secret_key,
            lock_lost: CancellationToken::new(),
            skipped,
            shutdown,
            progress,
        }))
    }

    /// Tells the operator what happens. A client that does not read misses lines.
    pub(super) fn say(&self, line: impl Into<String>) {
        let _full = self.progress.try_send(pb::CutoverEvent { progress: line.into(), ..Default::default() });
    }

    /// Passes a script to the client, which writes it to a file.
    pub(super) async fn send_script(&self, name: &str, text: String) {
        let script = Some(pb::CutoverScript { name: name.to_owned(), text });
        self.send(pb::CutoverEvent { script, ..Default::default() }).await;
    }

    /// Waits for a slow client.
    pub(super) async fn send(&self, event: pb::CutoverEvent) {
        let _gone = self.progress.send(event).await;
    }

    /// Drops `work` when the client goes away, the lock is lost or the master shuts down.
    pub(super) async fn interruptible<T>(&self, work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
        tokio::select! {
            biased;
            () = self.progress.closed() => Err(Obstacle::Interrupted.into()),
            () = self.shutdown.cancelled() => Err(Obstacle::Interrupted.into()),
            () = self.lock_lost.cancelled() => Err(Obstacle::LockLost.into()),
            outcome = work => outcome,
        }
    }

    pub(super) fn require_uninterrupted(&self) -> Result<(), Obstacle> {
        if self.lock_lost.is_cancelled() {
            return Err(Obstacle::LockLost);
        }
        if self.progress.is_closed() || self.shutdown.is_cancelled() { Err(Obstacle::Interrupted) } else { Ok(()) }
    }

    /// A plain dry run only reads what validation has stored.
    pub(super) fn may_compare(&self) -> bool {
        !self.request.dry_run || self.request.recompare
    }

    /// The task must never be resumed once the target has triggers or a reverse task.
    pub(super) fn stops_task(&self) -> bool {
        self.request.create_objects || self.request.reverse
    }

    pub(super) async fn are_sources_read_only(&self) -> Result<bool, Error> {
        for source in &self.sources {
            if !source.connect().await?.facts().read_only {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// How long the sources must show no write before the application counts as stopped.
    pub(super) fn quiet_time(&self) -> Duration {
        Duration::from_millis(self.request.quiet_ms).max(MIN_QUIET_TIME)
    }

    pub(super) fn timeout(&self) -> Duration {
        Duration::from_millis(self.request.timeout_ms)
    }

    pub(super) fn skips(&self, table: &TableName) -> bool {
        self.skipped.iter().any(|pattern| pattern.matches(&format!("{}.{}", table.schema, table.table)))
    }

    pub(super) async fn connect_target(&self) -> Result<Inspector, Error> {
        Inspector::connect(&self.target).await.map_err(|error| Error::of_database(Scope::Downstream, error))
    }
}

impl JobSource {
    fn new(config: SubtaskConfig) -> Result<Self, Error> {
        let patterns = &config.online_ddl;
        // The patterns were checked when the task file was read.
        let online_ddl = OnlineDdl::compile(&patterns.shadow_table_rules, &patterns.trash_table_rules).ok();
        Ok(Self { rules: config.rules()?, online_ddl: online_ddl.filter(|_| patterns.enabled), config })
    }

    pub(super) fn id(&self) -> &SourceId {
        &self.config.id.source
    }

    pub(super) fn is_replicated(&self) -> bool {
        self.config.mode.has_sync()
    }

    pub(super) fn kind(&self, table: &TableName) -> TableKind {
        self.online_ddl.as_ref().map_or(TableKind::Real, |patterns| patterns.kind(&table.table))
    }

    pub(super) async fn connect(&self) -> Result<Inspector, Error> {
        Inspector::connect(&self.config.from).await.map_err(|error| Error::of_database(Scope::Upstream, error))
    }
}

impl writes::Scope for JobSource {
    fn has_schema(&self, schema: &str) -> bool {
        schema != REVERSE_META_SCHEMA && self.rules.block_allow.allows_schema(schema)
    }

    fn has_table(&self, table: &TableName) -> bool {
        self.rules.block_allow.allows_table(table)
    }

    fn is_replicated(&self) -> bool {
        JobSource::is_replicated(self)
    }
}
