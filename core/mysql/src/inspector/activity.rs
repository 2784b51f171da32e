//! Reads what is being written in a server: its binlog, replica lag and open transactions. The cutover needs this to
//! verify that writes to a source have stopped.

use std::time::Duration;

use dm_model::{BinlogPosition, Location};
use mysql_async::Value;

use super::{Inspector, limited};
use crate::{
    Result,
    catalog::schema,
    source::replica_status::{self, ReplicaLag},
    text::literal,
};

/// Events in one SHOW BINLOG EVENTS. Some servers let no transaction commit while it runs.
const PAGE_EVENTS: usize = 500;

/// File, offset, type, server id, end and description.
type EventLine = (Value, u64, String, Value, Value, Option<Vec<u8>>);

impl Inspector {
    /// `None`: the server writes no binlog.
    pub async fn binlog_end(&mut self) -> Result<Option<Location>> {
        limited(schema::binlog_status(&mut self.conn, &self.facts)).await
    }

    /// `None`: the server is no replica, or has applied everything that it has received. Waits briefly for that.
    ///
    /// # Errors
    /// The server does not answer.
    pub async fn replica_lag(&mut self) -> Result<Option<ReplicaLag>> {
        limited(replica_status::lag(&mut self.conn, &self.facts)).await
    }

    /// The first result of `evaluate`, which gets the type and the description of each event between two positions. It may
    /// also get some later events. It is an error if the first file was purged.
    pub async fn find_event<T>(
        &mut self,
        from: &BinlogPosition,
        until: &BinlogPosition,
        evaluate: impl Fn(&str, &str) -> Option<T>,
    ) -> Result<Option<T>> {
        let files = limited(schema::binary_logs(&mut self.conn)).await?;
        let starts = files.into_iter().map(|file| BinlogPosition::new(file.name, BinlogPosition::FIRST_OFFSET));
        let starts: Vec<_> =
            std::iter::once(from.clone()).chain(starts.filter(|start| from.is_before(start))).collect();
        for mut at in starts {
            let mut n_events = PAGE_EVENTS;
            while at < *until {
                let sql = format!("SHOW BINLOG EVENTS IN {} FROM {} LIMIT {n_events}", literal(&at.file), at.offset);
                let page: Vec<EventLine> = self.query(&sql).await?;
                for (_, _, event_type, _, _, info) in &page {
                    if let Some(found) =
                        evaluate(event_type, &String::from_utf8_lossy(info.as_deref().unwrap_or_default()))
                    {
                        return Ok(Some(found));
                    }
                }
                if page.len() < n_events {
                    break;
                }
                match next_page(&page).filter(|offset| *offset > at.offset) {
                    Some(offset) => (at.offset, n_events) = (offset, PAGE_EVENTS),
                    None => n_events *= 2,
                }
            }
        }
        Ok(None)
    }

    /// The ids of transactions with uncommitted changes, each with its connection id. `None`: the user lacks PROCESS.
    pub async fn writing_transactions(&mut self) -> Result<Option<Vec<(String, u64)>>> {
        let sql = "SELECT trx_id, trx_mysql_thread_id FROM information_schema.innodb_trx WHERE trx_rows_modified > 0";
        match self.query(sql).await {
            Err(error) if error.number() == Some(crate::error_number::SPECIFIC_ACCESS_DENIED) => Ok(None),
            answer => answer.map(Some),
        }
    }

    /// Takes a user-level lock until the connection ends. `false`: another session still holds it after `wait`.
    ///
    /// # Errors
    /// The server refuses `GET_LOCK`, or does not answer.
    pub async fn user_lock(&mut self, name: &str, wait: Duration) -> Result<bool> {
        let sql = format!("SELECT GET_LOCK({}, {})", literal(name), wait.as_secs());
        Ok(self.query::<Option<bool>>(&sql).await? == [Some(true)])
    }

    /// TiDB's present timestamp, and for how long it keeps old versions of rows.
    pub async fn tidb_timestamp(&mut self) -> Result<Option<(u64, String)>> {
        self.execute("BEGIN").await?;
        let found = self.query("SELECT @@tidb_current_ts, @@GLOBAL.tidb_gc_life_time").await?.pop();
        self.execute("ROLLBACK").await?;
        Ok(found)
    }
}

/// The last event at which reading can begin again. Events inside a compressed transaction have no offsets of their own.
fn next_page(page: &[EventLine]) -> Option<u64> {
    let compressed = page.iter().rfind(|(_, _, event_type, ..)| event_type == "Transaction_payload");
    compressed.or(page.last()).map(|(_, offset, ..)| *offset)
}
