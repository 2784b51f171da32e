//! Looks for what the original DM ("DM" below) has left of a task in the target, and plans how each
//! subtask resumes from it. Nothing is written here.
//!
//! `ignore-checking-items` does not switch this off: without it, a task of DM would be copied again
//! over its own rows.
//!
//! This module gathers the inputs of `plan::decide`: DM's checkpoint tables (`StoredCheckpoint`,
//! whose `global` row is the subtask's binlog position), and facts about both servers
//! (`Situation`). `meta` is the start position in the task file.

use std::collections::BTreeMap;

use dm_config::SubtaskConfig;
use dm_model::{SubtaskId, TableName, error::Scope};
use dm_mysql::{Connector, Purpose, facts, inquiry, schema};
use dm_original_checkpoint::{
    plan::{self, ImportPlan, Situation, keys_separate},
    stored::StoredCheckpoint,
};
use dm_precheck::{
    gather,
    gather::{GatheredServers, GatheredSource, GatheredTarget, LIMIT, Unseen},
    progress::Steps,
};
use dm_store::{
    original_checkpoint::{import, tables},
    source_position,
};
use futures::future::try_join_all;
use tokio::time::timeout;

use crate::error::Error;

/// Whether `start-task` was given `--accept-replay`, `--discard-load` and `--start-time`.
#[derive(Debug, Clone, Copy)]
pub(super) struct StartFlags {
    pub(super) accepts_replay: bool,
    pub(super) discards_load: bool,
    pub(super) has_start_time: bool,
}

/// A subtask that resumes from DM's work.
#[derive(Debug)]
pub(super) struct Planned {
    pub(super) subtask: SubtaskConfig,
    pub(super) plan: ImportPlan,
}

/// What was found and what will be done, for the user: one line for each subtask. It stays the same
/// while DM's tables do, also if the source is written.
pub(super) fn text(plans: &[Planned]) -> String {
    let line = |planned: &Planned| {
        let id = &planned.subtask.id;
        format!("Task {}, source {}: {}\n", id.task, id.source, planned.plan)
    };
    plans.iter().map(line).collect()
}

/// Plans for the subtasks in `new`. `subtasks` are all of the task, because they may share target
/// tables.
pub(super) async fn plans(
    subtasks: &[SubtaskConfig],
    new: &[SubtaskId],
    flags: StartFlags,
) -> Result<Vec<Planned>, Error> {
    let mut found = Vec::new();
    for (idx, subtask) in
        subtasks.iter().enumerate().filter(|(_, it)| new.contains(&it.id) && it.mode.has_target())
    {
        found.extend(
            limited(subtask, Box::pin(read(subtask, flags))).await?.map(|left| (idx, left)),
        );
    }

    if found.is_empty() {
        return Ok(Vec::new());
    }

    let seen = try_join_all(subtasks.iter().map(gather_facts)).await?;
    // For each target table, the extracted columns of each of its shards, with their values.
    let mut shards: BTreeMap<&TableName, Vec<&[(String, String)]>> = BTreeMap::new();
    for table in seen.iter().flat_map(|(source, _)| &source.tables) {
        if let Ok(target) = &table.target {
            shards.entry(target).or_default().push(&table.extracted);
        }
    }

    // For each shard, its target table and the definition in DM's checkpoint (`table_info`), to
    // find the merged tables whose shards differ in their columns.
    let mut tracked = Vec::new();
    for (idx, (stored, _)) in found.iter().filter(|(idx, _)| subtasks[*idx].shard_mode.is_some()) {
        let targets: BTreeMap<_, _> = seen[*idx]
            .0
            .tables
            .iter()
            .filter_map(|it| Some((&it.name, it.target.as_ref().ok()?)))
            .collect();
        tracked.extend(
            stored
                .tables
                .iter()
                .filter_map(|it| Some((*targets.get(&it.table)?, it.table_info.as_str()))),
        );
    }

    let unequal = plan::unequal_shards(&tracked);
    let mut plans = Vec::new();
    for (idx, (stored, mut situation)) in found {
        let subtask = &subtasks[idx];
        let (source, target) = &seen[idx];
        let table_defs = source
            .tables
            .iter()
            .filter_map(|table| Some((table.name.clone(), table.table_def.clone().ok()?)));

        situation.unequal.clone_from(&unequal);
        situation.tables = table_defs.collect();
        situation.server.clone_from(&source.facts.server_uuid);

        let others = seen.iter().enumerate().filter(|(other, _)| *other != idx);
        situation.shared =
            others.flat_map(|(_, (_, target))| target.tables.keys().cloned()).collect();

        for (name, table) in &target.tables {
            let shards = shards.get(name).map_or(&[][..], Vec::as_slice);
            // A table counts as merged only if rows of different shards could have the same key.
            if shards.len() > 1 && !table.as_ref().is_ok_and(|table| keys_separate(table, shards)) {
                situation.merged.insert(name.clone());
            }
            if table.as_ref().is_ok_and(|table| table.identity().is_none()) {
                situation.keyless.insert(name.clone());
            }
        }

        limited(subtask, Box::pin(complete(subtask, &stored, target, &mut situation))).await?;
        let refused =
            |refusal| Error::DmCheckpoint { source_id: subtask.id.source.clone(), refusal };
        let plan = plan::decide(&stored, &situation).map_err(refused)?;
        plans.extend(plan.map(|plan| Planned {
            subtask: SubtaskConfig { flavor: Some(source.facts.flavor), ..subtask.clone() },
            plan,
        }));
    }

    Ok(plans)
}

/// Removes `meta` from subtasks that have a checkpoint in DM's format, written by DM or by this
/// implementation. They do not begin at `meta`, so its binlog may be purged.
pub(super) async fn forget_passed_meta(subtasks: &mut [SubtaskConfig]) {
    for subtask in subtasks {
        if subtask.meta.is_none() {
            continue;
        }

        let read = async {
            let target = gather::meta_tables(subtask).await?;
            let mut conn = Connector::new(&subtask.target, Purpose::Check).connect().await?;
            let global = tables::read_global(&mut conn, &target).await;
            let _closed = conn.disconnect().await;
            Ok(global?)
        };

        // the precheck reports a target that cannot be read
        if matches!(limited(subtask, Box::pin(read)).await, Ok(Some(_))) {
            subtask.meta = None;
        }
    }
}

/// `None` when the start has nothing to do with DM.
async fn read(
    subtask: &SubtaskConfig,
    flags: StartFlags,
) -> Result<Option<(StoredCheckpoint, Situation)>, Error> {
    let target = gather::meta_tables(subtask).await?;
    let connector = Connector::new(&subtask.target, Purpose::Check);
    let mut conn =
        connector.connect().await.map_err(|error| Error::of_database(Scope::Downstream, error))?;
    let mut stored = tables::read(&mut conn, &target).await?;
    if !subtask.mode.has_sync() {
        stored.global = None;
    }
    if !subtask.mode.has_load() {
        stored.load = None;
    }

    if !subtask.enable_gtid {
        stored.forget_gtids();
    }

    let StartFlags { accepts_replay, discards_load, has_start_time } = flags;
    let flush_interval_secs = subtask.sync.checkpoint_flush_interval.as_secs();
    let mut situation = Situation {
        flush_interval_secs,
        accepts_replay,
        discards_load,
        has_start_time,
        ..Situation::default()
    };
    // A *handover* is a plan that an earlier start has stored, and that no worker has completed
    // yet.
    situation.has_handover = source_position::has_handover(&mut conn, &target).await?;

    if !situation.has_handover && (accepts_replay || plan::is_needed(&stored, &situation)) {
        source_position::add_own_progress(&mut conn, &target, &mut situation).await?;
    }

    let _closed = conn.disconnect().await;

    Ok(plan::is_needed(&stored, &situation).then_some((stored, situation)))
}

/// Adds the end of the source's binlog, or, if DM has no checkpoint, which tables it has filled.
async fn complete(
    subtask: &SubtaskConfig,
    stored: &StoredCheckpoint,
    target: &GatheredTarget,
    situation: &mut Situation,
) -> Result<(), Error> {
    let server = if stored.global.is_some() { &subtask.from } else { &subtask.target };
    let mut conn = Connector::new(server, Purpose::Check).connect().await?;
    if let Some(global) = &stored.global {
        let facts = facts(&mut conn).await?;
        situation.source_end = schema::binlog_status(&mut conn, &facts).await?.unwrap_or_default();

        match &global.location.gtid {
            Some(set) => situation.lacks_gtids = !schema::has_executed(&mut conn, set).await?,
            None => situation.source_end.gtid = None,
        }

        for position in stored.positions_to_ask() {
            let before = inquiry::gtids_before(&mut conn, facts.flavor, position).await?;
            situation.gtids_before.0.insert(position.clone(), before);
        }

        if plan::needs_earlier_gtids(&global.location, situation) {
            situation.earlier_gtids =
                inquiry::earlier_gtids(&mut conn, &global.location.position).await?;
        }
    } else {
        for table in target.tables.keys() {
            if import::has_rows(&mut conn, table).await? {
                situation.filled.insert(table.clone());
            }
        }
    }

    let _closed = conn.disconnect().await;

    Ok(())
}

async fn gather_facts(subtask: &SubtaskConfig) -> Result<(GatheredSource, GatheredTarget), Error> {
    let GatheredServers { source, target } =
        gather::source_and_target(subtask, &Steps::default()).await;
    let source = source.map_err(|unseen| match unseen {
        Unseen::Failed(error) => Error::of_database(Scope::Upstream, error),
        Unseen::Silent | Unseen::NoTarget => {
            Error::SourceSilent { source_id: subtask.id.source.clone(), seconds: LIMIT.as_secs() }
        }
    })?;

    let target = target.map_err(|unseen| match unseen {
        Unseen::Failed(error) => Error::of_database(Scope::Downstream, error),
        Unseen::Silent | Unseen::NoTarget => silent(subtask),
    })?;

    Ok((source, target))
}

async fn limited<T>(
    subtask: &SubtaskConfig,
    work: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    timeout(LIMIT, work).await.map_err(|_| silent(subtask))?
}

fn silent(subtask: &SubtaskConfig) -> Error {
    Error::TargetSilent { task: subtask.id.task.clone(), seconds: LIMIT.as_secs() }
}
