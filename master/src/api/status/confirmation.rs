//! Has the workers confirm each `synced` in the status of one task, so that it covers every commit
//! before the question (ADR 6). A `synced` that is false costs nothing, and stays false.
//!
//! The master that the client has called does this, and not the leader. So the wait occupies none
//! of the leader's slots for reading requests.

use std::time::Duration;

use dm_model::SourceId;
use dm_proto::pb::{self, worker_client::WorkerClient};
use dm_state::State;
use futures::future::join_all;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

use crate::{authorization::members::to_worker, context::Context};

/// The worker's own two seconds, and one to reach it.
const WORKER_LIMIT: Duration = Duration::from_secs(3);
/// The time after which an older worker's report includes a commit: it polls the source every
/// second, updates an idle subtask's status every 750 ms, and reports every 500 ms.
const REPORT_DELAY: Duration = Duration::from_millis(2_500);

/// `later` is the same query again. It is awaited only for workers that are too old to confirm.
///
/// # Errors
/// Those of `later`. A worker that does not answer makes `synced` false, and is named in `msg`.
pub(crate) async fn confirm(
    context: &Context,
    status: &mut pb::QueryStatusListResponse,
    later: impl Future<Output = Result<pb::QueryStatusListResponse, Status>>,
) -> Result<(), Status> {
    let state = context.cluster.local();
    let outcomes = status.sources.iter_mut().map(|source| of_source(context, &state, source));
    let outcomes = join_all(outcomes).await;
    if !outcomes.contains(&Outcome::WorkerTooOld) {
        return Ok(());
    }

    sleep(REPORT_DELAY).await;
    let later = later.await?.sources;
    for (source, outcome) in status.sources.iter_mut().zip(outcomes) {
        if outcome == Outcome::WorkerTooOld
            && let Some(newer) = later.iter().find(|newer| name(newer) == name(source))
        {
            source.clone_from(newer);
        }
    }

    Ok(())
}

#[derive(PartialEq, Eq)]
enum Outcome {
    Settled,
    WorkerTooOld,
}

/// `shown` has at most one subtask, because the request names a task.
async fn of_source(
    context: &Context,
    state: &State,
    shown: &mut pb::QueryStatusResponse,
) -> Outcome {
    let source = name(shown).to_owned();
    let Some(subtask) = shown.sub_task_status.first_mut() else { return Outcome::Settled };
    let request = pb::ConfirmSyncedRequest { task: subtask.name.clone(), source };
    let Some(sync) = subtask.replication_mut().filter(|sync| sync.synced) else {
        return Outcome::Settled;
    };

    sync.synced = false;
    match ask(context, state, request).await {
        Ok(Some(confirmed)) => *sync = confirmed,
        Ok(None) => {}
        Err(status) if status.code() == Code::Unimplemented => return Outcome::WorkerTooOld,
        Err(status) => {
            let (master, reason) = (&context.name, status.message());
            shown.msg = format!("{master} cannot ask the dm-worker to confirm `synced`: {reason}");
        }
    }

    Outcome::Settled
}

async fn ask(
    context: &Context,
    state: &State,
    request: pb::ConfirmSyncedRequest,
) -> Result<Option<pb::SyncStatus>, Status> {
    let source = SourceId::parse(request.source.clone()).ok();
    let worker = source.and_then(|source| state.worker_of(&source));
    let worker = worker.ok_or_else(|| Status::unavailable("the source is not bound"))?;

    let mut client = WorkerClient::new(context.worker_channel(&worker.addr)?)
        .max_decoding_message_size(dm_proto::MAX_MESSAGE_BYTES);
    let answer = client.confirm_synced(to_worker(state, &worker.name, request));
    let silent = |_| Status::deadline_exceeded(format!("no answer from {}", worker.addr));

    Ok(timeout(WORKER_LIMIT, answer).await.map_err(silent)??.into_inner().sync)
}

fn name(shown: &pb::QueryStatusResponse) -> &str {
    shown.source_status.as_ref().map_or("", |status| &status.source)
}
