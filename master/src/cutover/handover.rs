//! The steps of a cutover that change the servers and the task.
//!
//! Triggers are created only while the task is paused, and events only after it is stopped. Stopping it is the last step
//! that can fail the cutover.

use dm_config::db::DbConfig;
use dm_model::error::Chain;
use dm_proto::pb::CutoverReport;
use dm_validation::cutover::object::{Creation, Kind};

use super::{
    advice,
    inventory::Inventory,
    job::{Command, CutoverJob, JobSource, LeaderApi},
    lag,
    objects::Objects,
    obstacle::{Failure, Obstacle},
    reverse,
    undo::{Undo, UndoLog},
};
use crate::error::Error;

#[derive(Debug, Clone, Copy)]
pub(super) enum Switch {
    On,
    Off,
}

pub(super) async fn set_read_only(job: &CutoverJob, undo: &mut UndoLog) -> Result<(), Failure> {
    for source in &job.sources {
        for (variable, is_on) in source.connect().await?.read_only_variables().await? {
            if !is_on {
                job.say(format!("setting {variable} in source {}", source.id()));
                switch(&source.config.from, variable, Switch::On, undo).await?;
            }
        }
    }
    Ok(())
}

pub(super) async fn switch(
    server: &DbConfig,
    variable: &'static str,
    to: Switch,
    undo: &mut UndoLog,
) -> Result<(), Obstacle> {
    let (new, old) = match to {
        Switch::On => ("ON", "OFF"),
        Switch::Off => ("OFF", "ON"),
    };
    let outcome =
        undo.execute(server, &format!("SET GLOBAL {variable} = {new}"), format!("SET GLOBAL {variable} = {old}")).await;
    outcome.map_err(|error| Obstacle::NotSwitched {
        server: format!("{}:{}", server.host, server.port),
        reason: Chain(&error).to_string(),
    })
}

pub(super) async fn run(
    job: &CutoverJob,
    leader: &impl LeaderApi,
    inventory: &Inventory,
    objects: &Objects,
    undo: &mut UndoLog,
    report: &mut CutoverReport,
) -> Result<(), Failure> {
    pause(job, leader, undo).await?;
    let (events, others): (Vec<&Creation>, Vec<&Creation>) = objects
        .missing
        .iter()
        .filter(|it| job.request.create_objects && it.refusal.is_none())
        .partition(|it| it.object.kind == Kind::Event);
    for creation in others {
        undo.push(Undo::Execute(
            job.target.clone(),
            format!("DROP {} IF EXISTS {}", creation.object.kind.keyword(), creation.name),
        ));
        // The reverse task's start drops the source's triggers, so the target must have them.
        let is_optional = job.request.accept_incomplete && !(job.request.reverse && creation.object.is_active);
        match create(job, creation, report).await {
            Err(obstacle) if is_optional => report.warnings.push(obstacle.to_string()),
            outcome => outcome?,
        }
    }
    let rollback_plan = if job.request.reverse {
        reverse::start(job, leader, inventory, objects, undo).await?
    } else {
        advice::rollback_plan(job, inventory).await?
    };
    if job.connect_target().await?.facts().read_only {
        if job.request.set_read_only {
            switch(&job.target, "read_only", Switch::Off, undo).await?;
        } else {
            report.warnings.push("the target is read-only: run SET GLOBAL read_only = OFF there".to_owned());
        }
    }
    job.require_client()?;
    if job.stops_task() {
        let stopped = leader.execute(Command::Stop(job.request.task.clone())).await;
        stopped.map_err(|reason| Obstacle::NotPaused { reason })?;
    }
    if job.request.create_objects {
        start_events(job, &events, objects, report).await;
        let is_left = |title: &String| !report.created_objects.contains(title);
        let left: Vec<String> = objects.missing.iter().map(Creation::title).filter(is_left).collect();
        report.missing_objects.retain(|it| it.starts_with("sequence") || it.starts_with("package"));
        report.missing_objects.extend(left);
    }
    report.next_steps = advice::next_steps(job, report);
    report.rollback_plan = Some(rollback_plan);
    Ok(())
}

async fn pause(job: &CutoverJob, leader: &impl LeaderApi, undo: &mut UndoLog) -> Result<(), Obstacle> {
    if !job.sources.iter().any(JobSource::is_replicated) {
        return Ok(());
    }
    let task = &job.request.task;
    let status = leader.status(task).await;
    if !job.sources.iter().all(|source| lag::is_idle(source, &status)) {
        undo.push(Undo::Resume(task.clone()));
    }
    job.say("pausing the task");
    leader.execute(Command::Pause(task.clone())).await.map_err(|reason| Obstacle::NotPaused { reason })
}

async fn create(job: &CutoverJob, creation: &Creation, report: &mut CutoverReport) -> Result<(), Obstacle> {
    let created = async {
        Ok::<_, Error>(job.connect_target().await?.create_object(&creation.name.schema, &creation.definition).await?)
    };
    created
        .await
        .map_err(|error| Obstacle::NotCreated { reason: format!("{}: {}", creation.title(), Chain(&error)) })?;
    report.created_objects.push(creation.title());
    Ok(())
}

/// An event may write at once, which cannot be undone. So failures are only warnings here.
async fn start_events(job: &CutoverJob, events: &[&Creation], objects: &Objects, report: &mut CutoverReport) {
    for event in events {
        if let Err(obstacle) = create(job, event, report).await {
            report.warnings.push(obstacle.to_string());
        }
    }
    for event in &objects.disabled_events {
        let enabled =
            async { Ok::<_, Error>(job.connect_target().await?.execute(&event.alter_event("ENABLE")).await?) };
        report.warnings.extend(enabled.await.err().map(|error| Chain(&error).to_string()));
    }
}
