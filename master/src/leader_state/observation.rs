//! Combines the replicated state and a worker's latest report into an observation for the timeline.
//!
//! The leader observes each subtask every second, and derives the task's timeline from the changes.

use dm_insight::{
    explain::without_locations,
    samples::Throughput,
    timeline::{Health, Observation, ValidationState},
};
use dm_model::UnitKind;
use dm_proto::{
    pb::{self, DetachedState, sub_task_status::Status as Body},
    state::{SILENCE_MS, State as Phase},
    validation::ShownVerdict,
};
use dm_state::{
    State,
    record::{DesiredStage, Subtask},
};

use super::{
    statuses::{Reported, Statuses},
    subtask_status, task_state,
};

/// Observes one subtask, and also returns its row and byte counters if it has reported any.
/// `statuses` is `None` on a master that does not lead.
pub(crate) fn observe(
    state: &State,
    subtask: &Subtask,
    statuses: Option<&Statuses>,
) -> (Observation, Option<Throughput>) {
    let mut seen = Observation::new(subtask.id.source.clone());
    seen.owner = subtask
        .owner
        .and_then(|owner| Some((owner.epoch, state.session(owner.session)?.worker.to_string())));

    let reported = statuses.and_then(|it| it.latest(&subtask.id));
    let status = subtask_status::of(state, subtask, statuses);
    (seen.lag_seconds, seen.is_caught_up) =
        (u64::try_from(status.lag_seconds()).ok(), status.is_caught_up());

    seen.health = match (subtask.desired_stage, subtask.owner) {
        _ if subtask.finished => Health::Finished,
        (DesiredStage::Paused | DesiredStage::Stopped, _) => Health::Paused,
        (DesiredStage::Running, None) => Health::Unassigned,
        (DesiredStage::Running, Some(_)) => Health::Unknown,
    };

    // A report counts if it is recent and from the current owner. A finished subtask is not
    // reported any more, so its last report stays valid.
    let is_current = |reported: &Reported| {
        subtask.finished
            || status.report_age_ms <= SILENCE_MS
                && subtask.owner.is_some_and(|owner| owner.epoch == reported.report.epoch)
    };
    let Some(Reported { report, .. }) = reported.filter(is_current) else { return (seen, None) };

    if seen.health == Health::Unknown {
        seen.health =
            health(&status, report.error_position.map(|at| at.to_string()).unwrap_or_default());
    }

    (seen.unit, seen.ddls, seen.validation) =
        (report.unit, report.recent_ddls, validation(&status));

    let conflicts = status.reference_conflicts.as_deref();
    seen.reference_conflict = conflicts.and_then(|text| text.lines().next()).map(str::to_owned);

    if let Some(sync) = status.replication() {
        let needs_operator = |table: &&pb::DetachedTable| {
            matches!(table.state(), DetachedState::Suspended | DetachedState::NeedsCopy)
        };
        seen.suspended_table =
            sync.detached_tables.iter().find(needs_operator).map(|it| it.table.clone());
        seen.has_detached_tables =
            sync.detached_table_count > 0 || !subtask.table_commands.is_empty();
    }

    let counters = match &status.status {
        Some(Body::Sync(sync)) => {
            seen.is_advancing =
                sync.recent_rps > 0 || task_state::is_negligible(sync.main_stream_lag_seconds);
            Some((UnitKind::Sync, sync.total_rows, sync.io_total_bytes))
        }
        Some(Body::Load(load)) if load.total_tables > 0 => {
            seen.is_advancing =
                load.bps > 0 || load.replication.as_ref().is_some_and(|it| it.recent_rps > 0);
            Some((UnitKind::Load, load.finished_rows, load.finished_bytes.unsigned_abs()))
        }
        Some(_) | None => None,
    };

    let throughput = counters.map(|(unit, n_rows, n_bytes)| Throughput {
        run: (report.epoch, unit),
        n_rows: n_rows.unsigned_abs(),
        n_bytes,
    });

    (seen, throughput)
}

/// The health of a subtask that should run, from its first error. `position` is where the DDL
/// begins that the error is about, or empty. The error's `RawCause` is left out, because it is the
/// database server's text, and the webhook may send the result to a chat.
fn health(status: &pb::SubTaskStatus, position: String) -> Health {
    match status.result.as_ref().and_then(|result| result.errors.first()) {
        Some(error) => {
            let is_retried = status.phase() != Phase::Error;
            Health::Failed {
                code: error.err_code,
                position,
                message: without_locations(&error.message),
                is_retried,
            }
        }
        None if status.stage() == pb::Stage::Running => Health::Running,
        None => Health::Unknown,
    }
}

fn validation(status: &pb::SubTaskStatus) -> ValidationState {
    let Some((stage, comparison)) =
        status.validation.as_ref().and_then(|it| Some((it.stage(), it.comparison.as_ref()?)))
    else {
        return ValidationState::Off;
    };

    match comparison.verdict() {
        Some(ShownVerdict::Different) => ValidationState::Different,
        _ if stage == pb::Stage::Stopped => ValidationState::Off,
        Some(ShownVerdict::Valid) => ValidationState::Valid,
        _ if comparison.pending_tables == 0 && comparison.not_compared_tables > 0 => {
            ValidationState::Incomplete
        }
        _ => ValidationState::Pending,
    }
}
