//! Tracks where the reader is in the binlog, and the GTID and phase of the transaction that it is
//! reading. The results go into checkpoints and error messages.
//!
//! There are three positions: the start and the end of the current event, and the end of the last
//! complete transaction. Reading can resume only at the last one. A GTID is added to the set when
//! its transaction ends.
//!
//! The reader calls `enter` for every event, `announce` at a GTID event, `open` at BEGIN and
//! `finish` at the commit. It does not move the position to resume at.

use dm_binlog::Header;
use dm_model::{BinlogPosition, Location, UnixMillis, gtid::Gtid};

use crate::{apply::watermark::Boundary, stop::EventSpan};

/// How far into a transaction the stream is.
#[derive(Debug, Clone, PartialEq, Eq)]
enum TransactionPhase {
    Between,
    /// Its GTID event was read: a statement or a BEGIN follows.
    Announced(OpenTransaction),
    /// Row events may come until XID or COMMIT.
    Open(OpenTransaction),
}

/// The transaction that is being read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OpenTransaction {
    /// Start of its first event.
    pub start: BinlogPosition,
    pub gtid: Option<Gtid>,
    /// An XA transaction, whose rows take effect only at its XA COMMIT.
    pub xa: bool,
    /// An XA COMMIT with its replayed rows, which are never cut into slices.
    pub whole: bool,
    /// The start or the rollback of a two-phase ALTER in MariaDB (`binlog_alter_two_phase`). Its
    /// statement is skipped, because an ALTER that commits is logged once more
    /// (`tests/cases/sync/alter_phases.rs`).
    pub deferred: bool,
}

/// The reader's position in the binlog of its source.
#[derive(Debug)]
pub(crate) struct Stream {
    server_uuid: String,
    /// The end of the last complete transaction.
    read: Location,
    /// The server that `read` belongs to, if another one has been connected since.
    former_uuid: Option<String>,
    event_start: BinlogPosition,
    event_end: BinlogPosition,
    phase: TransactionPhase,
}

impl Stream {
    /// The stream continues at `location`, which belongs to the server `server_uuid` (empty:
    /// unknown).
    pub(crate) fn new(location: Location, server_uuid: String) -> Self {
        Self {
            server_uuid,
            event_start: location.position.clone(),
            event_end: location.position.clone(),
            read: location,
            former_uuid: None,
            phase: TransactionPhase::Between,
        }
    }

    /// Continues on a new binlog connection. That begins at [`read`](Self::read), so the source
    /// sends an unfinished transaction again.
    pub(crate) fn restart(&mut self, server_uuid: String) {
        if !self.server_uuid.is_empty() && self.server_uuid != server_uuid {
            self.former_uuid.get_or_insert_with(|| self.server_uuid.clone());
        }

        self.server_uuid = server_uuid;
        self.event_start = self.read.position.clone();
        self.event_end = self.read.position.clone();
        self.phase = TransactionPhase::Between;
    }

    pub(crate) fn server_uuid(&self) -> &str {
        &self.server_uuid
    }

    /// The server that the position of [`read`](Self::read) belongs to; empty when that is not
    /// known.
    pub(crate) fn server_of_read(&self) -> &str {
        self.former_uuid.as_ref().unwrap_or(&self.server_uuid)
    }

    /// End of the last complete transaction: where to open the stream again.
    pub(crate) fn read(&self) -> &Location {
        &self.read
    }

    /// Takes the position of an event. `moves` is false for events without a position of their own.
    pub(crate) fn enter(&mut self, header: &Header, moves: bool) {
        self.event_start.clone_from(&self.event_end);
        if moves {
            self.event_end.offset = header.end_offset(self.event_end.offset);

            // The source leaves events out, such as the transactions between the head of a file and
            // the GTID at which the connection was opened.
            let start = self.event_end.offset.saturating_sub(header.event_size.into());
            self.event_start.offset = self.event_start.offset.max(start);
        }
    }

    /// Undoes the last [`enter`](Self::enter): the event waits and will be entered again.
    pub(crate) fn leave(&mut self) {
        self.event_end.clone_from(&self.event_start);
    }

    /// Moves the position to resume at past an event between two transactions, and returns it.
    ///
    /// The position never moves backwards on one server: a connection that is opened by GTID first
    /// gets the opening events of its binlog file, which precede what was already read. After a
    /// failover the old position cannot be compared with the new one, and is always replaced.
    pub(crate) fn pass(&mut self) -> BinlogPosition {
        if self.former_uuid.is_some() || !self.read.position.has_reached(&self.event_end) {
            self.former_uuid = None;
            self.read.position.clone_from(&self.event_end);
        }
        self.read.position.clone()
    }

    /// The stream continues in another file. An artificial rotation to the current file has no
    /// effect. Returns the new position when no transaction is open and the rotation is really in
    /// the binlog.
    pub(crate) fn rotate(
        &mut self,
        file: &str,
        offset: u64,
        artificial: bool,
    ) -> Option<BinlogPosition> {
        if artificial && file == self.event_end.file {
            return None;
        }

        self.event_end = BinlogPosition::new(file, offset);
        if artificial || self.phase != TransactionPhase::Between {
            return None;
        }

        self.former_uuid = None;
        self.read.position = self.event_end.clone();
        Some(self.event_end.clone())
    }

    /// A GTID event: a transaction begins. If the one before it did not end, it had no effect.
    pub(crate) fn announce(&mut self, gtid: Option<Gtid>) {
        self.phase = TransactionPhase::Announced(OpenTransaction {
            start: self.event_start.clone(),
            gtid,
            xa: false,
            whole: false,
            deferred: false,
        });
    }

    /// A transaction with rows begins: BEGIN, XA START, or a GTID event of MariaDB.
    pub(crate) fn open(&mut self) {
        let start = self.event_start.clone();
        self.phase = match std::mem::replace(&mut self.phase, TransactionPhase::Between) {
            TransactionPhase::Between => TransactionPhase::Open(OpenTransaction {
                start,
                gtid: None,
                xa: false,
                whole: false,
                deferred: false,
            }),
            TransactionPhase::Announced(transaction) | TransactionPhase::Open(transaction) => {
                TransactionPhase::Open(transaction)
            }
        };
    }

    /// Opens the transaction in which an XA COMMIT replays the rows of its XA PREPARE. They take
    /// effect now, so it no longer counts as `xa`.
    pub(crate) fn decide_xa(&mut self) {
        self.open();
        if let TransactionPhase::Open(transaction) = &mut self.phase {
            (transaction.xa, transaction.whole) = (false, true);
        }
    }

    /// The open transaction is an XA transaction.
    pub(crate) fn mark_xa(&mut self) {
        match &mut self.phase {
            TransactionPhase::Between => {}
            TransactionPhase::Announced(transaction) | TransactionPhase::Open(transaction) => {
                transaction.xa = true
            }
        }
    }

    /// Marks the statement as the start or rollback of a two-phase ALTER
    /// (`binlog_alter_two_phase`), which has no effect.
    pub(crate) fn mark_deferred(&mut self) {
        if let TransactionPhase::Announced(transaction) = &mut self.phase {
            transaction.deferred = true;
        }
    }

    pub(crate) fn transaction(&self) -> Option<&OpenTransaction> {
        match &self.phase {
            TransactionPhase::Between => None,
            TransactionPhase::Announced(transaction) | TransactionPhase::Open(transaction) => {
                Some(transaction)
            }
        }
    }

    /// True between BEGIN and COMMIT.
    pub(crate) fn is_open(&self) -> bool {
        matches!(self.phase, TransactionPhase::Open(_))
    }

    /// The transaction (or the single statement) ends with the current event.
    pub(crate) fn finish(&mut self) -> Boundary {
        let gtid = match std::mem::replace(&mut self.phase, TransactionPhase::Between) {
            TransactionPhase::Between => None,
            TransactionPhase::Announced(transaction) | TransactionPhase::Open(transaction) => {
                transaction.gtid
            }
        };

        self.former_uuid = None;
        self.read.position.clone_from(&self.event_end);

        if let (Some(set), Some(gtid)) = (&mut self.read.gtid, &gtid) {
            // The decoder and the set have the same flavor.
            let _is_same_flavor = set.follow(gtid);
        }

        Boundary { position: self.event_end.clone(), gtid }
    }

    pub(crate) fn event_start(&self) -> &BinlogPosition {
        &self.event_start
    }

    pub(crate) fn event_end(&self) -> &BinlogPosition {
        &self.event_end
    }

    /// The GTID of the transaction that is being read.
    pub(crate) fn gtid(&self) -> Option<&Gtid> {
        self.transaction()?.gtid.as_ref()
    }

    /// Start of the transaction that is being read, or of the event when there is none.
    pub(crate) fn transaction_start(&self) -> &BinlogPosition {
        self.transaction().map_or(&self.event_start, |transaction| &transaction.start)
    }

    /// The start of the transaction that is being read, in the binlog of the connected server.
    /// [`read`](Self::read) would not do for a lookup in that binlog: after a failover, it is a
    /// position of the former server until the first transaction ends.
    pub(crate) fn transaction_location(&self) -> Location {
        Location::new(self.transaction_start().clone(), self.read.gtid.clone())
    }

    /// The current event's position for messages: the end includes the GTID of its transaction, the
    /// start does not.
    pub(crate) fn span(&self) -> EventSpan {
        let mut end_gtid = self.read.gtid.clone();
        if let (Some(set), Some(gtid)) =
            (&mut end_gtid, self.transaction().and_then(|t| t.gtid.as_ref()))
        {
            let _is_same_flavor = set.follow(gtid);
        }

        EventSpan {
            start: Location::new(self.event_start.clone(), self.read.gtid.clone()),
            end: Location::new(self.event_end.clone(), end_gtid),
        }
    }
}

/// Source time of an event; `None` for artificial events.
pub(crate) fn source_time(header: &Header) -> Option<UnixMillis> {
    (header.timestamp != 0).then(|| UnixMillis(i64::from(header.timestamp) * 1000))
}

#[cfg(test)]
mod tests {
    use dm_binlog::EventType;
    use dm_model::{Flavor, GtidSet};

    use super::*;

    /// Of an event with 100 bytes.
    fn header(log_pos: u32) -> Header {
        Header {
            timestamp: 1,
            event_type: EventType::QUERY,
            server_id: 1,
            event_size: 100,
            log_pos,
            flags: 0,
        }
    }

    fn stream() -> Stream {
        let gtid = GtidSet::parse(Flavor::MariaDb, "0-1-5").unwrap();
        Stream::new(Location::new(BinlogPosition::new("b.000001", 4), Some(gtid)), "uuid".into())
    }

    fn gtid(sequence: u64) -> Gtid {
        Gtid::MariaDb(dm_model::gtid::mariadb::Gtid { domain: 0, server: 1, sequence })
    }

    #[test]
    fn the_gtid_of_the_current_transaction_is_in_the_end_but_not_in_the_start() {
        let mut stream = stream();
        stream.enter(&header(100), true);
        stream.announce(Some(gtid(6)));
        stream.enter(&header(200), true);
        stream.open();

        let span = stream.span();
        assert_eq!(span.start.to_string(), "position: (b.000001, 100), gtid-set: 0-1-5");
        assert_eq!(span.end.to_string(), "position: (b.000001, 200), gtid-set: 0-1-6");
        assert_eq!(stream.read().position.offset, 4);

        stream.enter(&header(300), true);
        let boundary = stream.finish();
        assert_eq!((boundary.position.offset, boundary.gtid), (300, Some(gtid(6))));
        assert_eq!(stream.read().to_string(), "position: (b.000001, 300), gtid-set: 0-1-6");
    }

    #[test]
    fn an_artificial_rotation_is_no_position_to_resume_from() {
        let mut stream = stream();
        assert_eq!(stream.rotate("b.000001", 4, true), None);
        assert_eq!(stream.rotate("b.000002", 4, true), None);
        assert_eq!(
            (stream.event_end().file.as_str(), stream.read().position.file.as_str()),
            ("b.000002", "b.000001")
        );
        assert_eq!(stream.rotate("b.000003", 4, false), Some(BinlogPosition::new("b.000003", 4)));
        assert_eq!(stream.read().position.file, "b.000003");
    }

    #[test]
    fn the_head_of_a_file_opened_by_gtid_takes_nothing_back() {
        let mut stream = stream();
        stream.enter(&header(900), true);
        stream.announce(Some(gtid(6)));
        stream.finish();
        stream.restart("uuid".into());
        stream.enter(&header(256), true);
        assert_eq!((stream.pass().offset, stream.read().position.offset), (900, 900));

        // on another server the same file name means another position
        stream.restart("other".into());
        stream.enter(&header(256), true);
        assert_eq!((stream.pass().offset, stream.read().position.offset), (256, 256));
    }

    #[test]
    fn a_transaction_starts_after_the_events_that_the_source_has_left_out() {
        let mut stream = stream();
        // MariaDB sends the binlog checkpoint at the head of the file before it skips to the GTID.
        stream.enter(&header(342), true);
        stream.enter(&header(2540), true);
        stream.announce(Some(gtid(6)));
        assert_eq!(stream.transaction_start().offset, 2440);

        // It also omits the ANNOTATE_ROWS event before a table map.
        stream.enter(&header(2700), true);
        stream.leave();
        stream.enter(&header(2700), true);
        assert_eq!((stream.event_start().offset, stream.event_end().offset), (2600, 2700));
    }

    #[test]
    fn a_transaction_has_its_position_in_the_log_of_the_connected_server() {
        let mut stream = stream();
        stream.enter(&header(900), true);
        stream.announce(Some(gtid(6)));
        stream.finish();
        stream.restart("other".into());
        stream.rotate("a.000007", 4, true);

        stream.enter(&header(300), true);
        stream.announce(Some(gtid(7)));
        assert_eq!(stream.read().to_string(), "position: (b.000001, 900), gtid-set: 0-1-6");
        assert_eq!(
            stream.transaction_location().to_string(),
            "position: (a.000007, 200), gtid-set: 0-1-6"
        );
    }

    #[test]
    fn after_a_reconnect_the_open_transaction_is_forgotten() {
        let mut stream = stream();
        stream.enter(&header(100), true);
        stream.announce(Some(gtid(6)));
        stream.open();
        stream.restart("other".into());
        assert!(!stream.is_open());
        assert_eq!(stream.event_end().offset, 4);
    }
}
