//! Reads and writes `dm_applier_progress`, which has one progress row per applier of each stream.
//!
//! `batch_crc` identifies the last transaction if the response to its COMMIT is lost; `row_crc`
//! detects manual edits.

use dm_fence::{
    CommittedAbove, Consistency, FenceUpdate, ProgressColumns, ProgressRow, SequenceNumber,
    Slicing, StreamId,
};
use dm_model::{
    BinlogPosition, ClusterId, Epoch, Flavor, GtidSet, Location, UnixMillis,
    quoting::{binary, literal, literal_or_null},
};
use dm_mysql::{Error, Reader, Result, query::typed};
use mysql_async::{
    Conn, Row,
    prelude::{FromValue, Queryable},
};
use serde::{Serialize, de::DeserializeOwned};

use super::{FenceTarget, tables};
use crate::error::StoreError;

const COLUMNS: &str = "stream, applier, cluster_id, epoch, row_version, low_watermark, \
                       low_watermark_file, low_watermark_off, low_watermark_gtid, committed_above, \
                       committed_above_gtid, source_uuid, src_ts, batch_crc, consistency, \
                       slice_rows, row_crc";

/// Which columns of a progress row are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RowColumns {
    /// All of them, to continue from the row. A row whose checksum does not match is an error.
    Trusted,
    /// Only the owner (`cluster_id`, `epoch`), `row_version` and `batch_crc`. The other fields get
    /// the values of a first row, and the checksum is not verified.
    Ignored,
}

/// The newest epoch in a subtask's rows, of any cluster; `None` when there are no rows or no table.
pub async fn newest_epoch(conn: &mut Conn, target: &FenceTarget) -> Result<Option<Epoch>> {
    let sql = format!(
        "SELECT MAX(epoch) FROM {} WHERE {}",
        target.table(tables::PROGRESS),
        target.condition()
    );
    match conn.query_first::<Option<u64>, _>(sql).await {
        Ok(newest) => Ok(newest.flatten().map(Epoch)),
        Err(error) if dm_mysql::catalog::schema::is_absent(&error) => Ok(None),
        Err(source) => Err(dm_mysql::Error::Query { doing: "read the newest epoch", source }),
    }
}

/// The clusters that the subtask's rows belong to; none without rows.
pub async fn clusters(conn: &mut Conn, target: &FenceTarget) -> Result<Vec<ClusterId>> {
    let sql = format!(
        "SELECT DISTINCT cluster_id FROM {} WHERE {}",
        target.table(tables::PROGRESS),
        target.condition()
    );
    match conn.query_map(sql, ClusterId).await {
        Err(error) if dm_mysql::catalog::schema::is_absent(&error) => Ok(Vec::new()),
        found => found.map_err(Error::query("read the owner of the progress rows")),
    }
}

/// The main stream's largest watermark; 0 without rows.
pub(crate) async fn low_watermark(
    conn: &mut impl Reader,
    target: &FenceTarget,
) -> Result<SequenceNumber> {
    let sql = format!(
        "SELECT MAX(low_watermark) FROM {} WHERE {} AND stream = {}",
        target.table(tables::PROGRESS),
        target.condition(),
        StreamId::MAIN
    );
    let largest: Option<Option<u64>> =
        typed::first(conn, &sql).await.map_err(Error::query("read the watermark"))?;

    Ok(SequenceNumber(largest.flatten().unwrap_or_default()))
}

/// Appliers of the main stream that have a row, ascending; empty when there are none, or no table.
pub async fn appliers_present(conn: &mut impl Reader, target: &FenceTarget) -> Result<Vec<u16>> {
    let sql = format!(
        "SELECT applier FROM {} WHERE {} AND stream = {} ORDER BY applier",
        target.table(tables::PROGRESS),
        target.condition(),
        StreamId::MAIN
    );
    match typed::rows(conn, &sql).await {
        Ok(appliers) => Ok(appliers),
        Err(error) if dm_mysql::catalog::schema::is_absent(&error) => Ok(Vec::new()),
        Err(source) => {
            Err(dm_mysql::Error::Query { doing: "read which appliers there are", source })
        }
    }
}

/// Rows of a subtask.
#[derive(Debug, Default)]
pub(crate) struct FoundRows {
    /// In ascending order of streams and appliers.
    pub rows: Vec<ProgressRow>,
    pub unsummed: Vec<Unsummed>,
}

/// A progress row whose `row_crc` is NULL, as after a manual edit, and the checksum that a takeover
/// writes there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Unsummed {
    pub stream: StreamId,
    pub applier: u16,
    pub row_crc: u32,
}

/// Which rows of a subtask.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Which {
    All,
    One(StreamId, u16),
}

/// Locks progress rows and reads them with [`RowColumns::Ignored`], ordered by stream and applier.
pub(crate) async fn owners(
    conn: &mut impl Reader,
    target: &FenceTarget,
    which: Which,
) -> std::result::Result<Vec<ProgressRow>, ReadError> {
    // A plain read would show the transaction's snapshot; a locking read shows the current rows.
    read(conn, target, which, Lock::ForUpdate, RowColumns::Ignored).await.map(|found| found.rows)
}

/// Whether rows are locked when they are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lock {
    ForUpdate,
    Without,
}

/// The rows of a subtask.
pub(crate) async fn read(
    conn: &mut impl Reader,
    target: &FenceTarget,
    which: Which,
    lock: Lock,
    contents: RowColumns,
) -> std::result::Result<FoundRows, ReadError> {
    let mut sql = format!(
        "SELECT {COLUMNS} FROM {} WHERE {}",
        target.table(tables::PROGRESS),
        target.condition()
    );
    if let Which::One(stream, applier) = which {
        sql.push_str(&format!(" AND stream = {stream} AND applier = {applier}"));
    }

    sql.push_str(" ORDER BY stream, applier");
    if lock == Lock::ForUpdate {
        sql.push_str(" FOR UPDATE");
    }

    let rows: Vec<Row> = typed::rows(conn, &sql).await.map_err(ReadError::Server)?;
    let mut found = FoundRows::default();
    for row in &rows {
        let mut found_row = owner(row).map_err(ReadError::Corrupt)?;
        if contents == RowColumns::Trusted {
            let (columns, row_crc) = columns(row).map_err(ReadError::Corrupt)?;
            if !columns.is_as_written(row_crc) {
                return Err(ReadError::Corrupt(Error::from(StoreError::EditedRow {
                    stream: found_row.stream,
                    applier: found_row.applier,
                })));
            }

            if row_crc.is_none() {
                found.unsummed.push(Unsummed {
                    stream: found_row.stream,
                    applier: found_row.applier,
                    row_crc: columns.checksum(),
                });
            }

            fill(&mut found_row, columns, target.source_flavor).map_err(ReadError::Corrupt)?;
        }

        found.rows.push(found_row);
    }

    Ok(found)
}

/// Reading failed at the server, or the rows are not valid.
#[derive(Debug)]
pub(crate) enum ReadError {
    Server(mysql_async::Error),
    Corrupt(Error),
}

impl From<ReadError> for Error {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Server(source) => Error::Query { doing: "read progress rows", source },
            ReadError::Corrupt(error) => error,
        }
    }
}

/// A column of a meta table, or an error that describes it.
pub(crate) fn column<T: FromValue>(
    row: &Row,
    table: &'static str,
    at: usize,
    column: &'static str,
) -> Result<T> {
    match row.get_opt::<T, usize>(at) {
        Some(Ok(value)) => Ok(value),
        Some(Err(error)) => Err(Error::from(StoreError::CorruptMeta {
            table,
            column,
            text: format!("{:?}", error.0),
        })),
        None => {
            Err(Error::from(StoreError::CorruptMeta { table, column, text: "nothing".to_owned() }))
        }
    }
}

/// A column that holds JSON.
pub(crate) fn json_column<T: DeserializeOwned>(
    row: &Row,
    table: &'static str,
    at: usize,
    name: &'static str,
) -> Result<T> {
    serde_json::from_str(&column::<String>(row, table, at, name)?).map_err(|error| {
        Error::from(StoreError::CorruptMeta { table, column: name, text: error.to_string() })
    })
}

pub(crate) fn json_literal(value: &impl Serialize) -> String {
    literal(
        &serde_json::to_string(value)
            .expect("invariant: stored values have only texts and numbers as keys"),
    )
}

pub(crate) fn gtid(
    text: Option<String>,
    flavor: Flavor,
    table: &'static str,
) -> Result<Option<GtidSet>> {
    text.map(|text| GtidSet::parse(flavor, &text)).transpose().map_err(|error| {
        Error::from(StoreError::CorruptMeta { table, column: "gtid", text: error.text })
    })
}

/// Only the owner of a row.
fn owner(row: &Row) -> Result<ProgressRow> {
    const TABLE: &str = tables::PROGRESS;

    let stream = StreamId(column(row, TABLE, 0, "stream")?);
    let applier = column(row, TABLE, 1, "applier")?;
    let cluster_id = ClusterId(column(row, TABLE, 2, "cluster_id")?);
    let epoch = Epoch(column(row, TABLE, 3, "epoch")?);

    Ok(ProgressRow {
        row_version: column(row, TABLE, 4, "row_version")?,
        batch_crc: column(row, TABLE, 13, "batch_crc")?,
        ..ProgressRow::first(stream, applier, cluster_id, epoch, Slicing::FIRST)
    })
}

/// The contents of a row, and its checksum.
fn columns(row: &Row) -> Result<(ProgressColumns, Option<u32>)> {
    const TABLE: &str = tables::PROGRESS;

    let columns = ProgressColumns {
        stream: StreamId(column(row, TABLE, 0, "stream")?),
        applier: column(row, TABLE, 1, "applier")?,
        low_watermark: SequenceNumber(column(row, TABLE, 5, "low_watermark")?),
        low_watermark_file: column::<Option<String>>(row, TABLE, 6, "low_watermark_file")?
            .unwrap_or_default(),
        low_watermark_offset: column::<Option<u64>>(row, TABLE, 7, "low_watermark_off")?
            .unwrap_or_default(),
        low_watermark_gtid: column(row, TABLE, 8, "low_watermark_gtid")?,
        committed_above: column(row, TABLE, 9, "committed_above")?,
        committed_above_gtid: column(row, TABLE, 10, "committed_above_gtid")?,
        source_uuid: column::<Option<String>>(row, TABLE, 11, "source_uuid")?.unwrap_or_default(),
        src_ts: column::<Option<i64>>(row, TABLE, 12, "src_ts")?.map(UnixMillis),
        consistency: column(row, TABLE, 14, "consistency")?,
        slice_rows: column(row, TABLE, 15, "slice_rows")?,
    };

    Ok((columns, column(row, TABLE, 16, "row_crc")?))
}

/// Parses the columns into the row.
fn fill(row: &mut ProgressRow, columns: ProgressColumns, flavor: Flavor) -> Result<()> {
    const TABLE: &str = tables::PROGRESS;

    row.low_watermark = columns.low_watermark;
    row.low_watermark_location = Location::new(
        BinlogPosition::new(columns.low_watermark_file, columns.low_watermark_offset),
        gtid(columns.low_watermark_gtid, flavor, TABLE)?,
    );

    row.committed_above = CommittedAbove::decode(&columns.committed_above, columns.low_watermark)
        .map_err(|error| {
        Error::from(StoreError::CorruptMeta {
            table: TABLE,
            column: "committed_above",
            text: error.to_string(),
        })
    })?;

    row.committed_above_gtid = gtid(columns.committed_above_gtid, flavor, TABLE)?;
    row.source_uuid = columns.source_uuid;
    row.src_ts = columns.src_ts;
    row.slicing = Slicing {
        consistency: Consistency::parse(&columns.consistency).ok_or_else(|| {
            Error::from(StoreError::CorruptMeta {
                table: TABLE,
                column: "consistency",
                text: columns.consistency,
            })
        })?,
        slice_rows: columns.slice_rows,
    };

    Ok(())
}

/// The columns that are always written together, with their values and the matching checksum.
pub(super) fn assignments(update: &FenceUpdate) -> [(&'static str, String); 11] {
    let columns = ProgressColumns::from(update);
    [
        ("low_watermark", columns.low_watermark.to_string()),
        ("low_watermark_file", literal(&columns.low_watermark_file)),
        ("low_watermark_off", columns.low_watermark_offset.to_string()),
        ("low_watermark_gtid", literal_or_null(columns.low_watermark_gtid.as_deref())),
        ("committed_above", binary(&columns.committed_above)),
        ("committed_above_gtid", literal_or_null(columns.committed_above_gtid.as_deref())),
        ("source_uuid", literal(&columns.source_uuid)),
        ("src_ts", columns.src_ts.map_or_else(|| "NULL".to_owned(), |ts| ts.to_string())),
        ("consistency", literal(&columns.consistency)),
        ("slice_rows", columns.slice_rows.to_string()),
        ("row_crc", columns.checksum().to_string()),
    ]
}

/// The condition in every UPDATE of a progress row.
fn guard(target: &FenceTarget, (stream, applier): (StreamId, u16), row_version: u64) -> String {
    format!(
        "WHERE {} AND stream = {stream} AND applier = {applier} AND epoch = {} \
         AND row_version = {row_version}",
        target.condition(),
        target.epoch
    )
}

/// The UPDATE at the beginning of a transaction. `row_version` is the row's current one.
pub(crate) fn update_sql(
    target: &FenceTarget,
    update: &FenceUpdate,
    row_version: u64,
    batch_crc: u32,
) -> String {
    let set: String =
        assignments(update).iter().map(|(column, value)| format!("{column} = {value}, ")).collect();
    format!(
        "UPDATE {} SET row_version = row_version + 1, {set}batch_crc = {batch_crc} {}",
        target.table(tables::PROGRESS),
        guard(target, (update.stream, update.applier), row_version)
    )
}

/// The UPDATE that changes nothing but `row_version`: an epoch check.
pub(crate) fn touch_sql(
    target: &FenceTarget,
    applier: (StreamId, u16),
    row_version: u64,
    batch_crc: u32,
) -> String {
    let table = target.table(tables::PROGRESS);
    format!(
        "UPDATE {table} SET row_version = row_version + 1, batch_crc = {batch_crc} {}",
        guard(target, applier, row_version)
    )
}

/// The fencing write after a lost COMMIT. It keeps the checksum if and only if the transaction was
/// committed.
pub(crate) fn fencing_write_sql(
    target: &FenceTarget,
    applier: (StreamId, u16),
    row_version: u64,
    committed: bool,
) -> String {
    let table = target.table(tables::PROGRESS);
    let checksum = if committed { "" } else { ", batch_crc = NULL" };
    format!(
        "UPDATE {table} SET row_version = row_version + 1{checksum} {}",
        guard(target, applier, row_version)
    )
}

/// Sets our epoch in all rows of the subtask, and writes missing checksums.
pub(crate) fn claim_sql(target: &FenceTarget, unsummed: &[Unsummed]) -> String {
    let cases: String = unsummed
        .iter()
        .map(|row| {
            format!(
                " WHEN stream = {} AND applier = {} THEN {}",
                row.stream, row.applier, row.row_crc
            )
        })
        .collect();
    let sums =
        if cases.is_empty() { cases } else { format!(", row_crc = CASE{cases} ELSE row_crc END") };

    format!(
        "UPDATE {} SET cluster_id = {}, epoch = {}, row_version = row_version + 1, \
         batch_crc = NULL{sums} WHERE {}",
        target.table(tables::PROGRESS),
        literal(target.cluster_id.as_str()),
        target.epoch,
        target.condition()
    )
}

/// Inserts a first row.
pub(crate) fn insert_sql(target: &FenceTarget, row: &ProgressRow) -> String {
    let (columns, values): (Vec<&str>, Vec<String>) = assignments(&row.touch()).into_iter().unzip();
    format!(
        "INSERT INTO {} (task, source, stream, applier, cluster_id, epoch, row_version, {}) \
         VALUES ({}, {}, {}, {}, {}, {}, {})",
        target.table(tables::PROGRESS),
        columns.join(", "),
        target.key(),
        row.stream,
        row.applier,
        literal(target.cluster_id.as_str()),
        target.epoch,
        row.row_version,
        values.join(", ")
    )
}
