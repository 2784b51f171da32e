//! What a subtask has executed on merged tables, or is executing (`dm_merged_table`), as JSON.
//!
//! The stored state lets a restarted worker continue an ALTER that the shard-DDL lock has ordered.
//! `dm_shard_report` has the subtask's *report history* (column `lineage`), which identifies its
//! reports to that lock.
//! `dm_created_table` lists the target tables that a task with `shard-mode` has created.

use std::collections::BTreeMap;

use dm_model::{TableName, quoting::literal};
use dm_mysql::{Error, Reader, Result, query::typed};
use mysql_async::{Conn, Row, prelude::Queryable};
use serde::{Serialize, de::DeserializeOwned};

use crate::fence::{
    FenceTarget, SqlWrite,
    row::{column, json_column, json_literal},
    tables::{CREATED_TABLE, MERGED_TABLE, SHARD_REPORT},
};

/// Stores the subtask's state of the shard-DDL lock for the merged table `table`.
pub fn put(target: &FenceTarget, table: &TableName, lock_state: &impl Serialize) -> SqlWrite {
    SqlWrite::new(format!(
        "REPLACE INTO {} (task, source, target_schema, target_table, lock_state) VALUES ({}, \
         {}, {}, {})",
        target.table(MERGED_TABLE),
        target.key(),
        literal(&table.schema),
        literal(&table.table),
        json_literal(lock_state),
    ))
}

/// The subtask's stored states of all merged tables.
pub async fn load<S: DeserializeOwned>(
    conn: &mut impl Reader,
    target: &FenceTarget,
) -> Result<Vec<S>> {
    select(conn, target, &target.condition()).await
}

/// What each source of the task has stored about the target table `table`.
pub async fn load_of_table<S: DeserializeOwned>(
    conn: &mut Conn,
    target: &FenceTarget,
    table: &TableName,
) -> Result<Vec<S>> {
    let condition = format!(
        "task = {} AND target_schema = {} AND target_table = {}",
        literal(target.subtask.task.as_str()),
        literal(&table.schema),
        literal(&table.table)
    );
    select(conn, target, &condition).await
}

async fn select<S: DeserializeOwned>(
    conn: &mut impl Reader,
    target: &FenceTarget,
    condition: &str,
) -> Result<Vec<S>> {
    let sql = format!("SELECT lock_state FROM {} WHERE {condition}", target.table(MERGED_TABLE));
    let rows: Vec<Row> =
        typed::rows(conn, &sql).await.map_err(Error::query("read the state of merged tables"))?;

    rows.iter().map(|row| json_column(row, MERGED_TABLE, 0, "lock_state")).collect()
}

pub fn put_report_history(target: &FenceTarget, report_history: &impl Serialize) -> SqlWrite {
    SqlWrite::new(format!(
        "REPLACE INTO {} (task, source, lineage) VALUES ({}, {})",
        target.table(SHARD_REPORT),
        target.key(),
        json_literal(report_history),
    ))
}

/// The report histories of all sources that the task has or had, by source id.
pub async fn report_histories<L: DeserializeOwned>(
    conn: &mut Conn,
    target: &FenceTarget,
) -> Result<BTreeMap<String, L>> {
    let sql = format!(
        "SELECT source, lineage FROM {} WHERE task = {}",
        target.table(SHARD_REPORT),
        literal(target.subtask.task.as_str())
    );
    let rows: Vec<Row> =
        conn.query(sql).await.map_err(Error::query("read the ids of the shard reports"))?;

    let read = |row: &Row| {
        Ok((column(row, SHARD_REPORT, 0, "source")?, json_column(row, SHARD_REPORT, 1, "lineage")?))
    };
    rows.iter().map(read).collect()
}

/// The statement that records that DM has created these target tables, which must not be empty.
pub fn put_created_sql(target: &FenceTarget, tables: &[&TableName]) -> String {
    let row = |table: &&TableName| {
        format!("({}, {}, {})", target.key(), literal(&table.schema), literal(&table.table))
    };
    let rows: Vec<String> = tables.iter().map(row).collect();

    format!(
        "REPLACE INTO {} (task, source, target_schema, target_table) VALUES {}",
        target.table(CREATED_TABLE),
        rows.join(", ")
    )
}

/// Whether any source of the task has created the target table `table`.
pub async fn is_created(conn: &mut Conn, target: &FenceTarget, table: &TableName) -> Result<bool> {
    let sql = format!(
        "SELECT 1 FROM {} WHERE task = {} AND target_schema = {} AND target_table = {}",
        target.table(CREATED_TABLE),
        literal(target.subtask.task.as_str()),
        literal(&table.schema),
        literal(&table.table)
    );

    let found: Option<u8> =
        conn.query_first(sql).await.map_err(Error::query("read which tables DM has created"))?;
    Ok(found.is_some())
}
