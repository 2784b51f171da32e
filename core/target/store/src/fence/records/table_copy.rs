//! Records which rows the copy of a shard has inserted into a merged table (`dm_table_copy`), so that an interrupted
//! copy can be undone without deleting the rows of other shards.
//!
//! A *batch* is a WHERE condition that matches the rows of one INSERT. It is stored under the source table's name and a
//! number that only grows within its source. Number 0, under a target table's name, notes that this table was found
//! empty.

use std::collections::BTreeMap;

use dm_model::TableName;
use dm_mysql::{
    Error, Result,
    text::{binary, literal},
};
use mysql_async::{Conn, Row, prelude::Queryable};
use serde::{Serialize, de::DeserializeOwned};

use crate::fence::{
    FenceTarget, SqlWrite,
    row::{column, json_column, json_literal},
    tables::TABLE_COPY,
};

/// Records a batch. Must run in the transaction that inserts its rows.
pub fn put_batch(target: &FenceTarget, table: &TableName, batch: u64, condition: &[u8]) -> SqlWrite {
    put("INSERT", target, table, batch, &binary(condition))
}

pub fn remove_batch(target: &FenceTarget, table: &TableName, batch: u64) -> SqlWrite {
    let (name, own) = (target.table(TABLE_COPY), target.condition());
    SqlWrite::new(format!("DELETE FROM {name} WHERE {own} AND {} AND batch = {batch}", is_about(table)))
}

/// The table's first batch with a number above `after`.
pub async fn next_batch(
    conn: &mut Conn,
    target: &FenceTarget,
    table: &TableName,
    after: u64,
) -> Result<Option<(u64, Vec<u8>)>> {
    let (name, own, about) = (target.table(TABLE_COPY), target.condition(), is_about(table));
    let sql = format!(
        "SELECT batch, contents FROM {name} WHERE {own} AND {about} AND batch > {after} ORDER BY batch LIMIT 1"
    );
    let read = |row: &Row| Ok((column(row, TABLE_COPY, 0, "batch")?, column(row, TABLE_COPY, 1, "contents")?));
    select(conn, sql).await?.first().map(read).transpose()
}

/// The largest number of each source of the task.
pub async fn last_batches(conn: &mut Conn, target: &FenceTarget) -> Result<BTreeMap<String, u64>> {
    let (name, task) = (target.table(TABLE_COPY), literal(target.subtask.task.as_str()));
    let sql = format!("SELECT source, MAX(batch) FROM {name} WHERE task = {task} GROUP BY source");
    let read = |row: &Row| Ok((column(row, TABLE_COPY, 0, "source")?, column(row, TABLE_COPY, 1, "batch")?));
    select(conn, sql).await?.iter().map(read).collect()
}

/// Stores what follows from an empty target table, as JSON.
pub fn put_empty(target: &FenceTarget, table: &TableName, note: &impl Serialize) -> SqlWrite {
    put("REPLACE", target, table, 0, &json_literal(note))
}

/// What all sources of the task have stored with [`put_empty`].
pub async fn load_empty<N: DeserializeOwned>(
    conn: &mut Conn,
    target: &FenceTarget,
    table: &TableName,
) -> Result<Vec<N>> {
    let (name, task) = (target.table(TABLE_COPY), literal(target.subtask.task.as_str()));
    let sql = format!("SELECT contents FROM {name} WHERE task = {task} AND {} AND batch = 0", is_about(table));
    select(conn, sql).await?.iter().map(|row| json_column(row, TABLE_COPY, 0, "contents")).collect()
}

fn put(verb: &str, target: &FenceTarget, table: &TableName, batch: u64, contents: &str) -> SqlWrite {
    SqlWrite::new(format!(
        "{verb} INTO {} (task, source, table_schema, table_name, batch, contents) VALUES ({}, {}, {}, {batch}, {contents})",
        target.table(TABLE_COPY),
        target.key(),
        literal(&table.schema),
        literal(&table.table),
    ))
}

fn is_about(table: &TableName) -> String {
    format!("table_schema = {} AND table_name = {}", literal(&table.schema), literal(&table.table))
}

async fn select(conn: &mut Conn, sql: String) -> Result<Vec<Row>> {
    conn.query(sql).await.map_err(Error::query("read what copies of tables have stored"))
}
