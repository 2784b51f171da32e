//! Measures how busy a server is, for the back-off of the full copy. Only reads.

use std::time::Duration;

use dm_model::Flavor;
use mysql_async::{Conn, Row};
use tokio::time::Instant;

use crate::{Connector, Error, Result, ServerFacts, facts, query::typed, replica_status};

/// The process list is expensive on a busy server, so it is read less often than the counters.
const PROCESS_LIST_PERIOD: Duration = Duration::from_secs(5);

/// A connection for repeated measurements. Drop it after an error.
#[derive(Debug)]
pub struct LoadMeter {
    conn: Conn,
    facts: ServerFacts,
    /// When the process list was last read, and how many binlog dump threads it had.
    listed: Option<(Instant, u64)>,
}

/// A value, or why a server that answers does not report it.
pub type Measurement = std::result::Result<u64, &'static str>;

impl LoadMeter {
    /// # Errors
    /// The server cannot be reached, or refuses the login.
    pub async fn connect(connector: &Connector) -> Result<Self> {
        let mut conn = connector.connect().await?;
        Ok(Self { facts: facts(&mut conn).await?, conn, listed: None })
    }

    /// `Threads_running` without this connection and without binlog dump threads, which the server
    /// counts although they mostly wait. It is 0 if the server has no such counter. Needs no
    /// privilege. See `tests/cases/servers/dump_threads.rs`.
    ///
    /// # Errors
    /// A query fails.
    pub async fn threads_running(&mut self) -> Result<u64> {
        let n_running = self.status("Threads_running").await?.saturating_sub(1);
        if n_running == 0 {
            return Ok(0);
        }

        // Neither count is complete. Without PROCESS, the process list has only the threads of this
        // user, and some clients read the binlog without registering as a replica.
        let n_dump_threads =
            self.n_listed_dump_threads().await?.max(self.n_registered_replicas().await?);
        Ok(n_running.saturating_sub(n_dump_threads))
    }

    /// The highest `Seconds_Behind_Source` of all replication channels.
    ///
    /// # Errors
    /// The query fails.
    pub async fn replica_lag_seconds(&mut self) -> Result<Measurement> {
        Ok(match replica_status::channels(&mut self.conn, &self.facts).await? {
            None => Err("the user lacks REPLICATION CLIENT, or SLAVE MONITOR in MariaDB"),
            Some(channels) if channels.iter().any(|it| !it.is_running()) => {
                Err("its replication is stopped")
            }
            Some(channels) => {
                channels.iter().map(|it| it.seconds_behind).max().ok_or("it is not a replica")
            }
        })
    }

    async fn n_listed_dump_threads(&mut self) -> Result<u64> {
        if let Some((_, count)) = self.listed.filter(|(at, _)| at.elapsed() < PROCESS_LIST_PERIOD) {
            return Ok(count);
        }

        let sql =
            "SELECT COUNT(*) FROM information_schema.processlist WHERE command LIKE 'Binlog Dump%'";
        let count = self
            .rows_unless_refused(sql)
            .await?
            .first()
            .and_then(|row| row.get_opt::<u64, _>(0)?.ok());
        let count = count.unwrap_or(0);
        self.listed = Some((Instant::now(), count));

        Ok(count)
    }

    async fn n_registered_replicas(&mut self) -> Result<u64> {
        let sql = match self.facts.flavor {
            Flavor::MariaDb => return self.status("Slaves_connected").await,
            Flavor::MySql if self.facts.is_at_least(8, 1) => "SHOW REPLICAS",
            Flavor::MySql => "SHOW SLAVE HOSTS",
        };
        Ok(self.rows_unless_refused(sql).await?.len() as u64)
    }

    /// A global status variable; 0 if the server lacks it.
    async fn status(&mut self, name: &str) -> Result<u64> {
        let found = typed::first::<(String, u64)>(
            &mut self.conn,
            &format!("SHOW GLOBAL STATUS LIKE '{name}'"),
        )
        .await;
        Ok(found.map_err(Error::query("read the server's status"))?.map_or(0, |(_, count)| count))
    }

    /// A user that only copies lacks REPLICATION SLAVE, and a proxy may not know the statement.
    async fn rows_unless_refused(&mut self, sql: &str) -> Result<Vec<Row>> {
        match typed::rows(&mut self.conn, sql).await {
            Err(mysql_async::Error::Server(_)) => Ok(Vec::new()),
            rows => rows.map_err(Error::query("count the binlog dump threads")),
        }
    }
}
