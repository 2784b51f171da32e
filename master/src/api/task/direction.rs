//! Keeps a task from replicating over the application's writes after its cutover, and a task and
//! its reverse task from replicating each other's writes (ADR 47).

use dm_config::SubtaskConfig;
use dm_cutover_machine::Step;
use dm_cutover_rules::rollback_plan::{HEADER, reverse_name};
use dm_model::TaskName;
use dm_state::{Rejection, State};
use dm_store::validation::ValidationStore;

use crate::{error::Error, tables::in_target};

pub(super) fn check_start(state: &State, task: &TaskName, file: &str) -> Result<(), Error> {
    if state.cutover_in_force(task).is_some() {
        return Err(Rejection::CutOver { task: task.clone() }.into());
    }

    let opposite =
        TaskName::parse(reverse_name(task.as_str())).ok().and_then(|name| state.task(&name));
    match opposite
        .filter(|other| file.starts_with(HEADER) || other.config.as_str().starts_with(HEADER))
    {
        Some(other) => Err(Error::Circular { opposite: other.name.clone() }),
        None => Ok(()),
    }
}

pub(super) fn check_resume(state: &State, task: &TaskName) -> Result<(), Error> {
    check_start(state, task, state.task(task).map_or("", |it| it.config.as_str()))?;

    // The target may have the triggers.
    if state.cutover(task).is_some_and(|it| {
        it.cutover.has_entered(Step::HandOver)
            && it.cutover.step.is_some_and(|step| step != Step::Watch)
    }) {
        return Err(Rejection::CutoverRunning { task: task.clone() }.into());
    }

    Ok(())
}

/// Refuses checkpoints that a cutover has marked, also one of another cluster. A subtask reports an
/// unreadable target itself.
pub(super) async fn check_checkpoints(subtasks: &[SubtaskConfig]) -> Result<(), Error> {
    for subtask in subtasks.iter().filter(|it| it.mode.has_target()) {
        let settings = async { Ok(ValidationStore::connect(subtask).await?.settings().await?) };
        if in_target(subtask, Box::pin(settings)).await.is_ok_and(|it| it.is_cut_over) {
            return Err(Error::CutOver);
        }
    }
    Ok(())
}
