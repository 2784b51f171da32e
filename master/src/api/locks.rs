//! `shard-ddl-lock`: lists the shard-DDL locks in the replicated state. The progress of a source
//! that a lock waits for comes from its worker's newest heartbeat.
//!
//! A shard has *arrived* when replication has reached its DDL, and is missing until then. The
//! response has the format of the original DM ("DM" below).

pub(crate) mod grid;
pub(crate) mod unlock;

use std::collections::{BTreeMap, BTreeSet};

use dm_config::SubtaskConfig;
use dm_model::{SourceId, SubtaskId, TaskName, command};
use dm_proto::{
    convert::{lock_id, position_text},
    pb,
};
use dm_shard::{LockView, Mode, Reversal, Shard, Unlock};
use jiff::Timestamp;

use super::{ApiError, StateView};
use crate::{context::Context, leader::fence::config_of, leader_state::subtask_status};

/// For how many missing shards of one source the response lists the DDL statements that they lack.
const MAX_ADVISED_SHARDS: usize = 20;

pub(crate) fn show(
    context: &Context,
    view: &StateView,
    request: pb::ShowDdlLocksRequest,
) -> Result<pb::ShowDdlLocksResponse, ApiError> {
    let is_asked = |lock: &&LockView| {
        let mut sources = lock
            .arrived
            .iter()
            .chain(&lock.missing)
            .map(|member| &member.source)
            .chain(&lock.missing_sources);
        request.sources.is_empty()
            || sources.any(|source| request.sources.iter().any(|wanted| wanted == source.as_str()))
    };

    let mut shown = Vec::new();
    for task in view
        .state()
        .tasks()
        .filter(|task| request.task.is_empty() || task.name.as_str() == request.task)
    {
        let Some(locks) = &task.locks else { continue };
        // Several locks may wait for one source, whose progress is computed only once.
        let mut known = BTreeMap::new();
        for lock in locks.list().iter().filter(is_asked) {
            let missing = missing_tables(lock).into_iter().map(|(source, tables)| {
                let id = SubtaskId::new(task.name.clone(), source.clone());
                let progress: &pb::MissingSource =
                    known.entry(id).or_insert_with_key(|id| progress(context, view, id));
                let shards = lock
                    .missing
                    .iter()
                    .filter(|member| member.source == *source)
                    .take(MAX_ADVISED_SHARDS);
                let statements = shards
                    .map_while(|member| lock.statements_for(&member.table))
                    .flatten()
                    .collect();

                pb::MissingSource { tables, statements, ..progress.clone() }
            });
            let message = message(&task.name, locks.mode(), lock, missing.collect());
            let reversal = locks
                .reversal(&lock.target)
                .map(|reversal| advice(context, view, &task.name, &message.id, &reversal));
            shown.push(pb::DdlLock { reversal, ..message });
        }
    }

    let note = view.note();

    // The text is that of the original DM.
    let msg =
        if shown.is_empty() && note.is_empty() { "no DDL lock exists".to_owned() } else { note };

    Ok(pb::ShowDdlLocksResponse { result: true, msg, locks: shown })
}

/// The statements of `reversal` for each source. The waiting shards never reach them, so each needs
/// a new copy afterwards, which only a task whose locks converge makes by itself.
fn advice(
    context: &Context,
    view: &StateView,
    task: &TaskName,
    lock_id: &str,
    reversal: &Reversal,
) -> pb::DdlReversal {
    let mut sources = Vec::new();
    let mut converges = !reversal.is_convergence_refused;
    for of_source in reversal.statements.chunk_by(|a, b| a.0.source == b.0.source) {
        let id = SubtaskId::new(task.clone(), of_source[0].0.source.clone());
        let config = config_of(context, view.state(), &id).ok();
        converges &= config.as_ref().is_some_and(SubtaskConfig::reconciles_shards);
        sources.push(pb::SourceStatements {
            source: id.source.to_string(),
            server: config.map(|it| it.from.address()).unwrap_or_default(),
            statements: of_source.iter().map(|(_, sql)| sql.clone()).collect(),
        });
    }

    let shards = reversal.statements.iter().map(|(shard, _)| shard);
    let detachments =
        shards.clone().map(|shard| unlock::command(lock_id, &Unlock::TableGone(shard.clone())));
    let copies = shards.map(|Shard { source, table }| {
        command!("dmctl table copy {} {} -s {}", task.as_str(), table.to_string(), source)
            .to_string()
    });
    let commands = if converges { Vec::new() } else { detachments.chain(copies).collect() };

    pb::DdlReversal { sources, commands }
}

/// The missing shards by source. A source that has not reported its shards has an empty list.
fn missing_tables(lock: &LockView) -> BTreeMap<&SourceId, Vec<String>> {
    let mut missing: BTreeMap<_, _> =
        lock.missing_sources.iter().map(|source| (source, Vec::new())).collect();
    for shard in &lock.missing {
        missing.entry(&shard.source).or_default().push(shard.table.to_string());
    }
    missing
}

fn message(
    task: &TaskName,
    mode: Mode,
    lock: &LockView,
    missing: Vec<pb::MissingSource>,
) -> pb::DdlLock {
    let id = lock_id(task, &lock.target);

    // DM names sources in one mode, and tables in the other.
    let (mode, name): (_, fn(&Shard) -> String) = match mode {
        Mode::Pessimistic => ("pessimistic", |shard| shard.source.to_string()),
        Mode::Optimistic | Mode::StrictOptimistic => ("optimistic", Shard::to_string),
    };
    let unreported = lock.missing_sources.iter().map(ToString::to_string);
    let unsynced: BTreeSet<String> = lock.missing.iter().map(name).chain(unreported).collect();
    // In pessimistic mode the names are sources, and one with a missing shard is not synced.
    let synced: BTreeSet<String> =
        lock.arrived.iter().map(name).filter(|it| !unsynced.contains(it)).collect();

    let owner = lock.owner.as_ref().map(|owner| {
        lock.arrived
            .iter()
            .find(|shard| shard.source == *owner)
            .map_or_else(|| owner.to_string(), name)
    });
    let since = lock.since.and_then(|since| Timestamp::from_second(since.0 / 1_000).ok());

    pb::DdlLock {
        command: unlock::command(&id, &lock.workaround),
        id,
        task: task.to_string(),
        mode: mode.to_owned(),
        owner: owner.unwrap_or_default(),
        dd_ls: lock.statements.clone(),
        synced: synced.into_iter().collect(),
        unsynced: unsynced.into_iter().collect(),
        kind: lock.kind.to_string(),
        since: since.map(|time| time.to_string()).unwrap_or_default(),
        waits_for: lock.reason.clone(),
        arrived: lock.arrived.iter().map(ToString::to_string).collect(),
        missing,
        reversal: None,
    }
}

fn progress(context: &Context, view: &StateView, id: &SubtaskId) -> pb::MissingSource {
    let mut shown = pb::MissingSource {
        source: id.source.to_string(),
        server: config_of(context, view.state(), id)
            .map(|it| it.from.address())
            .unwrap_or_default(),
        stage: "not started".to_owned(),
        seconds_behind_master: -1,
        ..pb::MissingSource::default()
    };

    let Some(subtask) = view.state().subtask(id) else { return shown };
    let status = subtask_status::of(view.state(), subtask, view.leading().map(|it| &it.statuses));
    shown.stage = match subtask.owner {
        Some(_) => {
            format!("{} in unit {}", status.stage().as_str_name(), status.unit().as_str_name())
        }
        None => "without a dm-worker".to_owned(),
    };
    shown.running = subtask.owner.is_some() && status.stage() == pb::Stage::Running;

    if let Some(sync) = status.replication().cloned() {
        shown.syncer_binlog = sync.syncer_binlog;
        shown.master_binlog = sync.master_binlog;
        // The lag of the shards that already wait does not explain why another is missing.
        shown.seconds_behind_master = sync.main_stream_lag_seconds;
    } else if let Some(low) =
        subtask.progress.as_ref().and_then(|progress| progress.low_watermark.as_ref())
    {
        shown.syncer_binlog = position_text(&low.location.position);
    }

    shown
}
