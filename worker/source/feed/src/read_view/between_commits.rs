//! Begins the snapshots of a MySQL view in a moment without commits, which takes no lock
//! (internals/table-copy.md, "Opening a read view").
//!
//! MySQL writes a transaction to the binlog first. Until the transaction is visible, after a sync
//! of the disk and after the answers of semi-synchronous replicas, it owns its GTID or counts as an
//! ongoing anonymous transaction. So if there is no such transaction after the end of the binlog
//! was read, and the end is still the same after the snapshots have begun, then they have exactly
//! the transactions before that end. For the ownership of GTIDs, see the MySQL manual, "GTID Life
//! Cycle".

use std::time::Duration;

use dm_model::{Location, TableName, server::Logging};
use dm_mysql::{ServerFacts, binlog_gap::BinlogSettings};
use mysql_async::{Conn, prelude::Queryable};
use tokio::time::{Instant, sleep};

use super::{Error, begin, begin_between_xa_commits, position, set_savepoints};

/// The moment must last for three round trips, so a busy source needs many attempts.
const SEARCH_LIMIT: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(5);

/// Whether every change to `tables` moves the end of the server's binlog. A dump may read a server
/// of which that is not true, such as a replica without `log_replica_updates`.
pub(super) async fn is_provable(
    conn: &mut Conn,
    server: &ServerFacts,
    tables: &[TableName],
) -> Result<bool, Error> {
    if !server.log_bin {
        return Ok(false);
    }
    let settings = BinlogSettings::read(conn, server).await?;
    let is_logged = |table: &TableName| settings.filter.logging(&table.schema) == Logging::Logged;
    Ok(tables.iter().all(is_logged) && settings.replica_gap(conn, server).await?.is_none())
}

/// Begins the snapshots, and returns their location. `None`: the server has committed without a
/// pause for [`SEARCH_LIMIT`].
pub(super) async fn find(
    readers: &mut [Conn],
    server: &ServerFacts,
) -> Result<Option<Location>, Error> {
    find_within(readers, server, SEARCH_LIMIT).await
}

/// As [`find`], with another limit.
pub(super) async fn find_within(
    readers: &mut [Conn],
    server: &ServerFacts,
    limit: Duration,
) -> Result<Option<Location>, Error> {
    let since = Instant::now();
    while since.elapsed() < limit {
        if let Some(location) = attempt(readers, server).await? {
            set_savepoints(readers).await?;
            return Ok(Some(location));
        }
        sleep(PAUSE).await;
    }

    Ok(None)
}

/// One try of the proof in the module comment. `None` if a commit may have interfered.
async fn attempt(readers: &mut [Conn], server: &ServerFacts) -> Result<Option<Location>, Error> {
    let before = position(&mut readers[0], server).await?;
    if is_committing(&mut readers[0], server).await.map_err(Error::Read)? {
        return Ok(None);
    }

    if server.version_number >= (8, 0, 30) {
        begin(readers).await?;
    } else if !begin_between_xa_commits(readers).await? {
        // Older versions log the COMMIT of an XA transaction whose session has ended before they
        // commit it in the storage engine.
        return Ok(None);
    }

    let after = position(&mut readers[0], server).await?;
    Ok((after.position == before.position).then_some(after))
}

/// Whether a transaction may be in the binlog without being visible.
async fn is_committing(conn: &mut Conn, server: &ServerFacts) -> mysql_async::Result<bool> {
    if !server.has_gtid() {
        let n_anonymous: Option<(String, u64)> = conn
            .query_first("SHOW GLOBAL STATUS LIKE 'Ongoing_anonymous_transaction_count'")
            .await?;
        if n_anonymous.is_none_or(|(_, n_anonymous)| n_anonymous > 0) {
            return Ok(true);
        }
    }

    // Between OFF and ON, `gtid_mode` allows both kinds of transaction.
    let owned: Option<Option<String>> = conn.query_first("SELECT @@GLOBAL.gtid_owned").await?;
    Ok(owned.flatten().is_some_and(|owned| !owned.trim().is_empty()))
}
