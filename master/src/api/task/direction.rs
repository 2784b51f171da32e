//! Keeps a task and its reverse task from replicating each other's writes (ADR 47), and warns about resuming a task
//! after its cutover.

use std::time::Duration;

use dm_cutover::rollback_plan::{HEADER, reverse_name};
use dm_model::{SubtaskId, TaskName};
use dm_state::{State, record::DesiredStage};
use dm_store::validation::ValidationStore;
use tokio::time::timeout;

use crate::{context::Context, error::Error, leader::fence::config_with_target};

/// A task can be resumed while its target is down.
const TARGET_WAIT: Duration = Duration::from_secs(3);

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

/// `None` if the task was not cut over, or the target does not answer.
pub(super) async fn cutover_warning(context: &Context, state: &State, ids: &[SubtaskId]) -> Option<String> {
    let config = config_with_target(context, state, ids.first()?).ok()?;
    let mut store = timeout(TARGET_WAIT, ValidationStore::connect(&config)).await.ok()?.ok()?;
    let settings = timeout(TARGET_WAIT, store.settings()).await.ok()?.ok()?;
    settings.is_cut_over.then(|| {
        format!(
            "Warning: this task was cut over. If the application uses the target, run `stop-task`: changes in the source \
             would overwrite its writes. If you have abandoned the cutover, allow repairs again in the target: {}\n",
            "--abandon"
        )
    })
}

fn opposite(state: &State, task: &TaskName, file: &str) -> Option<TaskName> {
    let other = state.task(&TaskName::parse(reverse_name(task.as_str())).ok()?)?;
    (file.starts_with(HEADER) || other.config.as_str().starts_with(HEADER)).then(|| other.name.clone())
}
