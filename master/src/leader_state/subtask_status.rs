//! The status of one subtask as every client sees it: the worker's report, completed by what the
//! masters know.

use dm_insight::explain::Measured;
use dm_proto::{
    pb::{self, sub_task_status::Status as Body},
    state::SILENCE_MS,
};
use dm_state::{
    State,
    record::{DesiredStage, Subtask},
};

use super::{
    statuses::{Reported, Statuses},
    task_state::{self, Facts},
};

/// `statuses` is `None` on a master that is not the leader.
pub(crate) fn of(
    state: &State,
    subtask: &Subtask,
    statuses: Option<&Statuses>,
) -> pb::SubTaskStatus {
    let reported = statuses.and_then(|it| it.latest(&subtask.id));
    let of_source = statuses.and_then(|it| it.of_source(state, &subtask.id.source)?.result);
    let facts = Facts {
        is_leader: statuses.is_some(),
        has_worker: state.worker_of(&subtask.id.source).is_some(),
        is_source_failing: of_source.is_some_and(|result| !result.errors.is_empty()),
        lag_seconds: reported
            .as_ref()
            .and_then(Reported::seconds_behind)
            .map_or(-1, u64::cast_signed),
    };

    let mut status = reported_or_stored(state, subtask, reported, &facts);
    if subtask.finished {
        status.validation = statuses.and_then(|it| it.final_validation(subtask));
    }

    status.state = Some(task_state::decide(&status, &facts));
    status.validation =
        status.validation.take().map(|it| task_state::with_current_verdict(it, &status));

    status
}

/// What the owner has reported under the present epoch, or else what the state knows.
fn reported_or_stored(
    state: &State,
    subtask: &Subtask,
    reported: Option<Reported>,
    facts: &Facts,
) -> pb::SubTaskStatus {
    // The explanation is the part of a status that says what limits or stops the subtask.
    let explained = |measured| {
        Some(dm_proto::insight::explanation(&subtask.id, dm_insight::explain::explain(&measured)))
    };

    let is_present = |reported: &Reported| {
        subtask.finished || subtask.owner.is_some_and(|owner| owner.epoch == reported.report.epoch)
    };
    if let Some(Reported { at, report, .. }) = reported.filter(is_present)
        && let Some(status) = report.shown
    {
        let report_age_ms = i64::try_from(at.elapsed().as_millis()).unwrap_or(i64::MAX);

        // A finished subtask is not reported any more, so its report does not grow old.
        let report_age_ms = if subtask.finished { 0 } else { report_age_ms };
        let mut status = pb::SubTaskStatus { report_age_ms, ..status.into_message() };
        if report_age_ms > SILENCE_MS {
            status.explanation = explained(Measured::Silent(at.elapsed()));
            // `source_delay` is how far the source is behind its own primary. If it was not
            // lagging, its replication may have stopped since the report, so that claim is dropped.
            status.source_delay.take_if(|delay| !delay.lagging);
        }

        if let Some(sync) = status.replication_mut() {
            sync.pending_table_commands =
                i64::try_from(subtask.table_commands.len()).unwrap_or(i64::MAX);
            sync.synced &= subtask.table_commands.is_empty() && report_age_ms <= SILENCE_MS;
            sync.seconds_behind_master = facts.lag_seconds;
        }

        return status;
    }

    let stage = state.shown_stage(&subtask.id).unwrap_or(dm_model::Stage::New);
    let unit = subtask
        .progress
        .as_ref()
        .map_or(pb::UnitType::InvalidUnit, |progress| progress.unit.into());
    let result = match subtask.desired_stage {
        DesiredStage::Paused => Some(pb::ProcessResult::canceled()),
        DesiredStage::Running | DesiredStage::Stopped => None,
    };

    let (msg, measured) = match (&subtask.owner, subtask.finished) {
        (_, true) => ("the full copy is complete", Measured::Finished),
        (Some(_), false) if !facts.is_leader => {
            ("only a leader knows what the dm-worker says", Measured::Unreported)
        }
        (Some(_), false) => ("waiting for the first report of the dm-worker", Measured::Unreported),
        (None, false) if subtask.is_unstarted() => {
            ("created, but not started: `resume-task` starts it", Measured::Paused)
        }
        (None, false) => ("waiting for a dm-worker", Measured::Unassigned),
    };

    let is_paused = subtask.desired_stage != DesiredStage::Running && !subtask.finished;
    pb::SubTaskStatus {
        name: subtask.id.task.to_string(),
        stage: pb::Stage::from(stage).into(),
        unit: unit.into(),
        result,
        status: Some(Body::Msg(msg.to_owned())),
        explanation: explained(if is_paused { Measured::Paused } else { measured }),
        ..pb::SubTaskStatus::default()
    }
}
