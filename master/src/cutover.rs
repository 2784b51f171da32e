//! `dmctl cutover`: proves that the target can take over from the sources, and prepares it.
//!
//! A cutover runs on the master that was asked and stores nothing, so it can be interrupted and repeated at any time.
//! It changes something only after all checks have passed: it raises counters in the target and pauses the task.
//! `dm-validation` has the rules; docs/operations/cutover.md explains the steps.

mod advice;
mod comparison;
mod counters;
mod duplicates;
mod inventory;
mod job;
mod lag;
mod obstacle;
mod watch;

use std::time::Duration;

use dm_proto::pb::{CutoverReport, TableResult};
use tokio::time::{Instant, sleep};

pub(crate) use self::job::{CutoverJob, LeaderApi};
use self::{inventory::Inventory, obstacle::Obstacle, watch::Watch};
use crate::error::Error;

/// The pause between two questions for the task's status.
const POLL: Duration = Duration::from_millis(250);

/// Runs all steps. The report has what was found until the first step that failed.
pub(crate) async fn run(job: &CutoverJob, leader: &impl LeaderApi) -> CutoverReport {
    let mut report = CutoverReport { dry_run: job.request.dry_run, ..CutoverReport::default() };
    report.obstacles = match Box::pin(steps(job, leader, &mut report)).await {
        Ok(obstacles) => obstacles.iter().map(Obstacle::to_message).collect(),
        Err(error) => vec![obstacle::message(&error)],
    };
    report.result = report.obstacles.is_empty();
    report.msg = match (report.result, report.dry_run) {
        (true, false) => "the target is ready for the application, and the task is paused",
        (true, true) => "a cutover would succeed now; nothing was changed",
        (false, false) => "the cutover is not complete: do not move the application",
        (false, true) => "a cutover would not succeed now; nothing was changed",
    }
    .to_owned();
    tracing::info!(task = job.request.task, is_ready = report.result, is_dry_run = report.dry_run, "cutover ended");
    report
}

async fn steps(job: &CutoverJob, leader: &impl LeaderApi, report: &mut CutoverReport) -> Result<Vec<Obstacle>, Error> {
    let is_dry_run = job.request.dry_run;
    let mut watch = Watch::begin(job).await?;
    let mut obstacles = wait_for_quiet(job, &mut watch).await?;
    if is_dry_run || obstacles.is_empty() {
        obstacles.extend(wait_for_target(job, leader, &watch).await);
    }
    report.sources = watch.positions();
    report.warnings = watch.warnings();
    if !is_dry_run && !obstacles.is_empty() {
        return Ok(obstacles);
    }

    let inventory = Inventory::read(job).await?;
    report.warnings.extend(inventory.warnings());
    report.warnings.extend(duplicates::warnings(job).await?);
    let begun = Instant::now();
    let compared = comparison::compare_all(job, &inventory).await?;
    report.comparison_seconds = begun.elapsed().as_secs();
    if obstacles.is_empty() {
        obstacles = confirm(job, leader, &mut watch).await?;
    }
    let unsettled = (!obstacles.is_empty()).then_some("the source or the target was still changing");
    report.tables = compared.into_iter().map(|table| table.into_message(unsettled)).collect();
    obstacles.extend(of_tables(job, report));
    report.missing_objects = inventory.missing_objects.clone();
    if is_dry_run {
        report.counters = counters::statements(job, &inventory).await?;
    }
    if is_dry_run || !obstacles.is_empty() {
        return Ok(obstacles);
    }

    counters::raise(job, &inventory, &mut report.counters).await?;
    let obstacles = confirm(job, leader, &mut watch).await?;
    if !obstacles.is_empty() {
        return Ok(obstacles);
    }
    report.sources = watch.positions();
    // Before the pause, so that an error leaves the task running. It has no more rows to write.
    let rollback_plan = advice::rollback_plan(job, &inventory).await?;
    if job.sources.iter().any(job::JobSource::is_replicated) {
        job.say("pausing the task");
        if let Err(reason) = leader.pause(&job.request.task).await {
            return Ok(vec![Obstacle::NotPaused { reason }]);
        }
    }
    report.next_steps = advice::next_steps(job, &inventory);
    report.rollback_plan = Some(rollback_plan);
    Ok(Vec::new())
}

/// Waits until nobody has written to the task's tables for the quiet time. A dry run looks only once.
async fn wait_for_quiet(job: &CutoverJob, watch: &mut Watch<'_>) -> Result<Vec<Obstacle>, Error> {
    job.say(format!("checking that nobody writes to the source for {:?}", job.quiet_time()));
    let begun = Instant::now();
    loop {
        sleep(job.quiet_time()).await;
        let obstacles = watch.look().await?;
        match obstacles.first() {
            Some(first) if !job.request.dry_run && begun.elapsed() < job.timeout() => {
                job.say(format!("waiting: {first}"))
            }
            Some(_) | None => return Ok(obstacles),
        }
    }
}

/// Waits until the target has everything that the sources had at the last look.
async fn wait_for_target(job: &CutoverJob, leader: &impl LeaderApi, watch: &Watch<'_>) -> Vec<Obstacle> {
    let begun = Instant::now();
    let mut said_at = begun;
    loop {
        let status = leader.status(&job.request.task).await;
        let obstacles: Vec<Obstacle> = watch.ends().filter_map(|(source, end)| lag::of(source, end, &status)).collect();
        let Some(first) = obstacles.first() else { return obstacles };
        if begun.elapsed() >= job.timeout() || obstacles.iter().any(|it| matches!(it, Obstacle::Paused { .. })) {
            return obstacles;
        }
        if said_at.elapsed() >= job::PROGRESS_INTERVAL {
            job.say(format!("waiting: {first}"));
            said_at = Instant::now();
        }
        sleep(POLL).await;
    }
}

/// Checks that nothing was written since the last look, and that replication has not stopped at anything.
async fn confirm(job: &CutoverJob, leader: &impl LeaderApi, watch: &mut Watch<'_>) -> Result<Vec<Obstacle>, Error> {
    let obstacles = watch.look().await?;
    Ok(if obstacles.is_empty() { wait_for_target(job, leader, watch).await } else { obstacles })
}

fn of_tables(job: &CutoverJob, report: &CutoverReport) -> Vec<Obstacle> {
    let count = |result| report.tables.iter().filter(|table| table.result() == result).count();
    let (n_different, n_not_compared) = (count(TableResult::Different), count(TableResult::NotCompared));
    let obstacles = [
        report.tables.is_empty().then_some(Obstacle::NoTables),
        (n_different > 0).then_some(Obstacle::Different { n_tables: n_different }),
        (n_not_compared > 0 && !job.request.accept_incomplete)
            .then_some(Obstacle::Incomplete { n_tables: n_not_compared }),
    ];
    obstacles.into_iter().flatten().collect()
}
