//! What is going on in a server now: its sessions and transactions, and whether it is a replica.
//! Nothing is cached.

use std::time::Duration;

use dm_cutover_rules::writers::{ServerSession, Transaction};
use dm_mysql::inspector::Inspector;
use tokio::time::{Instant, sleep};

use crate::{
    Migration, Result, Source,
    tidb::Cluster,
    write_block::{
        problem::BlockProblem,
        query::{rows, rows_if_allowed},
    },
};

pub(crate) const POLL: Duration = Duration::from_millis(5);
/// The pause between two polls during the quiet time, which lasts seconds.
pub(crate) const QUIET_POLL: Duration = Duration::from_millis(50);
/// A transaction that DM does not kill gets this long to end by itself, before it is reported.
pub(crate) const GRACE_PERIOD: Duration = Duration::from_millis(500);

/// The columns of TiDB's `tidb_trx` that correspond to those which [`transactions`] reads from
/// `innodb_trx`.
const TIDB_TRANSACTION: &str =
    "id, session_id, mem_buffer_keys, IF(state = 'LockWaiting', 'LOCK WAIT', '')";

/// All sessions but this one. Without PROCESS, only those of the same user.
pub(crate) async fn sessions(
    source: &Source,
    server: &mut Inspector,
) -> dm_mysql::Result<Vec<ServerSession>> {
    if !server.facts().is_tidb {
        return process_list(server).await;
    }

    let sessions = tidb_sessions(&source.tidb).await?.into_iter().map(|(_, session)| session);
    Ok(sessions.filter(|it| it.id != server.facts().connection_id).collect())
}

/// As [`sessions`], for a server other than TiDB.
pub(crate) async fn process_list(server: &mut Inspector) -> dm_mysql::Result<Vec<ServerSession>> {
    let sessions = rows(server, "SHOW PROCESSLIST").await?.into_iter().filter_map(to_session);
    Ok(sessions.filter(|it| it.id != server.facts().connection_id).collect())
}

/// Each with the name of its tidb-server.
pub(crate) async fn tidb_sessions(
    cluster: &Cluster,
) -> dm_mysql::Result<Vec<(String, ServerSession)>> {
    let columns = "id, user, host, db, command, time, state, LEFT(info, 100)";
    let listed = cluster.rows(columns, "processlist", "id <> CONNECTION_ID()").await?;

    Ok(listed.into_iter().filter_map(|(server, row)| Some((server, to_session(row)?))).collect())
}

/// Whether DM's user has PROCESS in TiDB. Without it, the process list and the statement summary
/// silently omit other users (for the former: TiDB manual, `SHOW [FULL] PROCESSLIST`), so this
/// queries a table that reports an error instead.
pub(crate) async fn sees_all_of_tidb(server: &mut Inspector) -> dm_mysql::Result<bool> {
    let sql = "SELECT 1 FROM information_schema.statements_summary_evicted LIMIT 1";
    Ok(rows_if_allowed::<1>(server, sql).await?.is_some())
}

fn to_session(row: [String; 8]) -> Option<ServerSession> {
    let [id, user, host, schema, command, _, state, statement] = row;
    Some(ServerSession { id: id.parse().ok()?, user, host, schema, command, state, statement })
}

/// Whether the session runs a statement. Inside a trigger or routine, the process list may show the
/// definer as its user.
pub(crate) fn may_show_definer(session: &ServerSession) -> bool {
    session.is_client() && session.command != "Sleep"
}

/// Gives each of `unidentified` the user that it shows between two statements, if it gets there
/// within [`GRACE_PERIOD`].
pub(crate) async fn identify(
    source: &Source,
    server: &mut Inspector,
    mut unidentified: Vec<&mut ServerSession>,
) -> dm_mysql::Result<()> {
    let start = Instant::now();
    unidentified.retain(|it| may_show_definer(it));

    while !unidentified.is_empty() && start.elapsed() < GRACE_PERIOD {
        sleep(POLL).await;
        let now = sessions(source, server).await?;
        unidentified.retain_mut(|session| {
            let Some(now) = now.iter().find(|current| current.id == session.id) else {
                return false;
            };
            if !may_show_definer(now) {
                (session.user, session.host) = (now.user.clone(), now.host.clone());
            }
            may_show_definer(now)
        });
    }

    Ok(())
}

/// The open transactions. Empty if DM's user lacks PROCESS, which the assessment reports.
pub(crate) async fn transactions(
    source: &Source,
    server: &mut Inspector,
) -> dm_mysql::Result<Vec<Transaction>> {
    if server.facts().is_tidb {
        // TiDB's own transactions have no user.
        let condition = "user <> '' AND session_id <> CONNECTION_ID()";
        let listed = source.tidb.rows(TIDB_TRANSACTION, "tidb_trx", condition).await?;
        return Ok(listed.into_iter().map(|(_, row)| to_transaction(row)).collect());
    }

    let Some([_, _, status]) =
        rows_if_allowed(server, "SHOW ENGINE INNODB STATUS").await?.and_then(|mut it| it.pop())
    else {
        return Ok(Vec::new());
    };

    if let Some(transactions) = Transaction::parse_all(&status) {
        return Ok(transactions);
    }

    // The InnoDB status is cut at 1 MB (MySQL manual, "InnoDB Standard Monitor and Lock Monitor
    // Output"), so its list may be incomplete. `innodb_trx` is complete, but InnoDB refreshes it
    // only after 100 ms without a reader (MySQL 5.7 manual, "Persistence and Consistency of InnoDB
    // Transaction and Locking Information").
    sleep(Duration::from_millis(110)).await;
    let sql = "SELECT trx_id, trx_mysql_thread_id, trx_rows_modified, trx_state \
               FROM information_schema.innodb_trx";
    Ok(rows(server, sql).await?.into_iter().map(to_transaction).collect())
}

/// A transaction that has changes but no session is a prepared XA transaction.
fn to_transaction([id, session, n_rows, state]: [String; 4]) -> Transaction {
    Transaction {
        id,
        is_prepared: session == "0" && n_rows != "0",
        session: session.parse().ok().filter(|id| *id != 0),
        has_changes: n_rows != "0",
        waits_for_lock: state == "LOCK WAIT",
    }
}

/// Whether it is a prepared XA transaction that any session can commit.
pub(crate) fn is_detached(transaction: &Transaction) -> bool {
    transaction.is_prepared && transaction.session.is_none()
}

/// Waits until the transactions in `open` have ended. Returns the problem if one outlasts
/// [`GRACE_PERIOD`].
pub(crate) async fn await_end(
    migration: &Migration,
    source: &Source,
    server: &mut Inspector,
    mut open: Vec<Transaction>,
) -> Result<Option<BlockProblem>> {
    let start = Instant::now();
    let side = source.side();
    while let Some(first) = open.first() {
        let (what, problem) = match first.session {
            Some(connection) => (
                format!("the open transaction of connection {connection}"),
                BlockProblem::Uncommitted { side: side.clone(), connection },
            ),
            None => (
                "a prepared XA transaction".to_owned(),
                BlockProblem::Prepared { side: side.clone() },
            ),
        };

        if start.elapsed() >= GRACE_PERIOD {
            return Ok(Some(problem));
        }

        migration.say(format!("{what} in {side}"));
        sleep(POLL).await;
        open = transactions(source, server)
            .await?
            .into_iter()
            .filter(|now| open.iter().any(|earlier| earlier.id == now.id))
            .collect();
    }

    Ok(None)
}

/// Waits until the event scheduler has started the event that it is busy with, but at most for
/// [`GRACE_PERIOD`].
pub(crate) async fn await_idle_scheduler(server: &mut Inspector) -> dm_mysql::Result<()> {
    let start = Instant::now();

    // The process list shows the scheduler as idle for a moment after it has woken up.
    sleep(POLL).await;
    while start.elapsed() < GRACE_PERIOD
        && process_list(server).await?.iter().any(ServerSession::is_busy_scheduler)
    {
        sleep(POLL).await;
    }

    Ok(())
}

/// Whether the server applies transactions that clients commit on another server, which a write
/// block on this one cannot stop.
///
/// That is true of a replica and of a Galera node. Group Replication is checked separately. The
/// replica status counts as empty if DM's user may not read it; `Inspector::replica_lag` reports
/// that.
pub(crate) async fn has_other_primary(server: &mut Inspector) -> dm_mysql::Result<bool> {
    if server.facts().is_tidb {
        return Ok(false);
    }

    let channels = server.replica_channels().await?.unwrap_or_default();

    Ok(!channels.is_empty() || server.is_on("wsrep_on").await?)
}
