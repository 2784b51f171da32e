//! Keeps a task and its reverse task from replicating each other's writes (ADR 47).

use dm_model::TaskName;
use dm_state::{State, record::DesiredStage};
use dm_validation::cutover::rollback_plan::{HEADER, reverse_name};

use crate::error::Error;

/// Only a file that a cutover has written may start beside its opposite, and only if that is paused.
pub(super) fn check_start(state: &State, task: &TaskName, file: &str) -> Result<(), Error> {
    let Some(opposite) = opposite(state, task, file) else { return Ok(()) };
    let is_paused = state.subtasks_of_task(&opposite).all(|it| it.desired_stage != DesiredStage::Running);
    if is_paused && file.starts_with(HEADER) { Ok(()) } else { Err(Error::Circular { opposite }) }
}

pub(super) fn check_resume(state: &State, task: &TaskName) -> Result<(), Error> {
    let opposite = state.task(task).and_then(|it| opposite(state, task, it.config.as_str()));
    opposite.map_or(Ok(()), |opposite| Err(Error::Circular { opposite }))
}

fn opposite(state: &State, task: &TaskName, file: &str) -> Option<TaskName> {
    let other = state.task(&TaskName::parse(reverse_name(task.as_str())).ok()?)?;
    (file.starts_with(HEADER) || other.config.as_str().starts_with(HEADER)).then(|| other.name.clone())
}
