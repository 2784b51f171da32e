//! What a running statement is doing in the target, and what it waits for.
//!
//! This is shown to users, and extends the time limit of a cascade. What the target does not report
//! is left out.
//!
//! MySQL and MariaDB show the statement in the processlist. TiDB runs it as a job in a cluster-wide
//! queue. A *step that writes rows* is an INSERT or DELETE that DM executes as part of a DDL.
//!
//! On TiDB, `responsive_prefix` selects the `cluster_` tables, which cover all tidb-servers, unless
//! one of those servers hangs.
//!
//! `tests/cases/tidb/recording.rs` records what TiDB reports about queued and blocked jobs. For
//! MySQL and MariaDB, see the test `a_blocked_ddl_names_the_transaction_before_it`.

use dm_fence::{DdlJob, JobState, StreamId};
use dm_model::{TableName, quoting::literal};
use dm_mysql::{Product, connector::server_watch};
use mysql_async::{
    Conn, Row,
    prelude::{FromRow, Queryable},
};

use crate::fence::{FenceTarget, session::responsive_prefix, tables, tidb_server::Sender};

/// The state of a running DDL, and the connections that may block it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Activity {
    /// The target has not reported anything yet.
    Unknown,
    /// MySQL, MariaDB, and a step that writes rows in TiDB.
    Statement {
        /// As in the processlist.
        state: String,
        /// MySQL reports it only if `performance_schema` records stages. See the MySQL manual,
        /// "Monitoring ALTER TABLE Progress for InnoDB Tables Using Performance Schema".
        percent: Option<u64>,
        /// While it waits for a metadata lock: connections whose transactions are older than the
        /// statement. While it waits for a row: those that may have locked it.
        older: Vec<TargetClient>,
    },
    /// TiDB has no job for the DDL, but the tidb-server that has received it may still submit one.
    Unsubmitted(Sender),
    /// The DDL job in TiDB.
    Job {
        id: u64,
        state: JobState,
        is_stopped_by_system: bool,
        n_rows: u64,
        /// An estimate; 0 when unknown.
        n_table_rows: u64,
        /// While it is queued: the first job before it, preferably one of the same table.
        behind: Option<(u64, JobState)>,
        /// Connections whose transactions block it, or the job before it. `None`: the user may not
        /// see them.
        blockers: Option<Vec<TargetClient>>,
        /// The tidb-servers that hang. Every job waits until TiDB has removed them from its list.
        hanging_servers: Vec<String>,
    },
}

/// A connection to the target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TargetClient {
    pub connection: u64,
    /// `user@host`.
    pub account: String,
}

/// The status names at most this many connections.
const MAX_CLIENTS: usize = 5;

/// The connection of an applier and the first 64 KiB of the statement that it is executing. The
/// statement has row values, so it must be neither shown nor logged.
pub async fn statement_of(
    conn: &mut Conn,
    product: Product,
    target: &FenceTarget,
    (stream, applier): (StreamId, u16),
) -> Option<(u64, String)> {
    let sql = format!(
        "SELECT conn_id FROM {} WHERE {} AND stream = {stream} AND applier = {applier} \
         ORDER BY opened_at DESC LIMIT 1",
        target.table(tables::SESSION),
        target.condition()
    );
    let id: u64 = first(conn, sql).await?;

    let prefix = if product == Product::TiDb { responsive_prefix(conn).await } else { "" };
    let sql = format!(
        "SELECT /*+ MAX_EXECUTION_TIME(2000) */ LEFT(info, 65535) \
         FROM information_schema.{prefix}processlist WHERE id = {id} AND command <> 'Sleep'"
    );
    let statement: Vec<u8> = first(conn, sql).await?;

    Some((id, String::from_utf8_lossy(&statement).into_owned()))
}

/// About how many rows the open transaction of connection `id` has changed, including those of its
/// running statement. `n_finished` are those of the statements before, which TiDB does not report.
///
/// InnoDB needs the PROCESS privilege for this, and counts a row twice if its primary key changes.
/// See `changed_primary_key_counts_twice` in `tests/cases/servers/behaviour.txt`.
pub async fn changed_rows(
    conn: &mut Conn,
    product: Product,
    id: u64,
    n_finished: u64,
) -> Option<u64> {
    if product != Product::TiDb {
        let sql = format!(
            "SELECT trx_rows_modified FROM information_schema.innodb_trx \
             WHERE trx_mysql_thread_id = {id}"
        );
        return first(conn, sql).await;
    }

    let prefix = responsive_prefix(conn).await;
    let sql = format!(
        "SELECT /*+ MAX_EXECUTION_TIME(2000) */ rows_affected \
         FROM information_schema.{prefix}processlist WHERE id = {id}"
    );

    Some(n_finished.saturating_add(first(conn, sql).await?))
}

/// What the connection `id` is doing. The state of a lock wait begins with "waiting for".
pub async fn of_connection(conn: &mut Conn, product: Product, id: u64) -> Activity {
    if let Some(older) = row_lock_holders(conn, product, id).await {
        return Activity::Statement {
            state: "waiting for a row lock".to_owned(),
            percent: None,
            older,
        };
    }

    if product == Product::TiDb {
        return Activity::Unknown;
    }

    let sql = format!(
        "SELECT COALESCE(state, ''), time FROM information_schema.processlist WHERE id = {id}"
    );
    let Some((state, seconds)) = first::<(String, i64)>(conn, sql).await else {
        return Activity::Unknown;
    };

    let sql = if product == Product::MariaDb {
        format!(
            "SELECT FLOOR(progress) FROM information_schema.processlist \
             WHERE id = {id} AND progress > 0"
        )
    } else {
        format!(
            "SELECT FLOOR(100 * work_completed / work_estimated) \
             FROM performance_schema.events_stages_current JOIN performance_schema.threads USING \
             (thread_id) WHERE processlist_id = {id} AND work_estimated > 0"
        )
    };

    let percent = first(conn, sql).await;
    let mut older = Vec::new();

    if state.contains("metadata lock") {
        // `trx_started` is in the time zone of the server's machine. Both times are rounded to
        // seconds.
        let sql = format!(
            "SELECT id, CONCAT(user, '@', host) FROM information_schema.processlist \
             JOIN information_schema.innodb_trx ON trx_mysql_thread_id = id \
             WHERE id <> {id} AND trx_started <= CONVERT_TZ(NOW(), '+00:00', \
             'SYSTEM') - INTERVAL {seconds} - 1 SECOND ORDER BY trx_started"
        );
        older = clients(conn, sql).await.unwrap_or_default();
    }

    Activity::Statement { state, percent, older }
}

/// `None` unless the connection waits for the lock of a row.
async fn row_lock_holders(conn: &mut Conn, product: Product, id: u64) -> Option<Vec<TargetClient>> {
    let account = "p.id, CONCAT(p.user, '@', p.host)";
    if product == Product::TiDb {
        let prefix = responsive_prefix(conn).await;
        let select = "SELECT /*+ MAX_EXECUTION_TIME(2000) */";
        let transactions = format!("information_schema.{prefix}tidb_trx");
        let sql = format!(
            "{select} id FROM {transactions} WHERE session_id = {id} AND state = 'LockWaiting'"
        );

        let waiting: u64 = first(conn, sql).await?;
        let sql = format!(
            "{select} DISTINCT {account} FROM information_schema.data_lock_waits w \
             JOIN {transactions} t ON t.id = w.current_holding_trx_id \
             JOIN information_schema.{prefix}processlist p ON p.id = t.session_id \
             WHERE w.trx_id = {waiting}"
        );

        return Some(clients(conn, sql).await.unwrap_or_default());
    }

    let transactions = "information_schema.innodb_trx";
    let sql = format!(
        "SELECT trx_id FROM {transactions} WHERE trx_mysql_thread_id = {id} \
         AND trx_state = 'LOCK WAIT'"
    );
    let waiting: u64 = first(conn, sql).await?;

    // MariaDB and MySQL 5.7 have the first of these tables, and MySQL 8.0 has the second.
    for (waits, trx) in [
        ("information_schema.innodb_lock_waits", "trx"),
        ("performance_schema.data_lock_waits", "engine_transaction"),
    ] {
        let sql = format!(
            "SELECT DISTINCT {account} FROM {waits} w JOIN {transactions} t \
             ON t.trx_id = w.blocking_{trx}_id JOIN information_schema.processlist p \
             ON p.id = t.trx_mysql_thread_id WHERE w.requesting_{trx}_id = {waiting}"
        );
        if let holders @ Some(_) = clients(conn, sql).await.filter(|all| !all.is_empty()) {
            return holders;
        }
    }

    // The lock wait tables are inaccessible or disabled. List all transactions that hold row locks
    // and predate the wait.
    let sql = format!(
        "SELECT {account} FROM {transactions} t JOIN information_schema.processlist p \
         ON p.id = t.trx_mysql_thread_id JOIN {transactions} ours ON ours.trx_id = {waiting} \
         WHERE p.id <> {id} AND t.trx_rows_locked > 0 AND t.trx_started <= ours.trx_wait_started \
         ORDER BY t.trx_started"
    );

    Some(clients(conn, sql).await.unwrap_or_default())
}

/// The state of a TiDB job on `table`, with the job that it is queued behind and the connections
/// that block it.
pub(in crate::fence) async fn of_job(conn: &mut Conn, job: &DdlJob, table: &TableName) -> Activity {
    let DdlJob { id, state, n_rows, is_stopped_by_system, .. } = *job;
    let mut behind = None;
    if state == JobState::Queued {
        let sql = format!(
            "SELECT other.job_id, JSON_EXTRACT(CAST(other.job_meta AS CHAR), '$.state') \
             FROM mysql.tidb_ddl_job other JOIN mysql.tidb_ddl_job ours \
             ON other.job_id < ours.job_id WHERE ours.job_id = {id} \
             ORDER BY other.table_ids = ours.table_ids DESC, other.job_id LIMIT 1"
        );
        behind = first(conn, sql).await.map(|(id, state)| (id, JobState::of_number(state)));
    }

    let mut n_table_rows = 0;
    if n_rows > 0 {
        let schema = literal(&table.schema);
        let table = literal(&table.table);
        let sql = format!(
            "SELECT table_rows FROM information_schema.tables WHERE table_schema = {schema} \
             AND table_name = {table}"
        );
        n_table_rows = first(conn, sql).await.unwrap_or_default();
    }

    // A queued job waits for whatever blocks the job before it.
    let blocked_job = behind.map_or(id, |(id, _)| id);
    let prefix = responsive_prefix(conn).await;
    let blockers = clients(conn, blockers_sql(blocked_job, prefix)).await;
    let hanging_servers = server_watch::hanging_servers(conn);

    Activity::Job {
        id,
        state,
        is_stopped_by_system,
        n_rows,
        n_table_rows,
        behind,
        blockers,
        hanging_servers,
    }
}

/// The query for the connections that block a job of TiDB. Short transactions come and go, and are
/// not named. `prefix` is `cluster_` to ask all servers, or empty.
pub fn blockers_sql(job: u64, prefix: &str) -> String {
    format!(
        "SELECT /*+ MAX_EXECUTION_TIME(2000) */ DISTINCT p.id, CONCAT(p.user, '@', p.host) \
         FROM mysql.tidb_mdl_info m JOIN information_schema.{prefix}tidb_trx t \
         ON JSON_OVERLAPS(CONCAT('[', m.table_ids, ']'), CONCAT('[', t.related_table_ids, ']')) \
         JOIN information_schema.{prefix}processlist p ON p.id = t.session_id \
         WHERE m.job_id = {job} AND TIDB_PARSE_TSO(t.id) < NOW(3) - INTERVAL 1 SECOND ORDER BY p.id"
    )
}

async fn clients(conn: &mut Conn, sql: String) -> Option<Vec<TargetClient>> {
    let rows = conn.query::<Row, _>(sql).await.ok()?;
    Some(
        rows.into_iter()
            .flat_map(<(u64, String)>::from_row_opt)
            .take(MAX_CLIENTS)
            .map(|(connection, account)| TargetClient { connection, account })
            .collect(),
    )
}

/// The first row of a query; `None` if there is none, or after any error.
async fn first<T: FromRow>(conn: &mut Conn, sql: String) -> Option<T> {
    T::from_row_opt(conn.query_first::<Row, _>(sql).await.ok()??).ok()
}
