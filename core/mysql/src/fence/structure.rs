//! Source structures as of a transaction (`dm_table_structure`), with which a successor decodes rows.
//!
//! Statements of an applier write them, in the transaction from which on they are valid (the plan, a DDL's completion).

use std::collections::BTreeMap;

use dm_fence::SequenceNumber;
use dm_model::TableName;
use mysql_async::{Conn, Row, prelude::Queryable};

use super::{FenceTarget, SqlWrite, row::column, tables};
use crate::{
    Error, Result,
    text::{literal, literal_or_null},
};

/// The structure of a source table from a transaction on; `create_sql` is empty when the table does not exist from
/// there on. For a table of an online schema change tool it is a JSON object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StructureRow {
    pub table: TableName,
    pub from_sequence_number: SequenceNumber,
    pub create_sql: String,
    /// Set for a table that the full copy reads, and only in the structure with which the copy was planned.
    pub copied: Option<CopiedTable>,
}

/// Identifies the table that the full copy reads, and describes its target at that time. Neither is part of a
/// structure.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CopiedTable {
    /// When the source created the table or last changed its definition, in the source's own format.
    pub created: Option<String>,
    /// The storage engine's id of the table. It changes with TRUNCATE and with a swap of names.
    pub table_id: Option<u64>,
    /// The target table held no row when the copy was planned.
    pub target_was_empty: bool,
}

/// Writes a structure.
pub fn put(target: &FenceTarget, structure: &StructureRow) -> SqlWrite {
    let copied = structure.copied.as_ref();
    let table_id = copied.and_then(|copied| copied.table_id);
    SqlWrite::new(format!(
        "REPLACE INTO {} (task, source, src_schema, src_table, from_sequence_number, create_sql, src_created, \
         src_table_id, target_was_empty) VALUES ({}, {}, {}, {}, {}, {}, {}, {})",
        target.table(tables::STRUCTURE),
        target.key(),
        literal(&structure.table.schema),
        literal(&structure.table.table),
        structure.from_sequence_number,
        literal(&structure.create_sql),
        literal_or_null(copied.and_then(|copied| copied.created.as_deref())),
        table_id.map_or_else(|| "NULL".to_owned(), |id| id.to_string()),
        copied.map_or_else(|| "NULL".to_owned(), |copied| copied.target_was_empty.to_string())
    ))
}

/// Removes a table's structures before a transaction, except the one of the full copy, which is stored before the first
/// transaction.
pub fn prune(target: &FenceTarget, table: &TableName, before: SequenceNumber) -> SqlWrite {
    SqlWrite::new(format!(
        "DELETE FROM {} WHERE {} AND src_schema = {} AND src_table = {} AND from_sequence_number > 0 AND from_sequence_number < {before}",
        target.table(tables::STRUCTURE),
        target.condition(),
        literal(&table.schema),
        literal(&table.table)
    ))
}

/// Removes all structures of the subtask.
pub fn clear(target: &FenceTarget) -> SqlWrite {
    SqlWrite::new(format!("DELETE FROM {} WHERE {}", target.table(tables::STRUCTURE), target.condition()))
}

/// Whether other sources of the task have a table of this name, or any in this schema.
///
/// A source's tables are known from the plan of its full copy, or from the first row or DDL that was replicated.
pub async fn others_have(conn: &mut Conn, target: &FenceTarget, schema: &str, table: Option<&str>) -> Result<bool> {
    let structures = target.table(tables::STRUCTURE);
    let same = |column: &str, name: &str| format!("LOWER({column}) = LOWER({})", literal(name));
    let is_named = match table {
        Some(table) => format!("{} AND {}", same("s.src_schema", schema), same("s.src_table", table)),
        None => format!("{} AND s.src_table <> ''", same("s.src_schema", schema)),
    };
    // the newest structure of a table that is gone is empty
    let sql = format!(
        "SELECT 1 FROM {structures} s WHERE s.task = {} AND s.source <> {} AND {is_named} AND s.create_sql <> '' \
         AND NOT EXISTS (SELECT 1 FROM {structures} l WHERE l.task = s.task AND l.source = s.source \
         AND l.src_schema = s.src_schema AND l.src_table = s.src_table AND l.from_sequence_number > s.from_sequence_number) \
         LIMIT 1",
        literal(target.subtask.task.as_str()),
        literal(target.subtask.source.as_str()),
    );
    let row: Option<Row> = conn.query_first(sql).await.map_err(Error::query("read the tables of other sources"))?;
    Ok(row.is_some())
}

/// The CREATE TABLE of each table that is known after a transaction. `rows` are in the order of [`load`].
pub fn as_of(rows: Vec<StructureRow>, transaction: SequenceNumber) -> BTreeMap<TableName, String> {
    let mut newest = BTreeMap::new();
    for row in rows.into_iter().filter(|row| row.from_sequence_number <= transaction) {
        newest.insert(row.table, row.create_sql);
    }
    newest.retain(|_, create_sql| create_sql.starts_with("CREATE"));
    newest
}

/// All structures of the subtask, by table and transaction.
pub async fn load(conn: &mut Conn, target: &FenceTarget) -> Result<Vec<StructureRow>> {
    let mut rows = load_with_schemas(conn, target).await?;
    rows.retain(|row| !row.table.table.is_empty());
    Ok(rows)
}

/// As [`load`], with the defaults of schemas. These have an empty table name.
pub async fn load_with_schemas(conn: &mut Conn, target: &FenceTarget) -> Result<Vec<StructureRow>> {
    const TABLE: &str = tables::STRUCTURE;
    let sql = format!(
        "SELECT src_schema, src_table, from_sequence_number, create_sql, src_created, src_table_id, target_was_empty \
         FROM {} WHERE {} ORDER BY src_schema, src_table, from_sequence_number",
        target.table(TABLE),
        target.condition()
    );
    let rows: Vec<Row> = conn.query(sql).await.map_err(Error::query("read the stored structures"))?;
    rows.iter()
        .map(|row| {
            Ok(StructureRow {
                table: TableName::new(
                    column::<String>(row, TABLE, 0, "src_schema")?,
                    column::<String>(row, TABLE, 1, "src_table")?,
                ),
                from_sequence_number: SequenceNumber(column(row, TABLE, 2, "from_sequence_number")?),
                create_sql: column::<Option<String>>(row, TABLE, 3, "create_sql")?.unwrap_or_default(),
                copied: match column::<Option<bool>>(row, TABLE, 6, "target_was_empty")? {
                    None => None,
                    Some(target_was_empty) => Some(CopiedTable {
                        created: column(row, TABLE, 4, "src_created")?,
                        table_id: column(row, TABLE, 5, "src_table_id")?,
                        target_was_empty,
                    }),
                },
            })
        })
        .collect()
}
