//! Stores a subtask's [`Record`] of errant GTIDs in `dm_task_fact`.
//!
//! `dm_fence::errant` decides whether the subtask may move to a server that lacks its errant GTIDs.
//! This module also reads the other inputs of that decision: the progress of all streams, and the
//! server's state. The master, which checks an update of the source, and the worker read the same.

use dm_config::SubtaskConfig;
use dm_fence::{
    ReadPoint, StreamId, TableProgress,
    errant::{Record, Server},
};
use dm_model::GtidSet;
use dm_mysql::{Error, Result, ServerFacts, error_number, replica_status, schema};
use dm_rules::block_allow;
use mysql_async::{Conn, Row, prelude::Queryable};

use crate::fence::{
    FenceTarget, SqlWrite, chunk,
    row::{self, Lock, RowColumns, Which, column, json_column, json_literal},
    tables::{FACT, TABLE_STREAM},
};

/// Stores the record with the block-allow list by which its GTIDs were classified.
pub fn put(target: &FenceTarget, config: &SubtaskConfig, record: &Record) -> SqlWrite {
    let value = json_literal(&(record, &config.block_allow_list));

    SqlWrite::new(format!(
        "INSERT INTO {} (task, source, errant_gtids) VALUES ({}, {value}) \
         ON DUPLICATE KEY UPDATE errant_gtids = {value}",
        target.table(FACT),
        target.key()
    ))
}

/// The stored record, or an empty one. Beside a running worker, read it after [`streams`].
///
/// # Errors
/// The meta tables are missing, or cannot be read.
pub async fn load(conn: &mut Conn, target: &FenceTarget, config: &SubtaskConfig) -> Result<Record> {
    const ER_BAD_FIELD_ERROR: u16 = 1054;

    let sql = format!(
        "SELECT errant_gtids FROM {} WHERE {} AND errant_gtids IS NOT NULL",
        target.table(FACT),
        target.condition()
    );
    let row: Option<Row> = match conn.query_first(sql).await {
        // No worker of this release has added the column yet.
        Err(error) if error_number::number(&error) == Some(ER_BAD_FIELD_ERROR) => None,
        row => row.map_err(Error::query("read the errant GTIDs"))?,
    };
    let Some(row) = row else { return Ok(Record::default()) };

    let (mut record, list): (Record, block_allow::Rule) =
        json_column(&row, FACT, 0, "errant_gtids")?;
    // Under another block-allow list, a harmless transaction may have changed a migrated table.
    if list != config.block_allow_list {
        record.forget_harmless();
    }

    Ok(record)
}

/// Every progress from which a stream may resume, that of the main stream first. In the first round
/// of a full copy, these are the positions of its views.
///
/// # Errors
/// The meta tables are missing, or cannot be read.
pub async fn streams(conn: &mut Conn, target: &FenceTarget) -> Result<Vec<TableProgress>> {
    let rows = row::read(conn, target, Which::All, Lock::Without, RowColumns::Trusted).await?.rows;
    let of_stream = |stream| {
        let resume = dm_fence::resume(&rows, stream)?;
        (!resume.location.is_empty()).then(|| TableProgress::of_stream(&resume))
    };
    let Some(main) = of_stream(StreamId::MAIN) else { return views(conn, target).await };

    let sql = format!(
        "SELECT stream, progress FROM {} WHERE {}",
        target.table(TABLE_STREAM),
        target.condition()
    );
    let tables: Vec<Row> =
        conn.query(sql).await.map_err(Error::query("read the detached tables"))?;

    let low_watermark = main.start.number;
    let mut streams = vec![main];
    for table in &tables {
        let stream = column::<Option<u32>>(table, TABLE_STREAM, 0, "stream")?.map(StreamId);
        let progress: TableProgress = json_column(table, TABLE_STREAM, 1, "progress")?;
        // A table in the main stream has no position of its own once the low watermark has reached
        // its last committed transaction.
        if stream != Some(StreamId::MAIN) || progress.last() > low_watermark {
            streams.push(progress);
            streams.extend(stream.and_then(of_stream));
        }
    }

    Ok(streams)
}

/// Describes the source to which `conn` leads. `None` for MariaDB.
///
/// # Errors
/// The server does not answer.
pub async fn server(conn: &mut Conn, facts: &ServerFacts) -> Result<Option<Server>> {
    let GtidSet::MySql(executed) = schema::gtid_executed(conn, facts.flavor).await? else {
        return Ok(None);
    };
    let primaries = replica_status::active_primaries(conn, facts).await?.into_iter().collect();

    Ok(Some(Server { uuid: facts.server_uuid.clone(), executed, primaries }))
}

/// The snapshot positions of the full copy's read views, from its chunks.
async fn views(conn: &mut Conn, target: &FenceTarget) -> Result<Vec<TableProgress>> {
    let mut views = Vec::new();
    for chunk in chunk::load(conn, target).await? {
        let Some(location) = chunk.snapshot else { continue };
        let point = ReadPoint { location, source_uuid: chunk.server, ..ReadPoint::default() };
        views.push(TableProgress::at(point));
    }

    views.dedup();
    Ok(views)
}
