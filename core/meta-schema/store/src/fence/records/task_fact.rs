//! Stores miscellaneous state of a subtask in the target: one row of `dm_task_fact`.
//!
//! Each *fact* is written in the transaction that makes it true. `Replay` and `Handover` concern a
//! task that was taken over from the original DM.

use std::collections::{BTreeMap, BTreeSet};

use dm_config::{SubtaskConfig, subtask::copy_rules::CopyRules};
use dm_model::{
    TableName,
    error::Retry,
    quoting::{literal, literal_or_null},
    server::galera::Node,
};
use dm_mysql::{Connector, Purpose, Reader, Result, catalog::schema, error_number, query::typed};
use dm_original_checkpoint::{handover::Handover, replay::Replay};
use mysql_async::Row;
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    error::StoreError,
    fence::{
        FenceTarget, SqlWrite,
        row::{column, json_column, json_literal},
        tables,
    },
};

const NO_SUCH_COLUMN: u16 = 1054;

/// Distinguishes binlog files with the same name, for example after RESET, by the time at which the
/// server created them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BinlogFileIdentity {
    pub file: String,
    /// Unix seconds, from the file's first event.
    pub created: i64,
    /// What the source server calls itself.
    pub server: String,
}

/// What is stored about a subtask; empty when nothing is.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TaskFacts {
    /// The number of progress rows with which the main stream began. A missing row in the middle
    /// shows as a gap in the applier numbers, but only this count reveals that the last rows were
    /// deleted.
    pub n_appliers: u16,
    /// The last `--start-time` that was used. It must not be used again after a crash.
    pub start_time: Option<String>,
    /// The binlog file that replication was reading.
    pub binlog_file: Option<BinlogFileIdentity>,
}

/// One fact to store; the others stay.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fact {
    Appliers(u16),
    StartTime(Option<String>),
    BinlogFile(BinlogFileIdentity),
    /// The source's replicated tables that had no stored definition at the last start. Other
    /// sources of the task read them.
    UnseenTables(Vec<TableName>),
    /// The `id` of the operator's last command for a table, such as suspending it, that was
    /// executed. It keeps a restart from executing the command again. `created` is the revision in
    /// which the subtask was created.
    TableCommand {
        created: u64,
        id: u64,
    },
    /// Changes that the original DM may have written already.
    Replay(Option<Replay>),
    /// What the worker must still do in the original DM's tables before it writes its first row.
    Handover(Option<Handover>),
    /// The rules with which the full copy was last planned.
    CopyRules(CopyRules),
    /// With these rules, every replicated table of the source has a row in `dm_table_structure`.
    ListedRules(Option<CopyRules>),
    /// The `ignore-columns` with which the subtask last ran.
    IgnoredColumns(Vec<dm_projection::Rule>),
    /// The subtask's [`SubtaskConfig::real_tables`].
    RealTables(BTreeSet<TableName>),
    /// The only server on which the subtask's GTIDs hold; see [`Node::bind`].
    GaleraNode(Option<Node>),
}

/// Stores a fact.
pub fn put(target: &FenceTarget, fact: &Fact) -> SqlWrite {
    let columns = match fact {
        Fact::Appliers(number) => vec![("n_appliers", number.to_string())],
        Fact::StartTime(text) => vec![("start_time", literal_or_null(text.as_deref()))],
        Fact::TableCommand { created, id } => {
            vec![("table_command", literal(&format!("{created} {id}")))]
        }
        Fact::UnseenTables(tables) => vec![("unseen_tables", json_literal(tables))],
        Fact::Replay(replay) => vec![("replay", json_or_null(replay.as_ref()))],
        Fact::Handover(handover) => vec![("handover", json_or_null(handover.as_ref()))],
        Fact::CopyRules(rules) => vec![("copy_rules", json_literal(rules))],
        Fact::ListedRules(rules) => vec![("listed_rules", json_or_null(rules.as_ref()))],
        Fact::IgnoredColumns(rules) => vec![("ignored_columns", json_literal(rules))],
        Fact::RealTables(tables) => vec![("real_tables", json_literal(tables))],
        Fact::GaleraNode(node) => vec![("galera_node", json_or_null(node.as_ref()))],
        Fact::BinlogFile(identity) => vec![
            ("binlog_file", literal(&identity.file)),
            ("binlog_file_created", identity.created.to_string()),
            ("binlog_file_server", literal(&identity.server)),
        ],
    };

    let (names, values): (Vec<&str>, Vec<String>) =
        columns.iter().map(|(name, value)| (*name, value.clone())).unzip();
    let set: Vec<String> =
        columns.iter().map(|(name, value)| format!("{name} = {value}")).collect();

    SqlWrite::new(format!(
        "INSERT INTO {} (task, source, {}) VALUES ({}, {}) ON DUPLICATE KEY UPDATE {}",
        target.table(tables::FACT),
        names.join(", "),
        target.key(),
        values.join(", "),
        set.join(", ")
    ))
}

fn json_or_null(value: Option<&impl Serialize>) -> String {
    value.map_or_else(|| "NULL".to_owned(), json_literal)
}

/// What is stored about the subtask; nothing where the tables do not exist yet.
pub async fn load(conn: &mut impl Reader, target: &FenceTarget) -> Result<TaskFacts> {
    const TABLE: &str = tables::FACT;

    let sql = format!(
        "SELECT n_appliers, start_time, binlog_file, binlog_file_created, binlog_file_server \
         FROM {} WHERE {}",
        target.table(TABLE),
        target.condition()
    );
    let row: Option<Row> = match typed::first(conn, &sql).await {
        Ok(row) => row,
        Err(error) if schema::is_absent(&error) => None,
        Err(source) => {
            return Err(dm_mysql::Error::Query {
                doing: "read the facts about the subtask",
                source,
            });
        }
    };

    let Some(row) = row else { return Ok(TaskFacts::default()) };
    let file: Option<String> = column(&row, TABLE, 2, "binlog_file")?;
    let created: Option<i64> = column(&row, TABLE, 3, "binlog_file_created")?;
    let server: Option<String> = column(&row, TABLE, 4, "binlog_file_server")?;

    Ok(TaskFacts {
        n_appliers: column::<Option<u16>>(&row, TABLE, 0, "n_appliers")?.unwrap_or_default(),
        start_time: column(&row, TABLE, 1, "start_time")?,
        binlog_file: file
            .zip(created)
            .zip(server)
            .map(|((file, created), server)| BinlogFileIdentity { file, created, server }),
    })
}

/// [`Fact::UnseenTables`] of all sources of the task that have stored it.
pub async fn unseen_tables(
    conn: &mut impl Reader,
    target: &FenceTarget,
) -> Result<BTreeMap<String, Vec<TableName>>> {
    const TABLE: &str = tables::FACT;

    let facts = target.table(TABLE);
    let task = literal(target.subtask.task.as_str());
    let sql = format!(
        "SELECT source, unseen_tables FROM {facts} WHERE task = {task} \
         AND unseen_tables IS NOT NULL"
    );

    let rows: Vec<Row> = typed::rows(conn, &sql)
        .await
        .map_err(dm_mysql::Error::query("read the tables of other sources"))?;
    let read = |row: &Row| {
        Ok((column(row, TABLE, 0, "source")?, json_column(row, TABLE, 1, "unseen_tables")?))
    };

    rows.iter().map(read).collect()
}

/// The id of the last [`Fact::TableCommand`], unless it was for an earlier subtask of the same
/// name.
pub async fn last_table_command(
    conn: &mut impl Reader,
    target: &FenceTarget,
    created: u64,
) -> Result<Option<u64>> {
    let sql = format!(
        "SELECT table_command FROM {} WHERE {}",
        target.table(tables::FACT),
        target.condition()
    );
    let text: Option<Option<String>> = typed::first(conn, &sql)
        .await
        .map_err(dm_mysql::Error::query("read the last command for a table"))?;

    let Some(text) = text.flatten() else { return Ok(None) };
    let id = text.strip_prefix(&format!("{created} ")).map(str::parse).transpose();
    id.map_err(|_| {
        StoreError::CorruptMeta { table: tables::FACT, column: "table_command", text }.into()
    })
}

/// [`Fact::Replay`]. The meta tables must exist.
pub async fn replay(conn: &mut impl Reader, target: &FenceTarget) -> Result<Option<Replay>> {
    json(conn, target, "replay").await
}

/// [`Fact::Handover`]. The meta tables must exist.
pub async fn handover(conn: &mut impl Reader, target: &FenceTarget) -> Result<Option<Handover>> {
    json(conn, target, "handover").await
}

/// [`Fact::CopyRules`]. The meta tables must exist.
pub async fn copy_rules(conn: &mut impl Reader, target: &FenceTarget) -> Result<Option<CopyRules>> {
    json(conn, target, "copy_rules").await
}

/// [`Fact::ListedRules`]. The meta tables must exist.
pub async fn listed_rules(
    conn: &mut impl Reader,
    target: &FenceTarget,
) -> Result<Option<CopyRules>> {
    json(conn, target, "listed_rules").await
}

/// [`Fact::IgnoredColumns`]. The meta tables must exist.
pub async fn ignored_columns(
    conn: &mut impl Reader,
    target: &FenceTarget,
) -> Result<Vec<dm_projection::Rule>> {
    Ok(json(conn, target, "ignored_columns").await?.unwrap_or_default())
}

/// [`Fact::RealTables`]; empty where the meta tables are missing, or those of an earlier release.
pub async fn real_tables(
    conn: &mut impl Reader,
    config: &SubtaskConfig,
) -> Result<BTreeSet<TableName>> {
    Ok(json_if_present(conn, config, "real_tables").await?.unwrap_or_default())
}

/// [`Fact::GaleraNode`]; `None` also where the meta tables are missing, or those of an earlier
/// release.
pub async fn galera_node(conn: &mut impl Reader, config: &SubtaskConfig) -> Result<Option<Node>> {
    json_if_present(conn, config, "galera_node").await
}

/// Checks that the subtask's GTIDs hold on the server `found`, if they are bound to a Galera node.
///
/// # Errors
/// 63740, or the target does not answer.
pub async fn check_galera_node(config: &SubtaskConfig, found: &Node) -> Result<()> {
    let mut conn = Connector::new(&config.target, Purpose::Check).connect().await?;
    let bound = galera_node(&mut conn, config).await;
    let _closed = conn.disconnect().await;

    let Some(bound) = bound? else { return Ok(()) };
    bound.admit(found).map_err(|other| dm_mysql::Error::caller(Retry::Never, other))
}

/// Reads `config.real_tables` from the subtask's target. Afterwards its `tool_patterns` and
/// `table_filter` say exactly which tables the worker leaves out for their names.
///
/// # Errors
/// The target does not answer.
pub async fn recall_real_tables(config: &mut SubtaskConfig) -> Result<()> {
    let mut conn = Connector::new(&config.target, Purpose::Check).connect().await?;
    let tables = real_tables(&mut conn, config).await;
    let _closed = conn.disconnect().await;

    config.real_tables = tables?;
    Ok(())
}

/// As [`json`], but the table or the column may be missing.
async fn json_if_present<T: DeserializeOwned>(
    conn: &mut impl Reader,
    config: &SubtaskConfig,
    name: &'static str,
) -> Result<Option<T>> {
    let sql = format!(
        "SELECT {name} FROM {} WHERE task = {} AND source = {} AND {name} IS NOT NULL",
        TableName::new(config.meta_schema.as_str(), tables::FACT),
        literal(config.id.task.as_str()),
        literal(config.id.source.as_str())
    );
    let row: Option<Row> = match typed::first(conn, &sql).await {
        Err(error) if schema::is_absent(&error) => None,
        Err(error) if error_number::number(&error) == Some(NO_SUCH_COLUMN) => None,
        row => row.map_err(dm_mysql::Error::query("read the facts about the subtask"))?,
    };

    row.map(|row| json_column(&row, tables::FACT, 0, name)).transpose()
}

async fn json<T: DeserializeOwned>(
    conn: &mut impl Reader,
    target: &FenceTarget,
    name: &'static str,
) -> Result<Option<T>> {
    let sql = format!(
        "SELECT {name} FROM {} WHERE {} AND {name} IS NOT NULL",
        target.table(tables::FACT),
        target.condition()
    );
    let row: Option<Row> = typed::first(conn, &sql)
        .await
        .map_err(dm_mysql::Error::query("read the facts about the subtask"))?;

    row.map(|row| json_column(&row, tables::FACT, 0, name)).transpose()
}
