//! The tables that have to be compared with their source (`dm_table_check`), each with the DDL or
//! the skipped cascade that has made it necessary.
//!
//! The list is stored in the target, so that a pending comparison survives a restart.

use std::collections::BTreeMap;

use dm_fence::SequenceNumber;
use dm_model::{TableName, quoting::literal};
use dm_mysql::{Error, Reader, Result, query::typed};
use mysql_async::Row;

use crate::fence::{FenceTarget, SqlWrite, row::column, tables::TABLE_CHECK};

/// Records that `table` has to be compared because of the transaction `ddl`. Execute it in the
/// transaction that completes the DDL, or that skips the cascade.
pub fn put(target: &FenceTarget, table: &TableName, ddl: SequenceNumber) -> SqlWrite {
    SqlWrite::new(format!(
        "REPLACE INTO {} (task, source, src_schema, src_table, sequence_number) VALUES ({}, \
         {}, {}, {ddl})",
        target.table(TABLE_CHECK),
        target.key(),
        literal(&table.schema),
        literal(&table.table)
    ))
}

/// Removes the entry after the comparison, unless a transaction other than `ddl` has replaced it
/// meanwhile.
pub fn remove(target: &FenceTarget, table: &TableName, ddl: SequenceNumber) -> SqlWrite {
    SqlWrite::new(format!(
        "DELETE FROM {} WHERE {} AND src_schema = {} AND src_table = {} \
         AND sequence_number = {ddl}",
        target.table(TABLE_CHECK),
        target.condition(),
        literal(&table.schema),
        literal(&table.table)
    ))
}

pub async fn load(
    conn: &mut impl Reader,
    target: &FenceTarget,
) -> Result<BTreeMap<TableName, SequenceNumber>> {
    let name = target.table(TABLE_CHECK);
    let own = target.condition();
    let sql = format!("SELECT src_schema, src_table, sequence_number FROM {name} WHERE {own}");
    let rows: Vec<Row> = typed::rows(conn, &sql)
        .await
        .map_err(Error::query("read which tables have to be compared"))?;

    let read = |row: &Row| {
        let text = |at, name| column::<String>(row, TABLE_CHECK, at, name);
        let table = TableName::new(text(0, "src_schema")?, text(1, "src_table")?);
        Ok((table, SequenceNumber(column(row, TABLE_CHECK, 2, "sequence_number")?)))
    };

    rows.iter().map(read).collect()
}
