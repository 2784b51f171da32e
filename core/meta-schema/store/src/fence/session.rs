//! Registers DM's writing connections in the target (`dm_fence_session`), and kills those of
//! earlier owners.
//!
//! A worker that hangs may keep a transaction open, whose locks block the next owner of the
//! subtask. So each connection records its id and its owner's epoch. Ids are reused after a
//! restart, so the [`ServerRun`] is recorded too.
//!
//! On TiDB a connection is identified by its *alias*, a random value of `tidb_session_alias`. After
//! a space, that variable also names the latest DDL for which the connection has taken a user lock.

pub(crate) mod owner;

use std::time::Duration;

use dm_fence::{Intent, RegisteredSession, ServerRun, StreamId};
use dm_model::{
    Epoch,
    quoting::{literal, literal_or_null},
};
use dm_mysql::{
    Error, Packets, Reader, Result, ServerFacts, batch,
    connector::{
        server_watch,
        session_setup::{APPLIER_WAIT_TIMEOUT, is_abandoned_sql},
        set_if_known,
    },
    error_number,
    query::typed,
    tidb_servers,
};
use mysql_async::{Conn, Row, prelude::Queryable};

use super::{FenceTarget, row::column, tables};

/// How long it waits for a killed connection to end.
const GONE_WAIT: Duration = Duration::from_secs(3);
const GONE_POLL: Duration = Duration::from_millis(20);
/// The alias of a row of TiDB's processlist.
const ALIAS: &str = "SUBSTRING_INDEX(session_alias, ' ', 1)";

/// Describes a new connection. `applier` is its stream and applier number, if it is an applier's.
/// On TiDB it gets a random alias, if the release knows aliases. See the test
/// `a_connection_is_killed_by_its_alias_and_not_by_its_id`.
pub(crate) async fn identify(
    conn: &mut impl Reader,
    facts: &ServerFacts,
    epoch: Epoch,
    applier: Option<(StreamId, u16)>,
) -> Result<RegisteredSession> {
    let alias = format!("dm:{}", uuid::Uuid::new_v4());
    let has_alias = facts.is_tidb
        && set_if_known(conn, &format!("SET SESSION tidb_session_alias = '{alias}'")).await?;

    Ok(RegisteredSession {
        server: facts.run(),
        connection: facts.connection_id,
        alias: has_alias.then_some(alias),
        epoch,
        applier,
    })
}

/// The statement that registers a connection. The same id may have been registered during an
/// earlier run of the server.
pub(crate) fn register_sql(target: &FenceTarget, session: &RegisteredSession) -> String {
    let (stream, applier) = session.applier.map_or_else(
        || ("NULL".to_owned(), "NULL".to_owned()),
        |(stream, number)| (stream.to_string(), number.to_string()),
    );
    let start = session.server.start;
    let alias = literal_or_null(session.alias.as_deref());
    let instance = literal(&target.instance);

    format!(
        "INSERT INTO {} (task, source, server_uuid, conn_id, \
         server_start, epoch, instance, stream, applier, alias, opened_at) \
         VALUES ({}, {}, {}, {start}, {}, {instance}, {stream}, {applier}, {alias}, NOW(6)) \
         ON DUPLICATE KEY UPDATE server_start = {start}, epoch = {}, instance = {instance}, \
         stream = {stream}, applier = {applier}, alias = {alias}, opened_at = NOW(6)",
        target.table(tables::SESSION),
        target.key(),
        literal(&session.server.uuid),
        session.connection,
        session.epoch,
        session.epoch
    )
}

pub(crate) fn forget_sql(target: &FenceTarget, session: &RegisteredSession) -> String {
    format!(
        "DELETE FROM {} WHERE {} AND server_uuid = {} AND conn_id = {} AND alias <=> {}",
        target.table(tables::SESSION),
        target.condition(),
        literal(&session.server.uuid),
        session.connection,
        literal_or_null(session.alias.as_deref())
    )
}

/// All registered connections of the subtask.
pub(crate) async fn read(
    conn: &mut impl Reader,
    target: &FenceTarget,
) -> Result<Vec<RegisteredSession>> {
    const TABLE: &str = tables::SESSION;

    let sql = format!(
        "SELECT server_uuid, conn_id, server_start, epoch, stream, applier, alias FROM {} WHERE {} \
         ORDER BY epoch, conn_id",
        target.table(TABLE),
        target.condition()
    );
    let rows: Vec<Row> =
        typed::rows(conn, &sql).await.map_err(Error::query("read the fence's sessions"))?;

    rows.iter()
        .map(|row| {
            Ok(RegisteredSession {
                server: ServerRun {
                    uuid: column(row, TABLE, 0, "server_uuid")?,
                    start: column(row, TABLE, 2, "server_start")?,
                },
                connection: column(row, TABLE, 1, "conn_id")?,
                alias: column(row, TABLE, 6, "alias")?,
                epoch: Epoch(column(row, TABLE, 3, "epoch")?),
                applier: column::<Option<u32>>(row, TABLE, 4, "stream")?
                    .map(StreamId)
                    .zip(column::<Option<u16>>(row, TABLE, 5, "applier")?),
            })
        })
        .collect()
}

/// Those of `sessions` that the server no longer has under our user. A connection of another user
/// has reused the id.
///
/// The server visits all its connections for this, however few are asked for. See
/// `fill_schema_processlist` in MySQL's source code, and `setDataForProcessList` in TiDB's.
pub(crate) async fn gone(
    conn: &mut Conn,
    mut sessions: Vec<RegisteredSession>,
) -> Result<Vec<RegisteredSession>> {
    if sessions.is_empty() {
        return Ok(sessions);
    }

    let ids: Vec<String> = sessions.iter().map(|session| session.connection.to_string()).collect();
    let sql = format!(
        "SELECT id FROM information_schema.processlist WHERE id IN ({}) \
         AND user = SUBSTRING_INDEX(USER(), '@', 1)",
        ids.join(", ")
    );
    let present: Vec<u64> = conn.query(sql).await.map_err(Error::query("read the processlist"))?;
    sessions.retain(|session| !present.contains(&session.connection));

    Ok(sessions)
}

async fn is_there(conn: &mut Conn, session: &RegisteredSession) -> Result<bool> {
    Ok(gone(conn, vec![session.clone()]).await?.is_empty())
}

/// Kills the connection if it exists. It is no error when it is gone or may not be killed: the
/// caller checks whether it has ended.
pub(crate) async fn kill(
    conn: &mut Conn,
    facts: &ServerFacts,
    session: &RegisteredSession,
) -> Result<()> {
    if facts.is_tidb {
        return kill_by_alias(conn, session).await;
    }
    if is_there(conn, session).await? { kill_by_id(conn, session).await } else { Ok(()) }
}

async fn kill_by_id(conn: &mut Conn, session: &RegisteredSession) -> Result<()> {
    match conn.query_drop(format!("KILL {}", session.connection)).await {
        Ok(()) => Ok(()),
        Err(error) => match error_number::number(&error) {
            // ER_NO_SUCH_THREAD: the connection has ended meanwhile.
            Some(1094) => Ok(()),
            // ER_KILL_DENIED_ERROR.
            Some(1095) => {
                tracing::warn!(
                    connection = session.connection,
                    "no privilege to kill the connection of an earlier owner"
                );
                Ok(())
            }
            Some(_) | None => {
                Err(Error::Query { doing: "kill a connection of an earlier owner", source: error })
            }
        },
    }
}

/// TiDB: the prefix of the lists in `information_schema` that cover all servers. These ask each
/// server's status port (`buildTiDBMemCopTasks` in TiDB's source code) and wait 40 s if it is
/// closed. So a single server is asked directly, and queries need a time limit.
async fn cluster_prefix(conn: &mut impl Reader) -> &'static str {
    match tidb_servers::list(conn).await.as_deref() {
        Ok([_]) => "",
        Ok(_) | Err(_) => "cluster_",
    }
}

/// As [`cluster_prefix`], for callers that can do without the other servers. While one of them
/// hangs, a list of all servers would only run into its time limit.
pub(super) async fn responsive_prefix(conn: &mut Conn) -> &'static str {
    if server_watch::hanging_servers(conn).is_empty() { cluster_prefix(conn).await } else { "" }
}

/// TiDB: the ids of those `sessions` that should be killed.
///
/// A connection without an alias is left to its timeouts, because its id may be somebody
/// else's by now. One that executes a DDL holds no row locks and is left alone, because some
/// releases would cancel its job.
///
/// Only a connection that has been stuck for longer than an applier's timeouts is killed. In TiDB
/// 8.5, KILL also interrupts the rollback, so row locks would stay for their TTL of 20 s
/// (`ManagedLockTTL` in TiKV's `client-go`), whereas a timeout releases them at once. Even an idle
/// connection is spared, because it may begin a transaction before the KILL arrives.
async fn stuck_on_tidb(conn: &mut Conn, sessions: &[RegisteredSession]) -> Result<Vec<u64>> {
    if sessions.iter().all(|session| session.alias.is_none()) {
        return Ok(Vec::new());
    }

    let prefix = responsive_prefix(conn).await;
    stuck_among(conn, prefix, sessions).await
}

/// TiDB: as [`read`], and whether [`stuck_on_tidb`] finds any of them.
pub(crate) async fn read_on_tidb(
    conn: &mut Conn,
    target: &FenceTarget,
) -> Result<(Vec<RegisteredSession>, bool)> {
    let is_responsive = server_watch::hanging_servers(conn).is_empty();
    let reader = &mut Packets(conn);
    let (sessions, prefix) = batch!(reader =>
        read(reader, target),
        async { Ok(if is_responsive { cluster_prefix(reader).await } else { "" }) },
    )?;

    let stuck = stuck_among(conn, prefix, &sessions).await?;
    Ok((sessions, !stuck.is_empty()))
}

async fn stuck_among(
    conn: &mut Conn,
    prefix: &str,
    sessions: &[RegisteredSession],
) -> Result<Vec<u64>> {
    let aliases: Vec<String> =
        sessions.iter().filter_map(|it| it.alias.as_deref()).map(literal).collect();
    if aliases.is_empty() {
        return Ok(Vec::new());
    }

    // A DDL is recognized by the comment with the name of its user lock, which begins with `dm:`.
    let sql = format!(
        "SELECT /*+ MAX_EXECUTION_TIME(500) */ id \
         FROM information_schema.{prefix}processlist WHERE {ALIAS} IN ({}) \
         AND COALESCE(info, '') NOT LIKE '%/* dm:%' AND time > {APPLIER_WAIT_TIMEOUT}",
        aliases.join(", ")
    );

    or_left_to_timeouts(typed::rows(conn, &sql).await)
}

async fn kill_by_alias(conn: &mut Conn, session: &RegisteredSession) -> Result<()> {
    for id in stuck_on_tidb(conn, std::slice::from_ref(session)).await? {
        or_left_to_timeouts(conn.query_drop(format!("KILL {id}")).await)?;
    }

    Ok(())
}

/// The statement by which `session` shows that it takes the user lock of `intent`, if it has an
/// alias. TiDB does not report who holds such a lock.
pub(super) fn mark_holder_sql(session: &RegisteredSession, intent: &Intent) -> Option<String> {
    let alias = format!("{} {}", session.alias.as_ref()?, holder_mark(intent));
    Some(format!("SET SESSION tidb_session_alias = {}", literal(&alias)))
}

/// TiDB: kills the connection that has sent the statement of `sent`, if that has ended and its
/// client hangs. Without `wait_timeout`, it would keep the user lock for hours.
pub(super) async fn kill_abandoned_holder(conn: &mut Conn, sent: &Intent) -> Result<()> {
    let sql = format!(
        "SELECT /*+ MAX_EXECUTION_TIME(500) */ id FROM information_schema.{}processlist \
         WHERE SUBSTRING_INDEX(session_alias, ' ', -1) = {} AND {}",
        responsive_prefix(conn).await,
        literal(&holder_mark(sent)),
        is_abandoned_sql()
    );

    let ids: Vec<u64> = or_left_to_timeouts(typed::rows(conn, &sql).await)?;
    for id in ids {
        or_left_to_timeouts(conn.query_drop(format!("KILL {id}")).await)?;
    }

    Ok(())
}

/// The whole variable may have 64 characters.
fn holder_mark(intent: &Intent) -> String {
    format!("{:.23}", intent.uuid)
}

/// Ignores an error with which TiDB has answered, because the session's timeouts will end it
/// without a KILL. A lost connection is still an error.
fn or_left_to_timeouts<T: Default>(answer: mysql_async::Result<T>) -> Result<T> {
    match answer {
        Err(mysql_async::Error::Server(error)) => {
            tracing::warn!(
                number = error.code,
                "cannot kill an earlier connection; its timeouts will end it"
            );
            Ok(T::default())
        }
        answer => answer.map_err(Error::query("kill a connection of an earlier owner")),
    }
}

/// Kills the connection and waits until it is no longer in the processlist; false when it stays.
/// The entry stays until a transaction or DDL is rolled back completely.
///
/// On TiDB it does not wait: KILL may have no effect there, and the fence refuses whatever the
/// connection still sends. See the TiDB manual, "KILL".
pub(crate) async fn kill_and_wait(
    conn: &mut Conn,
    facts: &ServerFacts,
    session: &RegisteredSession,
) -> Result<bool> {
    if facts.is_tidb {
        return kill_by_alias(conn, session).await.map(|()| true);
    }
    if !is_there(conn, session).await? {
        return Ok(true);
    }

    kill_by_id(conn, session).await?;
    let deadline = tokio::time::Instant::now() + GONE_WAIT;
    while is_there(conn, session).await? {
        if tokio::time::Instant::now() >= deadline {
            return Ok(false);
        }
        tokio::time::sleep(GONE_POLL).await;
    }

    Ok(true)
}
