//! Keeps a task from replicating over the application's writes after its cutover, and a task and
//! its reverse task from replicating each other's writes (ADR 47).
//!
//! The masters' state may be older than a cutover, so the servers have evidence too: a cutover
//! marks the task's checkpoints as ended, and writes a record (`dm_primary`) to the server that it
//! makes the primary.

use std::time::Duration;

use dm_config::SubtaskConfig;
use dm_cutover::primary;
use dm_cutover_machine::Step;
use dm_cutover_rules::rollback_plan::{HEADER, reverse_name};
use dm_fence::primary::Side;
use dm_model::TaskName;
use dm_precheck::gather::meta_tables;
use dm_state::{Rejection, State};
use dm_store::{
    primary::{Row, has_any_ended},
    source_position,
};
use futures::future::join_all;
use tokio::time::timeout;
use tracing::warn;

use crate::{api::ApiError, error::Error, tables::in_target};

/// How long a start waits for the servers' records.
const SURVEY_LIMIT: Duration = Duration::from_secs(5);

/// Refuses a task that was cut over, or whose opposite task exists. A matching name alone could be
/// a coincidence, so one of the two files must begin with the `HEADER` that a cutover writes.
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

    // From the step HandOver on, the target may have the source's triggers, which would fire again
    // for replicated rows. Watch is the last step, and only reads.
    if state.cutover(task).is_some_and(|record| {
        record.cutover.has_entered(Step::HandOver)
            && record.cutover.step.is_some_and(|step| step != Step::Watch)
    }) {
        return Err(Rejection::CutoverRunning { task: task.clone() }.into());
    }

    Ok(())
}

/// Refuses checkpoints that a cutover has marked, also one of another cluster. A subtask reports an
/// unreadable target itself.
pub(super) async fn check_checkpoints(subtasks: &[SubtaskConfig]) -> Result<(), ApiError> {
    let Some(first) = subtasks.iter().find(|it| it.mode.has_target()) else { return Ok(()) };
    let has_ended = async { Ok(has_any_ended(subtasks).await?) };
    if !matches!(in_target(first, Box::pin(has_ended)).await, Ok(true)) {
        return Ok(());
    }

    let mut report = Error::CutOver.report();
    let survey = Box::pin(primary::read_records(subtasks, SURVEY_LIMIT)).await;
    report.message = format!("{}; {}", report.message, survey.describe());

    Err(ApiError::PrecheckFailed { report: report.to_string() })
}

/// Lets a task whose meta data was just removed write to a former primary. If a cutover starts it
/// as its reverse task, the server records that, so that the meta data is removed only once.
pub(super) async fn admit(state: &State, subtasks: &[SubtaskConfig]) -> Result<(), Error> {
    let Some(first) = subtasks.iter().find(|it| it.mode.has_target()) else { return Ok(()) };
    let reversing = state.cutovers().find(|record| {
        record.opposite == first.id.task && record.cutover.step == Some(Step::Reverse)
    });

    let write = async {
        let row = Row::of(first, Side::Target);
        let mut target = row.connect().await?;
        let record = match reversing {
            Some(record) => Some(primary::reversed(&record.cutover)),
            None => row.read(&mut target).await?.map(|record| record.started_over()),
        };

        if let Some(record) = record {
            row.write(&mut target, &record).await?;
        }
        Ok(())
    };

    in_target(first, Box::pin(write)).await
}

/// Updates the record that an earlier cutover has left in each source. Otherwise it would
/// contradict a task that starts from scratch, whenever that task's target does not answer. The
/// task needs no write to its sources, so a failure is only logged.
pub(super) async fn supersede_in_sources(subtasks: &[SubtaskConfig], is_meta_removed: bool) {
    let writes = subtasks.iter().filter(|it| it.mode.has_target()).map(|subtask| async move {
        let write = Box::pin(supersede(subtask, is_meta_removed));
        let error = match timeout(SURVEY_LIMIT, write).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.text(),
            Err(elapsed) => elapsed.to_string(),
        };
        warn!(subtask = %subtask.id, error, "the source may keep the record of an earlier cutover");
    });

    join_all(writes).await;
}

async fn supersede(subtask: &SubtaskConfig, is_meta_removed: bool) -> Result<(), Error> {
    let row = Row::of(subtask, Side::Source);
    let mut source = row.connect().await?;
    let Some(record) = row.read(&mut source).await? else { return Ok(()) };

    // A write could break a replica's replication.
    if record.is_primary || source.is_replica().await? {
        return Ok(());
    }

    if is_meta_removed || !source_position::has_run(&meta_tables(subtask).await?).await? {
        row.write(&mut source, &record.migrated_again()).await?;
    }
    Ok(())
}
