//! What a cutover works with: the operator's request, the task's sources and target, and the channel for progress.

use std::time::Duration;

use dm_config::{SubtaskConfig, db::DbConfig, subtask::Rules, task::TaskMode};
use dm_model::{SourceId, TableName, TaskName, error::Scope};
use dm_mysql::inspector::Inspector;
use dm_proto::pb;
use dm_rules::{
    CaseSensitivity,
    online_ddl::{OnlineDdl, TableKind},
    pattern::Wildcard,
    row_omission::{RowOmission, RowRules},
};
use dm_runtime::Tasks;
use dm_validation::cutover::writes;
use tokio::sync::mpsc;

use crate::{context::Context, error::Error, leader::fence::config_of};

/// How often a long step says how far it is.
pub(super) const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// InnoDB refreshes its list of transactions only if nobody has read it for 100 ms.
const MIN_QUIET_TIME: Duration = Duration::from_millis(200);

/// What a cutover asks of the leader, whichever master that is at the moment.
pub(crate) trait LeaderApi: Sync {
    fn status(&self, task: &str) -> impl Future<Output = pb::QueryStatusListResponse> + Send;
    fn pause(&self, task: &str) -> impl Future<Output = Result<(), String>> + Send;
}

pub(crate) struct CutoverJob {
    pub(super) request: pb::CutoverRequest,
    pub(super) sources: Vec<JobSource>,
    pub(super) target: DbConfig,
    pub(super) tasks: Tasks,
    skipped: Vec<Wildcard>,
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
        let sources =
            state.subtasks_of_task(&task).map(|subtask| JobSource::new(config_of(context, &state, &subtask.id)?));
        let sources = sources.collect::<Result<Vec<_>, _>>()?;
        let Some(target) = sources.first().map(|source| source.config.target.clone()) else { return Ok(None) };
        let skipped = request.skip.iter().map(|text| {
            Wildcard::compile(text, CaseSensitivity::Insensitive)
                .map_err(|_| Error::BadArgument { what: "--skip", text: text.clone() })
        });
        let skipped = skipped.collect::<Result<_, _>>()?;
        Ok(Some(Self { request, sources, target, tasks: context.tasks.clone(), skipped, progress }))
    }

    /// Tells the operator what happens. A client that does not read misses lines.
    pub(super) fn say(&self, line: impl Into<String>) {
        let _full = self.progress.try_send(pb::CutoverEvent { progress: line.into(), report: None });
    }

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
        self.config.mode != TaskMode::Full
    }

    pub(super) fn kind(&self, table: &TableName) -> TableKind {
        self.online_ddl.as_ref().map_or(TableKind::Real, |patterns| patterns.kind(&table.table))
    }

    /// Why the task makes the rows of the table's target differ on purpose, if it does.
    pub(super) fn row_filter(&self, table: &TableName) -> Option<&'static str> {
        let is_named = |schema: &str, name: &str| {
            schema.eq_ignore_ascii_case(&table.schema) && name.eq_ignore_ascii_case(&table.table)
        };
        let dump = &self.config.dump;
        let rules = RowRules {
            table,
            event_filter: &self.rules.event_filter,
            has_expression_filter: self.config.expression_filters.iter().any(|it| is_named(&it.schema, &it.table)),
            has_copy_condition: !dump.condition.is_empty() || dump.extra_args.contains("--where"),
        };
        match rules.omission()? {
            RowOmission::EventFilter => Some("an event filter drops changes of rows"),
            RowOmission::ExpressionFilter => Some("an expression filter drops changes of rows"),
            RowOmission::CopyCondition => Some("the full copy had a `where` condition"),
            RowOmission::RefusedEvent => None,
        }
    }

    pub(super) async fn connect(&self) -> Result<Inspector, Error> {
        Inspector::connect(&self.config.from).await.map_err(|error| Error::of_database(Scope::Upstream, error))
    }
}

impl writes::Scope for JobSource {
    fn has_schema(&self, schema: &str) -> bool {
        self.rules.block_allow.allows_schema(schema)
    }

    fn has_table(&self, table: &TableName) -> bool {
        self.rules.block_allow.allows_table(table)
    }

    fn is_replicated(&self) -> bool {
        JobSource::is_replicated(self)
    }
}
