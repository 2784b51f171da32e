//! Answers a worker that polls the shard-DDL lock (internals/shard-lock.md, "The messages").
//!
//! The worker describes its shards in a report with a version number. It normally sends only the
//! version, and uploads the report if it gets no answer. A new report is committed to the Raft log
//! first, and the lock decides when that entry is applied.
//!
//! The answer comes from a linearizable read, so a deposed leader gives none. Only the current
//! owner of the subtask gets one.

mod changes;

use dm_model::{Epoch, SourceId, SubtaskId, TaskName};
use dm_proto::session::{LockRequest, LockResponse};
use dm_shard::{LockAnswer, ShardReport};
use dm_state::{Command, Rejection, State, command::ReportShards};
use tokio::task::spawn_blocking;

use self::changes::BeforeReport;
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

    let mut before = None;
    if let Some(bytes) = report {
        let mut report: ShardReport =
            blocking(move || serde_json::from_slice(&bytes).map_err(unreadable)).await?;

        // All masters must compute the same decisions from the log, so the fields that an older
        // master would ignore are removed until the whole cluster knows them.
        if leading.cluster.local().cluster().version < ReportShards::PROVENANCE_SINCE {
            report.provenance = None;
            report.reconciliations.clear();
            report.unused.clear();
        }

        before = BeforeReport::capture(&leading.cluster.local(), &id, &report);

        let command =
            ReportShards { subtask: id.clone(), epoch, report: ShardReport { version, ..report } };
        leading.propose(Command::ReportShards(command)).await.inspect_err(|error| {
            if matches!(error, Error::Propose(dm_raft::ProposeError::TooLarge { .. })) {
                context.metrics.shard_report_refused(&id.task);
            }
        })?;
    }

    let state = leading.read().await?;
    if let Some(before) = before {
        before.log_changes(&state);
    }

    blocking(move || {
        let answer = answer_in(&state, &id, epoch, version)?;
        let bytes = answer.as_ref().map(serde_json::to_vec).transpose().map_err(unreadable)?;
        Ok(LockResponse { answer: bytes.map(Into::into) })
    })
    .await
}

/// The answer to the report with this version. `None` if the lock has an older or a newer report,
/// because an answer is valid only for the report that it was computed from.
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

    // `has_report` is also true for all older versions.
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
