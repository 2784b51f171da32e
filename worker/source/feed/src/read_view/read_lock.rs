//! Locks the source against writes while a view is opened, for less than 2 s at a time.
//!
//! Writes queue behind a lock request as they do behind the lock. So a lock is not requested while
//! it would have to wait, a request is killed after [`ACQUIRE_LIMIT`], and the server itself
//! releases a lock whose holder stalls.
//!
//! The lock, `FLUSH TABLES WITH READ LOCK` or `LOCK TABLES … READ`, lets several connections start
//! the same snapshot at a known binlog position. Blockers are the sessions that it would wait for.
//!
//! A short `lock_wait_timeout` alone is not enough: it applies to each table separately, and a
//! FLUSH TABLES that has timed out still blocks tables. For the former, see `lock_wait_timeout` in
//! the MySQL manual, "Server System Variables".

use std::time::Duration;

use dm_config::task::extra_args::SnapshotConsistency;
use dm_model::{ExponentialBackoff, Flavor, TableName};
use dm_mysql::{Connector, ServerFacts, blockers, error_number};
use mysql_async::{Conn, prelude::Queryable};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use super::{Error, Wait};

/// For the whole statement. The server's own timeouts apply to each table separately.
const ACQUIRE_LIMIT: Duration = Duration::from_millis(800);
/// `wait_timeout` ends the session, and so its lock, if the worker freezes or is cut off.
const SERVER_LIMITS: &str = "lock_wait_timeout = 1, innodb_lock_wait_timeout = 1, wait_timeout = 1";
/// After a failed request, the writes that queued behind it have this long before the next one.
const RECOVERY: Duration = Duration::from_secs(1);
const BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_secs(1), Duration::from_secs(15));
/// Which tables a transaction has locked cannot be determined on every server. It may not concern
/// the task, so LOCK TABLES is tried in spite of it after so many attempts.
const ATTEMPTS_BEHIND_TRANSACTIONS: u32 = 2;
/// The status is part of every heartbeat.
const MAX_BLOCKERS_SHOWN: usize = 5;

pub(super) enum LockOutcome {
    /// The connection holds the lock until it unlocks, or is idle for a second.
    Held(Conn),
    /// Privileges or the task's options allow no lock.
    Denied,
    /// A later attempt may succeed.
    Busy,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LockKind {
    Global,
    Tables,
}

/// The attempts to lock the source for one view. Until it is dropped, the status shows whom they
/// wait for.
pub(super) struct ReadLock<'a> {
    source: &'a Connector,
    consistency: SnapshotConsistency,
    pub(super) tables: &'a [TableName],
    show: &'a (dyn Fn(Option<Wait>) + Sync),
    backoff: ExponentialBackoff,
    n_failed: u32,
}

impl<'a> ReadLock<'a> {
    pub(super) fn new(
        source: &'a Connector,
        consistency: SnapshotConsistency,
        tables: &'a [TableName],
        show: &'a (dyn Fn(Option<Wait>) + Sync),
    ) -> Self {
        Self { source, consistency, tables, show, backoff: BACKOFF, n_failed: 0 }
    }

    /// Tries each kind of lock that the task allows, once. `observer` is an idle connection to
    /// `server`.
    pub(super) async fn acquire(
        &self,
        observer: &mut Conn,
        server: &ServerFacts,
    ) -> Result<LockOutcome, Error> {
        let kinds: &[LockKind] = match self.consistency {
            // After MySQL's FLUSH TABLES, every reader of a table waits for the statements that
            // have it open. The test is `mysql_is_not_flushed_behind_a_long_select` in
            // `tests/cases/sync/source_locks.rs`.
            SnapshotConsistency::Auto if server.flavor == Flavor::MySql => &[LockKind::Tables],
            SnapshotConsistency::Auto => &[LockKind::Global, LockKind::Tables],
            SnapshotConsistency::Flush => &[LockKind::Global],
            SnapshotConsistency::Lock => &[LockKind::Tables],
            SnapshotConsistency::None => &[],
        };

        let mut blockers = Vec::new();
        for &kind in kinds {
            let mut locker = self.source.connect().await?;
            let facts = dm_mysql::facts(&mut locker).await?;
            if facts.identity() != server.identity() {
                return Err(Error::SeveralServers);
            }
            if kind == LockKind::Tables && self.tables.is_empty() {
                return Ok(LockOutcome::Held(locker));
            }

            let mut found = match kind {
                // The global lock is never requested while there are such statements: even after
                // FLUSH TABLES was killed, MySQL keeps everybody out of a table until the statement
                // that had it open ends. See `an_abandoned_flush_tables_still_blocks_a_table` in
                // `tests/cases/servers/behaviour.txt`.
                LockKind::Global => blockers::long_statements(observer).await?,
                LockKind::Tables => {
                    blockers::long_transactions(observer).await?.unwrap_or_default()
                }
            };

            if found.is_empty()
                || (kind == LockKind::Tables && self.n_failed >= ATTEMPTS_BEHIND_TRANSACTIONS)
            {
                match self.request(kind, locker, facts.connection_id, observer).await? {
                    held @ LockOutcome::Held(_) => return Ok(held),
                    LockOutcome::Denied => continue,
                    LockOutcome::Busy => sleep(RECOVERY).await,
                }
                if found.is_empty() {
                    found.push(
                        "a session that holds a lock (see SHOW PROCESSLIST and SHOW OPEN TABLES)"
                            .to_owned(),
                    );
                }
            }

            blockers.append(&mut found);
        }

        if blockers.is_empty() {
            return Ok(LockOutcome::Denied);
        }

        blockers.dedup();
        blockers.truncate(MAX_BLOCKERS_SHOWN);
        self.show(Wait::Sessions(blockers));

        Ok(LockOutcome::Busy)
    }

    /// Waits before the next attempt, longer each time.
    pub(super) async fn back_off(&mut self) {
        self.n_failed += 1;
        sleep(self.backoff.after_failure()).await;
    }

    /// Shows in the status what the copy waits for.
    pub(super) fn show(&self, blocked_on: Wait) {
        info!(%blocked_on, "the copy waits for a read view");
        (self.show)(Some(blocked_on));
    }

    async fn request(
        &self,
        kind: LockKind,
        mut locker: Conn,
        locker_id: u64,
        observer: &mut Conn,
    ) -> Result<LockOutcome, Error> {
        let (settings, sql) = match kind {
            LockKind::Global => ("", "FLUSH TABLES WITH READ LOCK".to_owned()),
            LockKind::Tables => {
                let names: Vec<String> =
                    self.tables.iter().map(|table| format!("{table} READ")).collect();
                // Without autocommit InnoDB locks the tables, too (MySQL manual, "LOCK TABLES and
                // UNLOCK TABLES Statements"). Only that lock waits for a prepared XA transaction
                // whose session has ended, which could otherwise be committed while the tables are
                // locked.
                (
                    ", autocommit = 0, innodb_table_locks = 1",
                    format!("LOCK TABLES {}", names.join(", ")),
                )
            }
        };

        locker
            .query_drop(format!("SET SESSION {SERVER_LIMITS}{settings}"))
            .await
            .map_err(Error::Read)?;

        let error = match timeout(ACQUIRE_LIMIT, locker.query_drop(sql)).await {
            Ok(Ok(())) => return Ok(LockOutcome::Held(locker)),
            Ok(Err(error)) => error,
            Err(_) => {
                return match observer.query_drop(format!("KILL {locker_id}")).await {
                    // If the session has not ended already, the server's timeouts end it.
                    Ok(()) | Err(mysql_async::Error::Server(_)) => Ok(LockOutcome::Busy),
                    Err(error) => Err(Error::Read(error)),
                };
            }
        };

        // This releases what InnoDB has locked so far.
        let _closed = locker.disconnect().await;
        match error_number::number(&error) {
            // Lock wait timeout, deadlock, statement timeouts.
            Some(1205 | 1213 | 1969 | 3024) => Ok(LockOutcome::Busy),
            // A database or table was dropped after it was listed.
            Some(number) if error_number::is_no_such_table(number) => Err(Error::TableDropped),
            // A privilege is missing, or the server does not support or allow the statement.
            Some(1044 | 1045 | 1142 | 1227 | 1235 | 1290)
                if self.consistency == SnapshotConsistency::Auto =>
            {
                warn!(%error, global = kind == LockKind::Global, "the source denies a read lock");
                Ok(LockOutcome::Denied)
            }
            Some(_) | None => Err(Error::NoView(Some(error))),
        }
    }
}

impl Drop for ReadLock<'_> {
    fn drop(&mut self) {
        (self.show)(None);
    }
}
