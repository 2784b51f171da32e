//! Switches `read_only`, `super_read_only` and `event_scheduler`. Only what the cutover has changed is restored.
//!
//! With `--set-read-only`, `dmctl cutover` stops writes to the sources and allows them in the target. Each change
//! records its inverse in the `UndoLog`, which runs if the cutover fails.

use dm_config::db::DbConfig;
use dm_model::error::Chain;

use super::{
    job::CutoverJob,
    obstacle::{Failure, Obstacle},
    undo::{Undo, UndoLog},
};

#[derive(Debug, Clone, Copy)]
pub(super) enum Switch {
    On,
    Off,
}

pub(super) async fn set_in_sources(job: &CutoverJob, undo: &mut UndoLog<'_>) -> Result<(), Failure> {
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

/// Switches the event scheduler of the sources with these indexes. The events keep their status, so the target gets
/// them enabled.
pub(super) async fn switch_schedulers(
    job: &CutoverJob,
    sources: &[usize],
    to: Switch,
    undo: &mut UndoLog<'_>,
) -> Result<(), Obstacle> {
    for &source_idx in sources {
        switch(&job.sources[source_idx].config.from, "event_scheduler", to, undo).await?;
    }
    Ok(())
}

pub(super) async fn switch(
    server: &DbConfig,
    variable: &'static str,
    to: Switch,
    undo: &mut UndoLog<'_>,
) -> Result<(), Obstacle> {
    let (new, old) = match to {
        Switch::On => ("ON", "OFF"),
        Switch::Off => ("OFF", "ON"),
    };
    let inverse = Undo::Execute(server.clone(), format!("SET GLOBAL {variable} = {old}"));
    let outcome = undo.execute(server, &format!("SET GLOBAL {variable} = {new}"), inverse).await;
    outcome.map_err(|error| Obstacle::NotSwitched {
        variable,
        server: format!("{}:{}", server.host, server.port),
        reason: Chain(&error).to_string(),
    })
}

/// Makes the target writable if `--set-read-only` allows it. Returns a warning if it stays read-only.
pub(super) async fn clear_in_target(job: &CutoverJob, undo: &mut UndoLog<'_>) -> Result<Option<String>, Failure> {
    if !job.connect_target().await?.facts().read_only {
        return Ok(None);
    }
    if !job.request.set_read_only {
        return Ok(Some("the target is read-only: run SET GLOBAL read_only = OFF there".to_owned()));
    }
    switch(&job.target, "read_only", Switch::Off, undo).await?;
    Ok(None)
}
