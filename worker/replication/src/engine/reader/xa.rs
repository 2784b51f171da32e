//! XA transactions: PREPARE keeps what is read, the decision reads it again or drops it.
//!
//! PREPARE and the decision take one number each, however many rows there are: a run that begins between them counts as this one did.

use std::sync::Arc;

use dm_binlog::{EventType, Header, Rows, TableMap};
use dm_fence::{SequenceNumber, StreamId};
use dm_model::{TableName, UnixMillis};

use super::{Blocked, Command, Error, Reader, RunError, backlog::Raw, events::Flow};
use crate::{
    source::xa::{self, ArchivedEvents, PreparedTransactions, StoredEvents, UnknownCommit, Xid},
    stream::source_time,
    tables::catalog::Route,
};

/// The state of the search for a PREPARE.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Lookup {
    None,
    Asked(UnknownCommit),
    Answered(UnknownCommit),
}

impl Reader {
    /// True when the rows that come now take effect with a decision that is still to come.
    pub(super) fn is_xa(&self) -> bool {
        self.stream.transaction().is_some_and(|transaction| transaction.xa)
    }

    pub(super) fn keep_table_map(&mut self, map: &TableMap<'_>, raw: &Raw) -> Result<(), RunError> {
        let table = TableName::new(map.schema, map.table);
        if self.is_replicated(&table)? { self.keep(raw) } else { Ok(()) }
    }

    /// Which rows of these tables are replicated is decided when they take effect.
    pub(super) fn keep_rows(&mut self, rows: &Rows<'_>, raw: &Raw) -> Result<(), RunError> {
        let table =
            self.tables.get(rows.table_id).map(|table| TableName::new(table.schema.as_str(), table.name.as_str()));
        let is_kept = match table {
            Ok(table) if self.is_replicated(&table)? => true,
            Ok(table) => {
                self.left_out.insert(table);
                false
            }
            Err(_) => rows.is_dummy(),
        };
        if is_kept {
            self.keep(raw)?;
        }
        if rows.is_statement_end() {
            self.tables.statement_end();
        }
        Ok(())
    }

    fn is_replicated(&mut self, table: &TableName) -> Result<bool, RunError> {
        let route = self.catalog.route(&self.config, table).map_err(|error| self.error(&error))?;
        Ok(matches!(route, Route::To(_)))
    }

    fn keep(&mut self, raw: &Raw) -> Result<(), RunError> {
        let kept = self.backlog.keep(raw, self.intake.kept());
        kept.map_err(|cause| self.error(&Error::Decode(cause)))?;
        let n_bytes = self.prepared.n_bytes() + self.intake.n_bytes();
        if n_bytes > PreparedTransactions::MAX_BYTES {
            return Err(self.error(&Error::XaTooLarge { n_bytes, max_bytes: PreparedTransactions::MAX_BYTES }));
        }
        Ok(())
    }

    /// The rows before take effect when `xid` is committed.
    pub(super) fn prepare(&mut self, xid: Xid, src_ts: Option<UnixMillis>) -> Result<(), RunError> {
        let mut events = std::mem::take(self.intake.kept());
        for table in std::mem::take(&mut self.left_out) {
            xa::note_left_out(&mut events, &table);
        }
        self.found.remove(&xid);
        if self.away.stream() == StreamId::MAIN && !self.numbering.is_known(self.intake.current()) {
            self.xa = Some(StoredEvents::Store { xid, events: events.into() });
        }
        self.end_transaction(src_ts)
    }

    /// `XA COMMIT … ONE PHASE`: the rows before take effect here.
    pub(super) fn commit_in_one_phase(&mut self, header: &Header) -> Result<Flow, RunError> {
        let events = std::mem::take(self.intake.kept());
        if events.is_empty() || self.numbering.is_known(self.intake.current()) {
            return self.end_transaction(source_time(header)).map(|()| Flow::Done);
        }
        Ok(self.replay(events, header))
    }

    /// `XA COMMIT`: what was prepared takes effect here.
    pub(super) fn commit_prepared(&mut self, sql: &str, header: &Header) -> Result<Flow, RunError> {
        let xid = self.xid(sql)?;
        let flow = if self.numbering.is_known(self.intake.current()) {
            self.skipped_statement(header)
        } else if self.away.stream() != StreamId::MAIN {
            self.commit_archived(xid.clone(), sql, header)
        } else if let Some(events) = self.stored_events(&xid)? {
            Ok(self.commit_events(xid.clone(), &events, header))
        } else {
            self.commit_unknown(xid.clone(), sql, header)
        }?;
        if !matches!(flow, Flow::Wait(_)) {
            self.found.remove(&xid);
        }
        Ok(flow)
    }

    /// What PREPARE has stored, unless it lacks a table that was added to the task since.
    fn stored_events(&mut self, xid: &Xid) -> Result<Option<Arc<[u8]>>, RunError> {
        let Some(events) = self.prepared.get(xid).map(Arc::clone) else { return Ok(None) };
        for table in xa::left_out(&events) {
            if self.is_replicated(&table)? {
                return Ok(None);
            }
        }
        Ok(Some(events))
    }

    fn commit_events(&mut self, xid: Xid, events: &Arc<[u8]>, header: &Header) -> Flow {
        if self.away.stream() == StreamId::MAIN {
            if self.away.is_in_use() {
                let archived =
                    ArchivedEvents { number: self.intake.current(), xid: xid.clone(), events: Arc::clone(events) };
                self.to_archive = Some(Box::new(archived));
            }
            self.xa = Some(StoredEvents::Delete { xid });
        }
        self.replay(events.to_vec(), header)
    }

    /// A catch-up stream takes the events from the main stream.
    fn commit_archived(&mut self, xid: Xid, sql: &str, header: &Header) -> Result<Flow, RunError> {
        let number = self.intake.current();
        if !self.away.tables().any(|table| self.away.applies(table, number)) {
            self.away.pass_all();
            return self.skipped_statement(header);
        }
        match self.from_archive.take().filter(|(answered, _)| *answered == number) {
            Some((_, Some(events))) => Ok(self.replay(events, header)),
            Some((_, None)) => {
                // The event is read again if it has to wait for a search.
                let flow = self.commit_unknown(xid, sql, header)?;
                self.from_archive = matches!(flow, Flow::Wait(_)).then_some((number, None));
                Ok(flow)
            }
            None => {
                self.ask(Command::ReadArchived { number, xid });
                Ok(Flow::Wait(Blocked::Archived))
            }
        }
    }

    pub(in crate::engine) fn archived(&mut self, number: SequenceNumber, events: Option<Vec<u8>>) {
        self.from_archive = Some((number, events));
    }

    /// The stream does not have its rows, so they are looked up in the binlog.
    fn commit_unknown(&mut self, xid: Xid, sql: &str, header: &Header) -> Result<Flow, RunError> {
        let place = self.overlap.enter(&self.stream.place());
        if self.prepared.get(&xid).is_none() && place.is_ok_and(|place| self.overlap.holds_everything(place)) {
            return self.skipped_statement(header);
        }
        if let Some(events) = self.found.get(&xid).map(Arc::clone) {
            self.lookup = Lookup::None;
            return Ok(self.commit_events(xid, &events, header));
        }
        let (end, server_uuid) = (self.stream.event_end().clone(), self.stream.server_uuid().to_owned());
        let commit = UnknownCommit { xid, end, server_uuid };
        match &self.lookup {
            Lookup::Answered(answered) if *answered == commit => {
                return Err(self.ddl_error(&Error::XaUnknown { xid: commit.xid }, sql));
            }
            // The stream was opened again meanwhile.
            Lookup::Asked(asked) if *asked == commit => {}
            Lookup::None | Lookup::Asked(_) | Lookup::Answered(_) => {
                self.lookup = Lookup::Asked(commit.clone());
                self.ask(Command::FindPrepare(commit));
            }
        }
        Ok(Flow::Wait(Blocked::Prepare))
    }

    /// An answer counts only while the reader waits at that COMMIT: elsewhere other transactions are undecided.
    pub(in crate::engine) fn prepare_found(&mut self, commit: &UnknownCommit, found: PreparedTransactions) {
        if self.blocked_on == Some(Blocked::Prepare) && self.lookup == Lookup::Asked(commit.clone()) {
            (self.lookup, self.found) = (Lookup::Answered(commit.clone()), found);
        } else if self.lookup == Lookup::Asked(commit.clone()) {
            self.lookup = Lookup::None;
        }
    }

    /// `XA ROLLBACK`: what was prepared never takes effect.
    pub(super) fn roll_back_prepared(&mut self, sql: &str, header: &Header) -> Result<Flow, RunError> {
        let xid = self.xid(sql)?;
        self.found.remove(&xid);
        if self.prepared.get(&xid).is_some() && !self.numbering.is_known(self.intake.current()) {
            self.xa = Some(StoredEvents::Delete { xid });
        }
        self.skipped_statement(header)
    }

    pub(super) fn xid(&self, sql: &str) -> Result<Xid, RunError> {
        Xid::of_statement(sql).ok_or_else(|| self.ddl_error(&Error::XidUnreadable, sql))
    }

    /// Reads events that were kept, and an end of the transaction behind them.
    fn replay(&mut self, mut events: Vec<u8>, header: &Header) -> Flow {
        const TRANSACTION_NUMBER: [u8; 8] = [0; 8];
        let event_size = (Header::BYTES + TRANSACTION_NUMBER.len()) as u32;
        let end = Header { event_type: EventType::XID, event_size, flags: 0, ..*header };
        events.extend(end.to_bytes());
        events.extend(TRANSACTION_NUMBER);
        self.stream.decide_xa();
        Flow::Replay(events, *header)
    }
}
