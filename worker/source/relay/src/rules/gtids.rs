//! Positions a reader of the relay log by a GTID set, as a server does: which file it starts with,
//! and which transactions it skips. See the MySQL manual, "GTID Auto-Positioning", and
//! `contains_all_slave_gtid` in MariaDB's `sql/sql_repl.cc`.
//!
//! A file's header has `previous`, the GTIDs that were logged before the file. After a failover,
//! the relay log also has the files of former servers.

use dm_binlog::{Body, Decoder, EventType, Header};
use dm_model::{
    BinlogPosition, GtidSet, Location,
    gtid::{Gtid, mariadb},
};

use super::events::{Tracker, invalid};
use crate::error::Result;

/// Whether a reader that has `gtids` needs nothing before a file whose header has `previous`. The
/// server must have logged `gtids`.
pub(crate) fn may_start_at(previous: &GtidSet, gtids: &GtidSet) -> bool {
    match (previous, gtids) {
        // In each domain, the reader's last transaction must be the last one before the file, or
        // not precede the file at all.
        (GtidSet::MariaDb(previous), GtidSet::MariaDb(gtids)) => previous.iter().all(|last| {
            gtids.last_in(last.domain).is_some_and(|own| own == last || !previous.contains(own))
        }),
        _ => gtids.contains_set(previous),
    }
}

/// A binary search for the newest file that is early enough. The caller reads the header of each
/// file that `guess` names, and passes the result to `narrow`.
#[derive(Debug)]
pub(crate) struct FileSearch {
    low: usize,
    high: usize,
}

impl FileSearch {
    pub(crate) fn new(n_files: usize) -> Self {
        Self { low: 0, high: n_files }
    }

    /// The index of the file to examine next.
    pub(crate) fn guess(&self) -> Option<usize> {
        (self.low < self.high).then(|| self.low.midpoint(self.high))
    }

    pub(crate) fn narrow(&mut self, is_early_enough: bool) {
        let idx = self.low.midpoint(self.high);
        if is_early_enough { self.low = idx + 1 } else { self.high = idx }
    }

    pub(crate) fn found(&self) -> Option<usize> {
        self.low.checked_sub(1)
    }
}

/// What the reader does with one event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    Deliver,
    Skip,
    /// This transaction of a former server did not survive the failover.
    Lost,
}

/// Removes the transactions that a reader has already.
#[derive(Debug)]
pub(crate) struct Filter {
    tracker: Tracker,
    /// The reader's GTIDs, including the delivered ones.
    pub(crate) gtids: GtidSet,
    /// MariaDB's sequence numbers may decrease, so each domain is skipped up to exactly this
    /// transaction. `tests/cases/differential/regressions/gtid_goes_back.sql` shows such a binlog.
    awaited: Vec<mariadb::Gtid>,
    /// While a former server's files are read: the GTIDs of the current server.
    survivors: Option<GtidSet>,
    /// The current event is inside a transaction that the reader has already.
    is_skipping: bool,
    pub(crate) has_delivered: bool,
}

impl Filter {
    /// `start` is the beginning of a file whose header has `previous`.
    pub(crate) fn new(
        start: BinlogPosition,
        previous: &GtidSet,
        gtids: GtidSet,
        survivors: Option<GtidSet>,
    ) -> Self {
        let awaited = match (&gtids, previous) {
            (GtidSet::MariaDb(own), GtidSet::MariaDb(previous)) => own
                .iter()
                .filter(|gtid| previous.last_in(gtid.domain) != Some(gtid))
                .copied()
                .collect(),
            _ => Vec::new(),
        };

        let tracker = Tracker::new(Decoder::new(gtids.flavor()), Location::new(start, None));
        Self { tracker, gtids, awaited, survivors, is_skipping: false, has_delivered: false }
    }

    /// Whether everything from here on is delivered. MySQL may log known transactions at any time.
    pub(crate) fn is_finished(&self) -> bool {
        matches!(self.gtids, GtidSet::MariaDb(_))
            && self.awaited.is_empty()
            && !self.is_skipping
            && self.survivors.is_none()
    }

    pub(crate) fn judge(&mut self, header: &Header, raw: &[u8]) -> Result<Verdict> {
        let gtid = match self.tracker.pass(header, raw)? {
            Some(Body::MariaDbGtid(event)) => Some(Gtid::MariaDb(event.id)),
            Some(Body::Gtid(event)) => Some(Gtid::MySql(event.id.ok_or_else(|| {
                invalid(&self.tracker.end().position, "the transaction has no GTID")
            })?)),
            Some(_) | None => None,
        };

        if let Some(gtid) = gtid {
            self.is_skipping = self.is_known(&gtid)?;
            if !self.is_skipping {
                if self.is_lost(&gtid) {
                    return Ok(Verdict::Lost);
                }
                self.has_delivered |= self.gtids.follow(&gtid);
            }
        }

        let skips = self.is_skipping && header.event_type != EventType::ROTATE;
        self.is_skipping &= !self.tracker.is_between_transactions();

        Ok(if skips { Verdict::Skip } else { Verdict::Deliver })
    }

    /// Whether the reader has this transaction already. Fails if a MariaDB binlog passes the
    /// awaited transaction without containing it.
    fn is_known(&mut self, gtid: &Gtid) -> Result<bool> {
        let Gtid::MariaDb(gtid) = gtid else { return Ok(self.gtids.contains(gtid)) };
        let Some(own) = self.awaited.iter().find(|own| own.domain == gtid.domain) else {
            return Ok(false);
        };

        if own.server == gtid.server && own.sequence < gtid.sequence {
            return Err(invalid(
                &self.tracker.end().position,
                format!("the binlog has {gtid}, but lacks {own}"),
            ));
        }

        self.awaited.retain(|own| own != gtid);

        Ok(true)
    }

    fn is_lost(&self, gtid: &Gtid) -> bool {
        match (&self.survivors, gtid) {
            (None, _) => false,
            // A server that was restored from a backup does not know older server IDs.
            (Some(GtidSet::MariaDb(set)), Gtid::MariaDb(gtid)) => set.has(gtid) == Some(false),
            (Some(set), _) => !set.contains(gtid),
        }
    }
}
