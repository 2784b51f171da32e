//! Holds undecided XA transactions: those that are prepared, but neither committed nor rolled back.
//!
//! At XA PREPARE the events are stored in the target, atomically with the progress, so the binlog
//! may be purged and any worker can resume. XA COMMIT applies the events at its own binlog position
//! and deletes them; XA ROLLBACK only deletes them. In between, the source holds the row locks and
//! metadata locks, so no other transaction depends on them.

use std::{
    collections::BTreeMap,
    fmt,
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
};

use dm_binlog::{EventType, Header};
use dm_model::{BinlogPosition, TableName, quoting::standard_binary};

/// The name of an XA transaction, as servers write it into the binlog: `X'6162',X'63',1`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Xid(String);

impl Xid {
    pub fn new(gtrid: &[u8], bqual: &[u8], format_id: u64) -> Self {
        Self(format!("{},{},{format_id}", standard_binary(gtrid), standard_binary(bqual)))
    }

    /// Restores an XID from its stored text.
    pub fn stored(text: String) -> Self {
        Self(text)
    }

    /// The transaction that `XA PREPARE`, `XA COMMIT` or `XA ROLLBACK` of a binlog names; `None`
    /// where the text has another form.
    pub(crate) fn of_statement(sql: &str) -> Option<Self> {
        let named = sql.trim().trim_end_matches(';');

        // The XID starts one character before the first quote, at the `X` of `X'6162'`.
        let at = named.find(['\'', '0'])?;
        let mut parts = named.get(at.saturating_sub(1)..)?.split(',');
        let gtrid = bytes(parts.next()?)?;
        let bqual = parts.next().map_or(Some(Vec::new()), bytes)?;
        let format_id = parts.next().map_or(Some(1), |text| text.trim().parse().ok())?;
        parts.next().is_none().then(|| Self::new(&gtrid, &bqual, format_id))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The conflict key that makes XA COMMIT or XA ROLLBACK wait for its XA PREPARE.
    pub(crate) fn key(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.hash(&mut hasher);
        hasher.finish()
    }
}

impl fmt::Display for Xid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Decodes a hexadecimal literal such as `X'6162'`.
fn bytes(literal: &str) -> Option<Vec<u8>> {
    let digits = literal.trim().strip_prefix(['X', 'x'])?.strip_prefix('\'')?.strip_suffix('\'')?;
    if !digits.is_ascii() || !digits.len().is_multiple_of(2) {
        return None;
    }

    (0..digits.len())
        .step_by(2)
        .map(|at| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok())
        .collect()
}

/// What a transaction in the target does with the stored events of an XA transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoredEvents {
    /// XA PREPARE stores the events in the meta schema.
    Store { xid: Xid, events: Arc<[u8]> },
    /// XA COMMIT or XA ROLLBACK deletes them.
    Delete { xid: Xid },
}

impl StoredEvents {
    pub fn xid(&self) -> &Xid {
        match self {
            Self::Store { xid, .. } | Self::Delete { xid } => xid,
        }
    }

    pub(crate) fn n_bytes(&self) -> usize {
        match self {
            Self::Store { events, .. } => events.len(),
            Self::Delete { .. } => 0,
        }
    }
}

/// The events of a committed XA transaction, kept for detached tables. The catch-up stream of such
/// a table may begin between the XA PREPARE and the XA COMMIT, and would then never read the rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ArchivedEvents {
    /// The sequence number of the XA COMMIT.
    pub number: dm_fence::SequenceNumber,
    pub xid: Xid,
    pub events: Arc<[u8]>,
}

/// An XA COMMIT for which the stream has no events. The binlog has to be searched for its XA
/// PREPARE.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnknownCommit {
    pub xid: Xid,
    /// Where its event ends in the log of the server `server_uuid`.
    pub end: BinlogPosition,
    pub server_uuid: String,
}

/// Records among the events of an XA PREPARE that the rows of `table` were omitted, because it is
/// not replicated. If the table is added to the task before the XA COMMIT, this shows that the
/// stored events are incomplete.
///
/// The record is an IGNORABLE event whose body is the schema, a zero byte and the table.
pub(crate) fn note_left_out(events: &mut Vec<u8>, table: &TableName) {
    let name = format!("{}\0{}", table.schema, table.table);
    let event_size = (Header::BYTES + name.len()) as u32;
    let header = Header {
        timestamp: 0,
        event_type: EventType::IGNORABLE,
        server_id: 0,
        event_size,
        log_pos: 0,
        flags: 0,
    };

    events.extend(header.to_bytes());
    events.extend(name.as_bytes());
}

/// The tables that [`note_left_out`] has noted.
pub(crate) fn left_out(mut events: &[u8]) -> Vec<TableName> {
    let mut tables = Vec::new();
    while let Ok(header) = Header::read(events)
        && let Some((event, rest)) = events.split_at_checked(header.event_size as usize)
        && let Some(body) = event.get(Header::BYTES..)
    {
        if header.event_type == EventType::IGNORABLE
            && let Some((schema, table)) = String::from_utf8_lossy(body).split_once('\0')
        {
            tables.push(TableName::new(schema, table));
        }
        events = rest;
    }

    tables
}

/// Adds the action of a batch's next transaction to those of its `earlier` ones. If one batch has
/// both the XA PREPARE and its XA COMMIT or XA ROLLBACK, the two actions cancel out, and the events
/// are never written.
pub(crate) fn follow(earlier: &mut Vec<StoredEvents>, next: StoredEvents) {
    let is_stored_here = |known: &StoredEvents| {
        matches!(
            known,
            StoredEvents::Store { xid, .. } if xid == next.xid()
        )
    };
    match earlier.iter().position(is_stored_here) {
        Some(at) => drop(earlier.remove(at)),
        None => earlier.push(next),
    }
}

/// The undecided transactions, with their events.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PreparedTransactions {
    events: BTreeMap<Xid, Arc<[u8]>>,
    n_bytes: usize,
}

impl PreparedTransactions {
    /// The memory limit, in bytes, for the events of all undecided transactions.
    pub const MAX_BYTES: usize = 512 << 20;

    pub fn new(stored: Vec<(Xid, Vec<u8>)>) -> Self {
        let mut prepared = Self::default();
        for (xid, events) in stored {
            prepared.insert(xid, events.into());
        }
        prepared
    }

    pub fn insert(&mut self, xid: Xid, events: Arc<[u8]>) {
        self.n_bytes += events.len();
        if let Some(replaced) = self.events.insert(xid, events) {
            self.n_bytes -= replaced.len();
        }
    }

    pub fn get(&self, xid: &Xid) -> Option<&Arc<[u8]>> {
        self.events.get(xid)
    }

    pub fn remove(&mut self, xid: &Xid) {
        if let Some(removed) = self.events.remove(xid) {
            self.n_bytes -= removed.len();
        }
    }

    pub(crate) fn into_events(self) -> impl Iterator<Item = (Xid, Arc<[u8]>)> {
        self.events.into_iter()
    }

    pub fn len(&self) -> usize {
        self.events.len()
    }

    pub fn is_empty(&self) -> bool {
        self.events.is_empty()
    }

    pub fn names(&self) -> impl Iterator<Item = &Xid> {
        self.events.keys()
    }

    pub fn n_bytes(&self) -> usize {
        self.n_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn event_and_statement_give_one_name() {
        let xid = Xid::new(b"ab", b"", 1);
        for sql in
            ["XA COMMIT X'6162',X'',1", "XA ROLLBACK X'6162',X'',1;", "xa prepare x'6162', x'', 1"]
        {
            assert_eq!(Xid::of_statement(sql).as_ref(), Some(&xid), "{sql}");
        }

        assert_eq!(
            Xid::of_statement("XA COMMIT X'00FF',X'30',4294967295"),
            Some(Xid::new(&[0, 255], b"0", 0xffff_ffff))
        );

        for sql in
            ["XA COMMIT", "XA COMMIT X'616',X'',1", "XA COMMIT X'61',X'',1,2", "XA COMMIT 'ab'"]
        {
            assert_eq!(Xid::of_statement(sql), None, "{sql}");
        }
    }

    #[test]
    fn what_is_stored_and_deleted_at_once_is_not_written() {
        let xid = |name: &[u8]| Xid::new(name, b"", 1);
        let store =
            |name: &[u8]| StoredEvents::Store { xid: xid(name), events: Arc::from([1_u8, 2]) };
        let delete = |name: &[u8]| StoredEvents::Delete { xid: xid(name) };

        let mut all = Vec::new();
        for next in [store(b"a"), delete(b"b"), store(b"b"), delete(b"a")] {
            follow(&mut all, next);
        }
        assert_eq!(all, [delete(b"b"), store(b"b")]);
    }

    #[test]
    fn memory_is_counted() {
        let a = Xid::new(b"a", b"", 1);
        let b = Xid::new(b"b", b"", 1);
        let mut prepared =
            PreparedTransactions::new(vec![(a.clone(), vec![0; 10]), (b.clone(), vec![0; 5])]);
        prepared.insert(a.clone(), Arc::from([0_u8; 3]));
        assert_eq!((prepared.len(), prepared.n_bytes()), (2, 8));

        prepared.remove(&a);
        prepared.remove(&a);
        assert_eq!((prepared.get(&a), prepared.n_bytes()), (None, 5));
    }
}
