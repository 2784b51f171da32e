//! A consistent view of the source: several connections that see the same data, and the binlog position of that data.
//!
//! Locks are held as shortly as possible. Each lock has a connection of its own, which is closed when anything fails. A
//! view without a binlog has an empty location.
//!
//! Each connection runs `START TRANSACTION WITH CONSISTENT SNAPSHOT`. MariaDB reports each snapshot's position, so it
//! is first tried without a lock. Otherwise the snapshots start under a read lock or, if none can be had, in an
//! interval without commits.

mod error;
mod on_replica;
pub mod prepared_xa;
mod read_lock;
mod wait;

use std::time::Duration;

use dm_config::task::extra_args::SnapshotConsistency;
use dm_model::{
    BinlogPosition, Flavor, GtidSet, Location, TableName,
    error::{Chain, Retry},
};
use dm_mysql::{Connector, ServerFacts, schema, xa};
use futures::future::try_join_all;
use mysql_async::{Conn, prelude::Queryable};
use tracing::{info, warn};

use self::read_lock::{LockOutcome, ReadLock};
pub use self::{error::Error, wait::Wait};
use crate::source::Source;

/// A consistent snapshot of the source: connections with one snapshot position.
#[derive(Debug)]
pub struct ReadView {
    pub readers: Vec<Conn>,
    /// The `server_uuid` to which `location` belongs.
    pub server: String,
    pub location: Location,
}

const SAVEPOINT: &str = "dm_view";
/// How often an interval without writes is looked for.
const QUIET_TRIES: u32 = 20;
const PAUSE_BETWEEN_TRIES: Duration = Duration::from_millis(200);

/// Opens `n` readers, and waits for as long as the source is too busy to be locked. `tables` are the tables that
/// `LOCK TABLES` names. `show` receives what the lock waits for, and `None` at the end. Cancel safe.
///
/// With a `read-replica`, the readers and locks are on the replica. The location is still one in the primary's binlog,
/// at or after its end at the call.
pub async fn open(
    source: &Source,
    n: usize,
    consistency: SnapshotConsistency,
    tables: &[TableName],
    show: &(dyn Fn(Option<Wait>) + Sync),
) -> Result<ReadView, Error> {
    let mut lock = ReadLock::new(&source.rows, consistency, tables, show);
    loop {
        let opened = if let Some(subtask) = &source.replica_user {
            Box::pin(on_replica::try_open(source, subtask, n, consistency, &lock)).await?
        } else {
            Box::pin(try_open(&source.connector, &source.facts, n, consistency, &lock)).await?
        };
        if let Some(view) = opened {
            return Ok(view);
        }
        lock.back_off().await;
    }
}

/// `None`: the source is busy.
async fn try_open(
    source: &Connector,
    facts: &ServerFacts,
    n: usize,
    consistency: SnapshotConsistency,
    lock: &ReadLock<'_>,
) -> Result<Option<ReadView>, Error> {
    let mut readers = Vec::with_capacity(n);
    for _ in 0..n.max(1) {
        readers.push(reader(source).await?);
    }
    let server = one_server(&mut readers).await?;
    let view = |readers, location| Some(ReadView { readers, server: server.server_uuid.clone(), location });
    let without_lock = matches!(consistency, SnapshotConsistency::Auto | SnapshotConsistency::None);
    if without_lock && facts.flavor == Flavor::MariaDb && facts.log_bin {
        if let Some(location) = reported_by_server(&mut readers).await? {
            info!(%location, "consistent view without a lock");
            return Ok(view(readers, location));
        }
        if consistency == SnapshotConsistency::None {
            // With a single connection its position is always right.
            readers.truncate(1);
            if let Some(location) = reported_by_server(&mut readers).await? {
                return Ok(view(readers, location));
            }
        }
    }
    roll_back(&mut readers).await?;
    let location = match lock.acquire(&mut readers[0], &server).await? {
        LockOutcome::Held(locker) => match begin_under_lock(locker, &mut readers, facts).await {
            Err(error) if error.retry() == Retry::Backoff => {
                lock.show(Wait::Snapshot { cause: Chain(&error).to_string() });
                return Ok(None);
            }
            location => location?,
        },
        LockOutcome::Busy if without_lock && facts.log_bin && facts.has_gtid() => {
            let Some(location) = quiet(&mut readers, facts).await? else { return Ok(None) };
            location
        }
        LockOutcome::Busy => return Ok(None),
        LockOutcome::Denied => {
            warn!("no lock on the source: looking for an interval without writes");
            quiet(&mut readers, facts).await?.ok_or(Error::NoView(None))?
        }
    };
    info!(%location, "consistent view");
    Ok(view(readers, location))
}

/// The server may end `locker` at any time. Its answers after the views have begun prove that it still had the lock.
async fn begin_under_lock(mut locker: Conn, readers: &mut [Conn], facts: &ServerFacts) -> Result<Location, Error> {
    begin(readers).await?;
    let location = position(&mut locker, facts).await?;
    locker.query_drop("UNLOCK TABLES").await.map_err(Error::Read)?;
    // If the connection does not close, the server ends it.
    let _ = locker.disconnect().await;
    Ok(location)
}

/// Checks that all connections lead to the same server. A position means something only on the server that gave it, and
/// an address may lead to different servers.
async fn one_server(conns: &mut [Conn]) -> Result<ServerFacts, Error> {
    let server = dm_mysql::facts(&mut conns[0]).await?;
    for conn in &mut conns[1..] {
        if dm_mysql::facts(conn).await?.identity() != server.identity() {
            return Err(Error::SeveralServers);
        }
    }
    Ok(server)
}

async fn reader(source: &Connector) -> Result<Conn, Error> {
    let mut conn = source.connect().await?;
    // A slow target must not end the readers, including those that wait for their turn.
    let settings = [
        // MariaDB releases metadata locks at a savepoint only in sessions that write no binlog. This session writes
        // nothing anyway.
        "SET SESSION sql_log_bin = 0",
        "SET SESSION net_write_timeout = 86400, net_read_timeout = 86400, wait_timeout = 86400",
        "SET SESSION idle_transaction_timeout = 0, idle_readonly_transaction_timeout = 0",
        "SET SESSION max_execution_time = 0",
        "SET SESSION max_statement_time = 0",
    ];
    for sql in settings {
        match conn.query_drop(sql).await {
            // Not every server has every variable, and not every user may set it.
            Ok(()) | Err(mysql_async::Error::Server(_)) => {}
            Err(error) => return Err(Error::Read(error)),
        }
    }
    conn.query_drop("SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ").await.map_err(Error::Read)?;
    Ok(conn)
}

/// Ends the transactions of an earlier try, which the next one would commit. In a session that must write to the binlog,
/// the savepoint has something to commit: that would wait for our lock, and must not reach the binlog of a replica.
async fn roll_back(readers: &mut [Conn]) -> Result<(), Error> {
    try_join_all(readers.iter_mut().map(|conn| conn.query_drop("ROLLBACK"))).await.map(drop).map_err(Error::Read)
}

/// All at once, because the source may be locked meanwhile.
async fn begin(readers: &mut [Conn]) -> Result<(), Error> {
    try_join_all(readers.iter_mut().map(begin_one)).await.map(drop).map_err(Error::Read)
}

async fn begin_one(conn: &mut Conn) -> mysql_async::Result<()> {
    // Also ends the transaction of an earlier try.
    conn.query_drop("START TRANSACTION WITH CONSISTENT SNAPSHOT").await?;
    conn.query_drop(format!("SAVEPOINT {SAVEPOINT}")).await
}

/// False when an `XA COMMIT` may have been running while the views began. One that began earlier is still listed as
/// prepared, and one that began later is counted.
async fn begin_between_xa_commits(readers: &mut [Conn]) -> Result<bool, Error> {
    let n_before = xa::n_commits(&mut readers[0]).await?;
    if xa::prepared(&mut readers[0]).await?.is_some_and(|names| !names.is_empty()) {
        return Ok(false);
    }
    begin(readers).await?;
    Ok(xa::n_commits(&mut readers[0]).await? == n_before)
}

/// Releases the metadata locks of tables that were read. So a DDL in the source, and everything that waits behind it,
/// need not wait for the end of the copy. The view stays.
pub async fn release(conn: &mut Conn) -> mysql_async::Result<()> {
    conn.query_drop(format!("ROLLBACK TO SAVEPOINT {SAVEPOINT}")).await
}

async fn position(conn: &mut Conn, facts: &ServerFacts) -> Result<Location, Error> {
    Ok(schema::binlog_status(conn, facts).await?.unwrap_or_default())
}

/// MariaDB reports the binlog position of each read view. If all positions are equal, no lock is needed. But that
/// position counts an `XA COMMIT` before views show its rows, so none may be running.
async fn reported_by_server(readers: &mut [Conn]) -> Result<Option<Location>, Error> {
    const TRIES: u32 = 5;
    for _ in 0..TRIES {
        roll_back(readers).await?;
        if !begin_between_xa_commits(readers).await? {
            continue;
        }
        let mut positions = Vec::with_capacity(readers.len());
        for conn in readers.iter_mut() {
            let rows: Vec<(String, String)> =
                conn.query("SHOW SESSION STATUS LIKE 'binlog\\_snapshot\\_%'").await.map_err(Error::Read)?;
            let value = |name: &str| {
                rows.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value.clone())
            };
            let file = value("binlog_snapshot_file").filter(|file| !file.is_empty());
            let offset = value("binlog_snapshot_position").and_then(|text| text.parse().ok());
            let (Some(file), Some(offset)) = (file, offset) else { return Ok(None) };
            positions.push(BinlogPosition { file, offset });
        }
        let (Some(first), Some(conn)) = (positions.first().cloned(), readers.first_mut()) else { return Ok(None) };
        if positions.iter().all(|position| *position == first) {
            let sql = format!("SELECT BINLOG_GTID_POS({}, {})", dm_mysql::text::literal(&first.file), first.offset);
            let text: Option<Option<String>> = conn.query_first(sql).await.map_err(Error::Read)?;
            let Some(text) = text.flatten() else { return Ok(None) };
            let Ok(set) = GtidSet::parse(Flavor::MariaDb, &text) else { return Ok(None) };
            return Ok(Some(Location::new(first, Some(set))));
        }
    }
    Ok(None)
}

/// Finds a moment between two transactions, without a lock.
async fn quiet(readers: &mut [Conn], facts: &ServerFacts) -> Result<Option<Location>, Error> {
    if !facts.log_bin {
        begin(readers).await?;
        return Ok(Some(Location::default()));
    }
    if !facts.has_gtid() {
        return Err(Error::NoProof);
    }
    for _ in 0..QUIET_TRIES {
        let found = match facts.flavor {
            Flavor::MariaDb => reported_by_server(readers).await?,
            Flavor::MySql => between_commits(readers, facts).await?,
        };
        if found.is_some() {
            return Ok(found);
        }
        tokio::time::sleep(PAUSE_BETWEEN_TRIES).await;
    }
    Ok(None)
}

/// MySQL writes a transaction to the binlog first. Until the transaction is visible, after a sync of the disk and after
/// the answers of semi-synchronous replicas, it owns its GTID. So if no GTID is owned after the end of the binlog was
/// read, and the end is still the same after the views have begun, then the views have exactly the transactions before
/// that end.
async fn between_commits(readers: &mut [Conn], facts: &ServerFacts) -> Result<Option<Location>, Error> {
    let conn = &mut readers[0];
    let before = position(conn, facts).await?;
    let owned: Option<Option<String>> = conn.query_first("SELECT @@GLOBAL.gtid_owned").await.map_err(Error::Read)?;
    if owned.flatten().is_some_and(|owned| !owned.trim().is_empty()) {
        return Ok(None);
    }
    if facts.version_number >= (8, 0, 30) {
        begin(readers).await?;
    } else if !begin_between_xa_commits(readers).await? {
        // Older versions log the COMMIT of an XA transaction whose session has ended before they commit it in the
        // storage engine.
        return Ok(None);
    }
    let after = position(&mut readers[0], facts).await?;
    Ok((after.position == before.position).then_some(after))
}
