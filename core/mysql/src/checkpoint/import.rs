//! Makes a subtask's progress from DM's checkpoint, before the subtask has an owner.

use std::collections::BTreeSet;

use dm_checkpoint::{plan::Import, replay::Replay, stored::LastWriter};
use dm_fence::{ProgressRow, SequenceNumber, Slicing, StreamId, TakeoverError};
use dm_model::{Location, TableName};
use mysql_async::{Conn, prelude::Queryable};

use super::{
    replay,
    tables::{GLOBAL_ROW, SYNCER, execute, global_point, select},
};
use crate::{
    Error, Result,
    fence::{
        FenceTarget,
        row::{self, Lock, RowColumns, Which},
        structure::{self, StructureRow},
    },
    text::literal,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub enum ImportOutcome {
    Imported,
    /// DM has changed the checkpoint since it was read. Nothing was written.
    DmRuns,
}

pub async fn has_rows(conn: &mut Conn, table: &TableName) -> Result<bool> {
    Ok(!select(conn, format!("SELECT 1 FROM {table} LIMIT 1")).await?.is_empty())
}

/// Deletes all rows of the tables into which DM has loaded.
pub async fn discard_load(target: &FenceTarget, tables: &BTreeSet<TableName>) -> Result<()> {
    let mut conn = target.connector().connect().await?;
    execute(&mut conn, "SET SESSION foreign_key_checks = 0").await?;
    for table in tables {
        execute(&mut conn, &format!("TRUNCATE TABLE {table}")).await?;
    }
    let _closed = conn.disconnect().await;
    Ok(())
}

/// The subtask must have nothing but a first progress row with the epoch of `target`. DM can still go on afterwards: its checkpoint
/// only gets our epoch.
pub async fn write(target: &FenceTarget, import: &Import) -> Result<ImportOutcome> {
    let mut conn = begin(target).await?;
    let is_unchanged = global_point(&mut conn, target, Lock::ForUpdate).await?.is_some_and(|now| {
        let exit = |exit: &Option<Location>| exit.as_ref().map(|exit| exit.position.clone());
        now.location.position == import.global.location.position && exit(&now.exit) == exit(&import.global.exit)
    });
    if !is_unchanged {
        return Ok(ImportOutcome::DmRuns);
    }
    let first = ProgressRow {
        low_watermark_location: import.global.location.clone(),
        source_uuid: import.server.clone(),
        ..ProgressRow::first(StreamId::MAIN, 0, target.cluster_id.clone(), target.epoch, Slicing::FIRST)
    };
    execute(&mut conn, &row::update_sql(target, &first.touch(), first.row_version, 0)).await?;
    if conn.affected_rows() != 1 {
        return Err(Error::Takeover(TakeoverError::Lost { n_tries: 1 }));
    }
    for (table, structure) in &import.structures {
        let create_sql = structure.to_create_sql(table);
        let row =
            StructureRow { table: table.clone(), from_sequence_number: SequenceNumber(0), create_sql, copied: None };
        conn.query_drop(structure::put(target, &row).sql).await.map_err(Error::query("store DM's structures"))?;
    }
    if let Some(replay) = &import.replay {
        replay::put(&mut conn, target, replay).await?;
    }
    let writer = literal(&LastWriter::Ours(target.epoch).to_table_info());
    let (table, condition) = (SYNCER.name(target), SYNCER.condition(target));
    execute(&mut conn, &format!("UPDATE {table} SET table_info = {writer} WHERE {condition} AND {GLOBAL_ROW}")).await?;
    commit(conn).await.map(|()| ImportOutcome::Imported)
}

/// Replaces what is left to replay. The target must have been taken over with the epoch of `target`.
pub async fn write_replay(target: &FenceTarget, replay: &Replay) -> Result<()> {
    let mut conn = begin(target).await?;
    replay::put(&mut conn, target, replay).await?;
    commit(conn).await
}

/// Opens a transaction that holds the progress rows, unless a later owner has them.
async fn begin(target: &FenceTarget) -> Result<Conn> {
    let mut conn = target.connector().connect().await?;
    replay::ensure_column(&mut conn, target).await?;
    execute(&mut conn, "BEGIN").await?;
    let rows = row::read(&mut conn, target, Which::All, Lock::ForUpdate, RowColumns::Ignored).await?.rows;
    match rows.iter().find(|row| row.epoch != target.epoch) {
        Some(row) => Err(Error::Takeover(TakeoverError::Superseded { seen: row.epoch })),
        None => Ok(conn),
    }
}

async fn commit(mut conn: Conn) -> Result<()> {
    execute(&mut conn, "COMMIT").await?;
    let _closed = conn.disconnect().await;
    Ok(())
}
