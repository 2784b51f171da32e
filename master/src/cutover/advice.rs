//! What the operator does after a cutover, and how the application can go back to the source.

use dm_model::Location;
use dm_mysql::inspector::Inspector;
use dm_proto::pb;
use dm_validation::cutover::rollback_plan::RollbackPlan;

use super::{inventory::Inventory, job::CutoverJob};
use crate::error::Error;

/// `ER_SPECIFIC_ACCESS_DENIED_ERROR`
const LACKS_PRIVILEGE: u16 = 1227;

pub(super) fn next_steps(job: &CutoverJob, inventory: &Inventory) -> Vec<String> {
    let mut steps = vec!["Create the application's users and grants in the target: they are not migrated.".to_owned()];
    if !inventory.missing_objects.is_empty() {
        steps.push(
            "Create the missing objects in the target, or make sure that the application does not need them."
                .to_owned(),
        );
    }
    steps.push(
        "Check the source for further triggers, events and routines, unless its user has TRIGGER, EVENT and EXECUTE."
            .to_owned(),
    );
    steps.push("Point the application to the target. Do not let it write to the source again.".to_owned());
    steps.push(format!("Run `dmctl stop-task {}`.", job.request.task));
    steps
}

pub(super) async fn rollback_plan(job: &CutoverJob, inventory: &Inventory) -> Result<pb::CutoverRollbackPlan, Error> {
    let task = &job.request.task;
    let mut way = pb::CutoverRollbackPlan::default();
    let mut target = job.connect_target().await?;
    let is_one_to_one = job.sources.len() == 1
        && inventory
            .tables
            .values()
            .all(|table| matches!(table.shards.as_slice(), [shard] if shard.extracted.is_empty()));
    let later = if target.facts().is_tidb {
        let (timestamp, life_time) = target.tidb_timestamp().await?.unwrap_or_default();
        way.target_position = format!("TSO {timestamp}");
        let commands = job.sources.iter().map(|source| {
            let (host, port) = (&source.config.from.host, source.config.from.port);
            format!("`cdc cli changefeed create --start-ts={timestamp} --sink-uri='mysql://<user>:<password>@{host}:{port}/' --config=<file>`")
        });
        format!(
            "stop the task, and create a TiCDC changefeed within {life_time} (`tidb_gc_life_time`): {}. Its filter must \
             list only the migrated tables. It does not undo the task's routes.",
            commands.collect::<Vec<_>>().join(", ")
        )
    } else if let Some(end) = readable_binlog_end(&mut target).await? {
        way.target_position = end.to_string();
        match task_file(job, inventory, &end).filter(|_| is_one_to_one) {
            Some(text) => {
                way.task_file = text;
                "stop the task, add the target as a source (`operate-source create`), and start the task file below. \
                 The former source must let that task's user write, and its tables must have no triggers."
            }
            None => {
                "stop the task, and replicate from the target's position to each source. There is no task file, because \
                 the task merges sources or tables, and no route can split them again."
            }
        }
        .to_owned()
    } else {
        "switch on the target's binlog, grant REPLICATION CLIENT there, and repeat the cutover. Without both, \
         only a new full copy leads back."
            .to_owned()
    };
    way.steps = vec![
        format!(
            "Until the first write to the target: let the application use the source again, and run `dmctl resume-task {task}`."
        ),
        format!("To be able to go back later: {later}"),
    ];
    Ok(way)
}

/// The position only serves a rollback, so a missing privilege must not fail the cutover.
async fn readable_binlog_end(target: &mut Inspector) -> Result<Option<Location>, Error> {
    match target.binlog_end().await {
        Err(error) if error.number() == Some(LACKS_PRIVILEGE) => Ok(None),
        end => Ok(end?),
    }
}

fn task_file(job: &CutoverJob, inventory: &Inventory, start: &Location) -> Option<String> {
    let source = &job.sources.first()?.config.from;
    let way = RollbackPlan {
        task: &job.request.task,
        host: &source.host,
        port: source.port,
        start,
        tables: inventory
            .tables
            .values()
            .filter_map(|table| Some((&table.name, &table.shards.first()?.name)))
            .collect(),
        foreign_tables: &inventory.foreign_tables,
    };
    Some(way.task_file())
}
