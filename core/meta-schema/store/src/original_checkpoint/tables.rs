//! Reads and deletes the checkpoint tables that DM keeps in the target, so that this tool can take
//! its tasks over. In this file, "DM" is the original Go tool. A missing table counts as empty.
//!
//! For each subtask (named by `FenceTarget`), `_syncer_checkpoint` has a global row with the binlog
//! position to resume from, and one row per table with its definition. The *exit* position is the
//! one up to which DM may have written changes. This tool also writes these rows; `LastWriter` says
//! who did so last.

use dm_model::{BinlogPosition, Location, TableName, quoting::literal};
use dm_mysql::{Error, Reader, Result, query::typed};
use dm_original_checkpoint::stored::{
    GlobalPoint, LastWriter, LoadProgress, StoredCheckpoint, TablePoint,
};
use mysql_async::{Conn, Row, prelude::Queryable};

use crate::fence::{
    FenceTarget, SqlWrite,
    records::{task_fact, task_fact::Fact},
    row,
    row::{Lock, column},
};

/// One of DM's tables.
#[derive(Debug, Clone, Copy)]
pub(super) struct DmTable {
    /// What follows the task's name.
    ending: &'static str,
    source_column: &'static str,
}

pub(super) const SYNCER: DmTable = DmTable { ending: "_syncer_checkpoint", source_column: "id" };
const LOAD: DmTable =
    DmTable { ending: "_lightning_checkpoint_list", source_column: "source_name" };
/// The load of DM before 6.0.
const OLD_LOAD: DmTable = DmTable { ending: "_loader_checkpoint", source_column: "id" };
const SHARDING: DmTable = DmTable { ending: "_syncer_sharding_meta", source_column: "source_id" };
const ONLINE_DDL: DmTable = DmTable { ending: "_onlineddl", source_column: "id" };

pub(super) const GLOBAL_ROW: &str = "cp_schema = '' AND cp_table = ''";

impl DmTable {
    pub(super) fn name(self, target: &FenceTarget) -> TableName {
        TableName::new(
            target.meta_schema.clone(),
            format!("{}{}", target.subtask.task, self.ending),
        )
    }

    pub(super) fn condition(self, target: &FenceTarget) -> String {
        format!("{} = {}", self.source_column, literal(target.subtask.source.as_str()))
    }

    /// `FROM … WHERE …` for the subtask's rows.
    pub(super) fn rows(self, target: &FenceTarget) -> String {
        format!("FROM {} WHERE {}", self.name(target), self.condition(target))
    }

    /// The distinct values of an SQL `expression` in the subtask's rows.
    async fn texts(
        self,
        conn: &mut Conn,
        target: &FenceTarget,
        expression: &str,
    ) -> Result<Vec<String>> {
        if !exists(conn, &self.name(target)).await? {
            return Ok(Vec::new());
        }
        let rows =
            select(conn, format!("SELECT DISTINCT {expression} {}", self.rows(target))).await?;
        rows.iter().map(|row| text(row, 0)).collect()
    }
}

/// False also for a table that the user may not see, or whose name no table can have.
pub(crate) async fn exists(conn: &mut Conn, table: &TableName) -> Result<bool> {
    // A task name may contain an emoji, but an identifier cannot, and comparing the two is
    // error 1270.
    if table.table.chars().any(|character| character.len_utf8() > 3) {
        return Ok(false);
    }

    let same = |column: &str, name: &str| {
        let name = literal(name);
        format!(
            "{column} IN ({name}, LOWER({name})) AND (@@lower_case_table_names > 0 OR \
             CAST({column} AS BINARY) = {name})"
        )
    };
    let schema = same("table_schema", &table.schema);
    let name = same("table_name", &table.table);

    Ok(!select(conn, format!("SELECT 1 FROM information_schema.tables WHERE {schema} AND {name}"))
        .await?
        .is_empty())
}

/// All that DM has stored about the subtask. The checkpoints of single tables are read only if DM,
/// and not this tool, wrote the global row last.
pub async fn read(conn: &mut Conn, target: &FenceTarget) -> Result<StoredCheckpoint> {
    let mut stored = StoredCheckpoint {
        global: read_global(conn, target).await?,
        ..StoredCheckpoint::default()
    };

    if stored.global.as_ref().is_some_and(|global| global.writer == LastWriter::Dm) {
        stored.tables = table_points(conn, target, "table_info").await?;

        let ages = SYNCER
            .texts(
                conn,
                target,
                "IF(is_global, CONCAT(TIMESTAMPDIFF(SECOND, update_time, NOW())), '')",
            )
            .await?;
        stored.age_secs = ages.iter().find_map(|age| age.parse().ok());
        stored.shard_ddls = SHARDING.texts(conn, target, "target_table_id").await?;
        stored.ghost_tables =
            ONLINE_DDL.texts(conn, target, "CONCAT(ghost_schema, '.', ghost_table)").await?;
    }

    let mut states = LOAD.texts(conn, target, "status").await?;
    states.extend(
        OLD_LOAD.texts(conn, target, "IF(`offset` = end_pos, 'finished', 'running')").await?,
    );
    states.retain(|state| state != "init");

    if !states.is_empty() {
        stored.load = Some(if states.iter().all(|state| state == "finished") {
            LoadProgress::Finished
        } else {
            LoadProgress::Running
        });
    }

    Ok(stored)
}

/// `None` also for a row without a location, which DM treats like none.
pub async fn read_global(conn: &mut Conn, target: &FenceTarget) -> Result<Option<GlobalPoint>> {
    if exists(conn, &SYNCER.name(target)).await? {
        global_point(conn, target, Lock::Without).await
    } else {
        Ok(None)
    }
}

pub(super) async fn global_point(
    conn: &mut impl Reader,
    target: &FenceTarget,
    lock: Lock,
) -> Result<Option<GlobalPoint>> {
    let sql = format!(
        "SELECT binlog_name, binlog_pos, binlog_gtid, exit_safe_binlog_name, exit_safe_binlog_pos, \
         exit_safe_binlog_gtid, table_info {} AND {GLOBAL_ROW}{}",
        SYNCER.rows(target),
        if lock == Lock::ForUpdate { " FOR UPDATE" } else { "" }
    );
    let Some(row) = select(conn, sql).await?.pop() else { return Ok(None) };

    let exit = Some(location(&row, 3, target)?).filter(|exit| !exit.is_empty());
    let global = GlobalPoint {
        location: location(&row, 0, target)?,
        exit,
        writer: LastWriter::parse(&text(&row, 6)?),
    };

    Ok(Some(global).filter(|global| !global.location.is_empty()))
}

/// The checkpoints of the single tables. `table_info` is the SQL that selects each definition: the
/// column of that name, or an expression for a part of it.
pub(super) async fn table_points(
    conn: &mut impl Reader,
    target: &FenceTarget,
    table_info: &str,
) -> Result<Vec<TablePoint>> {
    let sql = format!(
        "SELECT binlog_name, binlog_pos, binlog_gtid, cp_schema, cp_table, {table_info} {} \
         AND cp_schema <> ''",
        SYNCER.rows(target)
    );
    let point = |row: &Row| {
        let table = TableName::new(text(row, 3)?, text(row, 4)?);
        Ok(TablePoint { table, location: location(row, 0, target)?, table_info: text(row, 5)? })
    };

    select(conn, sql).await?.iter().map(point).collect()
}

/// Deletes the subtask's rows, so that neither DM nor a later start resumes from them. It may be
/// repeated.
pub async fn remove(target: &FenceTarget) -> Result<()> {
    let mut conn = target.connector().connect().await?;
    execute(&mut conn, dm_mysql::BEGIN).await?;
    for statement in removal(&mut conn, target).await? {
        conn.query_drop(statement.sql).await.map_err(Error::query("delete DM's checkpoint"))?;
    }

    execute(&mut conn, "COMMIT").await?;
    let _closed = conn.disconnect().await;
    Ok(())
}

/// The statements of [`remove`].
pub async fn removal(conn: &mut Conn, target: &FenceTarget) -> Result<Vec<SqlWrite>> {
    let mut statements = Vec::new();
    for table in [SYNCER, LOAD, OLD_LOAD, SHARDING, ONLINE_DDL] {
        if exists(conn, &table.name(target)).await? {
            statements.push(SqlWrite::new(format!("DELETE {}", table.rows(target))));
        }
    }

    Ok(statements)
}

/// File, offset and GTID set, from the column `first` on.
fn location(row: &Row, first: usize, target: &FenceTarget) -> Result<Location> {
    let file = text(row, first)?;
    let offset =
        column::<Option<u64>>(row, SYNCER.ending, first + 1, "binlog_pos")?.unwrap_or_default();

    // With a relay log, DM adds the number of its folder to the file's name.
    let position = BinlogPosition::parse_given(&format!("{file}:{offset}"))
        .unwrap_or(BinlogPosition { file, offset });

    let gtid = row::gtid(
        Some(text(row, first + 2)?).filter(|text| !dm_model::GtidSet::is_zero(text)),
        target.source_flavor,
        SYNCER.ending,
    )?;

    Ok(Location::new(position, gtid.filter(|set| !set.is_empty())))
}

fn text(row: &Row, at: usize) -> Result<String> {
    Ok(column::<Option<String>>(row, "DM's checkpoint", at, "text")?.unwrap_or_default())
}

pub(super) async fn select(conn: &mut impl Reader, sql: String) -> Result<Vec<Row>> {
    typed::rows(conn, &sql).await.map_err(Error::query("read DM's checkpoint"))
}

pub(super) async fn store(conn: &mut Conn, target: &FenceTarget, fact: &Fact) -> Result<()> {
    conn.query_drop(task_fact::put(target, fact).sql)
        .await
        .map_err(Error::query("store a fact about the subtask"))
}

pub(super) async fn execute(conn: &mut impl Reader, sql: &str) -> Result<()> {
    typed::execute(conn, sql).await.map_err(Error::execute(sql))
}
