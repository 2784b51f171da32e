//! What the coordinator of a subtask's streams needs to know of an engine, to move tables between engines.

use dm_fence::{CommittedAbove, ReadPoint, SequenceNumber, StreamId};

use super::{Blocked, Ending, Engine};
use crate::batch::{Metadata, StoredStructure};

/// An engine that stands between two transactions and reads no further.
#[derive(Debug, Clone)]
pub struct Held {
    pub point: ReadPoint,
    /// What earlier runs have committed above their watermark. Some of it may be after `point`.
    pub resumed: CommittedAbove,
    /// The tables of a catch-up stream, as of `point`.
    pub structures: Vec<StoredStructure>,
}

impl Engine {
    /// The last source transaction that was read to its end.
    pub fn last_read(&self) -> SequenceNumber {
        self.reader.last_read()
    }

    /// `Some` when the limit of `ReadUntil` is reached. A catch-up stream has also committed all that it has read.
    pub fn held(&mut self) -> Option<Held> {
        let is_held = self.is_at_limit()
            && self.ending == Ending::Running
            && (self.reader.away.stream() == StreamId::MAIN || self.committer.n_transactions() == 0);
        is_held.then(|| Held {
            point: self.reader.read_point(),
            resumed: self.reader.numbering.committed().committed_above,
            structures: self.reader.own_structures(),
        })
    }

    /// What was committed since the last call.
    pub fn take_committed(&mut self) -> Metadata {
        let committed = self.committer.take_committed();
        committed.suspended.iter().for_each(|row| self.reader.away.saved(&row.table));
        committed
    }

    pub(super) fn is_at_limit(&self) -> bool {
        self.limit.is_some_and(|limit| self.last_read() >= limit || self.reader.has_reached_snapshot())
            && (self.reader.is_between_transactions()
                || matches!(self.reader.blocked_on(), Some(Blocked::TableAway(_))))
    }
}
