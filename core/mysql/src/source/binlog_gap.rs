//! Settings with which a source applies changes without writing them to its binlog. Only reads.
//!
//! The binlog shows no trace of such changes, so both the precheck and running subtasks ask the
//! server.

use std::collections::BTreeMap;

use dm_model::{
    error::{Class, Code, Coded, Level, Scope},
    server::{BinlogFilter, Logging},
};
use mysql_async::{Conn, prelude::Queryable};

use crate::{Error, Result, ServerFacts, catalog::inquiry, replica_status};

/// Changes that the binlog lacks, with the setting that causes it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BinlogGap {
    #[error(
        "the source is a {role} with {setting}=OFF, so changes from other servers are not in its \
         binlog: restart it with {setting}=ON"
    )]
    ReplicaUpdates { role: &'static str, setting: &'static str },
    #[error("changes of `{database}` are not in the binlog because of the source's {setting}")]
    Database { database: String, setting: &'static str },
}

impl Coded for BinlogGap {
    fn code(&self) -> Code {
        let workaround = "Correct the setting in the source, then `resume-task`. Tables that have \
                          changed without being logged must be copied again with `table copy`.";
        Code::new(60821, Class::SyncUnit, Scope::Upstream, Level::High, workaround)
    }
}

/// What a server logs. These settings change only with a restart.
#[derive(Debug)]
pub struct BinlogSettings {
    /// The server's name for `log_replica_updates`, if it is off.
    disabled_replica_updates: Option<&'static str>,
    is_galera: bool,
    pub filter: BinlogFilter,
}

impl BinlogSettings {
    /// Asks the server.
    ///
    /// # Errors
    /// It does not answer, or the user lacks REPLICATION CLIENT.
    pub async fn read(conn: &mut Conn, facts: &ServerFacts) -> Result<Self> {
        let sql = "SHOW GLOBAL VARIABLES WHERE Variable_name IN ('log_replica_updates', \
                   'log_slave_updates', 'wsrep_on')";
        let rows: Vec<(String, String)> =
            conn.query(sql).await.map_err(Error::query("read the binlog settings"))?;
        let variables: BTreeMap<_, _> = rows.into_iter().collect();
        let is = |name: &str, value: &str| variables.get(name).is_some_and(|found| found == value);

        Ok(Self {
            disabled_replica_updates: ["log_replica_updates", "log_slave_updates"]
                .into_iter()
                .find(|name| is(name, "OFF")),
            is_galera: is("wsrep_on", "ON"),
            filter: inquiry::binlog_filter(conn, facts).await?,
        })
    }

    /// Which DDL the filter drops: it goes by the session's default database (MySQL manual,
    /// "Evaluation of Database-Level Replication and Binary Logging Options").
    pub fn ddl_warning(&self) -> Option<String> {
        let (setting, _) = self.filter.in_effect()?;
        let without_use = if self.filter.do_db.is_empty() { "" } else { "without USE, or " };
        Some(format!(
            "the source has {setting}: DDL from a session {without_use}whose default \
             database is filtered out is not logged, and never reaches the target. \
             Run USE with the table's database before each DDL"
        ))
    }

    /// The gap if the filter excludes this database, or is meant to. Whether a list with a comma
    /// includes it, only [`unlogged`](super::unlogged) can determine.
    pub fn database_gap(&self, database: &str) -> Option<BinlogGap> {
        let (setting, _) = self.filter.in_effect()?;
        match self.filter.logging(database) {
            Logging::Logged | Logging::ProbablyLogged => None,
            Logging::ProbablyFiltered | Logging::Filtered => {
                Some(BinlogGap::Database { database: database.to_owned(), setting })
            }
        }
    }

    /// The gap if the server currently receives changes from others and does not log them.
    ///
    /// # Errors
    /// It does not answer.
    pub async fn replica_gap(
        &self,
        conn: &mut Conn,
        facts: &ServerFacts,
    ) -> Result<Option<BinlogGap>> {
        let Some(setting) = self.disabled_replica_updates else { return Ok(None) };
        let role = if self.is_galera { "Galera node" } else { "replica" };
        let receives = self.is_galera || replica_status::is_replica(conn, facts).await?;
        Ok(receives.then_some(BinlogGap::ReplicaUpdates { role, setting }))
    }
}
