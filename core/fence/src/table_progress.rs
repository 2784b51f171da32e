//! Which changes of a table are committed while the table is away from the main stream.
//!
//! All streams give a transaction the same number. So a table can move between them: it takes the set of its committed
//! transactions along, and its next stream applies all others.

use dm_model::{GtidSet, Location, gtid::Gtid};
use serde::{Deserialize, Serialize};

use crate::{
    committed_above::{CommittedAbove, SequenceNumber},
    progress_row::Resume,
};

/// A place between two transactions of the source, from which a stream can read and count.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct ReadPoint {
    /// The last transaction before it.
    pub number: SequenceNumber,
    pub location: Location,
    /// The server that the location's file and offset belong to.
    pub source_uuid: String,
}

/// See the module.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TableProgress {
    /// The table's changes before this transaction are committed.
    pub since: SequenceNumber,
    /// So are its changes in these transactions.
    pub committed_above: CommittedAbove,
    /// The GTIDs of both; `None` without GTIDs.
    pub gtids: Option<GtidSet>,
    /// Where a stream begins to read for the table. It is before `since`.
    pub start: ReadPoint,
    /// The numbers were counted in the logs of several servers. It stays set until the table has returned.
    pub has_several_orders: bool,
}

impl TableProgress {
    /// Everything before `start` is committed, and nothing after it.
    pub fn at(start: ReadPoint) -> Self {
        let gtids = start.location.gtid.clone();
        Self {
            since: start.number.next(),
            committed_above: CommittedAbove::new(),
            gtids,
            start,
            has_several_orders: false,
        }
    }

    /// What a stream with these progress rows has committed.
    pub fn of_stream(resume: &Resume) -> Self {
        let mut progress = Self::at(ReadPoint {
            number: resume.low_watermark,
            location: resume.location.clone(),
            source_uuid: resume.source_uuid.clone(),
        });
        progress.committed_above = resume.committed_above.clone();
        if let Some(gtids) = &mut progress.gtids {
            resume.committed_above_gtid.iter().for_each(|above| gtids.union(above));
        }
        progress
    }

    /// Everything that is committed according to one of the two.
    #[must_use]
    pub fn union(mut self, other: &Self) -> Self {
        self.has_several_orders |= other.may_disagree_with(&self.start.source_uuid);
        self.since = self.since.max(other.since);
        self.committed_above.union(&other.committed_above);
        self.committed_above.drop_up_to(SequenceNumber(self.since.0.saturating_sub(1)));
        if let (Some(gtids), Some(more)) = (&mut self.gtids, &other.gtids) {
            gtids.union(more);
        }
        if other.start.number > self.start.number {
            self.start = other.start.clone();
        }
        self
    }

    /// Whether the table's changes in this transaction are committed.
    pub fn contains(&self, transaction: SequenceNumber) -> bool {
        transaction < self.since || self.committed_above.contains(transaction)
    }

    /// The newest committed transaction. The table cannot return to the main stream before it.
    pub fn last(&self) -> SequenceNumber {
        self.committed_above.last().unwrap_or_default().max(SequenceNumber(self.since.0.saturating_sub(1)))
    }

    /// Whether a stream that reads from this server may give other numbers to the transactions.
    pub fn may_disagree_with(&self, server: &str) -> bool {
        let own = &self.start.source_uuid;
        self.has_several_orders || (!own.is_empty() && !server.is_empty() && own != server)
    }

    /// Whether number and GTID of a transaction say the same. They may not after the source has failed over to a
    /// replica that has logged the transactions in another order.
    pub fn agrees(&self, transaction: SequenceNumber, gtid: &Gtid) -> bool {
        let gtids = self.gtids.as_ref().filter(|gtids| gtids.may_be_reordered());
        gtids.is_none_or(|gtids| gtids.contains(gtid) == self.contains(transaction))
    }
}
