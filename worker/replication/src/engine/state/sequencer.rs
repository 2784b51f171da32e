//! Assigns numbers to transactions, checks whether they are already committed, and passes them to the committer when
//! they end.
//!
//! Every source transaction and DDL is counted before any filter, so that numbers are the same after a restart. If
//! GTIDs show that a number now belongs to another transaction than before, the run stops.

use std::sync::Arc;

use dm_fence::{Resume, SequenceNumber, TableProgress};
use dm_model::{BinlogPosition, Flavor, GtidSet, Location, UnixMillis, gtid::Gtid};

use super::{Error, Numbered, Read, Reader, RunError, Work};
use crate::{
    apply::watermark::Boundary,
    source::{savepoints::Savepoints, xa::StoredEvents},
    transaction::{Collected, Transaction, postponed::PostponedTransaction},
};

/// The state of the numbering.
#[derive(Debug)]
pub(in crate::engine) struct Numbering {
    /// What was committed when this run began.
    resume: Resume,
    /// The newest transaction that was passed to the committer.
    handed_over: SequenceNumber,
    /// Transactions up to this one may have been cut from another server's log.
    elsewhere: SequenceNumber,
    /// The GTID of the open transaction, if slices of it were already passed on: it must be read to its end.
    cut: Option<Option<Gtid>>,
}

impl Numbering {
    pub(super) fn new(resume: Resume) -> Self {
        Self { handed_over: resume.low_watermark, resume, elsewhere: SequenceNumber(0), cut: None }
    }

    pub(super) fn handed_over(&mut self, transaction: SequenceNumber) {
        self.handed_over = self.handed_over.max(transaction);
    }

    /// True when it was already read to its end.
    pub(in crate::engine) fn is_handed_over(&self, transaction: SequenceNumber) -> bool {
        transaction <= self.handed_over
    }

    /// What former runs have committed.
    pub(in crate::engine) fn committed(&self) -> TableProgress {
        TableProgress::of_stream(&self.resume)
    }

    /// True when a former run committed it.
    pub(in crate::engine) fn was_committed(&self, transaction: SequenceNumber) -> bool {
        self.resume.committed_above.contains(transaction)
    }

    /// The same, and its number was counted in the log of another server.
    pub(in crate::engine) fn was_committed_elsewhere(&self, transaction: SequenceNumber) -> bool {
        transaction <= self.elsewhere && self.was_committed(transaction)
    }

    /// True when the transaction is in the target already, or was read before.
    pub(super) fn is_known(&self, transaction: SequenceNumber) -> bool {
        self.is_handed_over(transaction) || self.was_committed(transaction)
    }

    /// The log comes from another server, which may have another order.
    pub(super) fn change_server(&mut self, location: &Location, low_watermark: SequenceNumber) -> Result<(), Error> {
        let last = self.resume.committed_above.last().unwrap_or_default();
        self.elsewhere = last.max(self.handed_over);
        let has_several_domains = matches!(&location.gtid, Some(set @ GtidSet::MariaDb(_)) if set.may_be_reordered());
        if has_several_domains && last > low_watermark {
            return Err(Error::OtherOrder { transaction: self.handed_over.next() });
        }
        Ok(())
    }

    /// A domain that is new to the committed transactions may have another place among them in another server's log.
    fn check_domain(&self, transaction: SequenceNumber, gtid: Option<&Gtid>) -> Result<(), Error> {
        let is_among_committed =
            transaction <= self.elsewhere && self.resume.committed_above.last() >= Some(transaction);
        match gtid {
            Some(gtid @ Gtid::MariaDb(_)) if is_among_committed && !self.committed().agrees(transaction, gtid) => {
                Err(Error::OtherOrder { transaction })
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Numbers are only valid while the order of the log is the same. Where the GTIDs of the committed-above set are
    /// known, the number and the GTID of a transaction must agree. They do not after a change to a server with another
    /// order.
    fn check_order(&self, transaction: SequenceNumber, gtid: &Gtid) -> Result<(), Error> {
        let Resume { committed_above, committed_above_gtid, .. } = &self.resume;
        let is_past_all = committed_above.last().is_none_or(|last| transaction > last);
        if is_past_all || committed_above_gtid.is_empty() || self.is_handed_over(transaction) {
            return Ok(());
        }
        let is_named = committed_above_gtid.iter().any(|set| set.contains(gtid));
        if is_named == committed_above.contains(transaction) {
            return Ok(());
        }
        Err(Error::OtherOrder { transaction })
    }
}

impl Reader {
    /// XID, COMMIT, or the end of a statement that stands alone.
    pub(super) fn end_transaction(&mut self, src_ts: Option<UnixMillis>) -> Result<(), RunError> {
        let start = self.stream.transaction_start().clone();
        let gtid = self.stream.transaction().and_then(|transaction| transaction.gtid.clone());
        self.check_order()?;
        self.counters.n_transactions += 1;
        self.numbering.cut = None;
        let boundary = self.stream.finish();
        let (number, collected) = self.intake.end();
        self.hand_over_rows(number, collected, Some(boundary), Ends { start, gtid, src_ts });
        self.away.end_transaction();
        Ok(())
    }

    /// Checks the number of a source transaction that ends with the current event, unless it has slices.
    pub(in crate::engine) fn check_order(&self) -> Result<(), RunError> {
        self.check_begun_ddls()?;
        let is_whole = self.intake.current() == self.intake.transaction_first();
        if let (true, Some(gtid), Flavor::MySql) = (is_whole, self.stream.place().gtid, self.config.flavor) {
            self.numbering.check_order(self.intake.current(), gtid).map_err(|error| self.error(&error))?;
        }
        Ok(())
    }

    /// The intents of a DDL are found by its number. With another number it would run twice, and another DDL would be
    /// taken for it.
    pub(in crate::engine) fn check_begun_ddls(&self) -> Result<(), RunError> {
        let (begun, transaction) = (&self.away.begun_ddls, self.intake.current());
        let Some(gtid) = self.stream.place().gtid.filter(|_| !begun.is_empty()).map(Gtid::to_string) else {
            return Ok(());
        };
        let known = begun.get(&transaction).and_then(Option::as_ref);
        let is_other = known.is_some_and(|own| *own != gtid);
        // A DDL inside a transaction has the GTID of its other slices.
        let is_early = !self.stream.is_open()
            && known.is_none()
            && begun.range(transaction..).any(|(_, own)| own.as_ref() == Some(&gtid));
        if (is_other || is_early) && !self.numbering.is_handed_over(transaction) {
            return Err(self.error(&Error::OtherOrder { transaction }));
        }
        Ok(())
    }

    /// The slice is full, or there is a DDL inside the transaction.
    pub(in crate::engine) fn cut_slice(&mut self, src_ts: Option<UnixMillis>) -> Result<(), RunError> {
        let start = self.stream.transaction_start().clone();
        let gtid = self.stream.transaction().and_then(|transaction| transaction.gtid.clone());
        self.check_slices()?;
        self.check_begun_ddls()?;
        let coming = self.roll_back_ahead()?;
        self.numbering.cut = Some(gtid.clone());
        let (number, collected) = self.intake.cut();
        if let Some(rollback) = coming {
            self.savepoints.move_to(rollback, self.intake.savepoint());
        }
        self.hand_over_rows(number, collected, None, Ends { start, gtid, src_ts });
        Ok(())
    }

    /// A GTID does not say which slices are committed. So another MySQL server's slices are refused among committed
    /// numbers, unless their transaction is the first after the watermark and the only one that was begun.
    fn check_slices(&self) -> Result<(), RunError> {
        let (transaction, Numbering { resume, elsewhere, .. }) = (self.intake.transaction_first(), &self.numbering);
        let is_alone = || {
            let (read, named) = (self.stream.span().end.gtid, &resume.committed_above_gtid);
            transaction == resume.low_watermark.next()
                && resume.committed_above.contains(transaction)
                && self.stream.place().gtid.is_some_and(|gtid| named.iter().any(|set| set.contains(gtid)))
                && read.is_some_and(|read| named.iter().all(|set| read.contains_set(set)))
        };
        let is_among_committed = transaction <= *elsewhere && resume.committed_above.last() >= Some(transaction);
        if self.config.flavor == Flavor::MySql && ((is_among_committed && !is_alone()) || self.has_uncertain_slices()) {
            return Err(self.error(&Error::OtherOrder { transaction }));
        }
        Ok(())
    }

    /// All servers count the same rows, but the bytes of their images may differ. So if the target contains slices that
    /// were cut by bytes on another server, their numbers cannot be matched here.
    pub(super) fn check_cut(&self) -> Result<(), RunError> {
        let transaction = self.intake.transaction_first();
        if self.intake.is_full_of_bytes() && transaction <= self.numbering.elsewhere {
            return Err(self.error(&Error::OtherOrder { transaction }));
        }
        Ok(())
    }

    /// A transaction begins. If the one before it did not end, it had no effect. But if slices of it were already
    /// passed on, they have one, and the same transaction must follow.
    pub(super) fn begin_transaction(&mut self, gtid: Option<&Gtid>) -> Result<(), RunError> {
        if let Some(cut) = &self.numbering.cut
            && (cut.as_ref() != gtid || self.stream.is_open())
        {
            let transaction = self.intake.current();
            return Err(self.error(&Error::OtherOrder { transaction }));
        }
        self.intake.rewind();
        self.savepoints = Savepoints::new(self.intake.beginning());
        self.are_savepoints_counted = true;
        self.left_out.clear();
        self.xa = None;
        self.to_archive = None;
        self.numbering.check_domain(self.intake.current(), gtid).map_err(|error| self.error(&error))?;
        self.check_fixed_orders(gtid)
    }

    /// The log advanced between transactions.
    pub(super) fn pass(&mut self, position: BinlogPosition) {
        if self.intake.current() == self.numbering.handed_over.next() {
            self.reads.push_back(Read::Passed(position));
        }
    }

    /// Numbers a DDL.
    pub(in crate::engine) fn end_ddl(&mut self, work: Work, src_ts: Option<UnixMillis>) {
        let (number, boundary) = if self.stream.is_open() {
            self.numbering.cut = Some(self.stream.transaction().and_then(|it| it.gtid.clone()));
            (self.intake.cut().0, None)
        } else {
            self.numbering.cut = None;
            self.counters.n_transactions += 1;
            self.away.end_transaction();
            (self.intake.end().0, Some(self.stream.finish()))
        };
        if self.numbering.is_handed_over(number) {
            return;
        }
        if self.numbering.was_committed(number) {
            self.counters.n_transactions_resumed += 1;
        }
        self.hand_over(Numbered { number, boundary, src_ts, work });
    }

    fn hand_over_rows(&mut self, number: SequenceNumber, rows: Collected, boundary: Option<Boundary>, ends: Ends) {
        if self.numbering.is_handed_over(number) {
            return;
        }
        if self.numbering.was_committed(number) {
            self.counters.n_transactions_resumed += 1;
        }
        let Ends { start, gtid, src_ts } = ends;
        let end = self.stream.event_end().clone();
        let is_in_safe_mode = self.safe_mode.covers(number, &end, src_ts);
        let Collected { changes, postponed, n_bytes, mut uses, safe: has_replayed_changes } = rows;
        let n_own = uses.len();
        if !self.numbering.was_committed(number) {
            uses.extend(self.away.uses());
        }
        let safe = is_in_safe_mode || has_replayed_changes;
        let xa = self.xa.take();
        match &xa {
            Some(StoredEvents::Store { xid, events }) => self.prepared.insert(xid.clone(), Arc::clone(events)),
            Some(StoredEvents::Delete { xid }) => self.prepared.remove(xid),
            None => {}
        }
        let n_bytes = n_bytes + xa.as_ref().map_or(0, StoredEvents::n_bytes);
        let transaction = Transaction {
            changes,
            n_bytes,
            safe,
            start,
            end,
            gtid,
            src_ts,
            xa,
            archived: self.to_archive.take(),
            metadata: None,
        };
        if !postponed.is_empty() {
            let work = Work::Postponed { n_bytes, keys: transaction.keys(), uses };
            self.hand_over(Numbered { number, boundary, src_ts, work });
            // The DDL for which its first rows waited may be finished by now.
            self.may_complete |= !postponed.iter().any(|row| self.running_ddls.change_before(number, &row.routed.uses));
            self.postponed.push(number, PostponedTransaction { transaction, rows: postponed });
            return;
        }
        let work = if transaction.is_empty() && uses.len() == n_own {
            Work::Nothing
        } else {
            Work::Rows { transaction, uses }
        };
        self.hand_over(Numbered { number, boundary, src_ts, work });
    }
}

/// Where a transaction began, and when it ended.
struct Ends {
    start: BinlogPosition,
    gtid: Option<Gtid>,
    src_ts: Option<UnixMillis>,
}
