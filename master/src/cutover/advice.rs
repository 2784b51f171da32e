//! What the operator does after a cutover, and how the application can go back to the source.

use dm_cutover::rollback_plan::RollbackPlan;
use dm_model::{Location, shell_word};
use dm_mysql::inspector::Inspector;
use dm_proto::pb;
use serde_json::{Value, json};

use super::{inventory::Inventory, job::CutoverJob};
use crate::error::Error;

/// `ER_SPECIFIC_ACCESS_DENIED_ERROR`
const LACKS_PRIVILEGE: u16 = 1227;

pub(super) fn next_steps(job: &CutoverJob, report: &pb::CutoverReport) -> Vec<String> {
    let create = if job.request.create_objects {
        "Replace the missing objects, or make sure that the application does not need them."
    } else {
        "Create the missing objects with the objects script. Do not resume the task after that."
    };
    let steps = [
        Some("Review the accounts script and run it in the target, if you have not yet.".to_owned()),
        (!report.missing_objects.is_empty()).then(|| create.to_owned()),
        Some("Point the application to the target. Do not let it write to the source again.".to_owned()),
        (!job.stops_task()).then(|| format!("Run `dmctl stop-task {}`.", shell_word(&job.request.task))),
    ];
    steps.into_iter().flatten().collect()
}

pub(super) async fn rollback_plan(job: &CutoverJob, inventory: &Inventory) -> Result<pb::CutoverRollbackPlan, Error> {
    let task = shell_word(&job.request.task);
    let mut way = pb::CutoverRollbackPlan::default();
    let mut target = job.connect_target().await?;
    let only_source = job.sources.first().filter(|_| job.sources.len() == 1 && inventory.is_one_to_one());
    let stop = if job.stops_task() { "" } else { "stop the task, then " };
    let later = if target.facts().is_tidb {
        let (timestamp, life_time) = target.tidb_timestamp().await?.unwrap_or_default();
        way.target_position = format!("TSO {timestamp}");
        let commands = job.sources.iter().map(|source| {
            let (host, port) = (&source.config.from.host, source.config.from.port);
            format!("`cdc cli changefeed create --start-ts={timestamp} --sink-uri='mysql://<user>:<password>@{host}:{port}/' --config=<file>`")
        });
        format!(
            "{stop}create a TiCDC changefeed within {life_time} (`tidb_gc_life_time`): {}. Its filter must \
             list only the migrated tables. It does not undo the task's routes.",
            commands.collect::<Vec<_>>().join(", ")
        )
    } else if let Some(end) = readable_binlog_end(&mut target).await? {
        way.target_position = end.to_string();
        let step = match only_source.map(|source| &source.config.from) {
            Some(from) => {
                let login = json!({"host": from.host, "port": from.port, "user": "<user>", "password": "<password>"});
                way.task_file = task_file(job, inventory, &end, login, "<source-id>");
                "add the target as a source (`operate-source create`), and start the task file below. \
                 The former source must let that task's user write, and its tables must have no triggers."
            }
            None => {
                "replicate from the target's position to each source. There is no task file, because \
                 the task merges sources or tables, and no route can split them again."
            }
        };
        format!("{stop}{step}")
    } else {
        "switch on the target's binlog, grant REPLICATION CLIENT there, and repeat the cutover. Without both, \
         only a new full copy leads back."
            .to_owned()
    };
    let resume = if job.stops_task() { String::new() } else { format!(", and run `dmctl resume-task {task}`") };
    let unlock = if job.request.set_read_only { "run SET GLOBAL read_only = OFF in the source, then " } else { "" };
    way.steps = vec![
        format!("Until the first write to the target: {unlock}let the application use the source again{resume}."),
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

pub(super) fn task_file(
    job: &CutoverJob,
    inventory: &Inventory,
    start: &Location,
    database: Value,
    source_id: &str,
) -> String {
    let way = RollbackPlan {
        task: &job.request.task,
        database,
        source_id,
        start,
        tables: inventory
            .tables
            .values()
            .filter_map(|table| Some((&table.name, &table.shards.first()?.name)))
            .collect(),
        foreign_tables: &inventory.foreign_tables,
    };
    way.task_file()
}
