//! The start position of an incremental task without `meta` (the task file's start position) and
//! `--start-time`: the end of the source's binlog.
//!
//! The leader stores it in the target's progress row before the subtask exists, so no worker, retry
//! or failover can choose a later one. Existing progress is never changed.
//!
//! The other functions only compose notes for the answer of `start-task`, about what an earlier run
//! of the task has left in the target.

use dm_config::{SubtaskConfig, TaskConfig, subtask::copy_rules::CopyRules, task::TaskMode};
use dm_model::{Flavor, Location, SubtaskId, error::Scope};
use dm_mysql::{Connector, Purpose, ServerFacts, facts, inquiry, schema};
use dm_precheck::gather::{LIMIT, meta_tables};
use dm_store::{fence::selection, source_position};
use tokio::time::timeout;

use crate::{
    error::Error,
    leader::fence::{Foreign, store_start},
    leader_state::LeaderState,
    tables,
};

/// Stores the start position of each subtask in `new` that needs one, and returns a line about each
/// for the answer.
pub(super) async fn pin(
    leading: &LeaderState,
    task: &TaskConfig,
    subtasks: &[SubtaskConfig],
    new: &[SubtaskId],
    foreign: Foreign,
) -> Result<String, Error> {
    let mut lines = String::new();
    for subtask in subtasks.iter().filter(|subtask| new.contains(&subtask.id)) {
        let source = &subtask.id.source;
        if task.mode != TaskMode::Incremental
            || task.instance(source).is_some_and(|it| it.meta.is_some())
        {
            continue;
        }

        let (facts, end) = timeout(LIMIT, binlog_end(subtask))
            .await
            .map_err(|_| Error::SourceSilent {
                source_id: source.clone(),
                seconds: LIMIT.as_secs(),
            })?
            .map_err(|error| Error::of_database(Scope::Upstream, error))?;

        // The precheck reports a source without a binlog; if that is skipped, the worker does.
        let Some(end) = end else { continue };
        let subtask =
            SubtaskConfig { flavor: subtask.flavor.or(Some(facts.flavor)), ..subtask.clone() };
        lines += &if store_start(leading, &subtask, &end, &facts.server_uuid, foreign).await? {
            format!(
                "Source {source} has no `meta`, so replication starts at the current end of its \
                 binlog: {end}\n"
            )
        } else {
            format!("Source {source} continues from the checkpoint in the target.\n")
        };
    }

    Ok(lines)
}

/// A line that names the subtasks which will not copy from the beginning, because an earlier task
/// of this name has left a checkpoint. Empty if there are none.
pub(super) async fn resumed_copies(subtasks: &[SubtaskConfig]) -> String {
    let mut sources = Vec::new();
    for subtask in subtasks.iter().filter(|subtask| subtask.mode.has_load()) {
        let has_run = async { Ok(source_position::has_run(&meta_tables(subtask).await?).await?) };
        // The subtask itself reports meta tables that cannot be read.
        if tables::in_target(subtask, Box::pin(has_run)).await.unwrap_or(false) {
            sources.push(subtask.id.source.as_str());
        }
    }

    if sources.is_empty() {
        return String::new();
    }

    format!(
        "The task continues from an earlier checkpoint in the target for {}, \
         so copied rows are not copied again. To start over, start it with `--remove-meta` \
         (`remove_meta` in the HTTP API).\n",
        sources.join(", ")
    )
}

/// A line for each table that the subtasks' last runs have left out, or have routed elsewhere.
pub(super) async fn changed_tables(subtasks: &[SubtaskConfig]) -> String {
    let mut lines = Vec::new();
    for subtask in
        subtasks.iter().filter(|subtask| subtask.mode.has_load() && subtask.mode.has_sync())
    {
        let compare = async {
            let target = meta_tables(subtask).await?;
            let mut conn = target.connector().connect().await?;
            let last = selection::load(&mut conn, &target).await;
            let _closed = conn.disconnect().await;

            let Some(last) = last?.filter(|last| last.rules != CopyRules::of(subtask)) else {
                return Ok(Vec::new());
            };
            let names = tables::replicated(subtask).await?;
            let added = last.rules.added(subtask, names.clone())?;
            let rerouted = last.rules.rerouted(subtask, names)?;
            Ok(tables::describe_change(&subtask.id.source, &added, &rerouted))
        };

        // The subtask itself reports a server that cannot be read.
        lines.extend(tables::in_target(subtask, Box::pin(compare)).await.unwrap_or_default());
    }

    lines.into_iter().map(|line| line + ".\n").collect()
}

async fn binlog_end(subtask: &SubtaskConfig) -> dm_mysql::Result<(ServerFacts, Option<Location>)> {
    let mut conn = Connector::new(&subtask.from, Purpose::Check).connect().await?;
    let facts = facts(&mut conn).await?;
    let mut end = schema::binlog_status(&mut conn, &facts).await?;
    if let Some(end) = &mut end {
        if subtask.enable_gtid && facts.flavor == Flavor::MariaDb {
            // `gtid_binlog_pos` was read after the position, and may include later transactions.
            end.gtid = Some(inquiry::gtids_before(&mut conn, facts.flavor, &end.position).await?);
        }
        end.gtid = end.gtid.take().filter(|set| subtask.enable_gtid && !set.is_empty());
    }

    let _closed = conn.disconnect().await;

    Ok((facts, end))
}
