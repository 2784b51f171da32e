//! The steps of a cutover that change the servers and the task.
//!
//! Triggers are created only while the task is paused, and events only after it is stopped. Stopping it is the last step
//! whose failure undoes the cutover.
//!
//! The steps run once the target is verified, just before the application moves to it. Changes record their inverse in
//! the `UndoLog`, which runs after a failure.

use dm_cutover::object::{Creation, Kind};
use dm_model::error::Chain;
use dm_mysql::inspector::Inspector;
use dm_proto::pb::{CutoverEvent, CutoverReport};
use dm_store::validation::{Setting, ValidationStore};

use super::{
    advice,
    inventory::Inventory,
    job::{Command, CutoverJob, JobSource, LeaderApi},
    lag,
    objects::{Objects, definitions::create_object},
    obstacle::{Failure, Obstacle, require_none},
    read_only::{self, Switch},
    reverse,
    undo::{self, Undo, UndoLog},
    watch::Watch,
};
use crate::error::Error;

/// The state in which the target was found equal to the sources.
pub(super) struct Verified<'a> {
    pub(super) inventory: Inventory,
    pub(super) objects: Objects,
    pub(super) watch: Watch<'a>,
}

/// `schedulers`: the indexes of the sources whose event scheduler the cutover has switched off.
pub(super) async fn run(
    job: &CutoverJob,
    leader: &impl LeaderApi,
    mut verified: Verified<'_>,
    schedulers: &[usize],
    undo: &mut UndoLog<'_>,
    report: &mut CutoverReport,
) -> Result<(), Failure> {
    let (inventory, objects, watch) = (&verified.inventory, &verified.objects, &mut verified.watch);
    let task = &job.request.task;
    if job.stops_task() {
        // `validation report` needs the task.
        match leader.validation_report(task).await {
            Ok(found) => job.send(CutoverEvent { validation: Some(found), ..CutoverEvent::default() }).await,
            Err(reason) => report.warnings.push(format!("there is no validation report: {reason}")),
        }
    }
    pause(job, leader, undo).await?;
    let (events, others): (Vec<&Creation>, Vec<&Creation>) = objects
        .missing
        .iter()
        .filter(|it| job.request.create_objects && it.refusal.is_none())
        .partition(|it| it.object.kind == Kind::Event);
    for creation in others {
        job.require_uninterrupted()?;
        let drop = format!("DROP {} IF EXISTS {}", creation.object.kind.keyword(), creation.name);
        let created = undo.change(Undo::Execute(job.target.clone(), drop), Box::pin(create(job, creation))).await;
        // The reverse task's start drops the source's triggers, so the target must have them.
        let is_optional = job.request.accept_incomplete && !(job.request.reverse && creation.object.is_active);
        match note(creation, created, report) {
            Err(obstacle) if is_optional => report.warnings.push(obstacle.to_string()),
            outcome => outcome?,
        }
    }
    let rollback_plan = if job.request.reverse {
        require_none(&watch.look().await?)?;
        let plan = reverse::start(job, leader, inventory, objects, undo).await?;
        // The events are disabled now, and a rollback needs the scheduler.
        read_only::switch_schedulers(job, schedulers, Switch::On, undo).await?;
        plan
    } else {
        advice::rollback_plan(job, inventory).await?
    };
    Box::pin(record_completion(job, undo)).await?;
    require_none(&watch.look().await?)?;
    report.warnings.extend(read_only::clear_in_target(job, undo).await?);
    job.require_uninterrupted()?;
    if job.stops_task() {
        job.say(format!("stopping task {task}"));
        undo::retry(|| undo::stop(leader, task)).await.map_err(|reason| Obstacle::NotPaused { reason })?;
        job.send(CutoverEvent { committed: true, ..CutoverEvent::default() }).await;
        report_late_writes(watch, report).await;
    }
    if job.request.create_objects {
        start_events(job, &events, objects, report).await;
        report.missing_objects.retain(|title| !report.created_objects.contains(title));
    }
    report.next_steps = advice::next_steps(job, report);
    report.rollback_plan = Some(rollback_plan);
    Ok(())
}

/// Forbids repairs from now on. The record of an earlier cutover outlasts the undo of this one.
async fn record_completion(job: &CutoverJob, undo: &mut UndoLog<'_>) -> Result<(), Failure> {
    let _ = undo;
    for source in &job.sources {
        ValidationStore::connect(&source.config).await?.set(Setting::CutOver(true)).await?;
    }
    Ok(())
}

/// The last look, when nothing can be undone any more. It precedes the target's events, whose writes the reverse task
/// brings to the source.
async fn report_late_writes(watch: &mut Watch<'_>, report: &mut CutoverReport) {
    match watch.look().await {
        Ok(obstacles) => {
            for obstacle in obstacles {
                if let Obstacle::Written { id, what } = obstacle {
                    report.obstacles.push(Obstacle::WrittenLate { id, what }.to_message());
                } else {
                    report.warnings.push(obstacle.to_string());
                }
            }
        }
        Err(error) => report.warnings.push(format!("the last check for writes has failed: {}", Chain(&error))),
    }
}

async fn pause(job: &CutoverJob, leader: &impl LeaderApi, undo: &mut UndoLog<'_>) -> Result<(), Obstacle> {
    if !job.sources.iter().any(JobSource::is_replicated) && !job.request.reverse {
        return Ok(());
    }
    let task = &job.request.task;
    let status = leader.status(task).await;
    if !job.sources.iter().all(|source| lag::is_idle(source, &status)) {
        undo.push(Undo::Resume(task.clone())).await;
    }
    job.say("pausing the task");
    undo::retry(|| leader.execute(Command::Pause(task.clone()))).await.map_err(|reason| Obstacle::NotPaused { reason })
}

async fn create(job: &CutoverJob, creation: &Creation) -> dm_mysql::Result<()> {
    create_object(&mut Inspector::connect(&job.target).await?, &creation.name.schema, &creation.definition).await
}

fn note(creation: &Creation, created: dm_mysql::Result<()>, report: &mut CutoverReport) -> Result<(), Obstacle> {
    if let Err(error) = created {
        // The error's own text repeats the definition.
        let cause = std::error::Error::source(&error).map_or_else(|| error.to_string(), ToString::to_string);
        return Err(Obstacle::NotCreated { reason: format!("{}: {cause}", creation.title()) });
    }
    report.created_objects.push(creation.title());
    Ok(())
}

/// An event may write at once, which cannot be undone. So failures are only warnings here.
async fn start_events(job: &CutoverJob, events: &[&Creation], objects: &Objects, report: &mut CutoverReport) {
    for event in events {
        if let Err(obstacle) = note(event, create(job, event).await, report) {
            report.warnings.push(obstacle.to_string());
        }
    }
    for event in &objects.disabled_events {
        let enabled =
            async { Ok::<_, Error>(job.connect_target().await?.execute(&event.alter_event("ENABLE")).await?) };
        report.warnings.extend(enabled.await.err().map(|error| Chain(&error).to_string()));
    }
}
