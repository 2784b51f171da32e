//! Plan and checkpoints of the full copy (`dm_snapshot_chunk`).
//!
//! A checkpoint is written by the applier transaction that carries the chunk's rows, so it is in
//! the target exactly when they are. Keys are opaque bytes of the snapshot planner.
//!
//! The `snap_*` columns hold a chunk's snapshot position.

use dm_fence::{ChunkRow, ChunkState, Restart};
use dm_model::{
    BinlogPosition, GtidSet, Location, TableName,
    quoting::{binary, literal, literal_or_null},
};
use dm_mysql::{Error, Reader, Result, query::typed};
use mysql_async::Row;

use crate::{
    error::StoreError,
    fence::{
        FenceTarget, SqlWrite,
        row::{column, gtid},
        tables,
    },
};

/// Separates the names in `src_partitions`. No identifier may contain it.
const SEPARATOR: &str = "\0";

/// A statement for each chunk would keep a slow target busy for minutes with the plan of a large
/// table.
const ROWS_PER_STATEMENT: usize = 100;

/// Writes a chunk's row, whole.
pub fn put(target: &FenceTarget, chunk: &ChunkRow) -> SqlWrite {
    replace(target, &[values(target, chunk)])
}

/// Writes the chunks' rows, whole, in few statements.
pub fn put_all(target: &FenceTarget, chunks: &[ChunkRow]) -> Vec<SqlWrite> {
    let rows: Vec<_> = chunks.iter().map(|chunk| values(target, chunk)).collect();
    rows.chunks(ROWS_PER_STATEMENT).map(|rows| replace(target, rows)).collect()
}

fn replace(target: &FenceTarget, rows: &[String]) -> SqlWrite {
    SqlWrite::new(format!(
        "REPLACE INTO {} (task, source, src_schema, src_table, chunk, epoch, lower_key, upper_key, \
         last_key, state, row_count, byte_count, snap_file, snap_off, snap_gtid, snap_server, \
         duplicate_count, has_collided, is_replicated, src_partitions) VALUES {}",
        target.table(tables::CHUNK),
        rows.join(", ")
    ))
}

fn values(target: &FenceTarget, chunk: &ChunkRow) -> String {
    let key = |key: &Option<Vec<u8>>| key.as_deref().map_or_else(|| "NULL".to_owned(), binary);
    let position = chunk.snapshot.as_ref().map(|location| &location.position);
    let snap_gtid =
        chunk.snapshot.as_ref().and_then(|location| location.gtid.as_ref()).map(GtidSet::to_stored);

    format!(
        "({}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {}, {})",
        target.key(),
        literal(&chunk.table.schema),
        literal(&chunk.table.table),
        chunk.chunk,
        target.epoch,
        key(&chunk.lower_key),
        key(&chunk.upper_key),
        key(&chunk.last_key),
        literal(chunk.state.as_str()),
        chunk.n_rows,
        chunk.n_bytes,
        literal_or_null(position.map(|position| position.file.as_str())),
        position.map_or_else(|| "NULL".to_owned(), |position| position.offset.to_string()),
        literal_or_null(snap_gtid.as_deref()),
        literal_or_null(position.map(|_| chunk.server.as_str())),
        chunk.n_duplicates,
        chunk.has_collided,
        chunk.is_replicated,
        literal_or_null(chunk.partitions.as_ref().map(|names| names.join(SEPARATOR)).as_deref())
    )
}

/// Removes the chunks of a table, to plan it again.
pub fn remove(target: &FenceTarget, table: &TableName) -> SqlWrite {
    SqlWrite::new(format!(
        "DELETE FROM {} WHERE {} AND src_schema = {} AND src_table = {}",
        target.table(tables::CHUNK),
        target.condition(),
        literal(&table.schema),
        literal(&table.table)
    ))
}

/// Replaces the chunks of a table, so that its copy begins again.
pub fn restart(target: &FenceTarget, table: &TableName, restart: Restart) -> [SqlWrite; 2] {
    [remove(target, table), put(target, &ChunkRow::unplanned(table.clone(), restart))]
}

/// Records that `partition` was exchanged, so that the target has stale rows of it. The name is
/// added to a special row of the table, with the chunk number [`ChunkRow::EXCHANGED`]. The real
/// chunks stay as they are.
pub fn exchange(target: &FenceTarget, table: &TableName, partition: &str) -> SqlWrite {
    SqlWrite::new(format!(
        "INSERT INTO {} (task, source, src_schema, src_table, chunk, epoch, \
         state, duplicate_count, has_collided, is_replicated, src_partitions) \
         VALUES ({}, {}, {}, {}, {}, {}, 0, FALSE, FALSE, {partition}) \
         ON DUPLICATE KEY UPDATE src_partitions = CONCAT_WS({}, src_partitions, {partition})",
        target.table(tables::CHUNK),
        target.key(),
        literal(&table.schema),
        literal(&table.table),
        ChunkRow::EXCHANGED,
        target.epoch,
        literal(ChunkState::Copying.as_str()),
        literal(SEPARATOR),
        partition = literal(partition)
    ))
}

/// All chunks of the subtask, by table and number.
pub async fn load(conn: &mut impl Reader, target: &FenceTarget) -> Result<Vec<ChunkRow>> {
    select(conn, target, "TRUE").await
}

/// All chunks of the tables whose copy is not finished.
pub async fn load_unfinished(
    conn: &mut impl Reader,
    target: &FenceTarget,
) -> Result<Vec<ChunkRow>> {
    let name = target.table(tables::CHUNK);
    let own = target.condition();
    let unfinished =
        format!("SELECT src_schema, src_table FROM {name} WHERE {own} AND state <> 'done'");
    select(conn, target, &format!("(src_schema, src_table) IN ({unfinished})")).await
}

/// The subtask's chunks that satisfy the SQL `condition`. Columns are read by their position in the
/// meta table.
async fn select(
    conn: &mut impl Reader,
    target: &FenceTarget,
    condition: &str,
) -> Result<Vec<ChunkRow>> {
    const TABLE: &str = tables::CHUNK;

    let name = target.table(TABLE);
    let own = target.condition();
    let sql = format!(
        "SELECT * FROM {name} WHERE {own} AND {condition} ORDER BY src_schema, src_table, chunk"
    );
    let rows: Vec<Row> =
        typed::rows(conn, &sql).await.map_err(Error::query("read the snapshot's chunks"))?;

    rows.iter()
        .map(|row| {
            let state: String = column(row, TABLE, 9, "state")?;
            let file: Option<String> = column(row, TABLE, 12, "snap_file")?;
            let position = match file {
                Some(file) => Some(BinlogPosition::new(file, column(row, TABLE, 13, "snap_off")?)),
                None => None,
            };
            let set = gtid(column(row, TABLE, 14, "snap_gtid")?, target.source_flavor, TABLE)?;

            // A master may read the table before a worker has added this column.
            let partitions: Option<String> =
                if row.len() > 19 { column(row, TABLE, 19, "src_partitions")? } else { None };
            let split = |names: String| {
                names.split_terminator(SEPARATOR).map(str::to_owned).collect::<Vec<_>>()
            };

            Ok(ChunkRow {
                table: TableName::new(
                    column::<String>(row, TABLE, 2, "src_schema")?,
                    column::<String>(row, TABLE, 3, "src_table")?,
                ),
                chunk: column(row, TABLE, 4, "chunk")?,
                lower_key: column(row, TABLE, 6, "lower_key")?,
                upper_key: column(row, TABLE, 7, "upper_key")?,
                last_key: column(row, TABLE, 8, "last_key")?,
                state: ChunkState::parse(&state).ok_or_else(|| {
                    Error::from(StoreError::CorruptMeta {
                        table: TABLE,
                        column: "state",
                        text: state,
                    })
                })?,
                n_rows: column::<Option<u64>>(row, TABLE, 10, "row_count")?.unwrap_or_default(),
                n_bytes: column::<Option<u64>>(row, TABLE, 11, "byte_count")?.unwrap_or_default(),
                n_duplicates: column(row, TABLE, 16, "duplicate_count")?,
                has_collided: column(row, TABLE, 17, "has_collided")?,
                is_replicated: column(row, TABLE, 18, "is_replicated")?,
                partitions: partitions.map(split),
                snapshot: position.map(|position| Location::new(position, set)),
                server: column::<Option<String>>(row, TABLE, 15, "snap_server")?
                    .unwrap_or_default(),
            })
        })
        .collect()
}
