//! Defines and creates the meta tables, in which DM keeps its state in the target
//! (`internals/control-plane.md`, "Meta tables", says what each one holds). Being there, the state
//! commits atomically with the replicated rows.
//!
//! Every row belongs to a subtask, identified by `task` and `source`. Creation is idempotent, and
//! several workers may run it at the same time.

use dm_model::quoting;
use dm_mysql::{Error, Reader, Result, catalog::schema, error_number, pipeline, query::typed};
use mysql_async::{Conn, prelude::Queryable};

use crate::fail_point;

pub const PROGRESS: &str = "dm_applier_progress";
pub const MARKER: &str = "dm_applier_marker";
pub const SESSION: &str = "dm_fence_session";
pub const INTENT: &str = "dm_ddl_intent";
pub const CHUNK: &str = "dm_snapshot_chunk";
pub const TABLE_DEF: &str = "dm_table_structure";
pub const FACT: &str = "dm_task_fact";
pub const RULES: &str = "dm_task_rules";
pub const OWNER_SESSION: &str = "dm_owner_session";
pub const PREPARED: &str = "dm_prepared_transaction";
pub const TABLE_STREAM: &str = "dm_table_stream";
pub const MERGED_TABLE: &str = "dm_merged_table";
pub const SHARD_REPORT: &str = "dm_shard_report";
pub const TABLE_COPY: &str = "dm_table_copy";
pub const TABLE_CHECK: &str = "dm_table_check";
pub const COPY_INCIDENT: &str = "dm_copy_incident";
pub const KEPT_ROWS: &str = "dm_kept_rows";
pub const DEPARTURE: &str = "dm_departure";
pub const CREATED_TABLE: &str = "dm_created_table";
pub const PROVENANCE: &str = "dm_provenance";
pub const SWEPT_ROW: &str = "dm_swept_row";
pub const ROW_OWNER: &str = "dm_row_owner";
pub const VALIDATION: &str = "dm_validation";
pub const VALIDATION_TABLE: &str = "dm_validation_table";
pub const DIFFERENCE: &str = "dm_validation_difference";
pub const DEFERRED_INDEX: &str = "dm_deferred_index";

/// The tables that `--remove-meta` clears: all but [`DEFERRED_INDEX`], whose rows describe target
/// tables, and [`SHARD_REPORT`], whose rows the remaining sources of the task still check.
pub const ALL: [&str; 24] = [
    MARKER,
    PROGRESS,
    SESSION,
    INTENT,
    CHUNK,
    TABLE_DEF,
    FACT,
    RULES,
    OWNER_SESSION,
    PREPARED,
    TABLE_STREAM,
    MERGED_TABLE,
    TABLE_COPY,
    TABLE_CHECK,
    COPY_INCIDENT,
    KEPT_ROWS,
    DEPARTURE,
    CREATED_TABLE,
    PROVENANCE,
    SWEPT_ROW,
    ROW_OWNER,
    VALIDATION,
    VALIDATION_TABLE,
    DIFFERENCE,
];

/// Each meta table with the part of its CREATE TABLE that is between the parentheses.
const COLUMNS: [(&str, &str); 26] = [
    (
        MARKER,
        "task VARCHAR(128), source VARCHAR(64), id CHAR(36),
  server_uuid VARCHAR(255) NOT NULL, exact_float FLOAT NOT NULL,
  is_refused BOOL NOT NULL DEFAULT 0,
  PRIMARY KEY (task, source, id)",
    ),
    (
        PROGRESS,
        "task VARCHAR(128), source VARCHAR(64), stream INT UNSIGNED, applier INT,
  cluster_id CHAR(36) NOT NULL, epoch BIGINT UNSIGNED NOT NULL,
  row_version BIGINT UNSIGNED NOT NULL,
  low_watermark BIGINT UNSIGNED NOT NULL,
  low_watermark_file VARCHAR(255), low_watermark_off BIGINT UNSIGNED, low_watermark_gtid \
      MEDIUMTEXT NULL,
  committed_above BLOB NOT NULL,
  committed_above_gtid MEDIUMTEXT NULL,
  source_uuid VARCHAR(64),
  src_ts BIGINT, batch_crc INT UNSIGNED,
  consistency VARCHAR(16) NOT NULL DEFAULT 'transaction', \
      slice_rows INT UNSIGNED NOT NULL DEFAULT 0,
  row_crc INT UNSIGNED,
  meta_version SMALLINT UNSIGNED NOT NULL DEFAULT 1,
  PRIMARY KEY (task, source, stream, applier)",
    ),
    (
        SESSION,
        "task VARCHAR(128), source VARCHAR(64), server_uuid VARCHAR(64), conn_id BIGINT UNSIGNED,
  server_start BIGINT,
  epoch BIGINT UNSIGNED, instance CHAR(36), stream INT UNSIGNED, applier INT, \
      opened_at TIMESTAMP(6) NULL,
  alias VARCHAR(64),
  PRIMARY KEY (task, source, server_uuid, conn_id)",
    ),
    (
        INTENT,
        "task VARCHAR(128), source VARCHAR(64), sequence_number BIGINT UNSIGNED, piece INT, \
      stream INT UNSIGNED,
  epoch BIGINT UNSIGNED, uuid CHAR(36), state ENUM('open','sent','done','skipped'), \
      stmt MEDIUMTEXT, target_schema VARCHAR(255), target_table VARCHAR(255),
  effect VARCHAR(16) NOT NULL DEFAULT 'structure',
  pre_hash CHAR(64), pre_table_ids CHAR(64),
  pos_file VARCHAR(255), pos_off BIGINT UNSIGNED, started_at TIMESTAMP(6) NULL,
  job_floor BIGINT UNSIGNED, sender VARCHAR(300), gtid VARCHAR(128),
  PRIMARY KEY (task, source, sequence_number, piece)",
    ),
    (
        CHUNK,
        "task VARCHAR(128), source VARCHAR(64), src_schema VARCHAR(255), \
      src_table VARCHAR(255), chunk INT,
  epoch BIGINT UNSIGNED, lower_key VARBINARY(3072), upper_key VARBINARY(3072), \
      last_key VARBINARY(3072) NULL,
  state ENUM('planned','copying','done'), row_count BIGINT, byte_count BIGINT,
  snap_file VARCHAR(255), snap_off BIGINT UNSIGNED, snap_gtid MEDIUMTEXT NULL, \
      snap_server VARCHAR(255) NULL,
  duplicate_count BIGINT, has_collided BOOL, is_replicated BOOL, src_partitions TEXT NULL,
  PRIMARY KEY (task, source, src_schema(64), src_table(64), chunk)",
    ),
    (
        TABLE_DEF,
        "task VARCHAR(128), source VARCHAR(64), src_schema VARCHAR(255), src_table VARCHAR(255), \
      from_sequence_number BIGINT UNSIGNED,
  create_sql MEDIUMTEXT, existence VARCHAR(16),
  src_created VARCHAR(32), src_table_id BIGINT UNSIGNED, target_was_empty BOOL,
  PRIMARY KEY (task, source, src_schema(64), src_table(64), from_sequence_number)",
    ),
    (
        FACT,
        "task VARCHAR(128), source VARCHAR(64),
  n_appliers INT UNSIGNED,
  start_time VARCHAR(64),
  replay MEDIUMTEXT,
  binlog_file VARCHAR(255), binlog_file_created BIGINT, binlog_file_server VARCHAR(255),
  table_command VARCHAR(64),
  unseen_tables LONGTEXT,
  handover LONGTEXT,
  copy_rules LONGTEXT,
  listed_rules LONGTEXT,
  ignored_columns LONGTEXT,
  selection LONGTEXT,
  errant_gtids LONGTEXT,
  real_tables LONGTEXT,
  galera_node TEXT,
  PRIMARY KEY (task, source)",
    ),
    (
        RULES,
        "task VARCHAR(128), source VARCHAR(64), file VARCHAR(8),
  submitted_at BIGINT NOT NULL, rules LONGTEXT NOT NULL,
  PRIMARY KEY (task, source, file)",
    ),
    (
        OWNER_SESSION,
        "task VARCHAR(128), source VARCHAR(64), owner TEXT NOT NULL,
  PRIMARY KEY (task, source)",
    ),
    (
        PREPARED,
        "task VARCHAR(128), source VARCHAR(64), xid VARCHAR(300), piece INT UNSIGNED,
  events LONGBLOB NOT NULL,
  PRIMARY KEY (task, source, xid, piece)",
    ),
    (
        TABLE_STREAM,
        "task VARCHAR(128), source VARCHAR(64), src_schema VARCHAR(64), src_table VARCHAR(64),
  stream INT UNSIGNED NULL, since BIGINT UNSIGNED NOT NULL,
  progress MEDIUMTEXT NOT NULL, reason LONGTEXT NOT NULL,
  PRIMARY KEY (task, source, src_schema, src_table)",
    ),
    (
        MERGED_TABLE,
        "task VARCHAR(128), source VARCHAR(64), target_schema VARCHAR(64), target_table VARCHAR(64),
  lock_state LONGTEXT NOT NULL,
  PRIMARY KEY (task, source, target_schema, target_table)",
    ),
    (
        SHARD_REPORT,
        "task VARCHAR(128), source VARCHAR(64), lineage TEXT NOT NULL,
  PRIMARY KEY (task, source)",
    ),
    (
        TABLE_COPY,
        "task VARCHAR(128), source VARCHAR(64), table_schema VARCHAR(64), table_name VARCHAR(64),
  contents LONGBLOB NOT NULL,
  PRIMARY KEY (task, table_schema, table_name, source)",
    ),
    (
        TABLE_CHECK,
        "task VARCHAR(128), source VARCHAR(64), src_schema VARCHAR(64), src_table VARCHAR(64),
  sequence_number BIGINT UNSIGNED NOT NULL,
  PRIMARY KEY (task, source, src_schema, src_table)",
    ),
    (
        COPY_INCIDENT,
        "task VARCHAR(128), source VARCHAR(64), src_schema VARCHAR(64), src_table VARCHAR(64),
  incident VARCHAR(32), n_times INT UNSIGNED NOT NULL, locked_read LONGTEXT,
  PRIMARY KEY (task, source, src_schema, src_table, incident)",
    ),
    (
        KEPT_ROWS,
        "task VARCHAR(128), source VARCHAR(64), target_schema VARCHAR(64), target_table VARCHAR(64),
  version BIGINT NOT NULL DEFAULT 0,
  PRIMARY KEY (task, source, target_schema, target_table)",
    ),
    (
        DEPARTURE,
        "id BIGINT UNSIGNED AUTO_INCREMENT,
  task VARCHAR(128), source VARCHAR(64), src_schema VARCHAR(64), src_table VARCHAR(64),
  target_schema VARCHAR(64) NOT NULL, target_table VARCHAR(64) NOT NULL,
  cause VARCHAR(16) NOT NULL, mark TEXT NOT NULL, create_sql MEDIUMTEXT,
  state VARCHAR(16) NOT NULL, reason TEXT NOT NULL, n_batches BIGINT UNSIGNED NOT NULL DEFAULT 0,
  has_consent BOOL NOT NULL DEFAULT 0,
  ended_by VARCHAR(16) NOT NULL DEFAULT '', n_rows BIGINT UNSIGNED NOT NULL DEFAULT 0,
  PRIMARY KEY (id), KEY by_shard (task, source, src_schema, src_table)",
    ),
    (
        CREATED_TABLE,
        "task VARCHAR(128), source VARCHAR(64), target_schema VARCHAR(64), target_table VARCHAR(64),
  PRIMARY KEY (task, source, target_schema, target_table)",
    ),
    (
        PROVENANCE,
        "task VARCHAR(128), source VARCHAR(64), target_schema VARCHAR(64), target_table VARCHAR(64),
  src_schema VARCHAR(64), src_table VARCHAR(64), fact VARCHAR(32),
  PRIMARY KEY (task, source, target_schema, target_table, src_schema, src_table, fact)",
    ),
    (
        SWEPT_ROW,
        "id BIGINT UNSIGNED AUTO_INCREMENT,
  task VARCHAR(128), source VARCHAR(64), target_schema VARCHAR(64), target_table VARCHAR(64),
  swept_at DATETIME NOT NULL, statement LONGTEXT NOT NULL,
  PRIMARY KEY (id), KEY by_table (task, target_schema, target_table)",
    ),
    (
        ROW_OWNER,
        "task VARCHAR(128), source VARCHAR(64), src_schema VARCHAR(64), src_table VARCHAR(64),
  row_hash CHAR(32),
  PRIMARY KEY (task, row_hash, source, src_schema, src_table)",
    ),
    (
        DEFERRED_INDEX,
        "task VARCHAR(128), source VARCHAR(64), target_schema VARCHAR(64), target_table VARCHAR(64),
  create_sql MEDIUMTEXT NOT NULL,
  PRIMARY KEY (target_schema, target_table)",
    ),
    (
        VALIDATION,
        "task VARCHAR(128), source VARCHAR(64),
  mode VARCHAR(16), budget INT UNSIGNED, is_stopped BOOL NOT NULL DEFAULT 0, \
      min_round BIGINT UNSIGNED NOT NULL DEFAULT 0,
  urgent_until BIGINT NOT NULL DEFAULT 0, cutover MEDIUMTEXT, is_cut_over BOOL NOT NULL DEFAULT 0,
  epoch BIGINT UNSIGNED NOT NULL DEFAULT 0, status MEDIUMTEXT,
  postponed MEDIUMTEXT, rescans MEDIUMTEXT,
  PRIMARY KEY (task, source)",
    ),
    (
        VALIDATION_TABLE,
        "task VARCHAR(128), source VARCHAR(64), src_schema VARCHAR(64), src_table VARCHAR(64),
  status MEDIUMTEXT NOT NULL,
  PRIMARY KEY (task, source, src_schema, src_table)",
    ),
    (
        DIFFERENCE,
        "id BIGINT UNSIGNED AUTO_INCREMENT,
  task VARCHAR(128), source VARCHAR(64), src_schema VARCHAR(64), src_table VARCHAR(64), \
      key_hash CHAR(32),
  state VARCHAR(16) NOT NULL, changed_at BIGINT NOT NULL, note TEXT NOT NULL, \
      detail LONGTEXT NOT NULL,
  PRIMARY KEY (id), UNIQUE KEY by_row (task, source, src_schema, src_table, key_hash), \
      KEY by_state (task, source, state)",
    ),
];

/// Columns that the tables of an earlier release lack: the table, the column and its type.
const ADDED_COLUMNS: [(&str, &str, &str); 11] = [
    (CHUNK, "src_partitions", "TEXT NULL"),
    (COPY_INCIDENT, "locked_read", "LONGTEXT"),
    (DEPARTURE, "ended_by", "VARCHAR(16) NOT NULL DEFAULT ''"),
    (DEPARTURE, "n_rows", "BIGINT UNSIGNED NOT NULL DEFAULT 0"),
    (FACT, "selection", "LONGTEXT"),
    (FACT, "errant_gtids", "LONGTEXT"),
    (FACT, "real_tables", "LONGTEXT"),
    (FACT, "galera_node", "TEXT"),
    (KEPT_ROWS, "version", "BIGINT NOT NULL DEFAULT 0"),
    (VALIDATION, "postponed", "MEDIUMTEXT"),
    (VALIDATION, "rescans", "MEDIUMTEXT"),
];

/// Creates the schema, and missing tables and columns.
///
/// A user without the privilege to create schemas can be used if the schema exists.
pub async fn ensure_meta_tables(conn: &mut Conn, meta_schema: &str) -> Result<()> {
    let schema = quoting::quote_identifier(meta_schema);

    if are_complete(conn, meta_schema).await? {
        return Ok(());
    }

    create_missing(conn, meta_schema).await?;
    for (table, column, data_type) in ADDED_COLUMNS {
        ensure_column(conn, &format!("{schema}.`{table}`"), column, data_type).await?;
    }

    Ok(())
}

/// Whether [`ensure_meta_tables`] has nothing to do.
pub(super) async fn are_complete(conn: &mut impl Reader, meta_schema: &str) -> Result<bool> {
    let schema = quoting::quote_identifier(meta_schema);

    // One query that names every table and added column succeeds if all exist. Listing the schema
    // instead would get slower with the number of tasks, because each task has a table
    // `<task>_syncer_checkpoint` there.
    let tables = COLUMNS.map(|(table, _)| format!("SELECT 1 FROM {schema}.`{table}` WHERE FALSE"));
    let columns = ADDED_COLUMNS.map(|(table, column, _)| {
        format!("SELECT {column} IS NULL FROM {schema}.`{table}` WHERE FALSE")
    });
    let check_sql = [&tables[..], &columns[..]].concat().join(" UNION ALL ");

    match typed::execute(conn, &check_sql).await {
        Ok(()) => Ok(true),
        Err(mysql_async::Error::Server(error)) if !error_number::ends_connection(error.code) => {
            Ok(false)
        }
        Err(source) => Err(Error::Query { doing: "look for the meta tables", source }),
    }
}

async fn create_missing(conn: &mut Conn, meta_schema: &str) -> Result<()> {
    let schema = quoting::quote_identifier(meta_schema);
    let present = schema::names_in(conn, meta_schema).await?;
    if present.is_empty() {
        let sql = format!(
            "CREATE DATABASE IF NOT EXISTS {schema} DEFAULT CHARACTER SET utf8mb4 \
             COLLATE utf8mb4_bin"
        );
        match conn.query_drop(&sql).await {
            Ok(()) => {}
            Err(error) if error_number::number(&error) == Some(1044) => {
                tracing::debug!(meta_schema, "may not create schemas; going on if it is there");
            }
            Err(source) => return Err(Error::execute(&sql)(source)),
        }
    }

    let mut creates = Vec::new();

    for (table, columns) in COLUMNS {
        if present.iter().any(|name| name.eq_ignore_ascii_case(table)) {
            continue;
        }

        let sql = format!(
            // The engine is named, because the server's default may not support transactions.
            "CREATE TABLE IF NOT EXISTS {schema}.`{table}` (\n  {columns}\n\
             ) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin"
        );
        creates.push(vec![sql]);
    }

    let replies =
        pipeline::run(conn, &creates).await.map_err(Error::query("create the meta tables"))?;
    for (reply, request) in replies.into_iter().zip(&creates) {
        reply.map_err(|refusal| Error::execute(&request[0])(refusal.into()))?;
        fail_point::pass("meta-table");
    }

    Ok(())
}

async fn ensure_column(conn: &mut Conn, table: &str, column: &str, data_type: &str) -> Result<()> {
    const ER_BAD_FIELD_ERROR: u16 = 1054;
    const ER_DUP_FIELDNAME: u16 = 1060;

    match conn.query_drop(format!("SELECT {column} FROM {table} LIMIT 0")).await {
        Err(error) if error_number::number(&error) == Some(ER_BAD_FIELD_ERROR) => {}
        found => return found.map_err(Error::query("read the columns of a meta table")),
    }

    let sql = format!("ALTER TABLE {table} ADD COLUMN {column} {data_type}");
    match conn.query_drop(&sql).await {
        // Another worker has added it meanwhile.
        Err(error) if error_number::number(&error) == Some(ER_DUP_FIELDNAME) => Ok(()),
        added => added.map_err(Error::execute(&sql)),
    }
}

#[cfg(test)]
mod tests {
    use dm_model::TableName;

    #[test]
    fn all_are_known_as_progress_where_the_server_is_a_source() {
        for (table, _) in super::COLUMNS {
            assert!(TableName::new("any", table).is_migration_progress(), "{table}");
        }

        assert!(TableName::new("any", crate::repair_fence::TABLE).is_migration_progress());
    }
}
