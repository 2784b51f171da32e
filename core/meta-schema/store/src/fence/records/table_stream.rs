//! Reads and writes `dm_table_stream`, the table in the target that records the progress of
//! detached tables.
//!
//! The main stream applies every table that has no row here. A detached table is either suspended
//! (`stream` is NULL) or applied by another stream until it catches up. It then *returns* (`stream`
//! is 0). A table's changes before transaction number `since` are committed.

use dm_fence::{SequenceNumber, StreamId, TableProgress};
use dm_model::{TableName, quoting::literal};
use dm_mysql::{Error, Reader, Result, catalog::schema, query::typed};
use mysql_async::{Conn, Row, prelude::Queryable};
use serde::{Serialize, de::DeserializeOwned};

use crate::fence::{
    FenceTarget, SqlWrite,
    row::{column, json_column, json_literal},
    tables::TABLE_STREAM,
};

/// The condition for the row of a *candidate*: a shard that has no rows in its merged table yet.
/// The transaction that makes it a member rewrites the row, before any of its rows is copied.
pub const IS_CANDIDATE: &str = "(stream IS NULL AND reason LIKE '%\"candidate\":\"%')";

/// Writes the row of a table. `stream` is `None` while it is suspended. `reason` is stored as JSON.
pub fn put(
    target: &FenceTarget,
    table: &TableName,
    stream: Option<StreamId>,
    progress: &TableProgress,
    reason: &impl Serialize,
) -> SqlWrite {
    SqlWrite::new(format!(
        "REPLACE INTO {} (task, source, src_schema, src_table, stream, since, progress, \
         reason) VALUES ({}, {}, {}, {}, {}, {}, {})",
        target.table(TABLE_STREAM),
        target.key(),
        literal(&table.schema),
        literal(&table.table),
        stream.map_or_else(|| "NULL".to_owned(), |stream| stream.to_string()),
        progress.since,
        json_literal(progress),
        json_literal(reason),
    ))
}

/// Removes the rows of returned tables once the main stream has committed everything before
/// `since`. Until then, a restart needs the row to skip changes that another stream has applied.
pub fn remove_returned(target: &FenceTarget, low_watermark: SequenceNumber) -> SqlWrite {
    let table = target.table(TABLE_STREAM);
    let condition = target.condition();
    SqlWrite::new(format!(
        "DELETE FROM {table} WHERE {condition} AND stream = 0 AND since <= {}",
        low_watermark.next()
    ))
}

/// Removes all rows of the subtask, for when replication restarts at another position for all
/// tables.
pub fn clear(target: &FenceTarget) -> SqlWrite {
    SqlWrite::new(format!(
        "DELETE FROM {} WHERE {}",
        target.table(TABLE_STREAM),
        target.condition()
    ))
}

/// All rows of the subtask, each with its reason.
pub async fn load<R: DeserializeOwned>(
    conn: &mut impl Reader,
    target: &FenceTarget,
) -> Result<Vec<(TableName, TableProgress, R)>> {
    let read = |row: &Row| {
        Ok((
            name(row)?,
            json_column(row, TABLE_STREAM, 2, "progress")?,
            json_column(row, TABLE_STREAM, 3, "reason")?,
        ))
    };
    select(conn, target, ", progress, reason", "").await?.iter().map(read).collect()
}

/// The rows of all sources of the task, each with its source.
pub async fn load_of_task<R: DeserializeOwned>(
    conn: &mut Conn,
    target: &FenceTarget,
) -> Result<Vec<(String, TableName, TableProgress, R)>> {
    let table = target.table(TABLE_STREAM);
    let task = literal(target.subtask.task.as_str());
    let sql = format!(
        "SELECT src_schema, src_table, progress, reason, source FROM {table} WHERE task = {task}"
    );
    let rows: Vec<Row> = conn
        .query(sql)
        .await
        .map_err(Error::query("read which tables of the task are detached"))?;

    let read = |row: &Row| {
        let source = column(row, TABLE_STREAM, 4, "source")?;
        let progress = json_column(row, TABLE_STREAM, 2, "progress")?;
        Ok((source, name(row)?, progress, json_column(row, TABLE_STREAM, 3, "reason")?))
    };

    rows.iter().map(read).collect()
}

/// The tables that the main stream does not apply.
pub async fn detached_tables(conn: &mut Conn, target: &FenceTarget) -> Result<Vec<TableName>> {
    select(conn, target, "", " AND NOT (stream <=> 0)").await?.iter().map(name).collect()
}

/// Whether the subtask has no rows here, so that the main stream's checkpoint holds for all tables.
pub async fn is_empty(conn: &mut impl Reader, target: &FenceTarget) -> Result<bool> {
    Ok(select(conn, target, "", " LIMIT 1").await?.is_empty())
}

async fn select(
    conn: &mut impl Reader,
    target: &FenceTarget,
    more_columns: &str,
    tail: &str,
) -> Result<Vec<Row>> {
    let table = target.table(TABLE_STREAM);
    let condition = target.condition();
    match typed::rows(
        conn,
        &format!("SELECT src_schema, src_table{more_columns} FROM {table} WHERE {condition}{tail}"),
    )
    .await
    {
        Err(error) if schema::is_absent(&error) => Ok(Vec::new()),
        rows => rows.map_err(Error::query("read which tables are detached from the main stream")),
    }
}

fn name(row: &Row) -> Result<TableName> {
    let schema: String = column(row, TABLE_STREAM, 0, "src_schema")?;
    Ok(TableName::new(schema, column::<String>(row, TABLE_STREAM, 1, "src_table")?))
}

/// As [`detached_tables`], but it fails if the meta table does not exist.
pub async fn detached(conn: &mut Conn, target: &FenceTarget) -> Result<Vec<TableName>> {
    let name = target.table(crate::fence::tables::TABLE_STREAM);
    let own = target.condition();
    let sql =
        format!("SELECT src_schema, src_table FROM {name} WHERE {own} AND NOT (stream <=> 0)");
    let rows: Vec<(String, String)> =
        conn.query(sql).await.map_err(Error::query("read the detached tables"))?;

    Ok(rows.into_iter().map(|(schema, table)| TableName { schema, table }).collect())
}
