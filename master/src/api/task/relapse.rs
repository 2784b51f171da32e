//! Makes `resume-task` report a *relapse*: the error that had paused a subtask returns at once.
//!
//! A worker reports that a subtask runs before it has retried the statement that failed. So after a
//! resume the leader watches each subtask that had an error, until it has caught up, has paused
//! again, or [`LIMIT`] has passed. Another error is news, and appears only in the status.

use std::{sync::Arc, time::Duration};

use dm_model::{Stage, SubtaskId, TaskName};
use dm_proto::pb::{self, TaskOp};
use tokio::time::{Instant, timeout_at};

use crate::{
    api::{ApiError, PerSource},
    context::Context,
    error::Error,
    leader_state::{LeaderState, report::ObservedSubtask, subtask_status},
};

/// A refused statement or login returns within a second. A DDL may need hours to fail again.
const LIMIT: Duration = Duration::from_secs(3);

/// What has become of a subtask since its resume.
#[derive(Debug, PartialEq, Eq)]
enum Course {
    Relapsed,
    /// It has ended, or has paused for another reason.
    Stopped,
    /// Its checkpoint has moved.
    Advanced,
    Unchanged,
}

/// [`operate`](super::operate), where a relapse is the error of its source.
pub(crate) async fn operate(
    context: &Context,
    leading: &Arc<LeaderState>,
    request: pb::OperateTaskRequest,
) -> Result<PerSource, ApiError> {
    let failed = match TaskName::parse(request.name.as_str()) {
        Ok(task) if request.op() == TaskOp::Resume => failed_subtasks(leading, &task),
        Ok(_) | Err(_) => Vec::new(),
    };
    let mut done = Box::pin(super::operate(context, leading, request)).await?;

    let until = Instant::now() + LIMIT;
    for outcome in done.sources.iter_mut().filter(|it| it.result.is_ok()) {
        let Some(before) = failed.iter().find(|it| it.subtask.source.as_str() == outcome.source)
        else {
            continue;
        };
        let Some(after) = watch(leading, before, until).await else { continue };

        match (course(before, &after), &before.error_position) {
            (Course::Relapsed, _) => {
                let errors = after.errors.join("; ");
                outcome.result = Err(Error::SubtaskFailed { errors }.into());
            }
            (Course::Unchanged, Some(position)) => {
                outcome.result =
                    Ok(format!("the statement at {position} is being retried, and may fail again"));
            }
            (Course::Unchanged, None) | (Course::Stopped | Course::Advanced, _) => {}
        }
    }

    Ok(done)
}

fn failed_subtasks(leading: &LeaderState, task: &TaskName) -> Vec<ObservedSubtask> {
    let state = leading.cluster.local();
    let reports = state.subtasks_of_task(task).filter_map(|it| leading.statuses.latest(&it.id));
    reports.map(|latest| latest.report).filter(|report| !report.errors.is_empty()).collect()
}

/// The subtask's report when the watch ends. `None` if it has caught up, or has no report.
async fn watch(
    leading: &LeaderState,
    before: &ObservedSubtask,
    until: Instant,
) -> Option<ObservedSubtask> {
    let mut heartbeats = leading.statuses.version();
    loop {
        heartbeats.borrow_and_update();
        let after = leading.statuses.latest(&before.subtask)?.report;
        match course(before, &after) {
            Course::Relapsed | Course::Stopped => return Some(after),
            // The checkpoint may also move up to the transaction that then fails again.
            Course::Advanced if is_caught_up(leading, &before.subtask) => return None,
            Course::Advanced | Course::Unchanged => {}
        }

        if !matches!(timeout_at(until, heartbeats.changed()).await, Ok(Ok(()))) {
            return Some(after);
        }
    }
}

fn is_caught_up(leading: &LeaderState, id: &SubtaskId) -> bool {
    let state = leading.cluster.local();
    state
        .subtask(id)
        .is_some_and(|it| subtask_status::of(&state, it, Some(&leading.statuses)).is_caught_up())
}

/// `after` is a report that the worker has made after it acted on the resume.
fn course(before: &ObservedSubtask, after: &ObservedSubtask) -> Course {
    let has_same_error = !after.errors.is_empty()
        && after.error_codes == before.error_codes
        && after.error_position == before.error_position;

    match after.stage {
        Some(Stage::Paused) if has_same_error => Course::Relapsed,
        Some(Stage::Running) if after.low_watermark == before.low_watermark => Course::Unchanged,
        Some(Stage::Running) => Course::Advanced,
        Some(_) | None => Course::Stopped,
    }
}

#[cfg(test)]
mod tests {
    use dm_model::{Epoch, SourceId};

    use super::*;

    fn report(stage: Stage, codes: &[u32]) -> ObservedSubtask {
        let id = SubtaskId::new(TaskName::parse("t").unwrap(), SourceId::parse("s").unwrap());
        ObservedSubtask {
            stage: Some(stage),
            errors: codes.iter().map(ToString::to_string).collect(),
            error_codes: codes.to_vec(),
            ..ObservedSubtask::new(id, Epoch(1))
        }
    }

    #[test]
    fn only_the_same_error_is_a_relapse() {
        let before = report(Stage::Paused, &[7]);
        for (after, expected) in [
            (report(Stage::Paused, &[7]), Course::Relapsed),
            (report(Stage::Paused, &[8]), Course::Stopped),
            (report(Stage::Paused, &[]), Course::Stopped),
            (report(Stage::Running, &[]), Course::Unchanged),
        ] {
            assert_eq!(course(&before, &after), expected, "{after:?}");
        }
    }
}
