//! The servers and rules of the task that is cut over, and the operator's options.
//!
//! A rollback uses two of them: that of the cutover, and one with the sides swapped, whose target
//! is the former source.

use std::{collections::BTreeSet, sync::Arc};

use dm_config::{SubtaskConfig, db::DbConfig, subtask::Rules, task::throttle::Rate};
use dm_cutover_machine::{Options, plan::Account};
use dm_cutover_rules::{destinations, rollback_plan, writes};
use dm_model::{SourceId, TableName, TaskName, UnixMillis};
use dm_mysql::inspector::Inspector;
use dm_rules::{
    CaseSensitivity,
    online_ddl::{OnlineDdl, TableKind},
    pattern::Wildcard,
    row_omission::{RowOmission, RowRules},
};
use dm_runtime::clock;
use dm_store::fence::task_fact;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::{Address, Blockers, Side, tidb::Cluster, wait::Wait};

/// The subject of a cutover. It holds no connection, except in [`Source::tidb`].
pub struct Migration {
    pub task: TaskName,
    /// At least one, ordered by ID.
    pub sources: Vec<Source>,
    /// The first one, if there are several `former_sources`.
    pub target: DbConfig,
    pub options: Options,
    /// When this master began to work on the command.
    pub(crate) began_at: UnixMillis,
    /// The targets of a rollback whose cutover had several sources, and otherwise empty.
    pub(crate) former_sources: Vec<FormerSource>,
    /// Empty unless this is the part of [one source](Self::of_source). Then it has the target's
    /// tables that a rollback does not copy to this source, although the source's rules may cover
    /// them.
    pub(crate) elsewhere: BTreeSet<TableName>,
    /// What the current step waits for, as shown in the status.
    pub(crate) wait: Arc<Wait>,
}

/// One subtask of a [`Migration`].
pub struct Source {
    pub config: SubtaskConfig,
    pub rules: Rules,
    /// The task's rate limits for validation.
    pub validation_rate: Rate,
    /// The accounts that the write blocks of finished cutovers keep locked on its server.
    pub own_locks: Vec<Account>,
    /// The quoted accounts that only this server had, when it was the target of an earlier cutover.
    pub target_only_accounts: Vec<String>,
    /// Used only if the source is TiDB, as in a rollback.
    pub tidb: Cluster,
    /// In the part of a rollback for one of several former sources, the objects that do not return
    /// to that server, although the rules may cover them. Otherwise empty.
    pub(crate) left_out: Arc<BTreeSet<destinations::Object>>,
    /// Its duplicates share the patterns, so that [`Self::recall_real_tables`] applies to all.
    online_ddl: Arc<Mutex<Option<OnlineDdl>>>,
}

/// One of several sources of the cutover that a rollback takes back.
#[derive(Debug, Clone)]
pub struct FormerSource {
    /// Its index among the sources of that cutover.
    pub idx: usize,
    pub id: SourceId,
    pub server: DbConfig,
    pub(crate) side: Side,
}

impl Migration {
    /// `None` if there is no subtask. [`say`](Self::say) writes to `progress`.
    ///
    /// # Errors
    /// The rules of a subtask do not compile.
    pub fn new(
        subtasks: Vec<SubtaskConfig>,
        options: Options,
        progress: watch::Sender<String>,
    ) -> Result<Option<Self>, dm_config::Error> {
        let Some((task, target)) =
            subtasks.first().map(|it| (it.id.task.clone(), it.target.clone()))
        else {
            return Ok(None);
        };

        let sources = subtasks.into_iter().map(Source::new).collect::<Result<_, _>>()?;
        Ok(Some(Self {
            task,
            sources,
            target,
            options,
            began_at: clock::wall(),
            former_sources: Vec::new(),
            elsewhere: BTreeSet::new(),
            wait: Arc::new(Wait::new(progress)),
        }))
    }

    /// A copy that reports to the same status with [`say`](Self::say), and shares no connection.
    pub(crate) fn duplicate(&self) -> Self {
        self.with_sources(self.sources.iter().map(Source::duplicate).collect())
    }

    /// As [`duplicate`](Self::duplicate), with only one of the sources.
    pub(crate) fn of_source(&self, source: &Source) -> Self {
        self.with_sources(vec![source.duplicate()])
    }

    fn with_sources(&self, sources: Vec<Source>) -> Self {
        Self {
            task: self.task.clone(),
            sources,
            target: self.target.clone(),
            options: self.options.clone(),
            began_at: self.began_at,
            former_sources: self.former_sources.clone(),
            elsewhere: self.elsewhere.clone(),
            wait: Arc::clone(&self.wait),
        }
    }

    /// Reports what the step waits for, as a noun phrase: "the open transaction of connection 7 in
    /// db1:3306/shop". The status shows it, and so does the message of a cutover that runs out of
    /// time. A step says it before each wait.
    pub fn say(&self, waiting_for: impl Into<String>) {
        self.wait.begin(waiting_for.into(), None);
    }

    /// As [`say`](Self::say), for a wait that open transactions can hold up. The status names them.
    pub fn say_held_up(&self, waiting_for: impl Into<String>, blockers: Blockers) {
        self.wait.begin(waiting_for.into(), Some(blockers));
    }

    /// The target's name in messages.
    pub fn target_side(&self) -> Side {
        if !self.former_sources.is_empty() {
            return Side::of_several(self.former_sources.iter().map(|former| &former.side));
        }

        Side::of_target(
            self.target.address(),
            self.sources.iter().map(|source| (&source.config, &source.rules)),
        )
    }

    /// Whether `--skip` names this target table. An invalid pattern names none.
    pub fn skips(&self, table: &TableName) -> bool {
        let mut patterns = self
            .options
            .skipped
            .iter()
            .map(|it| Wildcard::compile(it, CaseSensitivity::Insensitive));
        patterns.any(|pattern| {
            pattern.is_ok_and(|wildcard| {
                wildcard.matches(&format!("{}.{}", table.schema, table.table))
            })
        })
    }

    /// The dmctl command that has asked for this, with its task, for messages that advise to repeat
    /// it.
    pub fn command(&self) -> String {
        rollback_plan::command(self.task.as_str(), self.options.rollback.is_some())
    }

    /// The dry run that compares all rows again.
    pub(crate) fn recompare_command(&self) -> String {
        format!("{} --dry-run --recompare", self.command())
    }

    pub fn target_address(&self) -> Address {
        Address::of(&self.target)
    }

    /// # Errors
    /// The target cannot be reached.
    pub async fn connect_target(&self) -> dm_mysql::Result<Inspector> {
        Box::pin(Inspector::connect(&self.target)).await
    }
}

impl Source {
    fn new(config: SubtaskConfig) -> Result<Self, dm_config::Error> {
        Ok(Self {
            rules: config.rules()?,
            validation_rate: Rate::default(),
            online_ddl: Arc::new(Mutex::new(config.tool_patterns())),
            own_locks: Vec::new(),
            target_only_accounts: Vec::new(),
            tidb: Cluster::new(&config.from),
            left_out: Arc::default(),
            config,
        })
    }

    fn duplicate(&self) -> Self {
        Self {
            config: self.config.clone(),
            rules: self.rules.clone(),
            validation_rate: self.validation_rate,
            own_locks: self.own_locks.clone(),
            target_only_accounts: self.target_only_accounts.clone(),
            tidb: Cluster::new(&self.config.from),
            left_out: Arc::clone(&self.left_out),
            online_ddl: Arc::clone(&self.online_ddl),
        }
    }

    /// Whether the object returns to another former source, or to none. `kind` is an SQL keyword.
    pub(crate) fn leaves_out(&self, kind: &str, name: &TableName) -> bool {
        !self.left_out.is_empty()
            && self.left_out.contains(&destinations::Object::new(kind, name.clone()))
    }

    pub fn id(&self) -> &SourceId {
        &self.config.id.source
    }

    /// Its name in messages.
    pub fn side(&self) -> Side {
        Side::of_source(&self.config)
    }

    pub fn address(&self) -> Address {
        Address::of(&self.config.from)
    }

    /// False for a task that only copies.
    pub fn is_replicated(&self) -> bool {
        self.config.mode.has_sync()
    }

    /// Whether the task's filters keep rows or row changes of the table from the target.
    pub(crate) fn omits_rows(&self, table: &TableName) -> bool {
        let has_copy_condition =
            self.config.mode.has_dump() && self.config.dump.row_condition().is_some();
        let has_expression_filter = self.config.expression_filters.iter().any(|filter| {
            filter.schema.eq_ignore_ascii_case(&table.schema)
                && filter.table.eq_ignore_ascii_case(&table.table)
        });
        let event_filter = &self.rules.event_filter;
        let omission =
            RowRules { table, event_filter, has_expression_filter, has_copy_condition }.omission();

        // A filter that refuses an event stops the task instead of skipping the rows.
        omission.is_some_and(|kind| kind != RowOmission::RefusedEvent)
    }

    /// Whether the table belongs to an online schema change. Only its name counts until
    /// [`recall_real_tables`](Self::recall_real_tables) has run.
    pub fn kind(&self, table: &TableName) -> TableKind {
        self.online_ddl.lock().as_ref().map_or(TableKind::Real, |tools| tools.kind_of(table))
    }

    /// Reads from the target which tables the subtask migrates in spite of their names.
    pub(crate) async fn recall_real_tables(&self) -> dm_mysql::Result<()> {
        let mut config = self.config.clone();
        Box::pin(task_fact::recall_real_tables(&mut config)).await?;
        *self.online_ddl.lock() = config.tool_patterns();
        Ok(())
    }

    /// The same for a subtask that never runs: chooses them from `all` tables of the server. Only
    /// those count that the target has too.
    pub(crate) fn choose_real_tables(
        &self,
        all: &[TableName],
        is_in_target: impl Fn(&TableName) -> bool,
    ) {
        let mut config = self.config.clone();
        config.real_tables = config.real_tables_among(all, &self.rules.block_allow);
        config.real_tables.retain(is_in_target);
        *self.online_ddl.lock() = config.tool_patterns();
    }

    /// # Errors
    /// The source cannot be reached.
    pub async fn connect(&self) -> dm_mysql::Result<Inspector> {
        Box::pin(Inspector::connect(&self.config.from)).await
    }
}

impl writes::Scope for Source {
    fn has_schema(&self, schema: &str) -> bool {
        // The reverse task creates the meta schema in the source, which is no write by the
        // application.
        schema != self.config.meta_schema && self.rules.block_allow.allows_schema(schema)
    }

    fn has_table(&self, table: &TableName) -> bool {
        let list = &self.rules.block_allow;
        (list.allows_table(table) || list.is_reference_copy(table))
            && !self.leaves_out(destinations::TABLE, table)
    }

    fn is_replicated(&self) -> bool {
        Source::is_replicated(self)
    }

    fn meta_schema(&self) -> &str {
        &self.config.meta_schema
    }
}
