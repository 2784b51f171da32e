//! Resets, closes and reads the progress rows of a stream, and maintains its DDL intents.
//!
//! An applier commits only if its row has the `row_version` that it expects, so incrementing it
//! stops the applier. A row step commits only while its intent is `sent`.
//!
//! Most functions only build statements, which the caller executes. Stream 0 is the main stream.

use dm_fence::{ProgressRow, ReadPoint, SequenceNumber, Slicing, StreamId};
use dm_model::{TableName, quoting::literal};
use dm_mysql::Result;
use mysql_async::Conn;

use crate::fence::{
    FenceTarget, RowColumns, SqlWrite, row,
    row::{Lock, Which},
    row_step::IS_STEP,
    tables,
};

/// Creates or resets the rows of `n_appliers` appliers, so that the stream begins at `start`. Row
/// versions are not reset.
pub fn reset(
    target: &FenceTarget,
    stream: StreamId,
    n_appliers: u16,
    slicing: Slicing,
    start: &ReadPoint,
) -> Vec<SqlWrite> {
    let reset_row = |applier| {
        let first = ProgressRow {
            low_watermark: start.number,
            low_watermark_location: start.location.clone(),
            source_uuid: start.source_uuid.clone(),
            ..ProgressRow::first(stream, applier, target.cluster_id.clone(), target.epoch, slicing)
        };

        let set: String = row::assignments(&first.touch())
            .iter()
            .map(|(name, value)| format!("{name} = {value}, "))
            .collect();
        let insert = row::insert_sql(target, &first);

        SqlWrite::new(format!(
            "{insert} ON DUPLICATE KEY UPDATE {set}row_version = row_version + 1, batch_crc = NULL"
        ))
    };

    (0..n_appliers).map(reset_row).collect()
}

/// Creates the row of one more applier.
pub fn add_row(target: &FenceTarget, first: &ProgressRow) -> SqlWrite {
    SqlWrite::new(row::insert_sql(target, first))
}

/// Waits for the transactions that the stream's appliers have begun, and makes all their later ones
/// fail.
pub fn close(target: &FenceTarget, stream: StreamId) -> SqlWrite {
    let table = target.table(tables::PROGRESS);
    let condition = target.condition();
    SqlWrite::new(format!(
        "UPDATE {table} SET row_version = row_version + 1, batch_crc = NULL \
         WHERE {condition} AND stream = {stream}"
    ))
}

/// The rows of a stream, by applier.
pub async fn rows(
    conn: &mut Conn,
    target: &FenceTarget,
    stream: StreamId,
) -> Result<Vec<ProgressRow>> {
    let mut rows =
        row::read(conn, target, Which::All, Lock::Without, RowColumns::Trusted).await?.rows;
    rows.retain(|row| row.stream == stream);
    Ok(rows)
}

/// Moves the intents of uncommitted DDLs to the control stream when tables leave `stream`.
/// `stream` will skip their DDL, and would otherwise delete intents that the tables' next stream
/// needs.
pub fn detach_intents(
    target: &FenceTarget,
    stream: StreamId,
    low_watermark: SequenceNumber,
) -> SqlWrite {
    let table = target.table(tables::INTENT);
    let condition = target.condition();
    let control = StreamId::CONTROL;

    SqlWrite::new(format!(
        "UPDATE {table} SET stream = {control} WHERE {condition} AND stream = {stream} \
         AND sequence_number > {low_watermark}"
    ))
}

/// Sets the intents of the row steps that run on this target table back to `open`, so that they
/// cannot commit. A step that is still needed is executed again.
pub fn revoke_steps(target: &FenceTarget, table: &TableName) -> SqlWrite {
    SqlWrite::new(format!(
        "UPDATE {} SET state = 'open' WHERE {} AND state = 'sent' AND {IS_STEP} \
         AND target_schema = {} AND target_table = {}",
        target.table(tables::INTENT),
        target.condition(),
        literal(&table.schema),
        literal(&table.table)
    ))
}

/// Removes the intents of all streams below this number. No step of them can commit afterwards.
pub fn clear_intents(target: &FenceTarget, end: SequenceNumber) -> SqlWrite {
    let table = target.table(tables::INTENT);
    let condition = target.condition();
    SqlWrite::new(format!("DELETE FROM {table} WHERE {condition} AND sequence_number < {end}"))
}

/// Removes the intents of the transactions from `first` to `last`, except those of the main stream.
pub fn remove_intents(
    target: &FenceTarget,
    first: SequenceNumber,
    last: SequenceNumber,
) -> SqlWrite {
    let table = target.table(tables::INTENT);
    let condition = target.condition();
    SqlWrite::new(format!(
        "DELETE FROM {table} WHERE {condition} AND stream <> 0 AND sequence_number BETWEEN {first} \
         AND {last}"
    ))
}
