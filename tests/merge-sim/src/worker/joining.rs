//! Reads the planner's inspections, and executes its actions, as `dm_syncer` does in
//! `streams/joining.rs`.

use dm_fence::{SequenceNumber, StreamId, TableProgress, roster::Phase};
use dm_model::{TableName, error::Retry};
use dm_replication::{
    apply::batch::Metadata,
    coordinator::{Action, Inspection, Join, Planner, Rejoin, Vote},
    table_stream::{Arrival, TableState, TableStream},
};

use super::{Progress, Worker, copy::Preparation, error, lock};
use crate::{
    source::{location, read_point},
    world::{Violation, World},
};

pub(super) fn steer(worker: &mut Worker, world: &mut World) -> Result<(), Violation> {
    if let Some(table) = worker.joining.first() {
        if worker.preparation.as_ref().is_some_and(|copy| copy.tables.contains(table)) {
            return Ok(());
        }
        end_join(worker, world);
    }

    if let Some(inspection) = worker.inspection.take() {
        let progress = Progress::new(world, worker.idx, &worker.preparation, &worker.collisions);
        let now = (world.now_ms, world.now());
        worker.planner.on_inspection(&mut worker.core, inspection, &progress, now);
    }

    while let Some(action) = next_action(worker, world) {
        world.coverage.action(&action);
        match action {
            Action::Nominate(tables) => {
                worker.suspend(world, &tables, |row| row.nominate(Arrival::Unlogged));
            }
            Action::Rejoin(planned) => rejoin(worker, world, planned),
            Action::RemoveGone => remove_gone(worker, world),
            Action::Join(join) => {
                start_join(worker, world, join);
                return Ok(());
            }
        }
    }

    if world.fails(100) {
        worker.planner.on_failed_inspection(error("the source does not answer", Retry::Backoff));
    } else {
        worker.inspection = Some(inspect(worker, world));
    }
    Ok(())
}

pub(super) fn rejoin(worker: &mut Worker, world: &mut World, planned: Rejoin) {
    let cause = planned.cause;
    let requests = planned.requests(&worker.core).into_iter();
    let permitted = planned.permitted(requests.map(|request| world.store.permit(request).err()));
    let Some(departures) = permitted else { return };

    let shards: Vec<TableName> = departures.iter().map(|it| it.shard.clone()).collect();
    world.coverage.rejoin(&cause);
    world.log(|| format!("rejoin, because {cause}"));
    for departure in departures {
        world.store.sources[worker.idx].unfinished.remove(&departure.shard);
        world.depart(worker.idx, departure);
    }

    worker.suspend(world, &shards, |row| row.nominate(Arrival::Rejoin));
    worker.planner.forget(&shards);
    worker.inspection = None;
    shards.iter().for_each(|table| worker.core.forget_attempts(table));
}

fn next_action(worker: &mut Worker, world: &World) -> Option<Action> {
    let progress = Progress::new(world, worker.idx, &worker.preparation, &worker.collisions);
    worker.planner.next_action(&worker.core, &progress, world.now())
}

fn inspect(worker: &Worker, world: &World) -> Inspection {
    let Worker { config, core, planner, .. } = worker;
    let source = &world.sources[worker.idx];
    let is_hidden = |table: &TableName| source.hidden.contains(&table.schema);

    let listed = source.tables.keys().filter(|table| !is_hidden(table));
    let mut inspection = Inspection::new(listed.cloned().collect());
    inspection.end = location(source.end());
    for table in core.candidates().cloned() {
        if is_hidden(&table) {
            let denied = (error("denied", Retry::Never), "GRANT".to_owned());
            inspection.unreadable.insert(table, denied);
        } else {
            inspection.candidates.insert(table.clone(), source.table_def(&table).cloned());
        }
    }

    for backlog in planner.backlogs(core, &worker.progress(world), world.now()) {
        let statements = source.statements(&backlog.table, &backlog.start.location);
        inspection.backlogs.insert(backlog.table, statements);
    }

    if world.store.sources[worker.idx].is_first_copy || core.rows().any(TableStream::is_detached) {
        inspection.departures = world.store.departures.clone();
    }
    let targets = inspection.targets(config);
    if targets.is_empty() {
        return inspection;
    }

    let candidates = world.store.roster().filter(|(.., phase)| *phase == Phase::Candidate);
    let candidates = candidates.map(|(idx, table, _)| (world.setup.sources[idx].as_str(), table));
    inspection.add_candidates(config, candidates);

    for (source_idx, table, phase) in world.store.roster() {
        let records = &world.store.sources[source_idx];
        let state = records.rows.get(table).map(|row| &row.reason.state);
        let vote =
            Vote::of(config, (world.setup.sources[source_idx].as_str(), table), phase, state);
        let stored = records.newest(table).and_then(|entry| entry.table_def.as_deref());
        if let Some((vote, stored)) = vote.filter(|it| targets.contains(&it.target)).zip(stored) {
            inspection.add_member(config, table, vote, stored);
        }
    }

    let former = inspection.returning().filter_map(|stored| {
        Some((stored.departure.shard.clone(), world.store.former.get(&stored.id)?.clone()))
    });
    inspection.former = former.collect();

    let without_members = inspection.without_members(config);
    if !without_members.is_empty() {
        let vacancies = world.vacancies();
        let vacated = (&vacancies.vacated() & &without_members).into_iter();
        let is_awaited = |target: &TableName| {
            vacancies.is_being_swept(target) || lock::unused(world, &vacancies, target).is_some()
        };
        inspection.vacated = vacated.filter(is_awaited).collect();
    }

    inspection
}

fn remove_gone(worker: &mut Worker, world: &mut World) {
    let main = world.store.sources[worker.idx].positions[&StreamId::MAIN];
    let mut gone = worker.planner.gone(&worker.core, SequenceNumber(main));
    worker.planner.forget(&gone);
    worker.inspection = None;

    let source = &world.sources[worker.idx];
    gone.retain(|table| {
        !source.tables.contains_key(table) || source.hidden.contains(&table.schema)
    });
    world.log(|| format!("gone: {gone:?}"));

    let end_of = |table| Planner::end_of(&worker.core, table, SequenceNumber(main));
    let ends: Vec<_> = gone.iter().filter_map(end_of).collect();
    ends.iter().for_each(|end| world.store.sources[worker.idx].put_table_def(end));

    let returned = |table: TableName| {
        let state = TableState::Applied(StreamId::MAIN);
        TableStream::new(table, TableProgress::at(read_point(main)), state, world.now())
    };
    let rows = gone.into_iter().map(returned).collect();
    worker.commit(world, rows);
    worker.core.committed(Metadata { table_defs: ends, suspended: Vec::new() });
}

fn start_join(worker: &mut Worker, world: &mut World, join: Join) {
    let Join { candidates, members, descendants, other_parents } = join;
    worker.suspend(world, &members, |_| {});
    worker.add_checks(world, descendants.into_iter().map(|it| (it, SequenceNumber(0))).collect());

    let core = &mut worker.core;
    let is_ready = |table| core.row(table).is_some_and(|row| row.reason.state == TableState::Ready);
    if !members.iter().all(is_ready) {
        return;
    }

    match core.copy_planner().copy_order(&candidates) {
        Ok(mut order) => {
            order.complete = [members.clone(), other_parents].concat();
            core.hold_for_join(members);
            worker.joining.clone_from(&candidates);
            worker.preparation = Some(Preparation::new(candidates, order));
        }
        Err(error) => core.copy_failed(&candidates, &error, world.now()),
    }
}

fn end_join(worker: &mut Worker, world: &mut World) {
    worker.core.hold_for_join(Vec::new());
    for table in std::mem::take(&mut worker.joining) {
        if worker.core.is_candidate(&table) {
            worker.core.withdraw(&table);
        } else {
            worker.collisions.remove(&table);
            worker.end_check(world, &table);
        }
    }
}
