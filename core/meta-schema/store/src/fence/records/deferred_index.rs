//! The target tables from which a full copy has dropped secondary indexes, in order to build them
//! after the rows (`dm_deferred_index`).
//!
//! A row is written before the indexes are dropped, and deleted once they exist again. It outlives
//! `--remove-meta`: the next copy would otherwise take the table for one that the user has created,
//! and leave it without these indexes.

use dm_fence::SequenceNumber;
use dm_model::{TableName, quoting::literal};
use dm_mysql::{Error, Reader, Result, query::typed};
use mysql_async::Row;

use crate::fence::{
    FenceTarget, SqlWrite,
    row::column,
    tables::{DEFERRED_INDEX, INTENT},
};

/// The sequence number of the DDL intents that drop and add deferred indexes. It is above every
/// watermark, so a takeover lets these statements finish, and below the numbers of merged tables'
/// DDL.
pub const INTENT_NUMBER: SequenceNumber = SequenceNumber(1 << 61);

/// A target table that may lack indexes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeferredTable {
    pub table: TableName,
    /// The target's SHOW CREATE TABLE with all indexes.
    pub create_sql: String,
    /// A subtask with this task name and source wrote the row.
    pub is_own: bool,
}

/// Records a table's complete definition.
pub fn put(target: &FenceTarget, table: &TableName, create_sql: &str) -> SqlWrite {
    SqlWrite::new(format!(
        "REPLACE INTO {} (task, source, target_schema, target_table, create_sql) VALUES ({}, \
         {}, {}, {})",
        target.table(DEFERRED_INDEX),
        target.key(),
        literal(&table.schema),
        literal(&table.table),
        literal(create_sql)
    ))
}

/// Deletes a table's row, and the subtask's intent number `piece`, which altered it.
pub fn remove(target: &FenceTarget, table: &TableName, piece: u32) -> [SqlWrite; 2] {
    let schema = literal(&table.schema);
    let name = literal(&table.table);
    let own = target.condition();
    let tables = target.table(DEFERRED_INDEX);
    let intents = target.table(INTENT);

    [
        format!("DELETE FROM {tables} WHERE target_schema = {schema} AND target_table = {name}"),
        format!(
            "DELETE FROM {intents} WHERE {own} AND sequence_number = {INTENT_NUMBER} \
             AND piece = {piece}"
        ),
    ]
    .map(SqlWrite::new)
}

/// The rows of all tasks.
///
/// # Errors
/// The query fails, or a row is corrupt.
pub async fn load(conn: &mut impl Reader, target: &FenceTarget) -> Result<Vec<DeferredTable>> {
    let name = target.table(DEFERRED_INDEX);
    let own = target.condition();
    let sql = format!("SELECT target_schema, target_table, create_sql, {own} FROM {name}");
    let rows: Vec<Row> =
        typed::rows(conn, &sql).await.map_err(Error::query("read the deferred indexes"))?;

    let read = |row: &Row| {
        let text = |at, name| column::<String>(row, DEFERRED_INDEX, at, name);
        Ok(DeferredTable {
            table: TableName::new(text(0, "target_schema")?, text(1, "target_table")?),
            create_sql: text(2, "create_sql")?,
            is_own: column(row, DEFERRED_INDEX, 3, "task")?,
        })
    };

    rows.iter().map(read).collect()
}
