//! Which transaction an applier writes next, and up to where everything is committed.
//!
//! A minimal replacement of `dm-replication`: transactions have one key each, transactions with the
//! same key wait for each other, and the watermark is the one in acknowledged progress rows.

use std::collections::BTreeSet;

use dm_fence::{Resume, SequenceNumber};

use crate::world::key_of;

#[derive(Debug)]
pub(super) struct Engine {
    /// What an earlier owner has committed.
    resume: Resume,
    next: u64,
    /// Taken and not acknowledged.
    in_flight: BTreeSet<u64>,
    /// Given back by an applier that could not commit them.
    returned: BTreeSet<u64>,
    /// Committed above `low_watermark`.
    committed: BTreeSet<u64>,
    low_watermark: u64,
}

impl Engine {
    pub(super) fn new(resume: Resume) -> Self {
        let low_watermark = resume.low_watermark.0;
        let mut engine = Self {
            resume,
            next: low_watermark + 1,
            in_flight: BTreeSet::new(),
            returned: BTreeSet::new(),
            committed: BTreeSet::new(),
            low_watermark,
        };
        engine.skip();
        engine
    }

    /// Everything up to here is committed.
    pub(super) fn low_watermark(&self) -> u64 {
        self.low_watermark
    }

    /// The next transaction of those up to `newest` that waits for nothing.
    pub(super) fn take(&mut self, newest: u64) -> Option<u64> {
        let waiting: Vec<u64> = self.in_flight.iter().chain(&self.returned).copied().collect();
        let free = |transaction: u64| {
            waiting
                .iter()
                .all(|other| *other >= transaction || key_of(*other) != key_of(transaction))
        };

        let again = self.returned.iter().copied().find(|transaction| free(*transaction));
        let transaction = match again {
            Some(transaction) => {
                self.returned.remove(&transaction);
                transaction
            }
            None => {
                let transaction = self.next;
                if transaction > newest || !free(transaction) {
                    return None;
                }
                self.next += 1;
                self.skip();
                transaction
            }
        };

        self.in_flight.insert(transaction);
        Some(transaction)
    }

    fn skip(&mut self) {
        while self.resume.skips(SequenceNumber(self.next)) {
            self.committed.insert(self.next);
            self.next += 1;
        }
        self.advance();
    }

    pub(super) fn acknowledged(&mut self, transaction: u64) {
        self.in_flight.remove(&transaction);
        self.committed.insert(transaction);
        self.advance();
    }

    pub(super) fn give_back(&mut self, transaction: u64) {
        self.in_flight.remove(&transaction);
        self.returned.insert(transaction);
    }

    fn advance(&mut self) {
        while self.committed.remove(&(self.low_watermark + 1)) {
            self.low_watermark += 1;
        }
    }
}
