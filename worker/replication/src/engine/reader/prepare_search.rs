//! Searches older binlog for the rows of an XA transaction whose `XA COMMIT` was read without its
//! `XA PREPARE`.
//!
//! The driver reads the COMMIT's file from its beginning, then older files one by one, and gives
//! every event to a [`PrepareSearch`]. The search also keeps the other transactions that are
//! undecided (prepared, but neither committed nor rolled back) at that COMMIT, to save further
//! searches. An XID can be reused, so a PREPARE counts only if no COMMIT or ROLLBACK of that XID
//! lies in between.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use dm_binlog::{Body, Error, Event};
use dm_model::{BinlogPosition, TableName};

use super::backlog::{Backlog, Raw};
use crate::{
    engine::Config,
    source::xa::{PreparedTransactions, UnknownCommit, Xid},
    tables::catalog::Catalog,
};

/// The state of one backward search for an XA PREPARE.
#[derive(Debug)]
pub struct PrepareSearch {
    config: Arc<Config>,
    commit: UnknownCommit,
    /// The scan has seen the expected XA COMMIT at its position, which shows that it reads the
    /// right binlog.
    is_confirmed: bool,
    /// The undecided transactions from the files that were scanned completely.
    found: PreparedTransactions,
    /// XIDs whose PREPARE in an older file must be ignored.
    settled: BTreeSet<Xid>,
    file: FileScan,
}

/// The file that is being read.
#[derive(Debug)]
struct FileScan {
    at: BinlogPosition,
    is_over: bool,
    backlog: Backlog,
    /// The events of the XA transaction that is being read.
    open: Option<Vec<u8>>,
    /// Whether the table of an id is replicated.
    tables: BTreeMap<u64, bool>,
    undecided: PreparedTransactions,
    /// XIDs that are committed or rolled back in this file without being prepared in it.
    decided: BTreeSet<Xid>,
}

impl FileScan {
    fn new(config: &Config, name: &str) -> Self {
        Self {
            at: BinlogPosition::new(name, BinlogPosition::FIRST_OFFSET),
            is_over: false,
            backlog: Backlog::new(config.flavor),
            open: None,
            tables: BTreeMap::new(),
            undecided: PreparedTransactions::default(),
            decided: BTreeSet::new(),
        }
    }
}

impl PrepareSearch {
    /// Starts the search in the binlog file of the COMMIT.
    pub fn new(config: Arc<Config>, commit: UnknownCommit) -> Self {
        let file = FileScan::new(&config, &commit.end.file);
        Self {
            config,
            commit,
            is_confirmed: false,
            found: PreparedTransactions::default(),
            settled: BTreeSet::new(),
            file,
        }
    }

    /// The binlog file whose events `read` expects.
    pub fn file(&self) -> &str {
        &self.file.at.file
    }

    pub fn is_file_over(&self) -> bool {
        self.file.is_over
    }

    /// Finishes the current file and moves to its predecessor in `files` (oldest first). Returns
    /// false if the search is over.
    pub fn go_back(&mut self, files: &[String]) -> bool {
        for (xid, events) in std::mem::take(&mut self.file.undecided).into_events() {
            if !self.settled.contains(&xid) && self.found.get(&xid).is_none() {
                self.found.insert(xid, events);
            }
        }

        self.settled.append(&mut self.file.decided);
        let xid = &self.commit.xid;
        if !self.is_confirmed || self.found.get(xid).is_some() || self.settled.contains(xid) {
            return false;
        }

        // `pair[0]` is the file before the one that was just scanned.
        let older = files.windows(2).find(|pair| pair[1] == self.file.at.file);
        older.inspect(|pair| self.file = FileScan::new(&self.config, &pair[0])).is_some()
    }

    /// The transactions that were found undecided just before the COMMIT.
    pub fn into_found(self) -> PreparedTransactions {
        if self.is_confirmed { self.found } else { PreparedTransactions::default() }
    }

    /// Takes the next event of the file, header included.
    pub fn read(&mut self, event: Vec<u8>) -> Result<(), Error> {
        self.file.backlog.push(event);
        while let Some(raw) = self.file.backlog.next()? {
            let event = self.file.backlog.decode(&raw)?;
            if matches!(raw, Raw::Outer(_)) && event.moves_position() {
                self.file.at.offset = event.header.end_offset(self.file.at.offset);
            }

            if let (Body::TransactionPayload(payload), Raw::Outer(bytes)) = (&event.body, &raw) {
                let position = payload
                    .range_in(bytes)
                    .ok_or(Error::Corrupt { what: "a transaction payload" })?;
                let header = event.header;
                self.file.backlog.unpack(position, header, raw)?;
            } else if self.follow(&event)?
                && let Some(events) = &mut self.file.open
            {
                self.file.backlog.keep(&raw, events)?;

                // Over the memory limit, give up this transaction; `prepared` then rules out its
                // XID.
                if events.len() + self.file.undecided.n_bytes() + self.found.n_bytes()
                    > PreparedTransactions::MAX_BYTES
                {
                    self.file.open = None;
                }
            }
        }

        let FileScan { at, is_over, .. } = &mut self.file;
        *is_over |= at.file == self.commit.end.file && at.offset >= self.commit.end.offset;

        Ok(())
    }

    /// Tracks where XA transactions begin and end. Returns true if the event must be saved for
    /// replay at XA COMMIT.
    fn follow(&mut self, event: &Event<'_>) -> Result<bool, Error> {
        let file = &mut self.file;
        match &event.body {
            Body::Rotate(rotate) => file.is_over |= rotate.file_name()? != file.at.file,
            // The server has nothing more to send.
            Body::Heartbeat(_) => file.is_over |= file.at.file == self.commit.end.file,
            Body::Gtid(_) => file.open = None,
            Body::MariaDbGtid(gtid) => {
                file.open = gtid.xa.is_some_and(|xa| !xa.completed).then(Vec::new)
            }
            Body::XaPrepare(prepare) if prepare.one_phase => file.open = None,
            Body::XaPrepare(prepare) => {
                self.prepared(Xid::new(prepare.gtrid, prepare.bqual, u64::from(prepare.format_id)));
            }
            Body::Query(query) if query.sql.starts_with(b"XA ") => {
                self.statement(&String::from_utf8_lossy(&query.sql))
            }
            Body::TableMap(map) if file.open.is_some() => {
                // `Ok(None)`: not replicated. After a routing error the rows are kept, so that
                // their replay reports it.
                let target = Catalog::default()
                    .target_of(&self.config, &TableName::new(map.schema, map.table));
                let is_replicated = !matches!(target, Ok(None));
                file.tables.insert(map.table_id, is_replicated);
                return Ok(is_replicated);
            }
            Body::Rows(rows) => return Ok(file.tables.get(&rows.table_id) != Some(&false)),
            Body::AnnotateRows(_) | Body::RowsQuery(_) => {}
            // Savepoints, and whatever must stop the run.
            _ => return Ok(true),
        }

        Ok(false)
    }

    fn statement(&mut self, sql: &str) {
        match (sql.split(' ').nth(1), Xid::of_statement(sql)) {
            (Some("START"), _) => self.file.open = Some(Vec::new()),
            (Some("PREPARE"), Some(xid)) => self.prepared(xid),
            (Some("COMMIT"), Some(xid)) if self.file.at == self.commit.end => {
                self.is_confirmed = xid == self.commit.xid
            }
            (Some("COMMIT" | "ROLLBACK"), Some(xid)) => {
                // This decides a PREPARE in an older file, which must then be ignored. For the
                // wanted XID, any earlier decision rules out the older files.
                if self.file.undecided.get(&xid).is_none() || xid == self.commit.xid {
                    self.file.decided.insert(xid.clone());
                }
                self.file.undecided.remove(&xid);
            }
            _ => {}
        }
    }

    fn prepared(&mut self, xid: Xid) {
        self.file.tables.clear();
        match self.file.open.take() {
            Some(events) => self.file.undecided.insert(xid, events.into()),
            // The transaction was too large to keep.
            None => drop(self.file.decided.insert(xid)),
        }
    }
}
