//! Plans the full copy, and copies the chunks of unfinished tables (internals/exactly-once.md
//! rule 11).

use std::sync::Arc;

use dm_fence::{
    Existence, SequenceNumber, StreamId, departure::Departure, roster::vanished_shards,
};
use dm_model::TableName;
use dm_replication::{coordinator::Misfits, table_stream::Arrival};
use dm_schema::StoredTableDef;

use super::Worker;
use crate::{
    setup::{Kind, target_of},
    source::Row,
    world::{Violation, World},
};

const CHUNK_KEYS: usize = 2;

/// The first call plans the full copy from a new read view. The second commits to that plan.
pub(super) fn begin(worker: &mut Worker, world: &mut World) {
    let idx = worker.idx;
    if worker.has_plan {
        world.store.sources[idx].has_begun = true;
        return worker.take_over(world);
    }

    if world.setup.deletes_departed() {
        record_former_plan(idx, world);
    }

    let source = &world.sources[idx];
    let records = &mut world.store.sources[idx];
    let view = SequenceNumber(source.end());

    let planned: Vec<TableName> = records.unfinished.keys().cloned().collect();
    for table in vanished_shards(&planned, |table| source.tables.contains_key(table)) {
        records.put_table_def(&StoredTableDef::without_table_def(
            table.clone(),
            view,
            Existence::Gone,
        ));
    }
    for (name, table) in &source.tables {
        let table_def = Some(Arc::new(table.table_def.clone()));
        records.put_table_def(&StoredTableDef::new(name.clone(), view, table_def));
    }

    records.unfinished = source.tables.keys().map(|table| (table.clone(), 0)).collect();
    records.positions.insert(StreamId::MAIN, view.0);
    let tables: Vec<TableName> = source.tables.keys().cloned().collect();
    tables.into_iter().for_each(|table| world.ensure_target(&(idx, table)));

    world.log(|| format!("s{idx}: plans the full copy at {view}"));
    worker.has_plan = true;
}

fn record_former_plan(idx: usize, world: &mut World) {
    let records = &world.store.sources[idx];
    let outdated = records.unfinished.keys().filter_map(|shard| {
        let then = records.newest(shard)?.table_def.as_ref()?.columns.iter();
        let now = world.sources[idx].table_def(shard).into_iter().flat_map(|own| &own.columns);
        let (then, now) = (then.map(|column| &column.name), now.map(|column| &column.name));
        Departure::of_former_plan(shard, &target_of(shard), then, now)
    });

    for departure in outdated.collect::<Vec<_>>() {
        world.depart(idx, departure);
    }
}

/// Makes candidates of the shards whose columns their merged table lacks.
fn nominate_misfits(worker: &mut Worker, world: &mut World) {
    let unfinished = world.store.sources[worker.idx].unfinished.iter();
    let uncopied = unfinished.filter(|(_, first_key)| **first_key == 0);
    let uncopied: Vec<TableName> = uncopied.map(|(table, _)| table.clone()).collect();

    let misfits = Misfits::new(&worker.core, &uncopied);
    let with_def = |name: &TableName| Some((name.clone(), world.target.table_def(name)?.clone()));
    let shards = misfits.among(&misfits.targets().into_iter().filter_map(with_def).collect());

    if !shards.is_empty() {
        world.store.sources[worker.idx].unfinished.retain(|table, _| !shards.contains(table));
        worker.suspend(world, &shards, |row| row.nominate(Arrival::New));
    }
}

/// Copies one chunk of each table whose stream has reached the read view, parents first. A new
/// shard gets no stream before its join has ended.
pub(super) fn copy_chunk(worker: &mut Worker, world: &mut World) -> Result<(), Violation> {
    let idx = worker.idx;
    if world.store.sources[idx].is_first_copy {
        nominate_misfits(worker, world);
    }

    for (table, first_key) in world.store.sources[idx].unfinished.clone() {
        let source = &world.sources[idx];
        let records = &world.store.sources[idx];
        let position = worker.core.stream_of(&table).map(|stream| records.positions[&stream]);
        let has_unfinished_parent = Kind::of(&table) == Some(Kind::Items)
            && records.unfinished.contains_key(&TableName::new(&table.schema, Kind::Orders.name()));
        let Some(table_def) = source.table_def(&table) else { continue };
        if position != Some(source.end())
            || has_unfinished_parent
            || worker.joining.contains(&table)
        {
            continue;
        }
        world.target.require_columns(&table, table_def)?;

        let mut rows: Vec<Row> = source.rows(&table).to_vec();
        rows.retain(|row| row.key >= first_key);
        let mut keys: Vec<u32> = rows.iter().map(|row| row.key).collect();
        keys.sort_unstable();
        keys.dedup();
        let end = keys.get(CHUNK_KEYS).copied();
        rows.retain(|row| end.is_none_or(|end| row.key < end));

        let shard = (idx, table.clone());
        if rows.iter().any(|row| world.target.is_duplicate(&shard, row)) {
            worker.collisions.entry(table).or_insert(world.now_ms);
            continue;
        }

        rows.into_iter().for_each(|row| world.target.insert(&shard, row));
        worker.collisions.remove(&table);
        let unfinished = &mut world.store.sources[idx].unfinished;
        unfinished.remove(&table);
        unfinished.extend(end.map(|end| (table, end)));
    }

    let records = &mut world.store.sources[idx];
    records.is_first_copy &= !records.unfinished.is_empty();
    Ok(())
}
