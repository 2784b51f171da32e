//! Scans the source's binlog from the replication position to its end. `SHOW CREATE TABLE` only
//! returns the current definition, so the DDL logged in between is needed to determine the
//! definition at that position.
//!
//! The scan uses a separate binlog connection and caches its results, so the next lookup only reads
//! what was logged since. `dm_replication::engine::LookAhead` decides which statements matter to a
//! table. A scan also finds the rollbacks inside a large transaction that is applied in several
//! slices.
//!
//! After a failover, the position may be in the binlog of a former server. The scan then reads what
//! the relay log has of such servers first, and continues by GTID on the current one.

use std::sync::Arc;

use dm_feed::{NO_BINLOG, Source, log, log::FromSource, log_error};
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

/// Capacity of the channel from the binlog reader to the look-ahead scan.
const EVENT_QUEUE: usize = 4;

/// The look-ahead scanner, with the last scanned range as its cache.
#[derive(Debug)]
pub(super) struct LogAhead {
    source: Source,
    config: Arc<Config>,
    known: Option<ScannedRange>,
    former: Option<FormerRange>,
}

/// The statements that the relay log has of servers from before a failover.
#[derive(Debug)]
struct FormerRange {
    server_uuid: String,
    from: BinlogPosition,
    statements: Vec<LaterStatement>,
    /// How many of them are in the binlog of `server_uuid`.
    n_own: usize,
    /// Where the current server's binlog takes over.
    rest: Location,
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
        Self { source, config, known: None, former: None }
    }

    /// The statements from `from` to the end of the binlog. `asked` is the UUID of the server that
    /// `from` refers to.
    pub(super) async fn statements(
        &mut self,
        from: &Location,
        asked: &str,
    ) -> Result<Vec<LaterStatement>, Report> {
        self.select(None, from, asked).await
    }

    /// At least those of the [`statements`](Self::statements) that can matter to `table`.
    pub(super) async fn statements_about(
        &mut self,
        table: &TableName,
        from: &Location,
        asked: &str,
    ) -> Result<Vec<LaterStatement>, Report> {
        self.select(Some(table), from, asked).await
    }

    /// The statements of former servers, if `from` belongs to one, and then those of the current
    /// server. With a `table`, statements that cannot matter to it may be left out.
    async fn select(
        &mut self,
        table: Option<&TableName>,
        from: &Location,
        asked: &str,
    ) -> Result<Vec<LaterStatement>, Report> {
        let (current, until) = self.end().await?;
        let is_cached = |range: &FormerRange| {
            range.server_uuid == asked && asked != current && from.position.has_reached(&range.from)
        };
        if !self.former.as_ref().is_some_and(is_cached) {
            self.former = Box::pin(self.read_former(from, asked, &current)).await?;
        }

        let (mut later, rest) = match &self.former {
            Some(FormerRange { statements, n_own, rest, .. }) => {
                let n_passed =
                    statements[..*n_own].partition_point(|it| from.position.has_reached(&it.end));
                (statements[n_passed..].to_vec(), rest.clone())
            }
            None if asked == current => (Vec::new(), from.clone()),
            None => return Err(other_server(Retry::Backoff)),
        };
        let index = self.scan_to_end(&rest, current, until).await?;

        // A former server's statements may have renamed the table.
        match table {
            Some(table) if later.is_empty() => later = index.about(table, &rest.position),
            Some(_) | None => later.extend_from_slice(index.after(&rest.position)),
        }

        Ok(later)
    }

    /// Scans the relay log through all former servers after `from`. `None` if it has nothing of
    /// them.
    async fn read_former(
        &self,
        from: &Location,
        asked: &str,
        current: &str,
    ) -> Result<Option<FormerRange>, Report> {
        let mut ahead = LookAhead::new(
            Arc::clone(&self.config),
            from.position.clone(),
            BinlogPosition::default(),
        );
        let mut rest = from.clone();
        let mut n_own = None;
        while let Some((server, next)) = self.scan_former(&rest, current, &mut ahead).await? {
            n_own.get_or_insert(if server == asked { ahead.n_found() } else { 0 });
            ahead.change_server();
            rest = next;
        }

        let server_uuid = asked.to_owned();
        let from = from.position.clone();

        Ok(n_own.map(|n_own| FormerRange {
            server_uuid,
            from,
            statements: ahead.into_found(),
            n_own,
            rest,
        }))
    }

    /// Scans what the relay log has of one former server after `from`. Returns that server, and
    /// where to continue.
    async fn scan_former(
        &self,
        from: &Location,
        current: &str,
        ahead: &mut LookAhead,
    ) -> Result<Option<(String, Location)>, Report> {
        let request = self.source.look_ahead_from(from.clone());
        let (Some(gtids), Some(relay)) = (request.gtids(), &request.relay) else { return Ok(None) };

        // If the relay log fails, the current server must have the transactions.
        let Ok(Some(mut reader)) = relay.open_former(current, gtids).await else { return Ok(None) };

        while let Some(raw) = reader.next(Retry::Never).await? {
            ahead.read(&raw).map_err(|error| Report::of(&error, Retry::Never))?;
        }

        Ok(Some((
            reader.server().to_owned(),
            Location::new(BinlogPosition::default(), reader.into_gtids()),
        )))
    }

    async fn scan_to_end(
        &mut self,
        from: &Location,
        server_uuid: String,
        until: BinlogPosition,
    ) -> Result<&StatementIndex, Report> {
        // Reuse the cached range if it contains `from`, and scan only what was logged after it.
        let starts_before = |known: &ScannedRange| {
            known.server_uuid == server_uuid && from.position.has_reached(&known.from)
        };

        let ends_in_range =
            |end: &BinlogPosition| end.has_reached(&from.position) && until.has_reached(end);
        let (start, rest, mut statements) =
            match self.known.take().filter(|it| starts_before(it) && ends_in_range(&it.until)) {
                Some(known) => (known.from, Location::new(known.until, None), known.statements),
                None => (from.position.clone(), from.clone(), StatementIndex::default()),
            };
        let found = self.read(&server_uuid, rest, until.clone()).await?;

        // Statements from files with several base names cannot be searched for a later position.
        let is_reusable = found.iter().all(|it| it.end.try_cmp(&until).is_some());
        statements.append(found);
        // An empty UUID matches no server, so the next call scans again.
        let server_uuid = if is_reusable { server_uuid } else { String::new() };
        let known = ScannedRange { server_uuid, from: start, until, statements };

        Ok(&self.known.insert(known).statements)
    }

    /// The first event for each table after `from`, which shows whether the table existed there: it
    /// did not if that event is its CREATE TABLE. `counted_in` is the UUID of the server that
    /// `from` refers to; empty means the current one.
    pub(super) async fn first_events(
        &self,
        from: &Location,
        counted_in: &str,
    ) -> Result<FirstEvents, Report> {
        let (server, end) = self.end().await?;
        if server != self.source.facts.server_uuid {
            return Err(other_server(Retry::Backoff));
        }

        let position = first_position(from, counted_in, &server, &end)
            .ok_or_else(|| other_server(Retry::Never))?;
        let mut ahead = LookAhead::for_first_events(Arc::clone(&self.config), position, end);
        let mut from = from.clone();
        while let Some((_, rest)) = self.scan_former(&from, &server, &mut ahead).await? {
            ahead.change_server();
            from = rest;
        }

        if !ahead.is_over() {
            info!(
                location = %from,
                "looking in the source's binlog ahead for the tables that it had"
            );
            self.scan(&server, from, |raw| ahead.read(raw).map(|()| ahead.is_over().then_some(())))
                .await?;
        }

        Ok(ahead.into_first_events())
    }

    /// Finds the rollbacks inside the transaction that begins at `start`.
    pub(super) async fn rollbacks(
        &self,
        start: BinlogPosition,
        server_uuid: String,
    ) -> Result<Input, Report> {
        let mut search = RollbackSearch::new(Arc::clone(&self.config));
        let found = self
            .scan(&server_uuid, Location::new(start.clone(), None), |raw| search.read(raw))
            .await?;
        Ok(Input::Rollbacks { start, server_uuid, found })
    }

    /// The UUID of the current server, and the end of its binlog.
    async fn end(&self) -> Result<(String, BinlogPosition), Report> {
        let asked = async {
            let mut conn = self.source.check_connection().await?;
            let facts = facts(&mut conn).await?;
            let status = schema::binlog_status(&mut conn, &facts).await?;
            let _ = conn.disconnect().await;
            Ok((facts.server_uuid, status))
        };

        let (server_uuid, status) =
            asked.await.map_err(|error: dm_mysql::Error| Report::of(&error, error.retry()))?;
        let end = status.ok_or_else(|| {
            Report::new(NO_BINLOG, Retry::Never, "the source has no binlog position")
        })?;

        Ok((server_uuid, end.position))
    }

    async fn read(
        &self,
        server: &str,
        from: Location,
        until: BinlogPosition,
    ) -> Result<Vec<LaterStatement>, Report> {
        let mut ahead = LookAhead::new(Arc::clone(&self.config), from.position.clone(), until);
        if ahead.is_over() {
            return Ok(Vec::new());
        }

        info!(location = %from, "looking for schema changes in the source's binlog ahead");
        self.scan(server, from, |raw| ahead.read(raw).map(|()| ahead.is_over().then_some(())))
            .await?;

        Ok(ahead.into_found())
    }

    /// Gives events to `read` until it has a result.
    async fn scan<T>(
        &self,
        server: &str,
        from: Location,
        mut read: impl FnMut(&[u8]) -> Result<Option<T>, dm_binlog::Error>,
    ) -> Result<T, Report> {
        let (events_tx, mut events) = mpsc::channel(EVENT_QUEUE);
        let collecting = async move {
            loop {
                match events.recv().await {
                    Some(FromSource::Started { server_uuid, .. }) if server_uuid == server => {}
                    Some(FromSource::Started { .. }) => return Err(other_server(Retry::Backoff)),
                    Some(FromSource::Events(arrived, _permit)) => {
                        for raw in arrived {
                            if let Some(found) =
                                read(&raw).map_err(|error| Report::of(&error, Retry::Never))?
                            {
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
        let (found, ()) = tokio::join!(
            collecting,
            log::read(self.source.on_server(server).look_ahead_from(from), events_tx)
        );

        found
    }
}

fn other_server(retry: Retry) -> Report {
    log_error::failed("the source is another server than before", String::new(), retry)
}
