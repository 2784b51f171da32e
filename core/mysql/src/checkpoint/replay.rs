//! Stores which changes DM may have written already: the column `replay` of `dm_task_fact`.
//!
//! Meta tables of earlier versions lack the column. It is added when it is first needed.

use dm_checkpoint::replay::Replay;
use mysql_async::{Conn, prelude::Queryable};

use super::tables::{execute, select};
use crate::{
    Error, Result,
    fence::{FenceTarget, row::column, tables::FACT},
    text::literal,
};

const COLUMN: &str = "replay";

/// The meta tables must exist.
pub async fn load(conn: &mut Conn, target: &FenceTarget) -> Result<Option<Replay>> {
    let sql = format!("SELECT * FROM {} WHERE {}", target.table(FACT), target.condition());
    let Some(row) = select(conn, sql).await?.pop() else { return Ok(None) };
    let Some(at) = row.columns_ref().iter().position(|column| column.name_str() == COLUMN) else { return Ok(None) };
    let text: Option<String> = column(&row, FACT, at, COLUMN)?;
    text.map(|text| serde_json::from_str(&text).map_err(corrupt)).transpose()
}

/// Only for a subtask of which [`load`] has returned something.
pub fn clear_sql(target: &FenceTarget) -> String {
    format!("UPDATE {} SET {COLUMN} = NULL WHERE {}", target.table(FACT), target.condition())
}

pub(super) async fn put(conn: &mut Conn, target: &FenceTarget, replay: &Replay) -> Result<()> {
    let sql = format!(
        "INSERT INTO {} (task, source, {COLUMN}) VALUES ({}, {}) ON DUPLICATE KEY UPDATE {COLUMN} = VALUES({COLUMN})",
        target.table(FACT),
        target.key(),
        literal(&serde_json::to_string(replay).map_err(corrupt)?)
    );
    conn.query_drop(sql).await.map_err(Error::query("store which changes DM may have written"))
}

pub(super) async fn ensure_column(conn: &mut Conn, target: &FenceTarget) -> Result<()> {
    if select(conn, format!("SHOW COLUMNS FROM {} LIKE '{COLUMN}'", target.table(FACT))).await?.is_empty() {
        execute(conn, &format!("ALTER TABLE {} ADD {COLUMN} MEDIUMTEXT", target.table(FACT))).await?;
    }
    Ok(())
}

fn corrupt(error: serde_json::Error) -> Error {
    Error::CorruptMeta { table: FACT, column: COLUMN, text: error.to_string() }
}
