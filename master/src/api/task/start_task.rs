//! Handles `start-task` and `check-task`. Both parse the task file, run the precheck, and plan how
//! to continue from a checkpoint of the original DM, if there is one (`from_dm`). `start-task` then
//! prepares the *meta data* (the progress tables in the target), commits the task with one subtask
//! per source, and waits for the workers.
//!
//! `--take-over` claims meta data that another (foreign) cluster wrote. The target accepts only the
//! highest epoch, so this cluster may have to raise its incarnation.

use std::{collections::BTreeSet, sync::Arc};

use dm_config::{
    SourceConfig, SubtaskConfig, TaskConfig, Warning, start_time::StartTime, task::ShardMode,
};
use dm_model::{Revision, SourceId, SubtaskId, TaskName};
use dm_mysql::session_setup::foreign_key_checks;
use dm_precheck::{Checkpoints, FindingLimits, PrecheckResult, encryption};
use dm_proto::pb;
use dm_shard::Mode;
use dm_state::{
    Command, Rejection, State,
    command::{CreateTask, NewSubtask, ReplaceSubtasks, Sharding},
    record::{ConfigText, DesiredStage, StartArguments},
};
use dm_store::validation::ValidationStore;
use dm_validation::record::Inheritance;
use tracing::info;

use super::{
    client_seq, direction,
    from_dm::{self, StartFlags},
    membership, references, shared_tables, start_position, unfinished_copy,
};
use crate::{
    api::{ApiError, PerSource, SourceOutcome, StateView, password, wait, wait::Goal},
    context::Context,
    error::Error,
    jobs::Dumps,
    leader::fence::{
        Foreign, adopt_name, config_of, exceed_foreign_epochs, go_on_from_dm, remove_meta, rules,
    },
    leader_state::LeaderState,
};

/// A task that was checked and may be started.
pub(crate) struct CheckedTask {
    pub(crate) task: TaskConfig,
    pub(crate) text: String,
    /// All sources of the file.
    pub(crate) subtasks: Vec<SubtaskConfig>,
    start_time: Option<String>,
    /// Settings that have no effect, or will have none in later versions.
    pub(super) warnings: Vec<Warning>,
    /// For a reverse task: the validation results that it begins with, instead of scanning all
    /// rows.
    inheritance: Option<Inheritance>,
    /// A cutover starts it, between servers that have exchanged rows already.
    is_of_cutover: bool,
}

impl CheckedTask {
    /// Returns the result if the task has passed.
    pub(super) async fn precheck(
        &self,
        context: &Context,
        state: &State,
        limits: FindingLimits,
        checkpoints: Checkpoints,
    ) -> Result<PrecheckResult, ApiError> {
        let Self { task, subtasks, warnings, .. } = self;
        let permits_plain_text =
            self.is_of_cutover || context.access.options.settings.trusts_network;
        if !permits_plain_text && let Some(failed) = encryption::check(subtasks).await {
            let report = PrecheckResult::new(vec![failed], limits).text();
            return Err(ApiError::PrecheckFailed { report });
        }

        let dumps = Dumps { context, task_yaml: &self.text };
        let verdict = dm_precheck::run(
            task,
            subtasks,
            warnings,
            limits,
            checkpoints,
            &context.prechecks,
            &dumps,
        )
        .await?;

        if !verdict.is_passed() {
            return Err(ApiError::PrecheckFailed { report: verdict.text() });
        }

        Ok(verdict.with(shared_tables::warning(context, state, subtasks).await))
    }
}

/// The result of `start-task`.
#[derive(Debug)]
pub(crate) struct StartedTask {
    pub(crate) subtasks: PerSource,
    /// The precheck's report, with its warnings.
    pub(crate) check_result: String,
}

pub(crate) async fn start(
    context: &Context,
    leading: &Arc<LeaderState>,
    request: pb::StartTaskRequest,
) -> Result<StartedTask, ApiError> {
    dm_config::yaml::check_quotes(&request.task)?;
    let parsed = parse(context, &leading.read().await?, request.task.clone(), &request.start_time)?;
    let _task_lock = context.task_locks.take(&parsed.task.name)?;
    Box::pin(start_locked(context, leading, parsed, request)).await
}

/// As [`start`], for a cutover. If the request removes the meta data, validation begins with
/// `inheritance`.
pub(crate) async fn start_inheriting(
    context: &Context,
    leading: &Arc<LeaderState>,
    request: pb::StartTaskRequest,
    inheritance: Option<Inheritance>,
) -> Result<StartedTask, ApiError> {
    let parsed = parse(context, &leading.read().await?, request.task.clone(), &request.start_time)?;
    let parsed = CheckedTask { inheritance, is_of_cutover: true, ..parsed };
    let _task_lock = context.task_locks.take(&parsed.task.name)?;
    Box::pin(start_locked(context, leading, parsed, request)).await
}

/// For a caller that holds the task's lock. Unstarted subtasks count as missing, and are replaced.
pub(super) async fn start_locked(
    context: &Context,
    leading: &Arc<LeaderState>,
    mut parsed: CheckedTask,
    request: pb::StartTaskRequest,
) -> Result<StartedTask, ApiError> {
    let task = parsed.task.name.clone();
    let (sources, unknown) = wanted_sources(&parsed.task, &request.sources);

    // A source has no worker for a moment after its creation, and after its worker has left. A busy
    // leader needs longer to place it.
    wait::until_placed(leading, &sources.iter().cloned().collect::<Vec<_>>(), wait::LIMIT).await;
    let state = leading.read().await?;
    let unknown: Vec<_> = unknown.into_iter().map(not_in_file).collect();
    if sources.is_empty() {
        return Ok(StartedTask { subtasks: PerSource::new(unknown), check_result: String::new() });
    }

    let client = client_seq(&request.request_id);
    if client.as_ref().is_some_and(|client| state.has_carried_out(client)) {
        // The client has lost the answer to an earlier attempt, which has created the subtasks.
        let created: Vec<_> = state
            .subtasks_of_task(&task)
            .filter(|subtask| {
                sources.contains(&subtask.id.source)
                    && subtask.desired_stage == DesiredStage::Running
            })
            .map(|subtask| subtask.id.clone())
            .collect();
        let mut elements = wait::until_running(leading, &created, Revision::default()).await;
        elements.extend(unknown);
        return Ok(StartedTask { subtasks: PerSource::new(elements), check_result: String::new() });
    }

    let new = new_subtasks(&state, &task, &sources, request.remove_meta)?;
    direction::check_start(&state, &task, &parsed.text)?;

    let running = state.subtasks_of_task(&task).find(|subtask| !subtask.is_unstarted());
    if let Some(running) = running
        && config_of(context, &state, &running.id)?.shard_mode != parsed.task.shard_mode
    {
        return Err(Error::Unchangeable {
            key: "shard-mode",
            workaround: "stop the task on all sources first",
        }
        .into());
    }

    let unbound: Vec<_> = new
        .iter()
        .map(|id| &id.source)
        .filter(|id| state.worker_of(id).is_none())
        .cloned()
        .collect();
    if !unbound.is_empty() {
        return Err(Error::Rejected(Rejection::SourcesNotBound { sources: unbound }).into());
    }

    password::check_target(context, leading, &parsed.task).await?;
    if !request.remove_meta {
        direction::check_checkpoints(&parsed.subtasks).await?;
        from_dm::forget_passed_meta(&mut parsed.subtasks).await;
    }

    let checkpoints = if request.remove_meta { Checkpoints::Removed } else { Checkpoints::Kept };
    let verdict = parsed.precheck(context, &state, FindingLimits::default(), checkpoints).await?;
    let flags = StartFlags {
        accepts_replay: request.accept_replay,
        discards_load: request.discard_load,
        has_start_time: parsed.start_time.is_some(),
    };

    let plans = if request.remove_meta {
        Vec::new()
    } else {
        from_dm::plans(&parsed.subtasks, &new, flags).await?
    };

    if !request.remove_meta {
        references::check_start(context, &state, &parsed.subtasks, &going_on(&new, &plans)).await?;
        unfinished_copy::check(&parsed.subtasks, &going_on(&new, &plans)).await?;
    }

    let mut msg = from_dm::text(&plans);
    // The client sends the plan that the operator has confirmed. If it differs, the error returns
    // the current one for confirmation.
    if request.shown_plan.is_some_and(|shown| shown != msg) {
        return Err(ApiError::PlanNotConfirmed { plan: msg });
    }

    let begun: Vec<_> =
        parsed.subtasks.iter().filter(|subtask| new.contains(&subtask.id)).cloned().collect();
    // A deleted task of this name, also of another cluster, may have left meta data that anyone may
    // claim.
    adopt_name(leading, &begun).await;

    if !request.remove_meta && plans.is_empty() {
        if !request.take_over {
            msg += &start_position::resumed_copies(&begun).await;
        }
        msg += &Box::pin(start_position::changed_tables(&begun)).await;
    }

    if request.take_over && parsed.task.mode.has_target() {
        exceed_foreign_epochs(context, leading, &parsed.subtasks).await?;
    }

    let foreign = if request.take_over { Foreign::TakeOver } else { Foreign::Refuse };
    for planned in &plans {
        info!(subtask = %planned.subtask.id, plan = %planned.plan, "taking over from DM");
        go_on_from_dm(leading, &planned.subtask, &planned.plan, foreign).await?;
    }

    if request.remove_meta {
        remove_meta(leading, &begun, foreign).await?;
        Box::pin(membership::forget_removed(leading, &parsed.subtasks, foreign)).await?;

        if let (Some(inheritance), [subtask]) = (&parsed.inheritance, begun.as_slice()) {
            let stored =
                async { ValidationStore::connect(subtask).await?.inherit(inheritance).await };
            Box::pin(stored).await.map_err(Error::from)?;
        }

        direction::admit(&state, &begun).await?;
    }
    direction::supersede_in_sources(&begun, request.remove_meta).await;

    let locks = sharding(&parsed.task);
    Box::pin(membership::introduce(context, leading, &new, &parsed.subtasks, &parsed.text, locks))
        .await?;

    if parsed.start_time.is_none() {
        let own = going_on(&new, &plans);
        msg +=
            &Box::pin(start_position::pin(leading, &parsed.task, &parsed.subtasks, &own, foreign))
                .await?;
    }

    // Replace the routes and filters that an earlier run has recorded in the target.
    Box::pin(rules::store_at_start(leading, &parsed.task, &begun)).await;

    let start = parsed
        .start_time
        .map(|time| StartArguments { start_time: Some(time), safe_mode_duration: None });
    let create = CreateTask {
        task: task.clone(),
        config: ConfigText::new(parsed.text),
        subtasks: new
            .iter()
            .map(|id| NewSubtask {
                source: id.source.clone(),
                start: start.clone(),
                take_over: request.take_over,
            })
            .collect(),
        desired_stage: DesiredStage::Running,
        sharding: sharding(&parsed.task),
    };

    // Those of `new` that exist are unstarted subtasks, and are replaced.
    let remove: Vec<_> =
        new.iter().filter(|id| state.subtask(id).is_some()).map(|id| id.source.clone()).collect();
    let command = if remove.is_empty() {
        Command::CreateTask(create)
    } else {
        Command::ReplaceSubtasks(ReplaceSubtasks { remove, create })
    };

    let done = leading.cluster.propose_once(leading.token, client, command).await?;
    info!(%task, sources = new.len(), remove_meta = request.remove_meta, "task created");

    if start.is_some() && !parsed.task.mode.has_load() {
        // Wait while the workers search the binlog for `--start-time`, so that a failed search
        // appears in the answer. The outcome is ignored, because a slow search is no failure.
        wait::until(leading, &new, done.revision, Goal::StartTimeFound).await;
    }

    let mut elements = wait::until_running(leading, &new, done.revision).await;
    let state = leading.cluster.local();
    for source in sources.iter().filter(|source| !new.iter().any(|id| id.source == **source)) {
        let id = SubtaskId::new(task.clone(), source.clone());
        let note = format!("the subtask of {source} exists already and was left alone");
        elements.push(wait::element(&state, &id, Ok(note)));
    }

    elements.extend(unknown);
    elements.sort_by(|a, b| a.source.cmp(&b.source));

    Ok(StartedTask {
        subtasks: PerSource { note: msg, sources: elements },
        check_result: verdict.text(),
    })
}

pub(crate) async fn check(
    context: &Context,
    leading: &Arc<LeaderState>,
    request: pb::CheckTaskRequest,
) -> Result<pb::CheckTaskResponse, ApiError> {
    dm_config::yaml::check_quotes(&request.task)?;
    let limits = FindingLimits::of(request.err_cnt, request.warn_cnt);
    let state = leading.read().await?;
    let mut parsed = parse(context, &state, request.task, &request.start_time)?;
    password::check_target(context, leading, &parsed.task).await?;
    from_dm::forget_passed_meta(&mut parsed.subtasks).await;

    let verdict = parsed.precheck(context, &state, limits, Checkpoints::Kept).await?;
    let ids = parsed.subtasks.iter().map(|subtask| subtask.id.clone());
    let new: Vec<SubtaskId> =
        ids.filter(|id| state.subtask(id).is_none_or(|stored| stored.is_unstarted())).collect();

    let flags = StartFlags {
        accepts_replay: request.accept_replay,
        discards_load: request.discard_load,
        has_start_time: parsed.start_time.is_some(),
    };
    let plans = from_dm::plans(&parsed.subtasks, &new, flags).await?;
    unfinished_copy::check(&parsed.subtasks, &going_on(&new, &plans)).await?;

    Ok(pb::CheckTaskResponse { result: true, msg: from_dm::text(&plans) + &verdict.text() })
}

pub(crate) fn progress(
    context: &Context,
    _: &StateView,
    request: pb::CheckProgressRequest,
) -> Result<pb::CheckProgressResponse, ApiError> {
    let (finished_steps, known_steps) = context.prechecks.of(&request.task).unwrap_or_default();
    Ok(pb::CheckProgressResponse { finished_steps, known_steps })
}

/// Those of `new` that import no checkpoint of the original DM. They resume from this
/// implementation's meta data, if there is any.
fn going_on(new: &[SubtaskId], plans: &[from_dm::Planned]) -> Vec<SubtaskId> {
    new.iter()
        .filter(|id| plans.iter().all(|planned| planned.subtask.id != **id))
        .cloned()
        .collect()
}

/// What the shard-DDL locks need from a task file.
pub(crate) fn sharding(task: &TaskConfig) -> Option<Sharding> {
    let mode = match task.shard_mode? {
        ShardMode::Pessimistic => Mode::Pessimistic,
        ShardMode::Optimistic if task.strict_optimistic_shard_mode => Mode::StrictOptimistic,
        ShardMode::Optimistic => Mode::Optimistic,
    };
    Some(Sharding {
        mode,
        sources: task.instances.iter().map(|instance| instance.source_id.clone()).collect(),
    })
}

/// The outcome for a source of `-s` that the task file does not name.
fn not_in_file(source: String) -> SourceOutcome {
    SourceOutcome { source, worker: String::new(), result: Err(ApiError::SourceNotInTask) }
}

/// Everything that can be checked without a database.
pub(crate) fn parse(
    context: &Context,
    state: &State,
    text: String,
    start_time: &str,
) -> Result<CheckedTask, Error> {
    let (task, mut warnings) = TaskConfig::parse(&text)?;
    let mut subtasks = Vec::new();
    for instance in &task.instances {
        let source = state.source(&instance.source_id).ok_or_else(|| {
            dm_config::Error::NoSource { source_id: instance.source_id.to_string() }
        })?;
        let (source, of_source) = SourceConfig::parse(source.config.as_str())?;
        warnings.extend(
            of_source
                .into_iter()
                .map(|Warning(text)| Warning(format!("source {}: {text}", source.source_id))),
        );

        let subtask = SubtaskConfig::resolve(&task, &source, context.secret_key.as_ref())?;
        if let Some(refusal) = subtask.refusals().into_iter().next() {
            return Err(refusal.into());
        }

        if !subtask.sync.safe_mode_duration.is_zero()
            && foreign_key_checks(&subtask.target.session).is_some()
        {
            warnings.push(Warning::no_effect(
                "safe-mode-duration",
                "with `foreign_key_checks`, a replaced row would lose its children",
            ));
        }

        subtasks.push(subtask);
    }

    let start_time = match start_time {
        "" => None,
        text => {
            StartTime::parse(text)?;
            Some(text.to_owned())
        }
    };
    task.check_start(start_time.as_deref())?;

    Ok(CheckedTask {
        inheritance: None,
        is_of_cutover: false,
        task,
        text,
        subtasks,
        start_time,
        warnings,
    })
}

/// The sources to start, and those of `-s` that the file does not have. Without `-s` all sources of
/// the file are started.
fn wanted_sources(task: &TaskConfig, named: &[String]) -> (BTreeSet<SourceId>, Vec<String>) {
    if named.is_empty() {
        return (
            task.instances.iter().map(|instance| instance.source_id.clone()).collect(),
            Vec::new(),
        );
    }

    let mut wanted = BTreeSet::new();
    let mut unknown = Vec::new();
    for name in named {
        match SourceId::parse(name.clone()) {
            Ok(id) if task.instance(&id).is_some() => drop(wanted.insert(id)),
            Ok(_) | Err(_) => unknown.push(name.clone()),
        }
    }

    (wanted, unknown)
}

/// The subtasks that do not exist yet. With `--remove-meta` none may exist, because the meta data
/// of a task in use is not removed.
fn new_subtasks(
    state: &State,
    task: &TaskName,
    sources: &BTreeSet<SourceId>,
    remove_meta: bool,
) -> Result<Vec<SubtaskId>, Error> {
    let started =
        state.subtasks_of_task(task).filter(|it| !it.is_unstarted()).map(|it| it.id.source.clone());
    let existing: Vec<SourceId> =
        started.filter(|source| remove_meta || sources.contains(source)).collect();
    if (remove_meta && !existing.is_empty()) || existing.len() == sources.len() {
        return Err(Rejection::SubtasksExist { task: task.clone(), sources: existing }.into());
    }

    let new = sources.iter().filter(|source| !existing.contains(source));
    Ok(new.map(|source| SubtaskId::new(task.clone(), source.clone())).collect())
}

#[cfg(test)]
mod tests {
    use dm_model::{ClusterId, UnixMillis, error::Coded};
    use dm_state::{
        EntryMetadata, apply,
        command::{Bootstrap, Expect, PutSource},
    };

    use super::*;

    fn source(name: &str) -> SourceId {
        SourceId::parse(name).unwrap()
    }

    /// Sources a and b exist; the task runs on a.
    fn state() -> State {
        let mut state = State::default();
        let put = |name| {
            Command::PutSource(PutSource {
                source: source(name),
                config: ConfigText::new(""),
                expect: Expect::Absent,
                keeps_rules: false,
            })
        };

        let create = CreateTask {
            task: TaskName::parse("t").unwrap(),
            config: ConfigText::new(""),
            subtasks: vec![NewSubtask::new(source("a"))],
            desired_stage: DesiredStage::Running,
            sharding: None,
        };
        let commands = [
            Command::Bootstrap(Bootstrap {
                cluster_id: ClusterId("c".into()),
                initial_members: Vec::new(),
            }),
            put("a"),
            put("b"),
            Command::CreateTask(create),
        ];

        for (index, command) in (1..).zip(commands) {
            apply(&mut state, EntryMetadata::new(Revision(index), UnixMillis(0)), command);
        }

        state
    }

    #[test]
    fn what_exists_is_left_alone_unless_all_of_it_exists_or_meta_shall_go() {
        let state = state();
        let task = TaskName::parse("t").unwrap();
        let both = BTreeSet::from([source("a"), source("b")]);
        let new = new_subtasks(&state, &task, &both, false).unwrap();
        assert_eq!(new, [SubtaskId::new(task.clone(), source("b"))]);

        let number = |result: Result<_, Error>| result.unwrap_err().code().number;
        assert_eq!(
            number(new_subtasks(&state, &task, &BTreeSet::from([source("a")]), false)),
            46014
        );
        assert_eq!(
            number(new_subtasks(&state, &task, &BTreeSet::from([source("b")]), true)),
            46014
        );
    }
}
