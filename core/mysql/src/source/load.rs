//! Measures how busy a server is, for the back-off of the full copy. Only reads.

use mysql_async::Conn;

use crate::{Connector, Error, Result, ServerFacts, facts, query::typed, replica_status};

/// A connection for repeated measurements. Drop it after an error.
#[derive(Debug)]
pub struct LoadProbe {
    conn: Conn,
    facts: ServerFacts,
}

/// A value, or why a server that answers does not report it.
pub type Measurement = std::result::Result<u64, &'static str>;

impl LoadProbe {
    /// # Errors
    /// The server cannot be reached, or refuses the login.
    pub async fn connect(connector: &Connector) -> Result<Self> {
        let mut conn = connector.connect().await?;
        Ok(Self { facts: facts(&mut conn).await?, conn })
    }

    /// `Threads_running` without this connection; 0 if the server has no such counter. Needs no privilege.
    ///
    /// # Errors
    /// The query fails.
    pub async fn threads_running(&mut self) -> Result<u64> {
        let found = typed::first::<(String, u64)>(&mut self.conn, "SHOW GLOBAL STATUS LIKE 'Threads_running'").await;
        Ok(found.map_err(Error::query("read Threads_running"))?.map_or(0, |(_, count)| count.saturating_sub(1)))
    }

    /// The highest `Seconds_Behind_Source` of all replication channels.
    ///
    /// # Errors
    /// The query fails.
    pub async fn replica_lag_seconds(&mut self) -> Result<Measurement> {
        Ok(match replica_status::channels(&mut self.conn, &self.facts).await? {
            None => Err("the user lacks REPLICATION CLIENT, or SLAVE MONITOR in MariaDB"),
            Some(channels) if channels.iter().any(|it| !it.is_running) => Err("its replication is stopped"),
            Some(channels) => channels.iter().map(|it| it.seconds_behind).max().ok_or("it is not a replica"),
        })
    }
}
