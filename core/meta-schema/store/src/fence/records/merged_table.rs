//! What a subtask has executed on merged tables, or is executing (`dm_merged_table`), as JSON.
//!
//! The stored state lets a restarted worker continue an ALTER that the shard-DDL lock has ordered.

use dm_model::{TableName, quoting::literal};
use dm_mysql::{Error, Result};
use mysql_async::{Conn, Row, prelude::Queryable};
use serde::{Serialize, de::DeserializeOwned};

use crate::fence::{
    FenceTarget, SqlWrite,
    row::{json_column, json_literal},
    tables::MERGED_TABLE,
};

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

pub async fn load<S: DeserializeOwned>(conn: &mut Conn, target: &FenceTarget) -> Result<Vec<S>> {
    let sql = format!(
        "SELECT lock_state FROM {} WHERE {}",
        target.table(MERGED_TABLE),
        target.condition()
    );
    let rows: Vec<Row> =
        conn.query(sql).await.map_err(Error::query("read the state of merged tables"))?;

    rows.iter().map(|row| json_column(row, MERGED_TABLE, 0, "lock_state")).collect()
}
