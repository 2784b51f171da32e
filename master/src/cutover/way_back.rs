//! What the leader checks before it accepts `cutover reverse`, `--fall-back` or `--abandon` on a committed cutover. Their
//! steps are retried until they succeed, so whatever would fail them is refused here. It changes nothing.

use std::sync::Arc;

use dm_cutover::{Migration, Result, proof::TaskStatus, reverse};
use dm_cutover_machine::{Cause, Step, plan::Role};
use dm_model::{SubtaskId, shell_word};
use dm_state::{Rejection, record::CutoverRecord};
use tokio::sync::watch;

use super::{evaluation::LocalStatus, problem::DriverProblem, run};
use crate::{context::Context, leader::fence::config_of, leader_state::LeaderState};

/// Checks that the reverse task can still start at the commit point.
pub(super) async fn check_reverse(context: &Context, leading: &LeaderState, record: &CutoverRecord) -> Result<()> {
    let (cutover, state) = (&record.cutover, leading.cluster.local());
    cutover.check_reverse().map_err(|refusal| Rejection::CutoverRefuses { task: cutover.task.clone(), refusal })?;
    if state.task(&record.opposite).is_some() {
        let sources = state.subtasks_of_task(&record.opposite).map(|it| it.id.source.clone()).collect();
        return Err(Rejection::SubtasksExist { task: record.opposite.clone(), sources }.into());
    }
    let (Some(task), Some(start)) = (&cutover.plan.reverse, cutover.target_position()) else { return Ok(()) };
    let migration = migration(context, record)?;
    Box::pin(reverse::check_late_start(&migration, task, start, context.secret_key.as_ref())).await
}

/// What the source would lack after an undo for `cause`, and what the operator can do instead, in sentences.
pub(super) async fn possible_loss(
    context: &Context,
    leading: &Arc<LeaderState>,
    record: &CutoverRecord,
    cause: &Cause,
) -> Result<String> {
    let (cutover, state, migration) = (&record.cutover, leading.cluster.local(), migration(context, record)?);
    let id = cutover.plan.reverse.as_ref().map(|task| SubtaskId::new(record.opposite.clone(), task.source_id.clone()));
    let config = id.and_then(|id| config_of(context, &state, &id).ok());
    let status = LocalStatus { context, leading, task: &record.opposite }.status().await;
    // A reverse task without a worker has no status.
    let subtask = status.sources.into_iter().flat_map(|source| source.sub_task_status).next().unwrap_or_default();
    let point = cutover.commit_point.clone().unwrap_or_default();
    let loss = Box::pin(reverse::possible_loss(&migration, &point, config.as_ref().zip(Some(&subtask)))).await;

    let (task, back) = (shell_word(cutover.task.as_str()), shell_word(record.opposite.as_str()));
    let mut lines = vec![loss.text];
    if cutover.has_entered(Step::Reverse) && cutover.programs.iter().any(|it| it.role == Role::SourceTrigger) {
        lines.push("The source gets the triggers that it had at the cutover.".to_owned());
    }
    if state.route(&cutover.task).is_some_and(|route| !route.proxies.is_empty()) {
        lines.push("The proxies will close their sessions, and send new ones to the source.".to_owned());
    }
    if !loss.is_target_alive {
        if *cause == Cause::Abandoned {
            return Err(DriverProblem::DeadTarget { target: record.target_address.clone() }.into());
        }
        lines.push("DM cannot block the target: keep the application away from it if it returns.".to_owned());
        return Ok(lines.join("\n"));
    }
    if config.is_some() {
        lines.push(format!("To go back without a loss, run `dmctl cutover {back}` instead."));
    } else if cutover.check_reverse().is_ok() {
        lines.push(format!(
            "To go back without a loss, run `dmctl cutover reverse {task}` and `dmctl cutover {back}` instead."
        ));
    }
    if *cause == Cause::Abandoned {
        lines.push(format!(
            "The task will replicate again. Rows that were changed in the target become differences, which \
             `dmctl validation repair {task} --all` overwrites."
        ));
    }
    lines.push("DM does not block the target: stop the application's writes to it first.".to_owned());
    Ok(lines.join("\n"))
}

fn migration(context: &Context, record: &CutoverRecord) -> Result<Migration> {
    let cutover = &record.cutover;
    Ok(run::migration(context, &cutover.task, &record.subtasks, cutover.options.clone(), watch::Sender::default())?)
}
