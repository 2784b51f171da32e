//! The life of a task in the original DM's HTTP API: it is created, started, paused and deleted in
//! separate steps.
//!
//! An unstarted subtask is only a stored task file. It begins to run through the code of
//! `start-task`, never through a change of its desired stage, so the precheck, the import of the
//! original DM's checkpoint and the start position apply to it.

use std::{collections::BTreeMap, sync::Arc};

use dm_config::{SourceConfig, start_time::StartTime};
use dm_model::{SubtaskId, TaskName};
use dm_openapi::Error::{Invalid, SourceDisabled, TaskRunning};
use dm_precheck::{Checkpoints, FindingLimits};
use dm_proto::pb;
use dm_state::{
    Command, Rejection, State,
    command::{CreateTask, NewSubtask, ReplaceSubtasks},
    record::{ConfigText, DesiredStage, Subtask, Task},
};
use tracing::{info, warn};

use super::{
    Unfenced, from_dm, halt, select, set_stage, start_position,
    start_task::{self, CheckedTask},
    stop,
};
use crate::{
    api::{ApiError, PerSource, SourceOutcome, password, wait},
    context::Context,
    error::Error,
    leader::fence::{config_of, release_name},
    leader_state::LeaderState,
};

/// What [`define`] does if the task exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Existing {
    Refuse,
    ReplaceUnstarted,
}

/// Stores a task without starting it. Returns the report of its precheck.
pub(crate) async fn define(
    context: &Context,
    leading: &LeaderState,
    file: String,
    existing: Existing,
) -> Result<String, ApiError> {
    let mut parsed = start_task::parse(context, &leading.read().await?, file, "")?;
    let task = parsed.task.name.clone();
    let _task_lock = context.task_locks.take(&task)?;

    let state = leading.read().await?;
    let remove: Vec<_> =
        state.subtasks_of_task(&task).map(|subtask| subtask.id.source.clone()).collect();
    if state
        .subtasks_of_task(&task)
        .any(|subtask| existing == Existing::Refuse || !subtask.is_unstarted())
    {
        return Err(Rejection::SubtasksExist { task, sources: remove }.into());
    }

    password::check_target(context, leading, &parsed.task).await?;
    from_dm::forget_passed_meta(&mut parsed.subtasks).await;

    let verdict =
        parsed.precheck(context, &state, FindingLimits::default(), Checkpoints::Kept).await?;
    let ids: Vec<_> = parsed.subtasks.iter().map(|subtask| subtask.id.clone()).collect();
    leading
        .propose(Command::ReplaceSubtasks(ReplaceSubtasks {
            remove,
            create: unstarted(&parsed, &ids),
        }))
        .await?;
    info!(%task, "task stored without starting it");

    Ok(start_position::resumed_copies(&parsed.subtasks).await + &verdict.text())
}

/// Starts or resumes subtasks. As in DM, an error that a subtask meets afterwards appears only in
/// its status.
pub(crate) async fn launch(
    context: &Context,
    leading: &Arc<LeaderState>,
    request: pb::LaunchTaskRequest,
) -> Result<pb::ObjectsResponse, ApiError> {
    let task = find(&leading.read().await?, &request.task)?.name.clone();
    let _task_lock = context.task_locks.take(&task)?;
    let state = leading.read().await?;
    let ids = select(&state, &task, &request.sources)?;
    for source in ids.iter().filter_map(|id| state.source(&id.source)) {
        if !SourceConfig::parse(source.config.as_str())?.0.enable {
            return Err(
                SourceDisabled { task: request.task, source_id: source.id.to_string() }.into()
            );
        }
    }

    let pb::LaunchTaskRequest { remove_meta, start_time, .. } = request;
    if !start_time.is_empty() {
        StartTime::parse(&start_time)?;
    }

    if remove_meta
        && state.subtasks_of_task(&task).any(|it| !it.is_unstarted() && !ids.contains(&it.id))
    {
        return Err(Invalid(
            "remove_meta needs all sources on which the task has been started".into(),
        )
        .into());
    }

    // Both options apply only to a first start, so started subtasks become unstarted again.
    if remove_meta || !start_time.is_empty() {
        Box::pin(reset(context, leading, &state, &ids)).await?;
    }

    let arguments = pb::StartTaskRequest { remove_meta, start_time, ..Default::default() };
    let msg = resume(context, leading, ids, arguments).await?.note;

    Ok(pb::ObjectsResponse { result: true, msg, objects: Vec::new() })
}

/// `stop-task`, followed by the removal of the checkpoints. If only that fails, the task is deleted
/// all the same.
pub(crate) async fn delete(
    context: &Context,
    leading: &Arc<LeaderState>,
    request: pb::DeleteTaskRequest,
) -> Result<pb::ObjectsResponse, ApiError> {
    let task = find(&leading.read().await?, &request.task)?.name.clone();
    let _task_lock = context.task_locks.take(&task)?;
    let state = leading.read().await?;
    if !request.force {
        require_idle(state.subtasks_of_task(&task))?;
    }

    let ids = select(&state, &task, &[])?;

    // The checkpoints under the name of an unstarted task are not its own: the original DM may
    // still be using them.
    let (started, _) = split(&state, ids.clone());
    let configs =
        started.iter().map(|id| config_of(context, &state, id)).collect::<Result<Vec<_>, _>>()?;
    let unfenced = if request.force { Unfenced::Forget } else { Unfenced::Keep };
    require_success(stop(context, leading, &ids, unfenced, None).await?)?;

    if !request.keep_meta
        && let Err(error) = release_name(leading, &configs).await
    {
        warn!(
            %task,
            error = error.text(),
            "task deleted, but its checkpoints remain in the target"
        );
    }

    Ok(pb::ObjectsResponse { result: true, ..Default::default() })
}

/// Starts the unstarted subtasks with the flags of `arguments`, and resumes the others. The caller
/// holds the task's lock.
pub(super) async fn resume(
    context: &Context,
    leading: &Arc<LeaderState>,
    ids: Vec<SubtaskId>,
    arguments: pb::StartTaskRequest,
) -> Result<PerSource, ApiError> {
    let state = leading.read().await?;
    if let Some(id) = ids.first() {
        super::direction::check_resume(&state, &id.task)?;
    }

    let (started, unstarted) = split(&state, ids);
    let mut done = PerSource::default();
    for (file, ids) in by_file(&state, &unstarted) {
        let parsed = start_task::parse(context, &state, file.to_owned(), &arguments.start_time)?;
        let sources = ids.iter().map(|id| id.source.to_string()).collect();
        let request = pb::StartTaskRequest { sources, ..arguments.clone() };
        let new =
            Box::pin(start_task::start_locked(context, leading, parsed, request)).await?.subtasks;
        done.note += &new.note;
        done.sources.extend(new.sources);
    }

    let revision = set_stage(leading, &started, DesiredStage::Running).await?;
    done.sources.extend(wait::until_running(leading, &started, revision).await);

    Ok(done)
}

/// The subtasks that have been started, and the others.
pub(super) fn split(state: &State, ids: Vec<SubtaskId>) -> (Vec<SubtaskId>, Vec<SubtaskId>) {
    ids.into_iter().partition(|id| !state.subtask(id).is_some_and(Subtask::is_unstarted))
}

pub(crate) fn find<'a>(state: &'a State, name: &str) -> Result<&'a Task, Error> {
    let task = TaskName::parse(name)
        .map_err(|_| Error::BadArgument { what: "task name", text: name.into() })?;
    Ok(state.task(&task).ok_or(Rejection::TaskUnknown { task })?)
}

/// Refuses subtasks that are meant to run, even if an error has paused them.
pub(crate) fn require_idle<'a>(
    mut subtasks: impl Iterator<Item = &'a Subtask>,
) -> Result<(), Error> {
    let running = subtasks
        .find(|subtask| subtask.desired_stage == DesiredStage::Running && !subtask.finished);
    running.map_or(Ok(()), |subtask| Err(TaskRunning { task: subtask.id.task.to_string() }.into()))
}

pub(crate) fn require_success(outcomes: Vec<SourceOutcome>) -> Result<(), ApiError> {
    outcomes.into_iter().try_for_each(|outcome| outcome.result.map(drop))
}

/// Makes paused subtasks unstarted, as `stop-task` would, but without a moment in which their task
/// file is lost.
async fn reset(
    context: &Context,
    leading: &Arc<LeaderState>,
    state: &State,
    ids: &[SubtaskId],
) -> Result<(), ApiError> {
    require_idle(ids.iter().filter_map(|id| state.subtask(id)))?;
    for (file, ids) in by_file(state, &split(state, ids.to_vec()).0) {
        let create = unstarted(&start_task::parse(context, state, file.to_owned(), "")?, &ids);
        require_success(halt(context, leading, &ids, Unfenced::Keep).await?)?;
        let remove = ids.iter().map(|id| id.source.clone()).collect();
        leading.propose(Command::ReplaceSubtasks(ReplaceSubtasks { remove, create })).await?;
        leading.statuses.forget(&ids);
    }

    Ok(())
}

/// After `start-task -s`, the subtasks of one task can have different files.
fn by_file<'a>(state: &'a State, ids: &[SubtaskId]) -> BTreeMap<&'a str, Vec<SubtaskId>> {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for subtask in ids.iter().filter_map(|id| state.subtask(id)) {
        groups.entry(subtask.config.as_str()).or_default().push(subtask.id.clone());
    }
    groups
}

fn unstarted(parsed: &CheckedTask, ids: &[SubtaskId]) -> CreateTask {
    CreateTask {
        task: parsed.task.name.clone(),
        config: ConfigText::new(parsed.text.as_str()),
        subtasks: ids.iter().map(|id| NewSubtask::new(id.source.clone())).collect(),
        desired_stage: DesiredStage::Stopped,
        sharding: start_task::sharding(&parsed.task),
    }
}
