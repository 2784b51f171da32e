//! Runs a *script*: statements within one transaction, each of which is built from the result of
//! the previous one. Replaying a foreign key cascade needs this, because it reads the keys of child
//! rows to find the grandchildren.

use std::{fmt::Debug, time::Duration};

use dm_model::quoting;
use mysql_async::{Column, Conn, Row, Value, consts::ColumnType, prelude::Queryable};

use super::packet;

/// The number of the charset `binary`.
const BINARY: u16 = 63;

/// Rows of a result. Each value is an SQL literal; `None` is NULL.
pub type LiteralRows = Vec<Vec<Option<Vec<u8>>>>;

/// Chooses statements one after the other.
pub trait Script: Debug + Send + Sync {
    /// A copy in the same state. Each try of a transaction runs a copy.
    fn copy(&self) -> Box<dyn Script>;

    /// The next statement, or `None` at the end. `rows` is the result of the statement before.
    fn next_statement(&mut self, rows: LiteralRows) -> Option<Vec<u8>>;
}

/// Runs a script to its end or to the first error. `silence` is how long the server may take for
/// each statement.
pub async fn run(
    conn: &mut Conn,
    script: &dyn Script,
    silence: Duration,
) -> mysql_async::Result<()> {
    let mut script = script.copy();
    let mut rows = Vec::new();
    while let Some(sql) = script.next_statement(rows) {
        rows = packet::answer(silence, conn.query_map(sql, literals)).await?;
    }
    Ok(())
}

fn literals(row: Row) -> Vec<Option<Vec<u8>>> {
    let columns = row.columns_ref().iter().enumerate();
    columns.map(|(index, column)| literal(column, row.as_ref(index)?)).collect()
}

/// The text protocol has only bytes and NULL.
fn literal(column: &Column, value: &Value) -> Option<Vec<u8>> {
    use ColumnType::{MYSQL_TYPE_DATE, MYSQL_TYPE_DATETIME, MYSQL_TYPE_TIME, MYSQL_TYPE_TIMESTAMP};

    let Value::Bytes(bytes) = value else { return None };
    let kind = column.column_type();
    let is_time = matches!(
        kind,
        MYSQL_TYPE_DATE | MYSQL_TYPE_DATETIME | MYSQL_TYPE_TIME | MYSQL_TYPE_TIMESTAMP
    );

    Some(match str::from_utf8(bytes) {
        Ok(_) if kind.is_numeric_type() || kind == ColumnType::MYSQL_TYPE_YEAR => bytes.clone(),
        Ok(value) if is_time || column.character_set() != BINARY => {
            quoting::literal(value).into_bytes()
        }
        Ok(_) | Err(_) => quoting::binary(bytes).into_bytes(),
    })
}
