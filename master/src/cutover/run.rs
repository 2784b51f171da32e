//! [`Run`], the context that the driver passes to every step of a cutover.
//!
//! It identifies the cutover and the leadership under which it runs, and has the configuration of
//! its servers. Its methods read and change the cutover's record, and do what an operator would do
//! with `start-task`, `stop-task` and `operate-source`.

use std::{sync::Arc, time::Duration};

use dm_config::{SourceConfig, SubtaskConfig, TaskConfig};
use dm_cutover::{Failure, Migration, Result, checklist};
use dm_cutover_machine::{
    Cause, Cutover, Event, Options, Secret, Step,
    checklist::{Finding, Severity},
    plan::{Account, Program, Restriction, Role},
};
use dm_cutover_rules::rollback_plan::{HEADER, reverse_name};
use dm_model::{Revision, SourceId, SubtaskId, TaskName, command, error::Coded};
use dm_proto::pb;
use dm_state::{
    Command, Rejection, State,
    command::{AdvanceCutover, DeleteSource},
    record::{CutoverRecord, SubtaskFiles},
};
use dm_store::{
    LIVE_OWNER,
    validation::{Setting, ValidationStore},
};
use dm_validation::record::Inheritance;
use futures::future::try_join_all;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tracing::warn;

use super::problem::DriverProblem;
use crate::{
    api::{self, ApiError, SourceOutcome},
    context::Context,
    error::Error,
    leader::fence::config_of,
    leader_state::LeaderState,
};

/// The pause before a failed step or command is repeated.
pub(super) const RETRY: Duration = Duration::from_millis(500);
/// Between attempts to stop a task that a worker of other masters owns.
const LIVE_OWNER_PAUSE: Duration = Duration::from_secs(10);
/// How much of a file or of the programs one event carries. It is well below the size limit of a
/// log entry.
pub(super) const PART_BYTES: usize = 256 << 10;
/// The file of a record that lists the accounts which only its target had, one on each line.
pub(super) const TARGET_ONLY_ACCOUNTS: &str = "strangers";
/// The file of a cutover that lists what a rollback's checklist would have found before it.
pub(super) const KNOWN: &str = "known-findings";
/// The file that lets later leaders find writes in TiDB's statement summary. A rollback from TiDB
/// stores the migrated tables, and the summary's counters under the write block. A cutover to TiDB
/// stores only the tables, for a later discard.
pub(super) const SUMMARY: &str = "statement-summary";
/// The file that has the cluster's incarnation when the cutover prepared its outage. If the current
/// incarnation differs, the masters have gone through a disaster recovery since.
pub(super) const INCARNATION: &str = "incarnation";

/// One cutover under one leadership.
pub(super) struct Run<'a> {
    pub(super) context: &'a Context,
    pub(super) leading: &'a Arc<LeaderState>,
    /// The cutover's ID, which distinguishes it from later cutovers of the same task.
    pub(super) id: Revision,
    pub(super) migration: Migration,
}

/// Proposes an event under this leadership only.
pub(super) async fn propose(
    leading: &LeaderState,
    cutover: &Cutover,
    event: Event,
) -> std::result::Result<(), Error> {
    let advance = AdvanceCutover { task: cutover.task.clone(), id: cutover.id, event };
    leading.propose(Command::AdvanceCutover(advance)).await.map(drop)
}

/// The files of the task's subtasks as they are now.
pub(super) fn files_of(
    context: &Context,
    state: &State,
    task: &TaskName,
) -> std::result::Result<Vec<SubtaskFiles>, Error> {
    let subtasks = state
        .subtasks_of_task(task)
        .filter_map(|subtask| Some((subtask, state.source(&subtask.id.source)?)));
    let files = subtasks.map(|(subtask, source)| {
        let from = config_of(context, state, &subtask.id)?.from;
        Ok(SubtaskFiles {
            source: source.id.clone(),
            address: from.address(),
            source_file: source.config.clone(),
            task_file: subtask.config.clone(),
        })
    });

    files.collect()
}

/// Builds a [`Migration`] from the task and source files that a record has stored, so that it also
/// works after the task has been deleted.
///
/// A source with several addresses keeps only its [pinned](super::primaries::pin) one. If the
/// cutover had several sources, its rollback gets all of them as targets.
pub(super) fn migration(
    context: &Context,
    task: &TaskName,
    files: &[SubtaskFiles],
    options: Options,
    progress: watch::Sender<String>,
) -> std::result::Result<Migration, Error> {
    let mut subtasks = Vec::new();
    let mut rates = Vec::new();
    for SubtaskFiles { source_file, task_file, address, .. } in files {
        let config = TaskConfig::parse(task_file.as_str())?.0;
        let source = SourceConfig::parse(source_file.as_str())?.0;
        if !config.mode.has_target() {
            return Err(Error::NoTarget { task: task.to_string() });
        }
        if source.is_offline() {
            let source_id = source.source_id.to_string();
            return Err(dm_config::Error::OfflineSource { source_id }.into());
        }

        let mut subtask = SubtaskConfig::resolve(&config, &source, context.secret_key.as_ref())?;
        subtask.from = subtask.from.server_at(address).unwrap_or(subtask.from);
        subtasks.push(subtask);
        rates.push(config.throttle.validation);
    }

    let mut migration = Migration::new(subtasks, options, progress)?
        .ok_or(Rejection::TaskUnknown { task: task.clone() })?;
    for (source, rate) in migration.sources.iter_mut().zip(rates) {
        source.validation_rate = rate;
    }

    let opposite = TaskName::parse(reverse_name(task.as_str())).ok();
    if migration.options.rollback.is_some()
        && let Some(opposite) = &opposite
        && let Some(record) = context.cluster.local().cutover(opposite)
        && record.subtasks.len() > 1
    {
        let progress = watch::Sender::default();
        let files = &record.subtasks;
        let forward = self::migration(context, opposite, files, Options::default(), progress)?;
        migration.return_to(&forward);
    }

    let state = context.leading.borrow().as_ref().map(|leading| leading.cluster.local());
    if let Some(state) = state {
        // The cutover in the other direction, which has moved the application to these sources.
        let arrival = opposite.and_then(|opposite| state.cutover_in_force(&opposite));
        let target_only_accounts = arrival
            .and_then(|record| record.cutover.files.get(TARGET_ONLY_ACCOUNTS))
            .map_or("", String::as_str);

        for source in &mut migration.sources {
            source.target_only_accounts = target_only_accounts.lines().map(str::to_owned).collect();
            source.own_locks = locked_accounts(&state, &source.config.from.address());
        }
    }

    Ok(migration)
}

/// The accounts that the write blocks of all cutovers in force keep locked on the server at
/// `address`.
pub(super) fn locked_accounts(state: &State, address: &str) -> Vec<Account> {
    let account = |restriction| match restriction {
        Restriction::LockedAccount(account) => Some(account),
        Restriction::ReadOnly | Restriction::SuperReadOnly | Restriction::DisabledEvent { .. } => {
            None
        }
    };

    restrictions_on(state, address).into_iter().filter_map(account).collect()
}

/// What the write blocks of all cutovers in force have imposed on the server at `address`.
pub(super) fn restrictions_on(state: &State, address: &str) -> Vec<Restriction> {
    let in_force =
        state.cutovers().filter(|record| state.cutover_in_force(&record.cutover.task).is_some());

    let mut restrictions = Vec::new();
    for record in in_force {
        let is_there = |source: &SourceId| {
            record.subtasks.iter().any(|files| files.source == *source && files.address == address)
        };
        let blocks = record.cutover.plan.blocks.iter().filter(|block| is_there(&block.source));
        restrictions.extend(blocks.flat_map(|block| block.restrictions.clone()));
    }

    restrictions
}

/// Whether an operator has started the record's task anew.
///
/// The record is kept even then, because the record of a rollback has the target's write block,
/// which the next cutover lifts.
pub(super) fn is_task_restarted(state: &State, record: &CutoverRecord) -> bool {
    // Subtasks count as the operator's if they were created after `since`. An undo may start the
    // task itself, so normally `since` is the record's last change. After a commit point DM starts
    // only reverse tasks, which `HEADER` identifies, and after `FellBack` it starts none. In these
    // two cases `since` is the beginning of the cutover, because the record may still change after
    // the operator's start.
    let has_fallen_back = record.cutover.undo == Some(Cause::FellBack);
    let since = if record.cutover.is_committed() || has_fallen_back {
        record.cutover.id
    } else {
        record.revision
    };

    let mut subtasks = state.subtasks_of_task(record.subject()).peekable();
    subtasks.peek().is_some()
        && subtasks
            .all(|subtask| subtask.created > since && !subtask.config.as_str().starts_with(HEADER))
}

impl Run<'_> {
    /// The same run for each of its [targets](Migration::per_target).
    pub(super) fn per_target(&self) -> Vec<Self> {
        let targets = self.migration.per_target().into_iter();
        targets.map(|migration| Self { migration, ..*self }).collect()
    }

    /// The programs of `role` that belong in this run's target, in the order of creation. If there
    /// are several targets, `self` must be a result of [`per_target`](Self::per_target).
    pub(super) fn programs<'c>(&self, cutover: &'c Cutover, role: Role) -> Vec<&'c Program> {
        let programs = cutover.programs.iter();
        programs.filter(|it| it.role == role && self.migration.has_program(it)).collect()
    }

    /// Repeats `work` until it succeeds. A step that does so for each of several servers lets no
    /// dead one hold up the others.
    pub(super) async fn persist<F: Future<Output = Result<()>>>(&self, work: impl Fn() -> F) {
        while let Err(failure) = work().await {
            self.announce_retry(&failure);
            sleep(RETRY).await;
        }
    }

    pub(super) fn announce_retry(&self, failure: &Failure) {
        warn!(task = %self.migration.task, error = %failure, "the cutover cannot advance yet");
        self.migration.say(format!("a retry, because: {failure}"));
    }

    /// The cutover's current record. `None` once an operator has deleted it, or another cutover has
    /// replaced it.
    pub(super) fn record(&self) -> Option<Arc<CutoverRecord>> {
        let state = self.leading.cluster.local();
        state.cutover(&self.migration.task).filter(|record| record.cutover.id == self.id).cloned()
    }

    pub(super) async fn propose(&self, event: Event) -> Result<()> {
        let advance = AdvanceCutover { task: self.migration.task.clone(), id: self.id, event };
        self.leading.propose(Command::AdvanceCutover(advance)).await?;
        Ok(())
    }

    /// Commits an entry that changes nothing. Afterwards every earlier proposal is decided, and
    /// this master still led.
    pub(super) async fn confirm_leadership(&self) -> Result<()> {
        self.propose(Event::Found(Vec::new())).await
    }

    /// Reports the scheduled events that were due between the write block and now, and so did not
    /// run. Call it after the events have been enabled again, on either side.
    pub(super) async fn report_missed_events(&self, cutover: &Cutover) -> Result<()> {
        let Some(blocked_at) = cutover.entered_at(Step::Block) else { return Ok(()) };

        self.migration.say("the schedules of the source's events");
        let findings =
            Box::pin(checklist::missed_events(&self.migration, cutover, blocked_at)).await;

        if findings.is_empty() { Ok(()) } else { self.propose(Event::Found(findings)).await }
    }

    /// Stores a file in the record, or replaces it. A long text takes several log entries. An empty
    /// text changes nothing.
    pub(super) async fn store(&self, name: &str, text: &str) -> Result<()> {
        let mut offset = 0;
        while offset < text.len() {
            let end = (offset + PART_BYTES..text.len())
                .find(|end| text.is_char_boundary(*end))
                .unwrap_or(text.len());
            let part = Secret(text[offset..end].to_owned());

            self.propose(Event::File { name: name.to_owned(), offset, text: part }).await?;
            offset = end;
        }

        Ok(())
    }

    /// Those subtasks of the task on `sources` that still exist.
    pub(super) fn subtasks(&self, sources: &[SourceId]) -> Vec<SubtaskId> {
        let state = self.leading.cluster.local();
        sources
            .iter()
            .map(|source| SubtaskId::new(self.migration.task.clone(), source.clone()))
            .filter(|id| state.subtask(id).is_some())
            .collect()
    }

    /// Sets or clears the mark in the target's meta schema that forbids restarting the task and
    /// repairing rows with it. Both would overwrite the application's writes. The mark is in the
    /// target, so that it also stops other DM clusters.
    pub(super) async fn mark_cut_over(&self, is_cut_over: bool) -> Result<()> {
        let marks = self.migration.sources.iter().map(|source| async move {
            let mut config = source.config.clone();
            config.target = config.target.without_function_check();

            Box::pin(ValidationStore::connect(&config))
                .await?
                .set(Setting::CutOver(is_cut_over))
                .await
        });
        try_join_all(marks).await?;

        Ok(())
    }

    /// See [`stop_task`].
    pub(super) async fn stop_task(&self, task: &TaskName, source: &str) -> Result<()> {
        let stopped = stop_task(self.context, self.leading, task, source).await;

        // A worker of other masters still owns the task, which only `stop-task --take-over`
        // resolves. An immediate retry would replace this error in the status, and would hold the
        // task's lock, which that command needs.
        if let Err(failure) = &stopped
            && failure.0.iter().any(|finding| finding.code == LIVE_OWNER.number)
        {
            self.migration.say(format!("task {task} to stop: {}", failure.to_report()));

            let mut applied = self.leading.cluster.node().revision();
            let exists = || self.leading.cluster.local().task(task).is_some();
            let deleted = async { while exists() && applied.changed().await.is_ok() {} };
            let _remains = timeout(LIVE_OWNER_PAUSE, deleted).await;
        }

        stopped
    }

    /// `operate-source create` unless the source exists.
    pub(super) async fn create_source(&self, source: &SourceId, file: &str) -> Result<()> {
        if self.leading.cluster.local().source(source).is_some() {
            return Ok(());
        }

        let request = pb::OperateSourceRequest {
            op: pb::SourceOp::StartSource.into(),
            config: vec![file.to_owned()],
            ..Default::default()
        };
        let created = Box::pin(api::source::operate(self.context, self.leading, request)).await;

        succeeded("create the source", created.map(|_| Vec::new()))
    }

    /// `start-task`, with its precheck.
    pub(super) async fn start_task(
        &self,
        request: pb::StartTaskRequest,
        inheritance: Option<Inheritance>,
    ) -> Result<()> {
        let started = Box::pin(api::task::start_task::start_inheriting(
            self.context,
            self.leading,
            request,
            inheritance,
        ))
        .await;
        succeeded("start the task", started.map(|response| response.subtasks.sources))
    }
}

/// `stop-task` if the task exists. Also removes `source`, unless a task uses it.
pub(super) async fn stop_task(
    context: &Context,
    leading: &Arc<LeaderState>,
    task: &TaskName,
    source: &str,
) -> Result<()> {
    if leading.cluster.local().task(task).is_some() {
        let request = pb::OperateTaskRequest {
            op: pb::TaskOp::Delete.into(),
            name: task.to_string(),
            ..Default::default()
        };
        let stopped = Box::pin(api::task::operate(context, leading, request)).await;
        match stopped.and_then(|it| api::task::lifecycle::require_success(it.sources)) {
            Err(ApiError::Coded(error)) if error.code() == LIVE_OWNER => {
                let fix = format!(
                    "If these masters replace the others, run `{}`.",
                    command!("dmctl stop-task {} --take-over", task)
                );
                return Err(Failure(vec![Finding {
                    fix,
                    ..Finding::new(Severity::Fatal, &*error)
                }]));
            }
            outcome => succeeded("stop the task", outcome.map(|()| Vec::new()))?,
        }
    }

    let state = leading.cluster.local();
    let unused = state.sources().find(|record| {
        record.id.as_str() == source && state.subtasks_of_source(&record.id).next().is_none()
    });
    if let Some(source) = unused {
        let delete = DeleteSource { source: source.id.clone() };
        leading.propose(Command::DeleteSource(delete)).await?;
    }

    Ok(())
}

/// Fails if a request, or its part on any source, has failed.
pub(super) fn succeeded(
    action: &'static str,
    outcome: std::result::Result<Vec<SourceOutcome>, ApiError>,
) -> Result<()> {
    let outcome = outcome.and_then(api::task::lifecycle::require_success);
    outcome.map_err(|error| {
        let reason = dm_model::error::Chain(&error).to_string();
        Failure::from(DriverProblem::Task { action, reason })
    })
}
