//! Finds the open transactions that hold up a step.
//!
//! A statement that waits for a lock cannot ask who holds it. So a step only says where the holder
//! would be, and [`name_blockers`] looks there with connections of its own. A failure of that query
//! never fails the step.
//!
//! The exact holder of a metadata lock is only in `performance_schema.metadata_locks`, which
//! MariaDB does not enable by default. This module lists the transactions that stay open instead,
//! so the list may include one that is not involved.

use std::{collections::BTreeSet, time::Duration};

use dm_config::db::DbConfig;
use dm_model::human::short_list;
use dm_mysql::{connector::background, error_number::SPECIFIC_ACCESS_DENIED, inspector::Inspector};
use tokio::time::sleep;

use crate::{Blockers, Migration, Side};

/// A transaction is named if two successive polls see it. InnoDB refreshes `innodb_trx` only after
/// 100 ms without a reader (MySQL 5.7 manual, "Persistence and Consistency of InnoDB Transaction
/// and Locking Information").
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The columns of an [`OpenTransaction`].
const OF_INNODB: &str = "SELECT p.id, CAST(t.trx_started AS CHAR), p.user, COALESCE(p.host, ''), \
                         p.command, t.trx_rows_modified FROM information_schema.innodb_trx t \
                         JOIN information_schema.processlist p ON p.id = t.trx_mysql_thread_id \
                         ORDER BY t.trx_started, p.id";

const OF_TIDB: &str = "SELECT p.id, CAST(t.id AS CHAR), p.user, COALESCE(p.host, ''), p.command, \
                       COALESCE(t.mem_buffer_keys, 0) FROM information_schema.cluster_tidb_trx t \
                       JOIN information_schema.cluster_processlist p ON p.id = t.session_id \
                       ORDER BY t.id";

/// The connection's ID, the transaction's start, user, host, the connection's command, and the
/// number of changes.
type OpenTransaction = (u64, String, String, String, String, u64);

/// A server, and the transactions that the previous poll has seen in it.
struct TransactionPoller<'a> {
    side: Side,
    config: &'a DbConfig,
    connection: Option<Inspector>,
    /// The connection's ID and the start of each transaction.
    seen: BTreeSet<(u64, String)>,
}

/// Adds the open transactions to each wait that [is held up](Migration::say_held_up). It must run
/// beside the steps, and connects only during such a wait.
pub async fn name_blockers(migration: &Migration) -> ! {
    let wait = &migration.wait;
    loop {
        sleep(POLL_INTERVAL).await;
        let Some(blockers) = wait.blockers() else { continue };
        let mut pollers = TransactionPoller::all(migration, blockers);
        while wait.blockers() == Some(blockers) {
            let mut clauses = String::new();
            for poller in &mut pollers {
                clauses.push_str(&poller.poll(blockers).await);
            }
            wait.name(Some((blockers, clauses)));
            sleep(POLL_INTERVAL).await;
        }

        wait.name(None);
    }
}

impl<'a> TransactionPoller<'a> {
    fn all(migration: &'a Migration, blockers: Blockers) -> Vec<Self> {
        let new = |side: Side, config: &'a DbConfig| Self {
            side,
            config,
            connection: None,
            seen: BTreeSet::new(),
        };

        match blockers {
            Blockers::SourceWriters | Blockers::Sources => migration
                .sources
                .iter()
                .map(|source| new(source.side(), &source.config.from))
                .collect(),
            Blockers::Target => {
                migration.targets().into_iter().map(|(side, config)| new(side, config)).collect()
            }
        }
    }

    /// The clause about this server; empty if no transaction has lasted.
    async fn poll(&mut self, blockers: Blockers) -> String {
        let mut open = match self.read().await {
            Ok(open) => open,
            Err(error) if error.number() == Some(SPECIFIC_ACCESS_DENIED) => {
                return format!(
                    "; without the PROCESS privilege, DM cannot name open transactions in {}",
                    self.side
                );
            }
            Err(_) => Vec::new(),
        };

        // DM's own transactions are short, or are the ones that wait. It changes no row in a
        // source.
        open.retain(|(_, _, user, _, _, n_changes)| match blockers {
            Blockers::SourceWriters => *n_changes > 0,
            Blockers::Sources | Blockers::Target => *user != self.config.user,
        });

        let keys = open.iter().map(|(id, start, ..)| (*id, start.clone())).collect();
        let earlier = std::mem::replace(&mut self.seen, keys);
        open.retain(|(id, start, ..)| earlier.contains(&(*id, start.clone())));

        if open.is_empty() {
            return String::new();
        }

        let names = open.iter().map(|(id, _, user, host, command, _)| {
            format!(
                "connection {id} of {user} from {host}{}",
                if command == "Sleep" { " (idle)" } else { "" }
            )
        });

        format!("; open transactions in {}: {}", self.side, short_list(names))
    }

    /// The server's open transactions. After a failure, the next call connects again.
    async fn read(&mut self) -> dm_mysql::Result<Vec<OpenTransaction>> {
        let mut server = match self.connection.take() {
            Some(server) => server,
            None => {
                background::run(Inspector::connect(&self.config.without_function_check())).await?
            }
        };
        let sql = if server.facts().is_tidb { OF_TIDB } else { OF_INNODB };
        let open = server.query(sql).await?;
        self.connection = Some(server);

        Ok(open)
    }
}
