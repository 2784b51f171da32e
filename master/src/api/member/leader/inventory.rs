//! Takes and compares inventories for `transfer-leader`. An inventory here is a leader's list of
//! workers, subtasks and shard-DDL locks with their conditions, not that of a cutover. The old
//! leader takes one before the transfer and polls the new leader for its own; [`dm_state::drill`]
//! judges from both whether the transfer has broken something.

use std::{sync::Arc, time::Duration};

use dm_model::Epoch;
use dm_proto::{
    convert::lock_id,
    error_text,
    pb::{self, master_client::MasterClient},
    state::SILENCE_MS,
};
use dm_state::{
    State,
    drill::{Activity, Attachment, Inventory, Outcomes, SubtaskEntry},
    record::{DesiredStage, Subtask},
    scheduler::Millis,
};
use tokio::time::{Instant, sleep, timeout_at};
use tonic::{Code, Status};

use crate::{
    api::ApiError,
    authorization::Caller,
    cluster::client_address,
    context::Context,
    forward::marked,
    leader_state::{LeaderState, now, sessions::Liveness, subtask_status},
};

/// Pause between two requests to the new leader, which is busy with the workers' first reports.
const POLL_PERIOD: Duration = Duration::from_millis(200);
/// The last request may outlast the drill's timeout by this much.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);

/// Answers the former leader from a state that a majority has confirmed.
pub(crate) async fn get(
    _context: &Context,
    leading: &Arc<LeaderState>,
    _request: pb::GetInventoryRequest,
) -> Result<pb::GetInventoryResponse, ApiError> {
    let inventory = serde_json::to_string(&take(&leading.read().await?, leading))
        .expect("invariant: the keys of an inventory are strings");

    Ok(pb::GetInventoryResponse { result: true, msg: String::new(), inventory })
}

/// Compares `before` with the inventory of the node `leader`, until the outcomes are settled or
/// the time is up.
///
/// # Errors
/// Why that master has not answered the last request as the leader.
pub(super) async fn compare(
    context: &Context,
    leader: u64,
    before: &Inventory,
    until: Instant,
) -> Result<Outcomes, String> {
    let mut outcomes = Outcomes::default();

    loop {
        let answer = timeout_at(until + ANSWER_LIMIT, ask(context, leader)).await;
        let is_last = Instant::now() >= until;

        match answer.map_err(|_| "it does not answer")? {
            Ok(after) => {
                outcomes.update(before, &after);
                if is_last || outcomes.is_settled() {
                    return Ok(outcomes);
                }
            }
            Err(status) if status.code() == Code::Unimplemented => {
                return Err("its version is too old".to_owned());
            }
            Err(status) => {
                if let Some(next) = context.cluster.leader().filter(|next| next.node != leader) {
                    return Err(format!("it has lost the leadership to {}", next.name));
                }
                if is_last {
                    return Err(error_text::parse_or_plain(status.message()).message);
                }
            }
        }

        sleep(POLL_PERIOD).await;
    }
}

async fn ask(context: &Context, leader: u64) -> Result<Inventory, Status> {
    let member = context.cluster.node().members().into_iter().find(|member| member.node == leader);
    let member = member.ok_or_else(|| Status::not_found("it has left the cluster"))?;
    let channel = context.channel(&client_address(&context.cluster.local(), &member))?;
    let mut client =
        MasterClient::new(channel).max_decoding_message_size(dm_proto::MAX_MESSAGE_BYTES);

    // A request that is marked as forwarded is not forwarded again, so the answer cannot come from
    // a later leader.
    let request = marked(context, &Caller::master(context), pb::GetInventoryRequest {});
    let response = client.get_inventory(request).await?.into_inner();
    if !response.result {
        return Err(Status::unavailable(response.msg));
    }

    serde_json::from_str(&response.inventory).map_err(|error| Status::internal(error.to_string()))
}

/// What `leading` has heard about the workers and subtasks in `state`, and the locks in `state`.
pub(super) fn take(state: &State, leading: &LeaderState) -> Inventory {
    let mut inventory = Inventory::default();
    let sessions = &leading.sessions;
    let silence = Millis(SILENCE_MS.unsigned_abs());

    for worker in state.workers() {
        let session = state.session_of(&worker.name).map(|session| session.id);
        let staying = session.filter(|session| !sessions.is_leaving(*session));
        let attachment = match staying.map(|session| sessions.liveness(session, now(), silence)) {
            Some(Liveness::Alive) => Attachment::Attached,
            Some(Liveness::Unknown | Liveness::Dead) => Attachment::Unreachable,
            None => Attachment::Offline,
        };
        inventory.workers.insert(worker.name.to_string(), attachment);
    }

    for subtask in state.subtasks() {
        // The epoch is read first. Without a report, the status has the stage from the replicated
        // state, and a report that arrives between the two reads must not make that look confirmed.
        let reported_epoch = leading.statuses.inspect(&subtask.id, |latest| latest.report.epoch);
        let status = subtask_status::of(state, subtask, Some(&leading.statuses));
        let entry = SubtaskEntry {
            activity: activity(state, subtask, &status, reported_epoch),
            epoch: subtask.owner.map(|owner| owner.epoch),
            desired_revision: subtask.desired_revision,
            should_run: subtask.desired_stage == DesiredStage::Running,
            has_worker: subtask.owner.is_some_and(|owner| {
                matches!(sessions.liveness(owner.session, now(), silence), Liveness::Alive)
            }),
        };

        if entry.activity == Activity::Running && !status.unresolved_ddl_lock_id.is_empty() {
            inventory.awaited_locks.insert(status.unresolved_ddl_lock_id);
        }
        inventory.subtasks.insert(format!("{}/{}", subtask.id.task, subtask.id.source), entry);
    }

    for task in state.tasks() {
        for lock in task.locks.iter().flat_map(|locks| locks.list()) {
            inventory.locks.insert(lock_id(&task.name, &lock.target), lock.statements);
        }
    }

    inventory
}

fn activity(
    state: &State,
    subtask: &Subtask,
    status: &pb::SubTaskStatus,
    reported_epoch: Option<Epoch>,
) -> Activity {
    let is_moving =
        state.source(&subtask.id.source).is_some_and(|source| source.moving_to.is_some());
    let should_run =
        subtask.owner.is_some() && subtask.desired_stage == DesiredStage::Running && !is_moving;

    let has_failed = status.result.as_ref().is_some_and(|result| !result.errors.is_empty());
    let is_reported = reported_epoch == subtask.owner.map(|owner| owner.epoch)
        && status.report_age_ms <= SILENCE_MS;

    match status.stage() {
        _ if subtask.finished => Activity::Finished,
        _ if has_failed => Activity::Failed,
        pb::Stage::Finished => Activity::Finished,
        pb::Stage::Running if should_run && is_reported => Activity::Running,
        // Without a report this is the stored stage, which lags behind the start of a subtask.
        pb::Stage::Running | pb::Stage::New if should_run && !is_reported => Activity::Unreported,
        _ => Activity::Inactive,
    }
}
