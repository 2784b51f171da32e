//! Initializes the progress of a subtask in the target before any worker runs it, from a start
//! position or from DM's checkpoint. In this file, "DM" is the original Go tool, whose tables are
//! only read.
//!
//! An `ImportPlan` continues from the checkpoint (`Import`), discards DM's unfinished load
//! (`CopyFromScratch`), or keeps our progress and records the user's consent to the replay
//! (`Accept`).

use dm_ddl::table::{Checks, Table};
use dm_fence::{ProgressRow, SequenceNumber, Slicing, StreamId, TakeoverError};
use dm_model::{Location, TableName};
use dm_mysql::{Error, Result};
use dm_original_checkpoint::{
    handover::Handover,
    plan::{Import, ImportPlan},
};
use mysql_async::{Conn, prelude::Queryable};

use super::tables::{execute, global_point, select, store};
use crate::{
    error::StoreError,
    fence::{
        FenceTarget,
        records::{table_def, table_def::TableDefRow, task_fact::Fact},
        row,
        row::{Lock, RowColumns, Which},
    },
};

pub async fn has_rows(conn: &mut Conn, table: &TableName) -> Result<bool> {
    Ok(!select(conn, format!("SELECT 1 FROM {table} LIMIT 1")).await?.is_empty())
}

/// Whether DM's checkpoint is still the one of the plan. It waits for whoever is writing it.
pub async fn is_unchanged(target: &FenceTarget, import: &Import) -> Result<bool> {
    let mut conn = begin(target).await?;
    let now = global_point(&mut conn, target, Lock::ForUpdate).await?;
    commit(conn).await?;
    Ok(Handover::of(&import.global).fits(now.as_ref()))
}

/// Stores the plan in one transaction. The target must have been taken over with the epoch of
/// `target`. Except for [`ImportPlan::Accept`], the subtask must have nothing but a first progress
/// row.
pub async fn write(target: &FenceTarget, plan: &ImportPlan) -> Result<()> {
    let mut conn = begin(target).await?;
    let facts = match plan {
        ImportPlan::CopyFromScratch { emptied } => {
            vec![Fact::Handover(Some(Handover::Load { emptied: emptied.clone() }))]
        }
        ImportPlan::Import(import) => {
            write_progress(&mut conn, target, import).await?;
            vec![
                Fact::Handover(Some(Handover::of(&import.global))),
                Fact::Replay(import.replay.clone()),
            ]
        }
        ImportPlan::Accept { replay, .. } => vec![Fact::Replay(Some(replay.clone()))],
    };

    for fact in &facts {
        store(&mut conn, target, fact).await?;
    }

    commit(conn).await
}

/// Stores `location` of the source `server` as the start position. Returns false if the progress
/// rows have one already.
///
/// # Errors
/// The target fails, or was not taken over with the epoch of `target`.
pub async fn write_start(target: &FenceTarget, location: &Location, server: &str) -> Result<bool> {
    let mut conn = begin(target).await?;
    let rows =
        row::read(&mut conn, target, Which::All, Lock::ForUpdate, RowColumns::Trusted).await?.rows;
    let is_new = rows.iter().all(|row| row.low_watermark_location.is_empty());
    if is_new {
        let first = rows.into_iter().find(|row| row.stream == StreamId::MAIN);
        let first = first
            .ok_or_else(|| Error::from(StoreError::Takeover(TakeoverError::Lost { n_tries: 1 })))?;
        let first = ProgressRow {
            low_watermark_location: location.clone(),
            source_uuid: server.to_owned(),
            ..first
        };
        let batch_crc = 0;
        let update = row::update_sql(target, &first.touch(), first.row_version, batch_crc);
        execute(&mut conn, &update).await?;
    }

    commit(conn).await?;

    Ok(is_new)
}

async fn write_progress(conn: &mut Conn, target: &FenceTarget, import: &Import) -> Result<()> {
    let first = ProgressRow {
        low_watermark_location: import.global.location.clone(),
        source_uuid: import.server.clone(),
        ..ProgressRow::first(
            StreamId::MAIN,
            0,
            target.cluster_id.clone(),
            target.epoch,
            Slicing::FIRST,
        )
    };

    let batch_crc = 0;
    execute(conn, &row::update_sql(target, &first.touch(), first.row_version, batch_crc)).await?;
    if conn.affected_rows() != 1 {
        return Err(Error::from(StoreError::Takeover(TakeoverError::Lost { n_tries: 1 })));
    }

    for (table, table_def) in &import.table_defs {
        // DM does not store CHECK constraints, so those of the table are unknown.
        let create_sql = Table { checks: Checks::Any, ..table_def.clone() }.to_create_sql(table);
        let row = TableDefRow {
            table: table.clone(),
            from_sequence_number: SequenceNumber(0),
            create_sql,
            existence: dm_fence::Existence::Exists,
            copied: None,
        };

        conn.query_drop(table_def::put(target, &row).sql)
            .await
            .map_err(Error::query("store DM's definitions"))?;
    }

    Ok(())
}

/// Opens a transaction that holds the progress rows, unless a later owner has them.
async fn begin(target: &FenceTarget) -> Result<Conn> {
    let mut conn = target.connector().connect().await?;
    execute(&mut conn, dm_mysql::BEGIN).await?;

    let rows =
        row::read(&mut conn, target, Which::All, Lock::ForUpdate, RowColumns::Ignored).await?.rows;
    match rows.iter().find(|row| row.epoch != target.epoch) {
        Some(row) => {
            Err(Error::from(StoreError::Takeover(TakeoverError::Superseded { seen: row.epoch })))
        }
        None => Ok(conn),
    }
}

async fn commit(mut conn: Conn) -> Result<()> {
    execute(&mut conn, "COMMIT").await?;
    let _closed = conn.disconnect().await;
    Ok(())
}
