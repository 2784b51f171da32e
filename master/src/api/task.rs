//! `stop-task`, `pause-task`, `resume-task`.
//!
//! If a worker does not answer, its subtask is taken from it before the operator hears that it has
//! stopped: the target gets an epoch that belongs to nobody, and then the silent worker cannot
//! write any more. If a target is gone for good, that is impossible. `stop-task --force` removes
//! its subtasks nevertheless, and says so.

mod direction;
mod from_dm;
pub(crate) mod lifecycle;
pub(crate) mod membership;
mod new_target;
pub(crate) mod origins;
mod references;
pub(crate) mod refused_rows;
pub(crate) mod relapse;
pub(super) mod shared_tables;
mod start_position;
pub(crate) mod start_task;
pub(crate) mod table_commands;
pub(crate) mod throttle;
mod unfinished_copy;
pub(crate) mod update_task;

use std::{collections::BTreeMap, sync::Arc};

use dm_config::SubtaskConfig;
use dm_model::{Revision, SourceId, SubtaskId, TaskName};
use dm_proto::pb::{self, TaskOp};
use dm_state::{
    ClientSeq, Command, State,
    command::{DeleteSubtasks, SetDesiredStage},
    record::{DesiredStage, Subtask},
};
use tracing::warn;

use super::{
    ApiError, PerSource, SourceOutcome, client_seq,
    wait::{self, Goal, WaitOutcome},
};
use crate::{
    context::Context,
    error::Error,
    leader::fence::{fence_off, take_back},
    leader_state::LeaderState,
};

/// A subtask's configuration before and after an update.
type Pair = (SubtaskConfig, SubtaskConfig);

pub(crate) async fn operate(
    context: &Context,
    leading: &Arc<LeaderState>,
    request: pb::OperateTaskRequest,
) -> Result<PerSource, ApiError> {
    let op = request.op();
    let task = TaskName::parse(request.name.as_str())
        .map_err(|_| ApiError::task_not_found(&request.name))?;
    let desired_stage = match op {
        TaskOp::Stop | TaskOp::Delete => DesiredStage::Stopped,
        TaskOp::Pause => DesiredStage::Paused,
        TaskOp::Resume => DesiredStage::Running,
        TaskOp::InvalidOp | TaskOp::Start | TaskOp::Update | TaskOp::AutoResume => {
            return Err(Error::BadOperation {
                op: op.as_str_name().to_owned(),
                expected: "Pause, Resume, Delete",
            }
            .into());
        }
    };

    let _task_lock = context.task_locks.take(&task)?;
    let state = leading.read().await?;
    let client = client_seq(&request.request_id);
    if client.as_ref().is_some_and(|client| state.has_carried_out(client)) {
        return Ok(PerSource::default());
    }

    let ids = select(&state, &task, &request.sources)?;
    if request.take_over {
        // `--take-over` first fences whoever owns the subtasks in the target, even another cluster.
        let (started, _) = lifecycle::split(&state, ids.clone());
        Box::pin(take_back(context, leading, &started)).await?;
    }

    match desired_stage {
        DesiredStage::Running => {
            let flags = pb::StartTaskRequest { take_over: request.take_over, ..Default::default() };
            lifecycle::resume(context, leading, ids, flags).await
        }
        DesiredStage::Paused => {
            let (started, unstarted) = lifecycle::split(&state, ids);
            let mut elements = pause(context, leading, &started).await?;
            elements.extend(
                unstarted
                    .iter()
                    .map(|id| wait::element(&state, id, Ok("not started yet".to_owned()))),
            );

            Ok(PerSource::new(elements))
        }
        DesiredStage::Stopped => {
            references::check_leaving(context, &state, &ids)?;
            Ok(PerSource::new(stop(context, leading, &ids, Unfenced::of(&request), client).await?))
        }
    }
}

/// Sets the desired stage of subtasks of one task, which may be none. Returns the revision that
/// workers must reach.
pub(crate) async fn set_stage(
    leading: &LeaderState,
    ids: &[SubtaskId],
    desired_stage: DesiredStage,
) -> Result<Revision, Error> {
    let Some(SubtaskId { task, .. }) = ids.first() else { return Ok(Revision::default()) };
    let sources = ids.iter().map(|id| id.source.clone()).collect();
    let set = SetDesiredStage { task: task.clone(), sources, desired_stage };
    Ok(leading.propose(Command::SetDesiredStage(set)).await?.revision)
}

/// The named subtasks, or all of the task when no source is named.
pub(super) fn select(
    state: &State,
    task: &TaskName,
    sources: &[String],
) -> Result<Vec<SubtaskId>, ApiError> {
    if sources.is_empty() {
        let ids: Vec<_> = state.subtasks_of_task(task).map(|subtask| subtask.id.clone()).collect();
        return if ids.is_empty() { Err(ApiError::task_not_found(task.as_str())) } else { Ok(ids) };
    }

    let mut ids = Vec::new();
    for source in sources {
        let source = SourceId::parse(source.clone())
            .map_err(|_| Error::BadArgument { what: "source-id", text: source.clone() })?;
        let id = SubtaskId::new(task.clone(), source);
        if state.subtask(&id).is_none() {
            return Err(ApiError::task_not_found(task.as_str()));
        }
        ids.push(id);
    }

    Ok(ids)
}

/// What to do with a stopped subtask whose target could not be fenced: keep it and report the
/// error, or remove it anyway (`--force`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Unfenced {
    Keep,
    Forget,
}

impl Unfenced {
    fn of(request: &pb::OperateTaskRequest) -> Self {
        if request.force { Self::Forget } else { Self::Keep }
    }
}

/// For a caller that holds the task's lock.
pub(crate) async fn pause(
    context: &Context,
    leading: &Arc<LeaderState>,
    ids: &[SubtaskId],
) -> Result<Vec<SourceOutcome>, Error> {
    let revision = set_stage(leading, ids, DesiredStage::Paused).await?;
    let state = leading.cluster.local();

    // A subtask without an owner that answers is not waited for. It counts as paused as soon as
    // `revoke` has fenced its last epoch.
    let owned: Vec<_> =
        ids.iter().filter(|id| is_answering(leading, &state, id)).cloned().collect();
    let mut outcomes = wait::until(leading, &owned, revision, Goal::Paused).await;
    for id in ids.iter().filter(|id| !owned.contains(id)) {
        outcomes.insert(id.clone(), WaitOutcome::NotYet);
    }

    revoke(context, leading, outcomes, Unfenced::Keep).await
}

/// Ends subtasks without deleting them.
async fn halt(
    context: &Context,
    leading: &Arc<LeaderState>,
    ids: &[SubtaskId],
    unfenced: Unfenced,
) -> Result<Vec<SourceOutcome>, Error> {
    let revision = set_stage(leading, ids, DesiredStage::Stopped).await?;
    let state = leading.cluster.local();
    let owned: Vec<_> =
        ids.iter().filter(|id| is_answering(leading, &state, id)).cloned().collect();
    let mut outcomes = wait::until(leading, &owned, revision, Goal::Ended).await;
    for id in ids.iter().filter(|id| !owned.contains(id)) {
        outcomes.insert(id.clone(), WaitOutcome::NotYet);
    }

    revoke(context, leading, outcomes, unfenced).await
}

/// Ends subtasks, and deletes those that have ended from the replicated state.
async fn stop(
    context: &Context,
    leading: &Arc<LeaderState>,
    ids: &[SubtaskId],
    unfenced: Unfenced,
    client: Option<ClientSeq>,
) -> Result<Vec<SourceOutcome>, Error> {
    let elements = halt(context, leading, ids, unfenced).await?;
    let has_stopped = |id: &&SubtaskId| {
        elements.iter().any(|one| one.result.is_ok() && one.source == id.source.as_str())
    };
    let stopped: Vec<SubtaskId> = ids.iter().filter(has_stopped).cloned().collect();
    if let Some(SubtaskId { task, .. }) = stopped.first() {
        let sources = stopped.iter().map(|id| id.source.clone()).collect();
        let delete = Command::DeleteSubtasks(DeleteSubtasks { task: task.clone(), sources });
        // If some subtasks remain, a repetition of the request must not be answered with success.
        let client = if stopped.len() == ids.len() { client } else { None };
        leading.cluster.propose_once(leading.token, client, delete).await?;
        leading.statuses.forget(&stopped);
    }

    Ok(elements)
}

/// Whether the owner of a subtask can be asked.
fn is_answering(leading: &LeaderState, state: &State, id: &SubtaskId) -> bool {
    state
        .subtask(id)
        .and_then(|subtask| subtask.owner)
        .is_some_and(|owner| leading.sessions.may_answer(owner.session))
}

/// Fences the subtasks whose owner has not answered. A subtask for which nobody can write needs no
/// fence: it never had an owner, or the last one has released it.
async fn revoke(
    context: &Context,
    leading: &Arc<LeaderState>,
    mut outcomes: BTreeMap<SubtaskId, WaitOutcome>,
    unfenced: Unfenced,
) -> Result<Vec<SourceOutcome>, Error> {
    let state = leading.cluster.local();
    let mut behind = Vec::new();
    for id in wait::behind(&outcomes) {
        if state.subtask(&id).is_some_and(Subtask::may_be_written) {
            behind.push(id);
        } else {
            outcomes.insert(id, WaitOutcome::Reached);
        }
    }

    let mut errors = BTreeMap::new();
    if !behind.is_empty() {
        for (id, result) in fence_off(context, leading, &behind).await? {
            match result {
                Ok(()) => {
                    outcomes.insert(id, WaitOutcome::Reached);
                }
                Err(error) => {
                    outcomes.remove(&id);
                    errors.insert(id, error);
                }
            }
        }
    }

    let state = leading.cluster.local();
    let mut elements = wait::elements(&state, outcomes);
    elements.extend(errors.into_iter().map(|(id, error)| match unfenced {
        Unfenced::Keep => wait::element(&state, &id, Err(error.into())),
        Unfenced::Forget => {
            warn!(subtask = %id, %error, "forgotten, and its target is not fenced off");
            let text = format!(
                "removed, but its target could not be fenced off and may have a last \
                 change yet: {}",
                error.text()
            );
            wait::element(&state, &id, Ok(text))
        }
    }));
    elements.sort_by(|a, b| a.source.cmp(&b.source));

    Ok(elements)
}
