//! Reads a server's position (the end of its binlog, its replica lag, TiDB's timestamp), and takes
//! user-level locks.

use std::time::Duration;

use dm_model::{Location, quoting::literal, server::BinlogFilter};

use super::{Inspector, limited};
use crate::{
    Result,
    catalog::{inquiry, schema},
    replica_status::{self, ReplicaLag},
    tidb_servers::{self, TidbServer},
};

impl Inspector {
    /// See [`tidb_servers::list`].
    ///
    /// # Errors
    /// The server does not answer.
    pub async fn tidb_servers(&mut self) -> Result<Vec<TidbServer>> {
        limited(tidb_servers::list(&mut self.conn)).await
    }

    /// See [`tidb_servers::own_id`].
    ///
    /// # Errors
    /// The server does not answer.
    pub async fn tidb_server_id(&mut self) -> Result<Option<String>> {
        limited(tidb_servers::own_id(&mut self.conn)).await
    }

    /// `None`: the server writes no binlog.
    pub async fn binlog_end(&mut self) -> Result<Option<Location>> {
        limited(schema::binlog_status(&mut self.conn, &self.facts)).await
    }

    /// The binlog files, oldest first.
    ///
    /// # Errors
    /// The server writes no binlog, or does not answer.
    pub async fn binary_logs(&mut self) -> Result<Vec<schema::BinlogFile>> {
        limited(schema::binary_logs(&mut self.conn)).await
    }

    /// Which databases the server logs.
    ///
    /// # Errors
    /// The server does not answer, or the user lacks REPLICATION CLIENT.
    pub async fn binlog_filter(&mut self) -> Result<BinlogFilter> {
        limited(inquiry::binlog_filter(&mut self.conn, &self.facts)).await
    }

    /// `None`: the server is no replica, or has applied everything that it has received. Waits
    /// briefly for that.
    ///
    /// # Errors
    /// The server does not answer.
    pub async fn replica_lag(&mut self) -> Result<Option<ReplicaLag>> {
        limited(replica_status::lag(&mut self.conn, &self.facts)).await
    }

    /// Whether a replication channel is configured. If the user may not list the channels, only
    /// running ones count.
    ///
    /// # Errors
    /// The server does not answer.
    pub async fn is_replica(&mut self) -> Result<bool> {
        limited(replica_status::is_replica(&mut self.conn, &self.facts)).await
    }

    /// Takes a user-level lock until the connection ends. `false`: another session still holds it
    /// after `wait`.
    ///
    /// # Errors
    /// The server refuses `GET_LOCK`, or does not answer.
    pub async fn user_lock(&mut self, name: &str, wait: Duration) -> Result<bool> {
        let sql = format!("SELECT GET_LOCK({}, {})", literal(name), wait.as_secs());
        Ok(self.query::<Option<bool>>(&sql).await? == [Some(true)])
    }

    /// TiDB's present timestamp, and for how long it keeps old versions of rows.
    pub async fn tidb_timestamp(&mut self) -> Result<Option<(u64, String)>> {
        self.execute(crate::BEGIN).await?;
        let found = self.query("SELECT @@tidb_current_ts, @@GLOBAL.tidb_gc_life_time").await?.pop();
        self.execute("ROLLBACK").await?;
        Ok(found)
    }
}
