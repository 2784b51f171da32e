//! Talks to the product's shard-DDL lock, as `dm_syncer` does in `streams/lock.rs`. A report gets a
//! new version only when it changes, and reports and answers get lost.

use std::collections::{BTreeMap, BTreeSet};

use dm_ddl::table::Table;
use dm_fence::{
    StreamId,
    departure::{
        State,
        provenance::{Removal, Request, Rows},
    },
};
use dm_merge::Vacancies;
use dm_model::{Epoch, TableName};
use dm_replication::{
    coordinator::{Activity, Planner, SettledShard, ShardDescriber, pending_copies},
    table_copy::give_up_binlog,
    table_stream::{TableState, TableStream},
};
use dm_shard::{
    Execution, Inspection, LockAnswer, Member, MemberState, MergedTable, PresentDefinition,
    Reconciliation, ShardReport, Survey, SurveyRequest, SurveyedShard,
};

use super::Worker;
use crate::{
    limit::Limit,
    setup::Kind,
    world::{Violation, World},
};

#[derive(Default)]
pub(super) struct LockWork {
    /// The merged tables that may have outdated rows, according to the last answer.
    pub(super) outdated: Vec<TableName>,
    /// Without its reconciliations and requests, and the coordinator's revision that it describes.
    members: Option<(u64, ShardReport)>,
    last: ShardReport,
    /// It is on its way to the worker.
    answer: Option<LockAnswer>,
    requests: Vec<SurveyRequest>,
    executing: Vec<Execution>,
}

pub(super) fn exchange(worker: &mut Worker, world: &mut World) -> Result<(), Violation> {
    if let Some(answer) = worker.lock.answer.take() {
        on_answer(worker, world, answer);
    }

    let report = ShardReport { version: worker.lock.last.version, ..report(worker, world) };
    if report != worker.lock.last || report.version == 0 {
        worker.lock.last = ShardReport { version: report.version + 1, ..report };
    }
    note_founders(worker, world);
    if world.fails(20) {
        return Ok(());
    }

    let (source, epoch) = (&worker.id.source, Epoch(worker.epoch));
    if !world.locks.has_report(source, epoch, worker.lock.last.version) {
        world.locks.on_report(source, epoch, worker.lock.last.clone());
    }
    if !world.fails(20) {
        worker.lock.answer = Some(world.locks.answer(source));
    }
    Ok(())
}

pub(super) fn execute(worker: &mut Worker, world: &mut World) -> Result<(), Violation> {
    let Some(execution) = worker.lock.executing.pop() else { return Ok(()) };
    let idx = worker.idx;

    let is_used =
        execution.drops_unused_table() && !world.target.rows(&execution.target).is_empty();
    let statements = if is_used { &[][..] } else { &execution.statements };
    for sql in statements {
        world.log(|| format!("s{idx}: the lock executes {}", sql.trim()));
        world.target.execute(sql)?;
    }

    if execution.drops_unused_table() {
        world.founders.remove(&execution.target);
    }

    let merged = worker.core.executed(execution, None);
    store(worker, world, merged);
    Ok(())
}

/// If the vacated table exists and may be dropped, the number that identifies its departures.
pub(super) fn unused(world: &World, vacancies: &Vacancies, target: &TableName) -> Option<u64> {
    let is_empty = world.target.table_def(target).is_some() && world.target.rows(target).is_empty();
    let removal = Removal::Departed { is_configured: world.setup.deletes_departed() };
    let request = Request { target: target.clone(), removal, rows: Rows::Any };

    let number = vacancies.drop_number(target, &world.store.merged(target))?;
    (is_empty && world.store.permit(request).is_ok()).then_some(number)
}

/// Notes the definitions with which shards ask to join a merged table whose own definition the lock
/// can only assume.
fn note_founders(worker: &Worker, world: &mut World) {
    for Member { target, table_def, state, .. } in &worker.lock.last.members {
        let (None, MemberState::Waiting(asked)) = (table_def, state) else { continue };
        if !is_assumed(world, target) {
            continue;
        }

        let own = &worker.lock.last.table_defs[&asked.after];
        let first = world.founders.entry(target.clone()).or_insert_with(|| asked.after.clone());
        let lacks_column = |one: &Table, other: &Table| {
            other.columns.iter().any(|own| own.name != "shard" && one.column(&own.name).is_none())
        };
        let existing = world.target.table_def(target);

        if *first != asked.after
            || existing.is_some_and(|table| lacks_column(table, own) || lacks_column(own, table))
        {
            world.limits.insert(Limit::AssumedDefinition);
        }
    }
}

/// Whether the table has no member, or has neither a stored record nor a member that replicates.
fn is_assumed(world: &World, target: &TableName) -> bool {
    let has_record = world.store.merged(target).iter().any(|merged| merged.record.is_some());
    let roster = world.store.roster();
    let mut members =
        roster.filter(|(_, it, phase)| it.table == target.table && phase.may_own_rows());

    members.all(|(idx, table, _)| !has_record && world.store.sources[idx].is_behind(table))
}

fn on_answer(worker: &mut Worker, world: &mut World, mut answer: LockAnswer) {
    worker.lock.requests = std::mem::take(&mut answer.surveys);
    worker.lock.outdated = std::mem::take(&mut answer.outdated);

    if !answer.to_copy.is_empty() {
        world.log(|| format!("the lock stops {:?}", answer.to_copy));
        worker.add_checks(world, worker.core.checks_after_copy(&answer.to_copy));
        worker.suspend(world, &answer.to_copy, TableStream::mark_for_converging);
        answer.to_copy.iter().for_each(|shard| worker.core.forget_attempts(shard));
    }

    let mut changes = worker.core.on_answer(answer);
    let running: Vec<_> = worker.lock.executing.iter().map(|it| it.target.clone()).collect();
    changes.merged.retain(|merged| !running.contains(&merged.target));
    changes.to_execute.retain(|execution| !running.contains(&execution.target));

    if Planner::has_new_shard(&worker.core, &changes.passed) {
        let own = world.store.pending().filter(|it| it.source == worker.id.source.as_str());
        let pending: Vec<_> = own.map(|stored| stored.departure.clone()).collect();
        worker.planner.hold_for_sweeps(&worker.core, &mut changes.passed, &pending);
    }
    worker.commit(world, changes.passed);
    changes.merged.into_iter().for_each(|merged| store(worker, world, merged));

    for (table, why) in changes.require_copy {
        worker.suspend(world, &[table], |row| {
            give_up_binlog(row, TableState::NeedsCopy(why.clone()))
        });
    }
    worker.lock.executing.append(&mut changes.to_execute);
}

fn store(worker: &mut Worker, world: &mut World, merged: MergedTable) {
    world.store.sources[worker.idx].merged.insert(merged.target.clone(), merged.clone());
    worker.core.merged_committed(merged);
}

fn report(worker: &mut Worker, world: &mut World) -> ShardReport {
    let revision = worker.core.revision();
    worker.lock.members.take_if(|(known, _)| *known != revision);
    let members = worker.lock.members.get_or_insert_with(|| (revision, worker.core.report()));
    let mut report = members.1.clone();

    let mut all: BTreeMap<TableName, Reconciliation> = BTreeMap::new();
    for (target, copy) in pending_copies(&worker.core) {
        all.entry(target).or_default().pending_copy = Some(copy);
    }
    for request in &worker.lock.requests {
        if let Some(survey) = survey(worker, world, &report, request) {
            all.entry(request.target.clone()).or_default().survey = Some(survey);
        }
    }
    report.reconciliations = all.into_iter().collect();

    if worker.lock.executing.is_empty() && world.one_in(4) {
        let targets = worker.core.targets_without_members();
        if !targets.is_empty() {
            let vacancies = world.vacancies();
            let vacated = (&vacancies.vacated() & &targets).into_iter();
            report.unused = vacated
                .filter_map(|it| Some((it.clone(), unused(world, &vacancies, &it)?)))
                .collect();
        }
    }

    report
}

/// `None` unless the main stream has read every DDL, and no shard of the table makes progress.
fn survey(
    worker: &Worker,
    world: &World,
    report: &ShardReport,
    request: &SurveyRequest,
) -> Option<Survey> {
    let source = &world.sources[worker.idx];
    let main = world.store.sources[worker.idx].positions[&StreamId::MAIN];
    if source.log[main as usize..].iter().any(|(_, change)| change.is_ddl()) {
        return None;
    }

    let settled = settled_shards(worker, world, report, &request.target)?;
    let inspection =
        request.inspect.as_ref().map(|_| inspect(worker, world, &request.target, &settled));
    let may_sweep =
        world.setup.deletes_departed() && inspection.as_ref().is_some_and(Inspection::has_permit);

    let mut definitions = Vec::new();
    let mut shards = Vec::new();
    for shard in settled {
        let present = source.table_def(&shard.table);
        let definition_idx = present.map(|table_def| {
            let definition = PresentDefinition::new(table_def.clone(), "");
            definitions.iter().position(|known| *known == definition).unwrap_or_else(|| {
                definitions.push(definition);
                definitions.len() - 1
            })
        });

        let can_be_copied = present.is_none_or(|it| shard.can_be_copied(it, may_sweep));
        shards.push(SurveyedShard {
            table: shard.table,
            definition_idx,
            status: shard.status,
            can_be_copied,
        });
    }

    Some(Survey { version: request.version, shards, definitions, inspection })
}

fn settled_shards(
    worker: &Worker,
    world: &World,
    report: &ShardReport,
    target: &TableName,
) -> Option<Vec<SettledShard>> {
    let core = &worker.core;
    let progress = worker.progress(world);
    let at_key = core.rows().filter(|row| {
        core.key_wait(&row.table).is_some_and(|wait| progress.committed(row) < wait.transaction)
    });
    let at_key: BTreeSet<TableName> = at_key.map(|row| row.table.clone()).collect();
    let describer = ShardDescriber::new(core, at_key, world.now());

    let settled = |table: &TableName| {
        let has_collided = |table: &TableName| worker.collisions.contains_key(table);
        describer.settled(table, progress.is_unfinished(table), has_collided)
    };

    let needs_copy = |table: &TableName| {
        core.row(table).is_some_and(|row| matches!(row.reason.state, TableState::NeedsCopy(_)))
    };
    let members = report.members.iter().filter(|it| it.target == *target && !needs_copy(&it.table));
    members.map(|member| settled(&member.table)).collect()
}

fn inspect(
    worker: &Worker,
    world: &World,
    target: &TableName,
    shards: &[SettledShard],
) -> Inspection {
    let request = Request { target: target.clone(), removal: Removal::Replaced, rows: Rows::Any };
    let mut inspection = Inspection::new(&world.store.permit(request));
    inspection.copy_obstacle = shards.iter().find_map(|shard| shard.obstacle.clone());
    inspection.is_sweeping =
        world.store.open(target).any(|it| it.departure.state == State::Pending);

    let first = shards.iter().find_map(|shard| world.sources[worker.idx].tables.get(&shard.table));
    inspection.create_sql =
        first.zip(Kind::of(target)).map(|(table, kind)| kind.create_sql(target, &table.columns));
    inspection
}
