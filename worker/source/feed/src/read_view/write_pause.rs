//! Makes a moment without commits in a MySQL server that has none, without blocking a read
//! (internals/table-copy.md, "Opening a read view").
//!
//! `FLUSH TABLES WITH READ LOCK` first requests the global read lock, and flushes the tables only
//! once it has that lock. Only the flush blocks readers. While the request waits, new write
//! statements queue behind it, but transactions can still commit. So one connection, the holder,
//! runs a statement that counts as a write and keeps the request of a second connection waiting.
//! The commits in progress end, the snapshots begin, and the request is withdrawn.
//!
//! The view does not depend on any of this: [`between_commits`] alone proves that it is exact.
//!
//! The test is `mysql_that_always_commits_is_paused_without_errors` in
//! `tests/cases/sync/source_locks.rs`.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use dm_model::{Location, TableName, quoting::literal};
use dm_mysql::{Connector, ServerFacts, error_number};
use futures::future::join;
use mysql_async::{Conn, prelude::Queryable};
use tokio::time::{Instant, sleep};
use tracing::info;

use super::{Error, between_commits};

const ATTEMPTS: u32 = 3;
/// How long DM waits for the holder to begin, and for the commits to end. It is also the pause
/// between attempts, in which the queued writes can run.
const STEP_LIMIT: Duration = Duration::from_millis(500);
const POLL: Duration = Duration::from_millis(5);
/// If the worker freezes or is cut off, the server ends the request before the holder's statement.
const SERVER_LIMITS: &str = "SET SESSION lock_wait_timeout = 1, wait_timeout = 1";
const HOLD_SECONDS: u32 = 3;
/// So many tables are asked for their storage engine.
const MAX_CANDIDATES: usize = 20;

enum Outcome {
    Found(Location),
    /// A later attempt may succeed.
    Busy,
    /// The user lacks a privilege, or the server is read-only.
    Denied(mysql_async::Error),
}

/// Begins the snapshots while the writes pause, and returns their location. `None`: the server
/// allows no pause, or its commits do not end during one.
pub(super) async fn find(
    source: &Connector,
    readers: &mut [Conn],
    server: &ServerFacts,
    tables: &[TableName],
) -> Result<Option<Location>, Error> {
    let Some(table) = innodb_table(&mut readers[0], tables).await? else { return Ok(None) };

    for _ in 0..ATTEMPTS {
        match attempt(source, readers, server, table).await? {
            Outcome::Found(location) => return Ok(Some(location)),
            Outcome::Busy => sleep(STEP_LIMIT).await,
            Outcome::Denied(error) => {
                info!(%error, "the source does not let DM pause its writes");
                break;
            }
        }
    }

    Ok(None)
}

/// Chooses an InnoDB table for the holder's statement. Other storage engines would lock the
/// holder's table against readers. See the MySQL manual, "Internal Locking Methods".
async fn innodb_table<'a>(
    conn: &mut Conn,
    tables: &'a [TableName],
) -> Result<Option<&'a TableName>, Error> {
    for table in tables.iter().take(MAX_CANDIDATES) {
        let sql = format!(
            "SELECT 1 FROM information_schema.tables WHERE table_schema = {} AND table_name = {} \
             AND engine = 'InnoDB'",
            literal(&table.schema),
            literal(&table.table)
        );
        let found: Option<u64> = conn.query_first(sql).await.map_err(Error::Read)?;
        if found.is_some() {
            return Ok(Some(table));
        }
    }

    Ok(None)
}

async fn attempt(
    source: &Connector,
    readers: &mut [Conn],
    server: &ServerFacts,
    table: &TableName,
) -> Result<Outcome, Error> {
    let (mut holder, holder_id) = connect(source, server).await?;
    let (mut requester, requester_id) = connect(source, server).await?;

    // FOR UPDATE makes the statement count as a write, and `WHERE FALSE` keeps it from locking a
    // row.
    let hold = |seconds: u32| {
        format!("DO SLEEP({seconds}), (SELECT 1 FROM {table} WHERE FALSE FOR UPDATE)")
    };

    holder.query_drop(SERVER_LIMITS).await.map_err(Error::Read)?;

    // A trial without sleeping shows whether the server allows the statement.
    if let Err(error) = holder.query_drop(hold(0)).await {
        return Ok(failure(error));
    }

    requester.query_drop(SERVER_LIMITS).await.map_err(Error::Read)?;

    let paused = async {
        let outcome = if falls_asleep(&mut readers[0], holder_id).await? {
            search(requester, requester_id, readers, server).await?
        } else {
            Outcome::Busy
        };

        // End the holder only after the request has ended. Otherwise the global read lock would be
        // granted, and the flush would block readers.
        interrupt(&mut readers[0], holder_id).await?;
        Ok::<_, Error>(outcome)
    };

    let (_interrupted, outcome) = join(holder.query_drop(hold(HOLD_SECONDS)), paused).await;
    let _closed = holder.disconnect().await;
    outcome
}

/// Looks for a moment without commits while the request waits. If it succeeds, the request has
/// ended.
async fn search(
    mut requester: Conn,
    requester_id: u64,
    readers: &mut [Conn],
    server: &ServerFacts,
) -> Result<Outcome, Error> {
    let has_ended = AtomicBool::new(false);
    let request = async {
        let result = requester.query_drop("FLUSH TABLES WITH READ LOCK").await;
        has_ended.store(true, Ordering::Relaxed);
        // This releases the lock if somebody has killed the holder.
        let _closed = requester.disconnect().await;
        result
    };

    let searched = async {
        let found = between_commits::find_within(readers, server, STEP_LIMIT).await;
        // A KILL QUERY that arrives before the request has no effect.
        while !has_ended.load(Ordering::Relaxed) {
            interrupt(&mut readers[0], requester_id).await?;
            sleep(POLL).await;
        }
        found
    };
    let (requested, found) = join(request, searched).await;

    Ok(match found? {
        Some(location) => Outcome::Found(location),
        None => requested.map_or_else(failure, |()| Outcome::Busy),
    })
}

/// Returns a new connection to `server`, and its id.
async fn connect(source: &Connector, server: &ServerFacts) -> Result<(Conn, u64), Error> {
    let mut conn = source.connect().await?;
    let facts = dm_mysql::facts(&mut conn).await?;
    if facts.identity() != server.identity() {
        return Err(Error::SeveralServers);
    }
    Ok((conn, facts.connection_id))
}

/// Whether the holder reaches its `SLEEP` in time. A statement takes its locks before that.
async fn falls_asleep(observer: &mut Conn, holder_id: u64) -> Result<bool, Error> {
    let sql = format!(
        "SELECT 1 FROM information_schema.processlist WHERE id = {holder_id} \
         AND state = 'User sleep'"
    );
    let since = Instant::now();
    while since.elapsed() < STEP_LIMIT {
        let found: Option<u64> = observer.query_first(sql.as_str()).await.map_err(Error::Read)?;
        if found.is_some() {
            return Ok(since.elapsed() < STEP_LIMIT);
        }
        sleep(POLL).await;
    }

    Ok(false)
}

async fn interrupt(observer: &mut Conn, id: u64) -> Result<(), Error> {
    match observer.query_drop(format!("KILL QUERY {id}")).await {
        // If the session has not ended already, the server's timeouts end its statement.
        Ok(()) | Err(mysql_async::Error::Server(_)) => Ok(()),
        Err(error) => Err(Error::Read(error)),
    }
}

fn failure(error: mysql_async::Error) -> Outcome {
    match error_number::number(&error) {
        // A lost connection, a lock wait timeout, a deadlock, or our KILL QUERY.
        None | Some(1205 | 1213 | 1317) => Outcome::Busy,
        Some(_) => Outcome::Denied(error),
    }
}
