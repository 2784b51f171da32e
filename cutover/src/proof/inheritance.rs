//! Lets the reverse task's validator inherit the results that the task's validator had at the
//! commit point. A validator reads two binlogs: the source's, to compare changed rows again, and
//! the target's, to watch for other writers. For the reverse task, the two swap their roles.
//!
//! An urgent rollback thus need not wait for a new comparison of all rows. A DDL, another writer, a
//! gap in the binlog or a foreign-key cascade invalidates an inherited result. Reading both binlogs
//! only when the rollback begins would take longer every day, and fail once they are purged.

use std::collections::BTreeMap;

use dm_cutover_machine::CommitPoint;
use dm_ddl::{SqlMode, table::parse_create};
use dm_proto::pb::TableResult;
use dm_runtime::clock;
use dm_validation::record::{
    Cascade, EXTRA_ROWS_NOTE, Inheritance, Mode, Status, TableState, TableStatus, TargetPosition,
    TargetWatch,
};

use crate::{
    Inventory, Migration, Result,
    proof::{results, unindexed, validator::Validator},
};

const NOTE: &str = "equal at the cutover; since then, only changed rows were compared";

/// The tables that had the same rows on both sides at `point`. `None` unless the task's validator
/// has read both binlogs.
///
/// # Errors
/// A server does not answer.
pub async fn inheritance(
    migration: &Migration,
    point: &CommitPoint,
) -> Result<Option<Inheritance>> {
    let [source] = migration.sources.as_slice() else { return Ok(None) };
    let mut validator = Validator::connect(source).await?;
    let last = validator.store.status().await?;
    validator.status.clone_from(&last);

    let end = point.sources.get(source.id()).filter(|end| validator.has_compared(end));
    let watched = if last.target_watch == TargetWatch::On { last.watched } else { None };
    let (Some((server_uuid, end)), Some(watched)) = (end.cloned(), watched) else {
        return Ok(None);
    };

    let inventory = Box::pin(Inventory::read(migration)).await?;
    let uncompared = unindexed::uncompared(&inventory, std::slice::from_ref(&validator));
    let compared = results::read(migration, &inventory, &mut [validator]).await?.tables;
    let mut keys = BTreeMap::new();
    for (name, table) in &inventory.tables {
        let sql = table.create_sql.as_deref().unwrap_or_default();
        if let Ok((.., table_def)) = parse_create(sql, SqlMode::default()) {
            keys.insert(name.clone(), table_def.foreign_keys);
        }
    }

    let tables = inventory.tables.iter().zip(compared).filter_map(|((name, table), compared)| {
        let [shard] = table.shards.as_slice() else { return None };
        // The target must have all rows of the source, no change whose comparison was postponed,
        // and no extra rows, even if the task tolerates those.
        let is_equal = results::is_proven(&compared)
            && !uncompared.contains_key(&table.name)
            && compared.result() == TableResult::Equal
            && !compared.notes.iter().any(|note| note.starts_with(EXTRA_ROWS_NOTE));

        is_equal.then(|| TableStatus {
            state: TableState::Compared,
            n_rows: compared.source_rows,
            compared_at: last.oldest_comparison,
            notes: vec![NOTE.to_owned()],
            inherited: Some(Cascade::reaching(name, &keys)),
            // A rollback repeats the cutover's note, unless a pass has scanned the table.
            cascaded_at: results::is_cascaded(&compared).then(clock::wall),
            ..TableStatus::pending(name.clone(), shard.name.clone())
        })
    });

    // The reverse task's source is this target, and its target is this source. So it has validated
    // up to the target's position, and has watched the former source's binlog up to its end.
    let status = Status {
        mode: Mode::Full,
        validated: point.target.clone(),
        source_uuid: watched.server_uuid,
        watched: Some(TargetPosition { server_uuid, position: end.position }),
        ..Status::default()
    };
    Ok(Some(Inheritance { status, tables: tables.collect() }))
}
