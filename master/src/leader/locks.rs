//! Answers a worker that asks the shard-DDL lock.
//!
//! A new report goes through the log first. The answer is read from a state that a majority has
//! confirmed after the request came, so a deposed leader gives none. Only the present owner of the
//! subtask gets one.
//!
//! The worker describes its shards in a *report* with a version number, and may poll with the
//! version alone.

use dm_model::{Epoch, SourceId, SubtaskId, TaskName};
use dm_proto::session::{LockRequest, LockResponse};
use dm_shard::{LockAnswer, ShardReport};
use dm_state::{Command, Rejection, State, command::ReportShards};
use tokio::task::spawn_blocking;

use super::LeaderState;
use crate::{context::Context, error::Error};

pub async fn answer(
    context: &Context,
    leading: &LeaderState,
    request: LockRequest,
) -> Result<LockResponse, Error> {
    let LockRequest { task, source, epoch, version, report } = request;
    let (Ok(task), Ok(source)) = (TaskName::parse(task.as_str()), SourceId::parse(source.as_str()))
    else {
        return Err(Error::BadArgument { what: "subtask", text: format!("{task}/{source}") });
    };

    let id = SubtaskId::new(task, source);
    let epoch = Epoch(epoch);
    if let Some(bytes) = report {
        let mut report: ShardReport =
            blocking(move || serde_json::from_slice(&bytes).map_err(unreadable)).await?;
        if leading.cluster.local().cluster().version < ReportShards::PROVENANCE_SINCE {
            report.provenance = None;
            report.reconciliations.clear();
            report.unused.clear();
        }

        let command =
            ReportShards { subtask: id.clone(), epoch, report: ShardReport { version, ..report } };
        leading.propose(Command::ReportShards(command)).await.inspect_err(|error| {
            if matches!(error, Error::Propose(dm_raft::ProposeError::TooLarge { .. })) {
                context.metrics.shard_report_refused(&id.task);
            }
        })?;
    }

    let state = leading.read().await?;
    blocking(move || {
        let answer = answer_in(&state, &id, epoch, version)?;
        let bytes = answer.as_ref().map(serde_json::to_vec).transpose().map_err(unreadable)?;
        Ok(LockResponse { answer: bytes.map(Into::into) })
    })
    .await
}

/// `None`: the state has another version of the report.
fn answer_in(
    state: &State,
    id: &SubtaskId,
    epoch: Epoch,
    version: u64,
) -> Result<Option<LockAnswer>, Rejection> {
    let present = state.subtask(id).and_then(|subtask| subtask.owner).map(|owner| owner.epoch);
    if present != Some(epoch) {
        return Err(Rejection::EpochNotPresent { subtask: id.clone(), shown: epoch, present });
    }

    let locks =
        state.locks(&id.task).ok_or_else(|| Rejection::NotSharded { task: id.task.clone() })?;
    let has = |version| locks.has_report(&id.source, epoch, version);
    Ok((has(version) && !has(version.saturating_add(1))).then(|| locks.answer(&id.source)))
}

/// On another thread, because megabytes of JSON would delay heartbeats.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    spawn_blocking(work).await.map_err(|error| Error::Fatal { reason: error.to_string() })?
}

fn unreadable(error: serde_json::Error) -> Error {
    Error::BadArgument { what: "message about shards", text: error.to_string() }
}
