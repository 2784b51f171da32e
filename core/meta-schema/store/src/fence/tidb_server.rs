//! Finds out whether the tidb-server that received a DDL can still submit its job.
//!
//! A server that freezes after the fence's commit loses its user lock, and submits the job when it
//! wakes up. For the rest of the cluster it looks like a dead one. So the intent names the server,
//! and only that server's own answer counts.
//!
//! TiDB runs a DDL as a job, which the receiving server submits to a queue of the cluster. The user
//! lock (`GET_LOCK`) lives as long as the connection that executes the DDL, and its name is also in
//! a comment of the statement.
//!
//! `tests/cases/topologies/hanging_server.rs` freezes a server that has received a DDL, and
//! `tests/cases/fence/tidb.rs` submits a job late.

use std::time::Duration;

use dm_fence::Intent;
use dm_model::quoting::literal;
use dm_mysql::{Error, Purpose, Result, ServerFacts, tidb_servers};
use mysql_async::{Conn, prelude::Queryable};

use super::{FenceTarget, tables};

/// The server that executes the expression. A server that is started again has the same name.
const THIS_SERVER: &str = "CONCAT(@@hostname, ':', @@port)";
/// The caller's connection is idle meanwhile, so this is far below its `wait_timeout`.
const ANSWER_WAIT: Duration = Duration::from_secs(3);

/// A server that may still submit the job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sender {
    /// `host:port`, and `/` and the ID of its process if the name is not unique.
    pub server: String,
    /// The statement by which a user says that the server's process has ended.
    pub release_sql: String,
}

/// The SQL expression for [`Sender::server`], for a statement on `conn`.
pub(super) async fn name_sql(conn: &mut Conn, facts: &ServerFacts) -> Result<String> {
    if !facts.hides_hostname() {
        return Ok(THIS_SERVER.to_owned());
    }

    let id = tidb_servers::own_id(conn).await?.unwrap_or_else(|| "unknown".to_owned());
    Ok(format!("CONCAT({THIS_SERVER}, '/', {})", literal(&id)))
}

/// The server that may still submit the DDL of the intent `sent`. `None` if the intent names no
/// server, or once that server has answered that it no longer has the statement.
pub(super) async fn pending(
    conn: &mut Conn,
    target: &FenceTarget,
    sent: &Intent,
) -> Result<Option<Sender>> {
    let table = target.table(tables::INTENT);
    let row = format!("{} AND uuid = {}", target.condition(), literal(&sent.uuid));
    let sql = format!("SELECT sender FROM {table} WHERE {row} AND sender IS NOT NULL");
    let Some(server) = conn.query_first::<String, _>(&sql).await.map_err(Error::execute(&sql))?
    else {
        return Ok(None);
    };
    if confirms(conn, &server, sent).await? {
        return Ok(None);
    }

    // Behind a load balancer, a new connection may reach that server.
    let elsewhere = Box::pin(async {
        let mut other = target.connector().for_purpose(Purpose::Check).connect().await?;
        let answer = confirms(&mut other, &server, sent).await;
        let _closed = other.disconnect().await;
        answer
    });
    if matches!(tokio::time::timeout(ANSWER_WAIT, elsewhere).await, Ok(Ok(true))) {
        return Ok(None);
    }

    Ok(Some(Sender {
        server,
        release_sql: format!("UPDATE {table} SET sender = NULL WHERE {row}"),
    }))
}

/// Whether the connection leads to `server`, and no connection there executes the statement.
async fn confirms(conn: &mut Conn, server: &str, sent: &Intent) -> Result<bool> {
    let server = match server.split_once('/') {
        None => server,
        Some((name, id)) if tidb_servers::own_id(conn).await?.as_deref() == Some(id) => name,
        Some(_) => return Ok(false),
    };

    // With CONCAT, the query does not find its own text.
    let sql = format!(
        "SELECT {THIS_SERVER}, COUNT(*) FROM information_schema.processlist \
         WHERE info LIKE CONCAT('%/* ', {}, '%')",
        literal(&sent.lock_name())
    );
    let found: Option<(String, u64)> =
        conn.query_first(&sql).await.map_err(Error::execute(&sql))?;

    Ok(found.is_some_and(|(name, n_connections)| name == server && n_connections == 0))
}
