//! What is going on in a server now: its sessions and transactions, and whether it is a replica.
//! Nothing is cached.

use std::time::Duration;

use dm_cutover_rules::writers::{ServerSession, Transaction};
use dm_model::error::Retry;
use dm_mysql::{inspector::Inspector, replica_status};
use tokio::time::{Instant, sleep, timeout};

use crate::{
    Migration, Result, Source,
    write_block::{
        problem::BlockProblem,
        query::{rows, rows_if_allowed},
    },
};

pub(crate) const POLL: Duration = Duration::from_millis(5);
/// The pause between two looks during the quiet time, which lasts seconds.
pub(crate) const QUIET_POLL: Duration = Duration::from_millis(50);
/// A transaction that DM does not kill gets this long to end by itself, before it is reported.
pub(crate) const PATIENCE: Duration = Duration::from_millis(500);

/// TiDB reads its `cluster_` tables through the status port of each tidb-server, and retries a
/// closed one for minutes, regardless of `max_execution_time`.
const CLUSTER_PATIENCE: Duration = Duration::from_secs(15);

/// In TiDB, SHOW PROCESSLIST has only the sessions of one tidb-server.
const TIDB_SESSIONS: &str = "SELECT id, user, host, db, command, time, state, LEFT(info, 100) \
                             FROM information_schema.cluster_processlist";

/// The columns of the query of `innodb_trx`. TiDB's own transactions have no user.
const TIDB_TRANSACTIONS: &str = "SELECT id, session_id, mem_buffer_keys, IF(state = 'LockWaiting', \
                                 'LOCK WAIT', '') FROM information_schema.cluster_tidb_trx \
                                 WHERE user <> '' AND session_id <> CONNECTION_ID()";

/// All sessions but this one. Without PROCESS, only those of the same user.
pub(crate) async fn sessions(server: &mut Inspector) -> dm_mysql::Result<Vec<ServerSession>> {
    let own_id = server.facts().connection_id;
    let session = |[id, user, host, schema, command, _, state, statement]: [String; 8]| {
        Some(ServerSession {
            id: id.parse().ok().filter(|id| *id != own_id)?,
            user,
            host,
            schema,
            command,
            state,
            statement,
        })
    };

    let listed = if server.facts().is_tidb {
        ask_all_tidb_servers(rows(server, TIDB_SESSIONS)).await?
    } else {
        rows(server, "SHOW PROCESSLIST").await?
    };

    Ok(listed.into_iter().filter_map(session).collect())
}

/// Limits a query of TiDB's `cluster_` tables. The connection cannot be used after the limit has
/// passed.
pub(crate) async fn ask_all_tidb_servers<T>(
    query: impl Future<Output = dm_mysql::Result<T>>,
) -> dm_mysql::Result<T> {
    let problem = BlockProblem::StatusPort { seconds: CLUSTER_PATIENCE.as_secs() };
    timeout(CLUSTER_PATIENCE, query)
        .await
        .unwrap_or_else(|_| Err(dm_mysql::Error::caller(Retry::Never, problem)))
}

/// Whether the session runs a statement. Inside a trigger or routine, the process list may show the
/// definer as its user.
pub(crate) fn may_show_definer(session: &ServerSession) -> bool {
    session.is_client() && session.command != "Sleep"
}

/// Gives each of `doubtful` the user that it shows between two statements, if it gets there within
/// [`PATIENCE`].
pub(crate) async fn identify(
    server: &mut Inspector,
    mut doubtful: Vec<&mut ServerSession>,
) -> dm_mysql::Result<()> {
    let start = Instant::now();
    doubtful.retain(|it| may_show_definer(it));

    while !doubtful.is_empty() && start.elapsed() < PATIENCE {
        sleep(POLL).await;
        let now = sessions(server).await?;
        doubtful.retain_mut(|session| {
            let Some(now) = now.iter().find(|it| it.id == session.id) else { return false };
            if !may_show_definer(now) {
                (session.user, session.host) = (now.user.clone(), now.host.clone());
            }
            may_show_definer(now)
        });
    }

    Ok(())
}

/// Empty without PROCESS, which the assessment reports.
pub(crate) async fn transactions(server: &mut Inspector) -> dm_mysql::Result<Vec<Transaction>> {
    if server.facts().is_tidb {
        return ask_all_tidb_servers(listed_transactions(server, TIDB_TRANSACTIONS)).await;
    }
    let Some([_, _, status]) =
        rows_if_allowed(server, "SHOW ENGINE INNODB STATUS").await?.and_then(|mut it| it.pop())
    else {
        return Ok(Vec::new());
    };

    if let Some(transactions) = Transaction::parse_all(&status) {
        return Ok(transactions);
    }

    // The status is cut at 1 MB. This table is complete, but is refreshed only after 100 ms without
    // a reader.
    sleep(Duration::from_millis(110)).await;
    let sql = "SELECT trx_id, trx_mysql_thread_id, trx_rows_modified, trx_state \
               FROM information_schema.innodb_trx";
    listed_transactions(server, sql).await
}

async fn listed_transactions(
    server: &mut Inspector,
    sql: &str,
) -> dm_mysql::Result<Vec<Transaction>> {
    let transaction = |[id, session, n_rows, state]: [String; 4]| Transaction {
        id,
        is_prepared: session == "0" && n_rows != "0",
        session: session.parse().ok().filter(|id| *id != 0),
        has_changes: n_rows != "0",
        waits_for_lock: state == "LOCK WAIT",
    };
    Ok(rows(server, sql).await?.into_iter().map(transaction).collect())
}

/// Whether it is a prepared XA transaction that any session can commit.
pub(crate) fn is_detached(transaction: &Transaction) -> bool {
    transaction.is_prepared && transaction.session.is_none()
}

/// Waits until the transactions in `open` have ended. Returns the problem if one outlasts
/// [`PATIENCE`].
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

        if start.elapsed() >= PATIENCE {
            return Ok(Some(problem));
        }

        migration.say(format!("{what} in {side}"));
        sleep(POLL).await;
        open = transactions(server)
            .await?
            .into_iter()
            .filter(|now| open.iter().any(|it| it.id == now.id))
            .collect();
    }

    Ok(None)
}

/// Waits until the event scheduler has started the event that it is busy with, but at most for
/// [`PATIENCE`].
pub(crate) async fn await_idle_scheduler(server: &mut Inspector) -> dm_mysql::Result<()> {
    let start = Instant::now();

    // It shows its former state for a moment after it wakes.
    sleep(POLL).await;
    while start.elapsed() < PATIENCE
        && sessions(server).await?.iter().any(ServerSession::is_busy_scheduler)
    {
        sleep(POLL).await;
    }

    Ok(())
}

/// Whether it applies transactions that clients commit on another server. False if the user may not
/// read the replica status; `Inspector::replica_lag` reports that.
pub(crate) async fn has_other_primary(server: &mut Inspector) -> dm_mysql::Result<bool> {
    if server.facts().is_tidb {
        return Ok(false);
    }

    let sql = replica_status::statement(server.facts());
    let channels: Vec<[String; 64]> = rows_if_allowed(server, sql).await?.unwrap_or_default();
    let is_of_group =
        |channel: &[String; 64]| channel.iter().any(|it| it.starts_with("group_replication_"));
    let is_only_primary = !channels.is_empty()
        && channels.iter().all(is_of_group)
        && !server.facts().read_only
        && server.is_on("group_replication_single_primary_mode").await?;

    Ok((!channels.is_empty() && !is_only_primary) || server.is_on("wsrep_on").await?)
}
