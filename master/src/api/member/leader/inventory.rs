//! Takes a leader's inventory, from which [`dm_state::drill`] judges a leadership transfer.

use std::sync::Arc;

use dm_model::Epoch;
use dm_proto::{convert::lock_id, pb, state::SILENCE_MS};
use dm_state::{
    State,
    drill::{Activity, Attachment, Inventory, SubtaskEntry},
    record::{DesiredStage, Subtask},
    scheduler::Millis,
};

use crate::{
    api::ApiError,
    context::Context,
    leader_state::{LeaderState, now, sessions::Liveness, subtask_status},
};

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

pub(super) fn take(state: &State, leading: &LeaderState) -> Inventory {
    let mut inventory = Inventory::default();
    let sessions = &leading.sessions;
    let silence = Millis(SILENCE_MS.unsigned_abs());

    for worker in state.workers() {
        let session = state.session_of(&worker.name).map(|session| session.id);
        let staying = session.filter(|session| !sessions.is_leaving(*session));
        let attachment = match staying.map(|session| sessions.liveness(session, now(), silence)) {
            Some(Liveness::Alive) => Attachment::Attached,
            Some(Liveness::Unknown | Liveness::Dead) => Attachment::Unheard,
            None => Attachment::Offline,
        };
        inventory.workers.insert(worker.name.to_string(), attachment);
    }

    for subtask in state.subtasks() {
        // Read before the status, so that a report in between cannot vouch for a stored stage.
        let reported_epoch = leading.statuses.inspect(&subtask.id, |latest| latest.report.epoch);
        let status = subtask_status::of(state, subtask, Some(&leading.statuses));
        let entry = SubtaskEntry {
            activity: activity(state, subtask, &status, reported_epoch),
            epoch: subtask.owner.map(|owner| owner.epoch),
            desired_revision: subtask.desired_revision,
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
