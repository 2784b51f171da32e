//! The full copy of `task-mode: load` and `load&sync`, whose rows come from a dump.
//!
//! [`plan`] checks the dump and stores each segment of a file as a chunk, with its description in
//! `lower_key`. A round needs only this plan and the unfinished segments' files, and never queries
//! the source. Everything from routing to the commit is the direct copy's code.
//!
//! `run` is the state of the whole full copy, and `to` is a connection to the target.

pub(super) mod plan;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use dm_copy_plan::chunk_map::{ChunkMap, CorruptPlan};
use dm_ddl::table::{AutoIncrement, Table};
use dm_dump::reader;
use dm_dumpfile::Segment;
use dm_fence::{ChunkRow, ChunkState};
use dm_model::TableName;
use dm_mysql::schema::TableEntry;
use dm_store::fence::table_def;
use dm_subtask::{end::EarlyEnd, target::triggers};
use tokio::task::JoinSet;

use crate::{
    Round,
    copy::{SegmentQueue, TableCopy},
    error::Error,
    planned_table::RoutedTable,
    round::{RoundEnd, writers},
    target::{self, Wanted},
};

/// Loads the segments that are left.
pub(super) async fn round(run: &mut Round<'_>) -> Result<RoundEnd, EarlyEnd> {
    let chunk_map = run.chunk_map().clone();
    let mut chunks = segments(&chunk_map)?;
    let tables = route(run, chunks.iter().map(|(row, segment)| (&row.table, segment)))?;
    let position = run.copier.estimated.lock().view.clone();
    run.estimate(&tables, &position);

    let (copies, targets) = prepare(run, &tables, &chunk_map).await?;
    // Without a source, there is no DDL to watch for. The chunks go to the `SegmentQueue` below
    // instead of the round's own queue.
    let ddl_watch = None;
    let round = run.new_round(
        position,
        ddl_watch,
        copies,
        run.duplicate_rules(&tables, targets),
        VecDeque::new(),
    );

    chunks.retain(|(row, _)| row.state != ChunkState::Done);
    let n_bytes: u64 = chunks.iter().map(|(_, segment)| segment.size_bytes).sum();
    let writers = Box::pin(writers::provide(run, chunks.len(), n_bytes)).await?;

    let (storage, _) = reader::open_storage(&run.ownership.config).map_err(Error::from)?;
    let queue = Arc::new(SegmentQueue::new(storage, chunks));
    let mut pairs = JoinSet::new();
    for (number, writer) in (0..).zip(writers) {
        pairs.spawn(Arc::clone(&queue).load(Arc::clone(&round), number, writer));
    }

    run.join_pairs(&round, pairs).await
}

fn segments(chunk_map: &ChunkMap) -> Result<Vec<(ChunkRow, Segment)>, Error> {
    let decode = |row: &ChunkRow| match row.lower_key.as_deref().and_then(Segment::decode) {
        Some(segment) => Ok((row.clone(), segment)),
        None => Err(CorruptPlan { table: row.table.clone() }.into()),
    };
    chunk_map.tables().flat_map(|table| chunk_map.chunks(table)).map(decode).collect()
}

/// The target and the size of each table that has a segment.
fn route<'a>(
    run: &Round<'_>,
    segments: impl Iterator<Item = (&'a TableName, &'a Segment)>,
) -> Result<BTreeMap<TableName, RoutedTable>, Error> {
    let mut entries = BTreeMap::new();
    for (name, segment) in segments {
        let empty = || TableEntry {
            name: name.clone(),
            kind: "BASE TABLE".into(),
            engine: None,
            rows: 0,
            data_bytes: 0,
        };

        let entry = entries.entry(name).or_insert_with(empty);
        entry.rows += segment.n_rows;
        entry.data_bytes += segment.size_bytes;
    }

    run.route(entries.into_values().collect(), BTreeMap::new())
}

/// Creates the missing target tables from the stored definitions. Returns how each unfinished table
/// is written, and the definition of its target.
async fn prepare(
    run: &mut Round<'_>,
    tables: &BTreeMap<TableName, RoutedTable>,
    chunk_map: &ChunkMap,
) -> Result<(BTreeMap<TableName, TableCopy>, Vec<(TableName, Table)>), EarlyEnd> {
    let mut to = run.target_conn().await?;
    let targets: BTreeSet<TableName> =
        tables.values().map(|routed| routed.target.table.clone()).collect();
    if let Some(found) = triggers::find(&mut to, &targets, &run.ownership.takeover.facts).await? {
        return Err(Error::from(found).into());
    }

    let mut wanted = Vec::new();
    for row in table_def::load(&mut to, &run.ownership.target).await? {
        if let Some((table, routed)) = tables.get_key_value(&row.table)
            && !chunk_map.is_done(&row.table)
        {
            wanted.push(Wanted { table, create_sql: row.create_sql, target: &routed.target.table });
        }
    }

    let to_defer = run.tables_to_defer(tables, &mut to).await?;
    let prepared = run.create_targets(tables, &wanted, &mut to).await?;
    let _closed = to.disconnect().await;
    run.defer_indexes(to_defer).await?;

    // A table in TiDB is split into regions before its first row. No source can be asked for its
    // keys, so they are assumed to be spread evenly up to the AUTO_INCREMENT value.
    for Wanted { table, create_sql, .. } in &wanted {
        if let Some(regions) = prepared.0.get(*table).and_then(|copy| copy.regions.as_ref())
            && !chunk_map.is_partially_copied(table)
            && let Some(counter) = AutoIncrement::parse(create_sql)
        {
            let bounds = regions.even_bounds(
                &counter,
                tables[*table].entry.data_bytes.div_ceil(run.options.chunk_bytes),
            );
            target::regions::split(&run.ownership.target, table, regions.statements(&bounds)).await;
        }
    }

    Ok(prepared)
}
