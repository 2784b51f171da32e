//! Scans the source's binlog from the replication position to its end. `SHOW CREATE TABLE` only returns the current
//! definition, so the DDL logged in between is needed to determine the definition at that position.
//!
//! The scan uses a separate binlog connection and caches its results, so the next lookup only reads what was logged
//! since. `dm_replication::engine::LookAhead` decides which statements matter to a table. A scan also finds the
//! rollbacks inside a large transaction that is applied in several slices.

use std::sync::Arc;

use dm_model::{
    BinlogPosition, Location, TableName,
    error::{Report, Retry},
};
use dm_mysql::{facts, schema};
use dm_replication::{
    engine::{Config, Input, LookAhead, RollbackSearch},
    tables::table_list::{FirstEvents, first_position},
};
use dm_schema::history::{LaterStatement, statement_index::StatementIndex};
use tokio::sync::mpsc;
use tracing::info;

use crate::unit::source::{
    NO_BINLOG, Source,
    log::{self, FromSource},
    log_error,
};

/// Capacity of the channel from the binlog reader to the look-ahead scan.
const EVENT_QUEUE: usize = 4;

/// The look-ahead scanner, with the last scanned range as its cache.
#[derive(Debug)]
pub(super) struct LogAhead {
    source: Source,
    config: Arc<Config>,
    known: Option<ScannedRange>,
}

/// The statements found in a range of one server's binlog.
#[derive(Debug)]
struct ScannedRange {
    server_uuid: String,
    from: BinlogPosition,
    until: BinlogPosition,
    statements: StatementIndex,
}

impl LogAhead {
    pub(super) fn new(source: Source, config: Arc<Config>) -> Self {
        Self { source, config, known: None }
    }

    /// The statements from `from` to the end of the binlog. `asked` is the UUID of the server that `from` refers to.
    pub(super) async fn statements(&mut self, from: &Location, asked: &str) -> Result<Vec<LaterStatement>, Report> {
        Ok(self.scan_to_end(from, asked).await?.after(&from.position).to_vec())
    }

    /// Those of the [`statements`](Self::statements) that can matter to `table`.
    pub(super) async fn statements_about(
        &mut self,
        table: &TableName,
        from: &Location,
        asked: &str,
    ) -> Result<Vec<LaterStatement>, Report> {
        Ok(self.scan_to_end(from, asked).await?.about(table, &from.position))
    }

    async fn scan_to_end(&mut self, from: &Location, asked: &str) -> Result<&StatementIndex, Report> {
        let (server_uuid, until) = (asked.to_owned(), self.end(asked).await?);
        // Reuse the cached range if it contains `from`, and scan only what was logged after it.
        let is_start = |known: &ScannedRange| known.server_uuid == server_uuid && known.from <= from.position;
        let known = match self.known.take().filter(|known| is_start(known) && known.until >= from.position) {
            Some(mut known) => {
                if known.until < until {
                    let rest = Location::new(known.until.clone(), None);
                    known.statements.append(self.read(rest, until.clone()).await?);
                    known.until = until;
                }
                known
            }
            None => {
                let mut statements = StatementIndex::default();
                statements.append(self.read(from.clone(), until.clone()).await?);
                ScannedRange { server_uuid, from: from.position.clone(), until, statements }
            }
        };
        Ok(&self.known.insert(known).statements)
    }

    /// The first event for each table after `from`, which shows whether the table existed there: it did not if that
    /// event is its CREATE TABLE. `counted_in` is the UUID of the server that `from` refers to; empty means the current
    /// one.
    pub(super) async fn first_events(&self, from: &Location, counted_in: &str) -> Result<FirstEvents, Report> {
        let server = &self.source.facts.server_uuid;
        let end = self.end(server).await?;
        let Some(position) = first_position(from, counted_in, server, &end) else {
            return Err(log_error::failed("the source is another server than before", String::new(), Retry::Never));
        };
        let mut ahead = LookAhead::for_first_events(Arc::clone(&self.config), position, end);
        if !ahead.is_over() {
            info!(location = %from, "looking in the source's binlog ahead for the tables that it had");
            self.scan(from.clone(), |raw| ahead.read(raw).map(|()| ahead.is_over().then_some(()))).await?;
        }
        Ok(ahead.into_first_events())
    }

    /// Finds the rollbacks inside the transaction that begins at `start`.
    pub(super) async fn rollbacks(&self, start: BinlogPosition, server_uuid: String) -> Result<Input, Report> {
        let mut search = RollbackSearch::new(Arc::clone(&self.config));
        // Called only to verify that the source is still the same server.
        self.end(&server_uuid).await?;
        let found = self.scan(Location::new(start.clone(), None), |raw| search.read(raw)).await?;
        Ok(Input::Rollbacks { start, server_uuid, found })
    }

    /// The end position of the binlog. Fails if the source is no longer the server `expected_uuid`.
    async fn end(&self, expected_uuid: &str) -> Result<BinlogPosition, Report> {
        let asked = async {
            let mut conn = self.source.check_connection().await?;
            let facts = facts(&mut conn).await?;
            let status = schema::binlog_status(&mut conn, &facts).await?;
            let _ = conn.disconnect().await;
            Ok((facts.server_uuid, status))
        };
        let (server_uuid, status) = asked.await.map_err(|error: dm_mysql::Error| Report::of(&error, error.retry()))?;
        if server_uuid != expected_uuid {
            return Err(log_error::failed("the source is another server than before", String::new(), Retry::Backoff));
        }
        let end = status.ok_or_else(|| Report::new(NO_BINLOG, Retry::Never, "the source has no binlog position"))?;
        Ok(end.position)
    }

    async fn read(&self, from: Location, until: BinlogPosition) -> Result<Vec<LaterStatement>, Report> {
        let mut ahead = LookAhead::new(Arc::clone(&self.config), from.position.clone(), until);
        if ahead.is_over() {
            return Ok(Vec::new());
        }
        info!(location = %from, "looking for schema changes in the source's binlog ahead");
        self.scan(from, |raw| ahead.read(raw).map(|()| ahead.is_over().then_some(()))).await?;
        Ok(ahead.into_found())
    }

    /// Gives events to `read` until it has a result.
    async fn scan<T>(
        &self,
        from: Location,
        mut read: impl FnMut(&[u8]) -> Result<Option<T>, dm_binlog::Error>,
    ) -> Result<T, Report> {
        let (events_tx, mut events) = mpsc::channel(EVENT_QUEUE);
        let collecting = async move {
            loop {
                match events.recv().await {
                    Some(FromSource::Started { .. }) => {}
                    Some(FromSource::Events(arrived, _room)) => {
                        for raw in arrived {
                            if let Some(found) = read(&raw).map_err(|error| Report::of(&error, Retry::Never))? {
                                return Ok(found);
                            }
                        }
                    }
                    Some(FromSource::Ended(report)) => return Err(report),
                    None => {
                        return Err(log_error::failed(
                            "the source ended its binlog stream",
                            String::new(),
                            Retry::Backoff,
                        ));
                    }
                }
            }
        };
        // The reader exits when the receiver is dropped.
        let (found, ()) = tokio::join!(collecting, log::read(self.source.look_ahead_from(from), events_tx));
        found
    }
}
