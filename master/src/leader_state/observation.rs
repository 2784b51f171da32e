//! Combines the replicated state and a worker's latest report into an observation for the timeline.

use std::time::Duration;

use dm_insight::{
    samples::Throughput,
    timeline::{Health, Observation, ValidationState},
};
use dm_model::UnitKind;
use dm_proto::{
    PassedOn,
    pb::{self, DetachedState, sub_task_status::Status as Body},
    validation::{DIFFERENT, VALID},
};
use dm_state::{
    State,
    record::{DesiredStage, Subtask},
};

use super::statuses::Reported;

/// An older report says nothing about the subtask's health.
const MAX_REPORT_AGE: Duration = Duration::from_secs(3);

/// Also returns the subtask's counters, if it is running.
pub(crate) fn observe(
    state: &State,
    subtask: &Subtask,
    reported: Option<Reported>,
) -> (Observation, Option<Throughput>) {
    let mut seen = Observation::new(subtask.id.source.clone());
    seen.owner = subtask.owner.and_then(|owner| Some((owner.epoch, state.session(owner.session)?.worker.to_string())));
    seen.lag_seconds = reported.as_ref().and_then(Reported::seconds_behind);
    seen.health = match (subtask.desired_stage, subtask.owner) {
        _ if subtask.finished => Health::Finished,
        (DesiredStage::Paused | DesiredStage::Stopped, _) => Health::Paused,
        (DesiredStage::Running, None) => Health::Unassigned,
        (DesiredStage::Running, Some(_)) => Health::Unknown,
    };
    let is_current = |it: &Reported| {
        subtask.finished
            || it.at.elapsed() <= MAX_REPORT_AGE && subtask.owner.is_some_and(|owner| owner.epoch == it.report.epoch)
    };
    let Some(Reported { report, .. }) = reported.filter(is_current) else { return (seen, None) };
    let status = report.shown.map(PassedOn::into_message).unwrap_or_default();
    if seen.health == Health::Unknown {
        seen.health = health(&status, report.error_position.map(|at| at.to_string()).unwrap_or_default());
    }
    (seen.unit, seen.ddls, seen.validation) = (report.unit, report.recent_ddls, validation(&status));
    let counters = match &status.status {
        Some(Body::Sync(sync)) => {
            let needs_operator =
                |it: &&pb::DetachedTable| matches!(it.state(), DetachedState::Suspended | DetachedState::NeedsCopy);
            seen.suspended_table = sync.detached_tables.iter().find(needs_operator).map(|it| it.table.clone());
            seen.has_detached_tables = sync.detached_table_count > 0 || !subtask.table_commands.is_empty();
            seen.is_writing = sync.recent_rps > 0;
            Some((UnitKind::Sync, sync.total_rows, sync.io_total_bytes))
        }
        Some(Body::Load(load)) if load.total_tables > 0 => {
            seen.is_writing = load.bps > 0;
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

/// `RawCause` is left out: it is the server's text, and the result goes to a chat.
fn health(status: &pb::SubTaskStatus, position: String) -> Health {
    match status.result.as_ref().and_then(|result| result.errors.first()) {
        Some(error) => {
            let is_retried = status.resumes_in_seconds >= 0;
            Health::Failed {
                code: error.err_code,
                position,
                message: without_locations(&error.message).to_owned(),
                is_retried,
            }
        }
        None if status.stage() == pb::Stage::Running => Health::Running,
        None => Health::Unknown,
    }
}

/// DM's messages begin with binlog locations, whose GTID sets can be longer than a whole event may be.
fn without_locations(message: &str) -> &str {
    message.strip_prefix("startLocation: [").and_then(|rest| rest.split_once("]: ")).map_or(message, |(_, rest)| rest)
}

fn validation(status: &pb::SubTaskStatus) -> ValidationState {
    let Some((stage, comparison)) =
        status.validation.as_ref().and_then(|it| Some((it.stage(), it.comparison.as_ref()?)))
    else {
        return ValidationState::Off;
    };
    match comparison.verdict.as_str() {
        DIFFERENT => ValidationState::Different,
        _ if stage == pb::Stage::Stopped => ValidationState::Off,
        VALID => ValidationState::Valid,
        _ if comparison.pending_tables == 0 && comparison.not_compared_tables > 0 => ValidationState::Incomplete,
        _ => ValidationState::Pending,
    }
}
