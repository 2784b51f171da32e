//! Reads the DDL jobs of TiDB. [`dm_fence::ddl::job`] says what they mean.
//!
//! This module reads the tables in the schema `mysql`, which fail when the user lacks the
//! privilege. It never reads `information_schema.ddl_jobs`, which is empty then.
//!
//! TiDB runs a DDL as a job that outlives its connection. To learn the outcome after a lost
//! response or a restart, the worker finds the job by its `mark`, a unique comment in the
//! statement. `floor` is the highest job id before it was sent.
//!
//! `tests/cases/tidb/recording.rs` records a real TiDB's answers about its jobs.

use dm_fence::{DdlJob, JobState};
use dm_model::quoting::literal;
use dm_mysql::{Error, Result, error_number, query::typed};
use mysql_async::{Conn, Row, prelude::Queryable};

const DOING: &str = "read the DDL jobs of TiDB";

/// The largest id of all jobs. Every later job gets a larger one.
pub async fn newest_id(conn: &mut Conn) -> Result<u64> {
    let sql = "SELECT MAX(job_id) FROM mysql.tidb_ddl_job UNION ALL SELECT MAX(job_id) \
               FROM mysql.tidb_ddl_history";
    let ids: Vec<Option<u64>> = conn.query(sql).await.map_err(Error::query(DOING))?;
    Ok(ids.into_iter().flatten().max().unwrap_or_default())
}

/// The tables about jobs that the user may not read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Denied {
    /// Without them, no DDL is executed.
    pub jobs: Vec<&'static str>,
    /// Without them, the status cannot name the transactions that block a job.
    pub blockers: Vec<&'static str>,
}

/// Tries to read each table, so privileges of every level and of roles count.
pub async fn denied(conn: &mut Conn) -> Result<Denied> {
    let mut denied = Denied::default();
    for (found, tables) in [
        (&mut denied.jobs, vec!["mysql.tidb_ddl_job", "mysql.tidb_ddl_history"]),
        (&mut denied.blockers, vec!["mysql.tidb_mdl_info"]),
    ] {
        for table in tables {
            match conn.query_drop(format!("SELECT job_id FROM {table} LIMIT 0")).await {
                Ok(()) => {}
                Err(error)
                    if error_number::number(&error).is_some_and(error_number::is_table_denied) =>
                {
                    found.push(table)
                }
                Err(error) => return Err(Error::query(DOING)(error)),
            }
        }
    }

    Ok(denied)
}

/// The query for jobs above `floor` whose statement contains `mark`. It is one statement, so that a
/// job that moves to the history is not missed.
pub fn find_sql(mark: &str, floor: u64) -> String {
    let fields = [
        "state",
        "admin_operator",
        "err.code",
        "err.message",
        "row_count",
        "multi_schema_info.sub_jobs[*].row_count",
    ];
    let fields = fields
        .map(|path| format!("JSON_UNQUOTE(JSON_EXTRACT(CAST(job_meta AS CHAR), '$.{path}'))"))
        .join(", ");
    let pattern = literal(&format!("%{mark}%"));

    ["tidb_ddl_job", "tidb_ddl_history"]
        .map(|table| {
            format!(
                "SELECT job_id, {fields} FROM mysql.{table} WHERE job_id > {floor} \
                 AND job_meta LIKE {pattern}"
            )
        })
        .join(" UNION ALL ")
}

/// Executes [`find_sql`].
pub async fn find(conn: &mut Conn, mark: &str, floor: u64) -> Result<Vec<DdlJob>> {
    let rows: Vec<Row> = conn.query(find_sql(mark, floor)).await.map_err(Error::query(DOING))?;
    rows.iter().map(job).collect()
}

/// Decodes a row of `find_sql`: the job id, and then the `fields` in their order.
fn job(row: &Row) -> Result<DdlJob> {
    const BY_SYSTEM: &str = "2";
    const UNKNOWN_ERROR: u16 = 1105;

    // A field that the job's JSON lacks is NULL.
    let text = |at: usize| typed::column::<Option<String>>(row, at);
    let message = text(4)?.unwrap_or_default();

    // An ALTER with several clauses has a list of counts.
    let counts = [text(5)?, text(6)?].map(Option::unwrap_or_default).join(",");
    Ok(DdlJob {
        id: typed::column(row, 0)?,
        state: JobState::of_number(typed::column(row, 1)?),
        is_stopped_by_system: text(2)?.as_deref() == Some(BY_SYSTEM),
        error: text(3)?.map(|code| (code.parse().unwrap_or(UNKNOWN_ERROR), message)),
        n_rows: counts
            .split(|c: char| !c.is_ascii_digit())
            .filter_map(|n| n.parse().ok())
            .max()
            .unwrap_or_default(),
    })
}

/// Asks TiDB to cancel a job. It may refuse: the user lacks SUPER, or the job is nearly done. The
/// caller checks whether the job ends.
pub(crate) async fn cancel(conn: &mut Conn, id: u64) -> Result<()> {
    let sql = format!("ADMIN CANCEL DDL JOBS {id}");
    match conn.query_drop(&sql).await {
        Ok(()) => Ok(()),
        Err(mysql_async::Error::Server(error)) => {
            tracing::warn!(
                number = error.code,
                sql,
                "cannot cancel a DDL job; waiting until it ends or a user cancels it"
            );
            Ok(())
        }
        Err(error) => Err(Error::execute(&sql)(error)),
    }
}
