//! Runs a *script*: statements within one transaction, each of which is built from the result of
//! the previous one. Replaying a foreign key cascade needs this, because it reads the keys of child
//! rows to find the grandchildren.

use std::{fmt::Debug, time::Duration};

use dm_model::quoting;
use mysql_async::{Column, Conn, Row, Value, consts::ColumnType};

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

    /// False if the latest statement returns no rows. It then shares a packet with the next one.
    fn awaits_rows(&self) -> bool {
        true
    }

    /// The statements after the end. They return no rows, so they share packets.
    fn final_writes(&mut self) -> Vec<Vec<u8>> {
        Vec::new()
    }

    /// Tells which of the final writes has failed.
    fn on_failed_write(&self, _write_idx: usize) {}

    /// The row count that stands for the whole script, given the affected rows of each statement
    /// that returned no rows.
    fn row_count(&self, affected: &[u64]) -> u64 {
        affected.iter().sum()
    }
}

/// Runs a script to its end or to the first error. `silence` is how long the server may take for
/// each statement. Returns [`Script::row_count`].
pub async fn run(
    conn: &mut Conn,
    script: &dyn Script,
    silence: Duration,
    max_packet_bytes: usize,
) -> mysql_async::Result<u64> {
    let mut script = script.copy();
    let mut rows = Vec::new();
    let mut unsent = Vec::new();
    let mut n_unsent_bytes = 0;
    let mut affected = Vec::new();

    while let Some(sql) = script.next_statement(std::mem::take(&mut rows)) {
        n_unsent_bytes += sql.len();
        unsent.push(sql);

        if script.awaits_rows() || n_unsent_bytes >= max_packet_bytes {
            let mut counts = Vec::new();
            rows = send(conn, &unsent, silence, max_packet_bytes, &mut counts).await?;
            let n_writes = unsent.len() - usize::from(script.awaits_rows());
            affected.extend(counts.into_iter().take(n_writes));

            unsent.clear();
            n_unsent_bytes = 0;
        }
    }

    let n_before = affected.len() + unsent.len();
    unsent.extend(script.final_writes());
    if let Err(error) = send(conn, &unsent, silence, max_packet_bytes, &mut affected).await {
        if let Some(write_idx) = affected.len().checked_sub(n_before) {
            script.on_failed_write(write_idx);
        }
        return Err(error);
    }

    Ok(script.row_count(&affected))
}

/// Returns the rows of all statements, and appends the affected rows of each that succeeds.
async fn send(
    conn: &mut Conn,
    statements: &[Vec<u8>],
    silence: Duration,
    max_packet_bytes: usize,
    affected: &mut Vec<u64>,
) -> mysql_async::Result<LiteralRows> {
    let packets = packet::pack(statements.iter().map(Vec::as_slice), max_packet_bytes);
    let mut rows = Vec::new();

    for (packet, _) in packets {
        let results =
            packet::run_with(conn, packet, silence, |row| rows.push(literals(&row))).await;
        affected.extend(results.affected);
        if let Some(error) = results.error {
            return Err(error);
        }
    }

    Ok(rows)
}

fn literals(row: &Row) -> Vec<Option<Vec<u8>>> {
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
