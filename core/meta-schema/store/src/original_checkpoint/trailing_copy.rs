//! Copies the progress of a subtask into the checkpoint table of the original Go tool, called
//! "DM" in this file, so that users can switch back to it. The copy *trails* the real progress, and
//! advances only to positions from which DM can resume correctly.
//!
//! Location and definitions are read from our meta tables in the same transaction, so they match
//! and are never ahead of the rows. No progress row is locked. The epoch in the global row keeps
//! former owners out.
//!
//! DM's table has the global row, and a row with the definition of each table.

use std::collections::BTreeMap;

use dm_ddl::{SqlMode, table::parse_create};
use dm_fence::{IntentState, ProgressRow, Resume, StreamId};
use dm_model::{Location, TableName, error::Retry, quoting::literal};
use dm_mysql::{Borrowed, Error, Reader, Result, batch, pipeline};
use dm_original_checkpoint::{
    first_write::{FirstWrite, Start},
    handover::Handover,
    replay::Replay,
    stored::{GlobalPoint, LastWriter, TablePoint},
    table_info::{self, DIGEST},
};
use futures::TryFutureExt as _;
use mysql_async::Conn;
use sha2::{Digest, Sha256};

use super::tables::{SYNCER, execute, exists, global_point, select, store, table_points};
use crate::fence::{
    FenceTarget, intent,
    records::{table_def, table_def::TableDefRow, table_stream, task_fact, task_fact::Fact},
    row,
    row::{Lock, RowColumns, Which},
    tables::PREPARED,
};

/// DM's columns. Its unique key is a primary key here, because some targets demand one.
const DEFINITION: &str = "id VARCHAR(32) NOT NULL, cp_schema VARCHAR(128) NOT NULL, \
      cp_table VARCHAR(128) NOT NULL,
  binlog_name VARCHAR(128), binlog_pos INT UNSIGNED, binlog_gtid TEXT,
  exit_safe_binlog_name VARCHAR(128) DEFAULT '', exit_safe_binlog_pos INT UNSIGNED DEFAULT 0, \
      exit_safe_binlog_gtid TEXT,
  table_info JSON NOT NULL, is_global BOOLEAN,
  create_time TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP,
  update_time TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP ON UPDATE CURRENT_TIMESTAMP,
  PRIMARY KEY (id, cp_schema, cp_table)";

/// Whether the owner may write more rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ApplierActivity {
    Running,
    /// All are closed, and the outcome of everything that they sent is known.
    Closed,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TrailingCopyOutcome {
    Written,
    /// There is a later owner, or nothing from which DM could resume.
    Skipped,
    /// DM has changed the checkpoint since we have imported or written it. It is left alone.
    DmRuns,
}

/// Brings DM's checkpoint up to date, and creates its table if necessary. `is_ghost` returns
/// whether a stored definition is that of a ghost table.
pub async fn write(
    target: &FenceTarget,
    appliers: ApplierActivity,
    is_ghost: fn(&str) -> bool,
) -> Result<TrailingCopyOutcome> {
    let mut conn = target.connector().borrow().await?;
    let found = match Found::lock(&mut conn, target).await {
        // Asking the catalog takes longer the more databases and tasks the target has.
        Err(error) if error.number().is_some() && error.retry() == Retry::Never => {
            execute(&mut conn, "ROLLBACK").await?;
            ensure_table(&mut conn, target).await?;
            Found::lock(&mut conn, target).await?
        }
        found => found?,
    };

    let outcome = write_rows(&mut conn, target, found, appliers, is_ghost).await?;
    execute(&mut conn, if outcome == TrailingCopyOutcome::Written { "COMMIT" } else { "ROLLBACK" })
        .await?;
    conn.give_back().await;

    Ok(outcome)
}

/// Reads the checkpoint, and decides when `start` must write it. Call it after the takeover. The
/// lock waits for a write that an earlier owner has begun, and its later writes find our epoch.
///
/// # Errors
/// The connection fails, or the table does not exist.
pub async fn first_write(target: &FenceTarget, start: Start) -> Result<FirstWrite> {
    if !start.is_continued() {
        return Ok(FirstWrite::BeforeFirstRow);
    }

    let mut borrowed = target.connector().borrow().await?;
    let conn = &mut borrowed;
    let read = batch!(conn =>
        execute(conn, dm_mysql::BEGIN),
        global_point(conn, target, Lock::ForUpdate),
        task_fact::handover(conn, target),
        execute(conn, "ROLLBACK"),
    );
    if read.is_err() {
        execute(conn, "ROLLBACK").await?;
    }
    borrowed.give_back().await;

    let ((), global, handover, ()) = read?;
    Ok(start.first_write(global.as_ref(), handover.as_ref()))
}

async fn ensure_table(conn: &mut Conn, target: &FenceTarget) -> Result<()> {
    const OPTIONS: &str = "ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin";

    let table = SYNCER.name(target);
    if exists(conn, &table).await? {
        return Ok(());
    }
    execute(conn, &format!("CREATE TABLE IF NOT EXISTS {table} ({DEFINITION}) {OPTIONS}")).await
}

/// DM's checkpoint and our meta tables, as the transaction of a write sees them.
struct Found {
    global: Option<GlobalPoint>,
    handover: Option<Handover>,
    rows: Vec<ProgressRow>,
    /// No table is detached from the main stream.
    has_all_tables: bool,
    table_defs: Vec<TableDefRow>,
    has_undecided_xa: bool,
    replay: Option<Replay>,
    /// With the digest of each definition.
    points: Vec<TablePoint>,
}

impl Found {
    /// Begins the transaction, and locks the global row before it reads anything else.
    async fn lock(conn: &mut Borrowed, target: &FenceTarget) -> Result<Self> {
        // Locking a missing row would lock the gap, in which other sources insert their rows.
        let reserve = format!(
            "INSERT INTO {} (id, cp_schema, cp_table, table_info) VALUES ({}, '', '', 'null') \
             ON DUPLICATE KEY UPDATE id = id",
            SYNCER.name(target),
            literal(target.subtask.source.as_str())
        );
        let digest = format!("JSON_UNQUOTE(JSON_EXTRACT(table_info, '$.{DIGEST}'))");

        let read = batch!(conn =>
            execute(conn, dm_mysql::BEGIN),
            execute(conn, &reserve),
            global_point(conn, target, Lock::ForUpdate),
            task_fact::handover(conn, target),
            row::read(conn, target, Which::All, Lock::Without, RowColumns::Trusted).err_into(),
            table_stream::is_empty(conn, target),
            table_def::load(conn, target),
            has_undecided_xa(conn, target),
            task_fact::replay(conn, target),
            table_points(conn, target, &digest),
        );
        let (.., global, handover, rows, has_all_tables, table_defs, has_xa, replay, points) =
            read?;

        Ok(Self {
            global,
            handover,
            rows: rows.rows,
            has_all_tables,
            table_defs,
            has_undecided_xa: has_xa,
            replay,
            points,
        })
    }
}

async fn write_rows(
    conn: &mut Conn,
    target: &FenceTarget,
    found: Found,
    appliers: ApplierActivity,
    is_ghost: fn(&str) -> bool,
) -> Result<TrailingCopyOutcome> {
    let Found { global: before, handover, rows, has_all_tables, .. } = found;

    // With a handover, the global row must be unchanged since the import. Without one, DM must not
    // be its last writer.
    match (&handover, before.as_ref().map(|global| global.writer)) {
        (Some(handover), _) if handover.fits(before.as_ref()) => {}
        (Some(_), _) | (None, Some(LastWriter::Dm)) => return Ok(TrailingCopyOutcome::DmRuns),
        (None, Some(LastWriter::Ours(epoch))) if epoch > target.epoch => {
            return Ok(TrailingCopyOutcome::Skipped);
        }
        (None, Some(LastWriter::Ours(_)) | None) => {}
    }

    if rows.iter().any(|row| row.epoch != target.epoch) {
        return Ok(TrailingCopyOutcome::Skipped);
    }
    let Some(resume) = dm_fence::resume(&rows, StreamId::MAIN) else {
        return Ok(TrailingCopyOutcome::Skipped);
    };

    if handover.is_some() {
        store(conn, target, &Fact::Handover(None)).await?;
    }

    // `is_ready`: DM could resume from our location. Its column `binlog_pos` has only 32 bits.
    let mut is_ready = u32::try_from(resume.location.position.offset).is_ok();

    // DM would resume after the changes that a suspended table still lacks.
    is_ready &= has_all_tables;

    // Nor would it read the events again that wait in our meta tables: those of an XA transaction,
    // or the DDL of a ghost table.
    let table_defs = table_def::newest(found.table_defs, resume.low_watermark);
    is_ready &= !found.has_undecided_xa && !table_defs.values().any(|text| is_ghost(text));

    // The checkpoint does not advance until all tables have passed the replay.
    match found.replay {
        Some(replay)
            if has_all_tables && replay.is_passed(&resume.source_uuid, &resume.location) =>
        {
            store(conn, target, &Fact::Replay(None)).await?;
        }
        Some(_) => is_ready = false,
        None => {}
    }

    // The global row has empty names, and its `table_info` holds our epoch instead of a definition.
    let global = TableName::new("", "");
    let writer = LastWriter::Ours(target.epoch).to_table_info();
    if !is_ready {
        // The checkpoint stays where it is, but its exit point is not true any more.
        let Some(before) = before else { return Ok(TrailingCopyOutcome::Skipped) };
        execute(conn, &upsert_sql(target, &global, &before.location, None, &writer)).await?;
        return Ok(TrailingCopyOutcome::Written);
    }

    // Nothing beyond the location is in the target: no running applier, no later commit, and no DDL
    // that was sent.
    let is_exact = appliers == ApplierActivity::Closed
        && resume.committed_above.is_empty()
        && intent::read(conn, target).await?.iter().all(|intent| intent.state == IntentState::Open);
    let exit = is_exact.then_some(&resume.location);

    let mut statements = table_statements(target, &resume, table_defs, &found.points);
    statements.push(upsert_sql(target, &global, &resume.location, exit, &writer));
    execute_all(conn, statements).await?;

    Ok(TrailingCopyOutcome::Written)
}

/// Rows whose `xid` begins with `@` do not count, because they archive committed transactions.
async fn has_undecided_xa(conn: &mut impl Reader, target: &FenceTarget) -> Result<bool> {
    let table = target.table(PREPARED);
    let condition = target.condition();

    Ok(!select(
        conn,
        format!("SELECT 1 FROM {table} WHERE {condition} AND xid NOT LIKE '@%' LIMIT 1"),
    )
    .await?
    .is_empty())
}

/// The statements that write the table definitions that have changed, and delete the rows of tables
/// without a known definition.
fn table_statements(
    target: &FenceTarget,
    resume: &Resume,
    table_defs: BTreeMap<TableName, String>,
    points: &[TablePoint],
) -> Vec<String> {
    let mut outdated: BTreeMap<_, _> = points.iter().map(|point| (&point.table, point)).collect();
    let mut changed = Vec::new();

    for (table, create_sql) in table_def::only_tables(table_defs) {
        let digest = hex::encode(Sha256::digest(&create_sql));
        // After `--start-time` a table's location may be ahead, and DM would leave out the changes
        // before it.
        if outdated.get(&table).is_some_and(|point| {
            point.table_info == digest && resume.location.has_reached(&point.location)
        }) {
            outdated.remove(&table);
        } else {
            changed.push((table, create_sql, digest));
        }
    }

    let mut statements = Vec::new();
    for table in outdated.into_keys() {
        let schema = literal(&table.schema);
        let name = literal(&table.table);
        statements.push(format!(
            "DELETE {} AND cp_schema = {schema} AND cp_table = {name}",
            SYNCER.rows(target)
        ));
    }

    for (table, create_sql, digest) in changed {
        let table_def = parse_create(&create_sql, SqlMode::default()).ok();
        if let Some(info) = table_def
            .and_then(|(_, _, table_def)| table_info::print(&table.table, &table_def, &digest))
        {
            statements.push(upsert_sql(target, &table, &resume.location, None, &info));
        }
    }

    statements
}

/// Sends many statements in each round trip, and none after an error, which may have ended the
/// transaction.
async fn execute_all(conn: &mut Conn, statements: Vec<String>) -> Result<()> {
    const PACKET_BYTES: usize = 256 << 10;
    const DOING: &str = "write the checkpoints of tables";

    let mut statements = statements.into_iter().peekable();
    while let Some(first) = statements.next() {
        let mut n_bytes = first.len();
        let mut request = vec![first];
        while let Some(sql) = statements.next_if(|sql| n_bytes + sql.len() < PACKET_BYTES) {
            n_bytes += sql.len();
            request.push(sql);
        }

        for reply in pipeline::run(conn, &[request]).await.map_err(Error::query(DOING))? {
            reply.map_err(|refusal| Error::query(DOING)(refusal.into()))?;
        }
    }

    Ok(())
}

fn upsert_sql(
    target: &FenceTarget,
    table: &TableName,
    at: &Location,
    exit: Option<&Location>,
    table_info: &str,
) -> String {
    const COLUMNS: [&str; 8] = [
        "binlog_name",
        "binlog_pos",
        "binlog_gtid",
        "exit_safe_binlog_name",
        "exit_safe_binlog_pos",
        "exit_safe_binlog_gtid",
        "table_info",
        "is_global",
    ];

    let values = |location: &Location| {
        let gtid = location.gtid.as_ref().map(ToString::to_string).unwrap_or_default();
        format!(
            "{}, {}, {}",
            literal(&location.position.file),
            location.position.offset,
            literal(&gtid)
        )
    };

    format!(
        "INSERT INTO {} (id, cp_schema, cp_table, {}) VALUES ({}, {}, {}, {}, {}) \
         ON DUPLICATE KEY UPDATE {}",
        SYNCER.name(target),
        COLUMNS.join(", "),
        [target.subtask.source.as_str(), &table.schema, &table.table].map(literal).join(", "),
        values(at),
        values(exit.unwrap_or(&Location::default())),
        literal(table_info),
        table.schema.is_empty(),
        COLUMNS.map(|column| format!("{column} = VALUES({column})")).join(", ")
    )
}
