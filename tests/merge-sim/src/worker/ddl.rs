//! Has the product's engine plan a DDL, and executes its commands. Each DDL gets a new engine,
//! which starts from the meta tables as after a restart.

use std::collections::VecDeque;

use dm_fence::{
    SequenceNumber, StreamId,
    ddl::guard::{Guard, MarkedShard},
    departure::{
        Cause, Departure, State,
        provenance::{Fact, Removal, Request, Rows},
    },
    roster::Phase,
};
use dm_model::TableName;
use dm_replication::{
    engine::{Command, DdlOutcome, Engine, Input, Reached, RunError, Start, StreamRole},
    table_stream::{Owner, TableStream},
};
use dm_schema::{KeptRows, StoredTableDef};

use super::{Worker, resume};
use crate::{
    limit::Limit,
    setup::{Plot, target_of},
    source::{Change, SERVER_UUID, events_of_ddl, location},
    world::{Violation, World},
};

/// Returns whether the stream has passed the DDL with this number, or the error that stopped it.
pub(super) fn replicate(
    worker: &mut Worker,
    world: &mut World,
    stream: StreamId,
    number: u64,
) -> Result<Result<bool, Box<RunError>>, Violation> {
    let (table, change) = world.sources[worker.idx].transaction(number).clone();
    let sql = change.sql(&table).expect("invariant: it is a DDL");

    // Nothing connects the tables of different tenants, so this only saves time.
    let has_tenant = worker.core.tables_of(stream).any(|row| row.table.schema == table.schema);
    if stream != StreamId::MAIN && !has_tenant {
        return Ok(Ok(true));
    }

    if Owner::of(worker.core.row(&table), stream, SequenceNumber(number)) == Owner::This
        && must_keep_rows(world, &table.schema, &change)
    {
        let shard = (worker.idx, table.clone());
        let kept: Vec<u32> = world.target.rows_of(&shard).map(|found| found.row.serial).collect();
        world.target.must_stay.extend(kept);
    }

    let mut engine = engine(worker, world, stream, number - 1);
    let started =
        Input::StreamStarted { location: location(number - 1), server_uuid: SERVER_UUID.into() };
    let mut inputs = vec![started];
    if stream != StreamId::MAIN {
        let main = world.store.sources[worker.idx].positions[&StreamId::MAIN];
        let reached =
            Reached { low_watermark: SequenceNumber(main), location: location(main), src_ts: None };
        inputs.extend(worker.core.behind(&engine.status()));
        inputs.push(worker.core.main_watermark(reached));
        inputs.push(Input::ReadUntil(Some(SequenceNumber(number))));
    }
    inputs.extend(events_of_ddl(number, &table.schema, &sql).map(Input::RawEvent));
    inputs.push(Input::Drain);

    let mut inputs = VecDeque::from(inputs);
    while let Some(input) = inputs.pop_front() {
        if let Err(error) = engine.handle(world.now(), input) {
            return Ok(Err(Box::new(error)));
        }

        let mut answers = Vec::new();
        while let Some(command) = engine.poll() {
            answers.extend(execute(worker.idx, world, command)?);
        }
        answers.into_iter().rev().for_each(|answer| inputs.push_front(answer));
    }

    worker.core.committed(engine.take_committed());
    Ok(Ok(engine.last_read().0 == number))
}

/// What the task file promises, for the oracle.
fn must_keep_rows(world: &World, schema: &str, change: &Change) -> bool {
    match (world.setup.plot, change) {
        (Plot::Archive, Change::Drop) => true,
        (Plot::Archive, Change::Truncate) => !world.setup.is_marked,
        (Plot::SkippedDdl, Change::Truncate) => schema == "t_1",
        _ => false,
    }
}

fn engine(worker: &Worker, world: &World, stream: StreamId, position: u64) -> Engine {
    let mut config = (*worker.config).clone();
    config.merges.targets = worker.core.merged_at_start_of(stream);

    let tables = world.sources[worker.idx].tables.iter();
    let children = tables.filter(|(_, table)| !table.table_def.foreign_keys.is_empty());
    let role = StreamRole {
        stream,
        tables: worker.core.rows().cloned().collect(),
        to_check: worker.core.tables_to_check(),
        ..StreamRole::default()
    };

    let start = Start {
        resume: resume(position),
        rows: Vec::new(),
        table_defs: world.store.sources[worker.idx].table_defs.clone(),
        unfinished: Default::default(),
        children: children.map(|(name, _)| name.clone()).collect(),
        prepared: Vec::new(),
        role,
    };
    Engine::new(config, start)
}

fn execute(idx: usize, world: &mut World, command: Command) -> Result<Option<Input>, Violation> {
    let done =
        |transaction, piece| Input::DdlDone { transaction, piece, outcome: DdlOutcome::Committed };

    Ok(Some(match command {
        Command::OpenApplier { applier } => Input::ApplierOpened { applier },
        Command::Run { applier, batch } => {
            store(idx, world, &batch.table_defs, batch.suspended);
            Input::Ack { applier, batch: batch.id }
        }
        Command::IdleProgress { applier, batch, table_defs, .. } => {
            store(idx, world, &table_defs, Vec::new());
            Input::Ack { applier, batch }
        }
        Command::Ddl(ddl) => {
            world.log(|| format!("s{idx}: executes {}", ddl.sql.trim()));
            if ddl.sql.starts_with("CREATE TABLE") {
                let is_founder = |(_, table, phase): (usize, &TableName, Phase)| {
                    phase == Phase::Candidate && ddl.sql.contains(&target_of(table).to_string())
                };
                let has_founder = world.store.roster().any(is_founder);
                world.limits.extend(has_founder.then_some(Limit::AssumedDefinition));
            }

            match &ddl.guard {
                Some(Guard::EmptiesMark(shard)) => empty_mark(idx, world, shard),
                Some(_) | None => world.target.execute(&ddl.sql)?,
            }
            store(idx, world, &ddl.table_defs, ddl.candidates);
            done(ddl.transaction, ddl.piece)
        }
        Command::SkipDdl(ddl) => {
            store(idx, world, &ddl.table_defs, ddl.candidates);
            done(ddl.transaction, ddl.piece)
        }
        Command::ReadSource { table, from, .. } => {
            let source = &world.sources[idx];
            let later = source.statements(&table, &from);
            Input::SourceTable { table_def: source.table_def(&table).cloned(), table, later }
        }
        Command::ReadTarget { table } => {
            Input::TargetTable { table_def: world.target.table_def(&table).cloned(), table }
        }
        Command::ReadSharing { object } => Input::Sharing { object, is_shared: true },
        Command::LeftOut { .. }
        | Command::Compare(_)
        | Command::Candidate { .. }
        | Command::Report(_)
        | Command::Drained => return Ok(None),
        Command::ReadConsequences { .. }
        | Command::ReadArchived { .. }
        | Command::ReadRollbacks { .. }
        | Command::FindPrepare(_) => unreachable!("the engine has read only a DDL"),
    }))
}

/// The TRUNCATE of a marked shard.
fn empty_mark(idx: usize, world: &mut World, MarkedShard { table, target, mark }: &MarkedShard) {
    let shard = (idx, table.clone());
    let rows = Rows::Marked { shard: world.shard(&shard), mark: mark.clone() };

    match world.store.permit(Request { target: target.clone(), removal: Removal::Replaced, rows }) {
        Ok(_) => world.target.delete_rows_of(&shard),
        Err(reason) => {
            let state = State::Kept { reason: reason.to_string() };
            let (target, mark) = (target.clone(), mark.clone());
            world.depart(
                idx,
                Departure { shard: shard.1, target, cause: Cause::Truncate, mark, state },
            );
        }
    }
}

fn store(idx: usize, world: &mut World, table_defs: &[StoredTableDef], rows: Vec<TableStream>) {
    for entry in table_defs {
        if let Some(departure) = &entry.departure {
            world.depart(idx, Departure::clone(departure));
        }
        if let Some(created) = &entry.created_target {
            world.store.facts.insert(((**created).clone(), None, Fact::Clean));
        }
        if let Some(KeptRows::In(target)) = entry.kept_rows.as_deref() {
            let shard = world.shard(&(idx, entry.table.clone()));
            world.store.with_kept_rows.insert(target.clone());
            world.store.facts.insert((target.clone(), Some(shard), Fact::Skipped));
        }

        let records = &mut world.store.sources[idx];
        records.put_table_def(entry);
        if entry.needs_check {
            records.checks.insert(entry.table.clone(), entry.from_sequence_number);
        }
        if entry.existence.is_over() {
            records.unfinished.remove(&entry.table);
        }
    }

    world.store.sources[idx].rows.extend(rows.into_iter().map(|row| (row.table.clone(), row)));
}
