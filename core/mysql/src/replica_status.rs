//! Whether a source is itself a replica, and whether it has applied the changes of its primary.
//! Only reads.

use std::time::Duration;

use dm_model::{BinlogPosition, Flavor};
use mysql_async::{Conn, Row, prelude::Queryable};

use crate::{Error, Result, ServerFacts, error_number, query::typed};

const DOING: &str = "read the replica status";
/// A replica gets two seconds to apply what it has received. MySQL's parallel applier reports only
/// every 300 ms.
const CATCH_UP_POLLS: u32 = 10;
const POLL: Duration = Duration::from_millis(200);

/// Why a replica may lack changes of its primary. `primary` is a host and port.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReplicaLag {
    #[error("its replication from {primary} is stopped or not connected")]
    Stopped { primary: String },
    #[error("it is behind its primary {primary} (by {seconds} s)")]
    Behind { primary: String, seconds: u64 },
    #[error("its user may not read the replica status")]
    Hidden,
}

/// A row of SHOW REPLICA STATUS. The positions are those of the primary's binlog.
#[derive(Debug, Clone)]
pub struct Channel {
    /// A host and port.
    pub primary: String,
    /// Empty in MariaDB.
    pub primary_uuid: String,
    pub is_running: bool,
    pub seconds_behind: u64,
    /// `SOURCE_DELAY`.
    pub delay_seconds: u64,
    /// The name and value of each `Replicate_…` column that is not empty.
    pub filters: Vec<(String, String)>,
    /// Neither of its threads runs or tries to connect.
    is_stopped: bool,
    received: BinlogPosition,
    applied: BinlogPosition,
}

/// The state of a server's replication channels.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Replication {
    None,
    Stopped,
    /// A thread runs, or tries to connect.
    Running,
}

/// Whether the server accepts the writes of ordinary users. A TiDB only has to answer.
pub async fn is_writable(conn: &mut Conn, facts: &ServerFacts) -> Result<bool> {
    // The readers of Aurora have only the second variable on.
    let sql = "SELECT CONCAT(@@GLOBAL.read_only) IN ('0', 'OFF') \
               AND CONCAT(@@GLOBAL.innodb_read_only) IN ('0', 'OFF')";
    let answer = typed::first(conn, if facts.is_tidb { "SELECT 1" } else { sql }).await;

    Ok(answer.map_err(Error::query("read whether the server is writable"))? == Some(1_u8))
}

/// Whether a replication channel is configured. If the user may not list the channels, only running
/// ones count.
pub(crate) async fn is_replica(conn: &mut Conn, facts: &ServerFacts) -> Result<bool> {
    Ok(replication(conn, facts).await? != Replication::None)
}

/// If the user may not list the channels, only running ones are seen, and only in MariaDB.
pub async fn replication(conn: &mut Conn, facts: &ServerFacts) -> Result<Replication> {
    Ok(match channels(conn, facts).await? {
        Some(channels) if channels.is_empty() => Replication::None,
        Some(channels) if channels.iter().all(|it| it.is_stopped) => Replication::Stopped,
        None if !has_running_applier(conn).await? => Replication::None,
        Some(_) | None => Replication::Running,
    })
}

/// `None`: the server is no replica, or has applied everything that it had received when this was
/// called.
pub(crate) async fn lag(conn: &mut Conn, facts: &ServerFacts) -> Result<Option<ReplicaLag>> {
    let Some(first) = channels(conn, facts).await? else {
        // MariaDB maintains `gtid_slave_pos` even if it replicates by position.
        let applied: Option<(String, String)> = conn
            .query_first("SHOW GLOBAL VARIABLES LIKE 'gtid_slave_pos'")
            .await
            .map_err(Error::query(DOING))?;
        let may_be_replica = applied.is_some_and(|(_, gtids)| !gtids.is_empty())
            || has_running_applier(conn).await?;
        return Ok(may_be_replica.then_some(ReplicaLag::Hidden));
    };

    let evaluate = |now: &[Channel]| {
        now.iter().zip(&first).find_map(|(now, first)| now.lag_behind(&first.received))
    };
    let mut lag = evaluate(&first);
    for _ in 0..CATCH_UP_POLLS {
        if !matches!(lag, Some(ReplicaLag::Behind { .. })) {
            break;
        }
        tokio::time::sleep(POLL).await;
        lag = channels(conn, facts).await?.map_or(Some(ReplicaLag::Hidden), |now| evaluate(&now));
    }

    Ok(lag)
}

/// `None`: the user lacks the privilege, which is SLAVE MONITOR since MariaDB 10.5.9.
pub(crate) async fn channels(conn: &mut Conn, facts: &ServerFacts) -> Result<Option<Vec<Channel>>> {
    if facts.is_tidb {
        return Ok(Some(Vec::new()));
    }

    match conn.query::<Row, _>(statement(facts)).await {
        Ok(rows) => Ok(Some(rows.iter().filter_map(Channel::parse).collect())),
        Err(error)
            if error_number::number(&error) == Some(error_number::SPECIFIC_ACCESS_DENIED) =>
        {
            Ok(None)
        }
        Err(source) => Err(Error::Query { doing: DOING, source }),
    }
}

/// The statement that lists all replication channels of a MySQL or MariaDB server.
pub fn statement(facts: &ServerFacts) -> &'static str {
    match facts.flavor {
        Flavor::MariaDb => "SHOW ALL SLAVES STATUS",
        Flavor::MySql if facts.version_number >= (8, 0, 22) => "SHOW REPLICA STATUS",
        Flavor::MySql => "SHOW SLAVE STATUS",
    }
}

/// Needs no privilege. Only MariaDB has the counter.
async fn has_running_applier(conn: &mut Conn) -> Result<bool> {
    let found: Option<(String, String)> = conn
        .query_first("SHOW GLOBAL STATUS LIKE 'Slaves_running'")
        .await
        .map_err(Error::query(DOING))?;
    Ok(found.is_some_and(|(_, n_running)| n_running != "0"))
}

impl Channel {
    /// `None` for the internal channels of Group Replication, which have no primary.
    fn parse(row: &Row) -> Option<Self> {
        let text = |name: &str| -> String {
            let renamed = name.replace("Master", "Source").replace("Slave", "Replica");
            [name, renamed.as_str()]
                .into_iter()
                .find_map(|name| row.get_opt(name)?.ok())
                .unwrap_or_default()
        };

        let number = |name| text(name).parse::<u64>().unwrap_or(0);
        let filters = row
            .columns_ref()
            .iter()
            .map(|it| it.name_str())
            .filter(|name| name.starts_with("Replicate_"));

        (!text("Channel_Name").starts_with("group_replication_")).then(|| Self {
            primary: format!("{}:{}", text("Master_Host"), text("Master_Port")),
            primary_uuid: text("Master_UUID"),
            is_running: text("Slave_IO_Running") == "Yes" && text("Slave_SQL_Running") == "Yes",
            is_stopped: text("Slave_IO_Running") == "No" && text("Slave_SQL_Running") == "No",
            seconds_behind: number("Seconds_Behind_Master"),
            delay_seconds: number("SQL_Delay"),
            filters: filters
                .map(|name| (name.to_string(), text(&name)))
                .filter(|it| !it.1.is_empty())
                .collect(),
            received: BinlogPosition::new(text("Master_Log_File"), number("Read_Master_Log_Pos")),
            applied: BinlogPosition::new(
                text("Relay_Master_Log_File"),
                number("Exec_Master_Log_Pos"),
            ),
        })
    }

    fn lag_behind(&self, received: &BinlogPosition) -> Option<ReplicaLag> {
        let primary = self.primary.clone();
        let seconds = self.seconds_behind;
        if !self.is_running {
            return Some(ReplicaLag::Stopped { primary });
        }
        (seconds > 0 || self.applied < *received).then_some(ReplicaLag::Behind { primary, seconds })
    }
}
