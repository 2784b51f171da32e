//! What a heartbeat means for the cluster: progress to write down, operators and start times that
//! are used up, subtasks that have ended and can be released.
//!
//! To release a subtask is to record that the owner has stopped writing.
//!
//! A stored `binlog` or table command, and the `--start-time` of `start-task`, are each used once,
//! and are removed when the owner reports that. A source is draining while it moves to another
//! worker.

use std::collections::{BTreeMap, BTreeSet};

use dm_model::{Epoch, SessionId, SourceId, Stage, SubtaskId, UnitKind};
use dm_state::{
    Command, State,
    command::{
        ClearStartTime, CloseSession, ConsumeOperators, ExpireSessions, ProgressReport, Release,
    },
    record::{DesiredStage, OperatorId},
};

use crate::leader_state::{
    report::{Heartbeat, ObservedSubtask},
    statuses::Statuses,
};

/// How many reports are ignored: of an unknown subtask, under an epoch that is not the current one,
/// or of a session that does not own the subtask. A few are normal while ownership changes.
pub fn n_ignored(state: &State, session: SessionId, heartbeat: &Heartbeat) -> u64 {
    heartbeat.subtasks.iter().filter(|report| !is_of_owner(state, session, report)).count() as u64
}

fn is_of_owner(state: &State, session: SessionId, report: &ObservedSubtask) -> bool {
    state.subtask_owned_by(&report.subtask, session, report.epoch).is_some()
}

/// Ends the session of a worker that said goodbye. If it leaves something unsettled in a target,
/// its session ends as that of a lost worker: whoever stops, pauses or runs such a subtask next
/// fences it first.
pub fn end_session_command(state: &State, session: SessionId, statuses: &Statuses) -> Command {
    let is_unsettled = |id: &SubtaskId, epoch: Epoch| {
        statuses
            .latest(id)
            .is_some_and(|latest| latest.report.epoch == epoch && latest.report.unsettled)
    };

    let mut owned =
        state.assignment_for(session).into_iter().flat_map(|assignment| assignment.owned);
    if owned.any(|(epoch, subtask)| is_unsettled(&subtask.id, epoch)) {
        let reason = "left before its target had answered".to_owned();
        Command::ExpireSessions(ExpireSessions { sessions: vec![session], reason })
    } else {
        Command::CloseSession(CloseSession { session })
    }
}

/// Progress to be written down: of present owners only.
pub fn progress(state: &State, session: SessionId, heartbeat: &Heartbeat) -> Vec<ProgressReport> {
    let of_owners = heartbeat.subtasks.iter().filter(|report| is_of_owner(state, session, report));
    of_owners.filter_map(progress_of).collect()
}

fn progress_of(report: &ObservedSubtask) -> Option<ProgressReport> {
    let stage = report.stage?;
    Some(ProgressReport {
        subtask: report.subtask.clone(),
        epoch: report.epoch,
        stage,
        unit: report.unit.unwrap_or(UnitKind::Check),
        low_watermark: report.low_watermark.clone(),
        chunks: report.chunks,
        finished: stage == Stage::Finished,
    })
}

/// Commands that follow from a heartbeat. `asked_to_drain` has the revision of the first
/// assignments that left a source out.
pub fn commands(
    state: &State,
    session: SessionId,
    heartbeat: &Heartbeat,
    asked_to_drain: &BTreeMap<SourceId, u64>,
) -> Vec<Command> {
    let mut commands = Vec::new();
    for report in &heartbeat.subtasks {
        let id = &report.subtask;
        let epoch = report.epoch;
        let Some(subtask) = state.subtask_owned_by(id, session, epoch) else { continue };

        let is_there = |id: &&OperatorId| subtask.is_pending(**id);
        let used: Vec<OperatorId> =
            report.consumed_operators.iter().filter(is_there).copied().collect();
        if !used.is_empty() {
            commands.push(Command::ConsumeOperators(ConsumeOperators {
                subtask: id.clone(),
                epoch,
                ids: used,
            }));
        }

        if report.start_time_consumed && subtask.start.is_some() {
            commands.push(Command::ClearStartTime(ClearStartTime { subtask: id.clone(), epoch }));
        }
    }

    commands.extend(releases(state, session, heartbeat, asked_to_drain));
    commands
}

/// Releases the subtasks that this session was told to end and does not report any more. A worker
/// that is leaving need not be told.
///
/// A subtask with something unsettled in its target is still reported after its end, so it is never
/// released here. It is taken away: by a stop or a pause that fences it, or by a move that has
/// nothing else to wait for.
fn releases(
    state: &State,
    session: SessionId,
    heartbeat: &Heartbeat,
    asked_to_drain: &BTreeMap<SourceId, u64>,
) -> Vec<Command> {
    let reported: BTreeSet<(&SubtaskId, Epoch)> =
        heartbeat.subtasks.iter().map(|report| (&report.subtask, report.epoch)).collect();
    let mut releases = Vec::new();

    for assignment in state.assignment_for(session) {
        for (epoch, subtask) in &assignment.owned {
            // The revision of the assignments that told the worker to end this subtask. The absence
            // of a report proves the end only if the heartbeat has seen that revision.
            let notified_at = match (assignment.draining, subtask.desired_stage) {
                (true, _) => asked_to_drain.get(&assignment.source.id).copied(),
                (false, DesiredStage::Stopped) => Some(subtask.desired_revision.0),
                (false, DesiredStage::Running | DesiredStage::Paused) => None,
            };

            let is_over = heartbeat.leaving
                || notified_at.is_some_and(|notified| heartbeat.revision >= notified);
            if is_over && !reported.contains(&(&subtask.id, *epoch)) {
                releases
                    .push(Command::Release(Release { subtask: subtask.id.clone(), epoch: *epoch }));
            }
        }
    }

    releases
}

#[cfg(test)]
mod tests;
