//! Keeps the validator's [`TableResults`], in memory.
//!
//! A table keeps its result while a later pass scans it again. It loses it when changes may have
//! gone uncompared.
//!
//! A `Pending` table has no result; a `Compared` one may still have single rows that differ.

mod cascades;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use dm_model::{TableName, UnixMillis};

pub use self::cascades::{CascadeTracker, ParentChange};
use crate::record::{
    ColumnChange, Leftovers, OtherWriter, Rescan, RowKey, Status, TableCounts, TableState,
    TableStatus,
};

/// With more differences than this, a table differs as a whole, and no further ones are stored.
pub const MAX_DIFFERENCES: usize = 10_000;
/// A table is stuck once so many of its scans in a row were interrupted.
const MAX_INTERRUPTIONS: usize = 3;
/// An event advances [`TableStatus::explained_until`] by the time for which the table has been
/// busy, within these limits. So a busy table's record is saved once a minute, and the event of a
/// quiet one hides no later unlogged write.
const MIN_COVER_MS: i64 = 1_000;
const MAX_COVER_MS: i64 = 60_000;

/// The results of a subtask's tables: which need a scan, and which have changed since they were
/// saved.
#[derive(Debug, Default)]
pub struct TableResults {
    tables: BTreeMap<TableName, TableStatus>,
    unsaved: BTreeSet<TableName>,
    /// Tables whose current scan cannot prove them equal.
    invalidated_scans: BTreeSet<TableName>,
    /// Differences since the table's last scan began.
    n_differences: BTreeMap<TableName, usize>,
    /// How often a scan of the table was begun or resumed since one last finished.
    n_attempts: BTreeMap<TableName, usize>,
    /// Since when the table has had events without a long pause.
    busy_since: BTreeMap<TableName, UnixMillis>,
    /// The cutover's requests, in their order, and the index of each by its table.
    rescans: Vec<Rescan>,
    rescan_idxs: BTreeMap<TableName, usize>,
}

impl TableResults {
    pub fn new(stored: Vec<TableStatus>) -> Self {
        Self {
            tables: stored.into_iter().map(|table| (table.source.clone(), table)).collect(),
            ..Self::default()
        }
    }

    pub fn tables(&self) -> impl Iterator<Item = &TableStatus> {
        self.tables.values()
    }

    pub fn is_pending(&self, name: &TableName) -> bool {
        self.tables.get(name).is_some_and(|table| table.state == TableState::Pending)
    }

    /// The tables that are [outdated](TableStatus::is_outdated).
    pub fn outdated(&self) -> impl Iterator<Item = &TableName> {
        self.tables().filter(|table| table.is_outdated()).map(|table| &table.source)
    }

    /// Whether the table is [outdated](TableStatus::is_outdated).
    pub fn is_outdated(&self, name: &TableName) -> bool {
        self.tables.get(name).is_some_and(TableStatus::is_outdated)
    }

    /// Replaces the cutover's requests.
    pub fn set_rescans(&mut self, rescans: Vec<Rescan>) {
        if rescans != self.rescans {
            self.rescan_idxs = rescans.iter().map(|it| it.table.clone()).zip(0..).collect();
            self.rescans = rescans;
        }
    }

    /// Whether the table is among the [`rescans`](Self::rescans).
    pub fn is_rescanned(&self, name: &TableName) -> bool {
        let requested = self.rescan_idxs.get(name).zip(self.tables.get(name));
        requested.is_some_and(|(idx, table)| self.rescans[*idx].is_due(table))
    }

    /// The tables whose [`Rescan`] is due, in the requested order.
    pub fn rescans(&self) -> impl Iterator<Item = &TableName> {
        self.rescans.iter().map(|rescan| &rescan.table).filter(|name| self.is_rescanned(name))
    }

    /// Whether the table's scans keep being interrupted, as by frequent DDL. Other tables must not
    /// wait for it.
    pub fn is_stuck(&self, name: &TableName) -> bool {
        self.n_attempts.get(name).is_some_and(|n_attempts| *n_attempts > MAX_INTERRUPTIONS)
    }

    /// Whether a scan of the table has begun, and none has finished since.
    pub fn has_unfinished_scan(&self, name: &TableName) -> bool {
        self.n_attempts.contains_key(name)
            || self.tables.get(name).is_some_and(|table| table.cursor.is_some())
    }

    /// Takes the current source tables with their targets. Returns the tables that no longer exist.
    pub fn set_tables(&mut self, routes: BTreeMap<TableName, TableName>) -> Vec<TableName> {
        let mut former = std::mem::take(&mut self.tables);
        for (source, target) in routes {
            let table = former
                .remove(&source)
                .filter(|known| known.target == target)
                .unwrap_or_else(|| {
                    self.unsaved.insert(source.clone());
                    TableStatus::pending(source.clone(), target)
                });
            self.tables.insert(source, table);
        }

        self.n_attempts.retain(|name, _| !former.contains_key(name));
        self.busy_since.retain(|name, _| !former.contains_key(name));
        former.into_keys().collect()
    }

    /// Sets the table's [`basis`](TableStatus::basis), the checksum of the shards and omitted DDL
    /// on which its result rests, with its uncounted leftovers. If the basis has changed, this
    /// discards the result and returns true.
    pub fn rebase(
        &mut self,
        name: &TableName,
        basis: Option<u64>,
        leftovers: Option<Leftovers>,
    ) -> bool {
        if self.tables.get(name).is_none_or(|table| table.basis == basis) {
            return false;
        }

        self.reset(name);
        self.change(name, |table| (table.basis, table.leftovers) = (basis, leftovers));
        true
    }

    /// The chunk that the scan has just finished had `n_rows` leftover rows.
    pub fn count_leftovers(&mut self, name: &TableName, n_rows: u64) {
        self.change(name, |table| {
            if let Some(leftovers) = &mut table.leftovers {
                leftovers.n_rows_scanned += n_rows;
            }
        });
    }

    /// Discards the table's result and its unfinished scan.
    pub fn reset(&mut self, name: &TableName) {
        self.change(name, |table| {
            (table.state, table.cursor, table.scan_began_at) = (TableState::Pending, None, None)
        });
    }

    /// Records that the values of `column` change in the target. Returns whether that is new.
    pub fn note_column(&mut self, name: &TableName, column: String, change: ColumnChange) -> bool {
        let known = self.tables.get(name).map(|table| table.changed_columns.get(&column));
        let is_new = known.is_some_and(|known| known != Some(&change));
        if is_new {
            self.change(name, |table| {
                table.changed_columns.insert(column, change);
            });
        }
        is_new
    }

    /// Has the table's miscomputed columns compared again, because their expressions may have been
    /// changed. It discards the table's result.
    pub fn forget_miscomputed(&mut self, name: &TableName) {
        self.reset(name);
        self.change(name, |table| {
            table.changed_columns.retain(|_, change| *change != ColumnChange::Miscomputed);
        });
    }

    /// Discards the table's result if the reverse task has inherited it from the task that was cut
    /// over. A running scan continues.
    pub fn discard_inherited(&mut self, name: &TableName) {
        self.change(name, |table| {
            if table.inherited.take().is_some() {
                table.state = TableState::Pending;
            }
        });
    }

    /// A change of the table was not compared. A running scan may finish, but another must follow.
    pub fn invalidate_scan(&mut self, name: &TableName) {
        self.invalidated_scans.insert(name.clone());
        self.change(name, |table| {
            table.cursor = None;
            if table.state == TableState::Compared {
                table.state = TableState::Pending;
            }
        });
    }

    /// The target table may have changed outside replication. Only a scan that begins later covers
    /// that.
    pub fn note_other_writer(&mut self, name: &TableName, writer: OtherWriter) {
        self.change(name, |table| {
            table.other_writer = table.other_writer.max(Some(writer));
            table.scan_other_writer = table.scan_other_writer.max(Some(writer));
        });
    }

    /// The follower has read a row event of the table at `read_at`.
    pub fn note_event(&mut self, name: &TableName, read_at: UnixMillis) {
        let Some(until) = self.tables.get(name).map(|table| table.explained_until) else { return };
        if until >= Some(read_at) {
            return;
        }

        let busy_since = self.busy_since.entry(name.clone()).or_insert(read_at);
        if until.is_none_or(|until| read_at.0 - until.0 > MAX_COVER_MS) {
            *busy_since = read_at;
        }

        let cover_ms = (read_at.0 - busy_since.0).clamp(MIN_COVER_MS, MAX_COVER_MS);
        self.change(name, |table| table.explained_until = Some(UnixMillis(read_at.0 + cover_ms)));
    }

    /// Begins or resumes a scan, and returns its cursor.
    pub fn begin_scan(
        &mut self,
        name: &TableName,
        now: UnixMillis,
    ) -> Option<(usize, Option<RowKey>)> {
        self.invalidated_scans.remove(name);
        self.n_differences.remove(name);
        let is_rescanned = self.is_rescanned(name);
        let table = self.tables.get_mut(name)?;
        *self.n_attempts.entry(name.clone()).or_default() += 1;

        // The unfinished scan may have read some rows before the request.
        if is_rescanned {
            table.cursor = None;
        }

        if table.cursor.is_none() {
            (table.n_rows_scanned, table.scan_began_at, table.scan_other_writer) =
                (0, Some(now), None);
            table.scan_replica = None;
            (table.n_bytes_scanned, table.scan_cost_us) = (0, 0);
            table.explained_until = table.explained_until.max(Some(now));
            if let Some(leftovers) = &mut table.leftovers {
                leftovers.n_rows_scanned = 0;
            }
        }

        table.cursor.clone()
    }

    /// The scan that has just begun or resumed reads the replica at `address`.
    pub fn note_replica(&mut self, name: &TableName, address: String) {
        if let Some(table) = self.tables.get_mut(name) {
            table.scan_replica = Some(address);
        }
    }

    /// All chunks up to `cursor` are compared. The last of them had `n_rows` source rows.
    pub fn advance(&mut self, name: &TableName, cursor: (usize, Option<RowKey>), n_rows: u64) {
        let cursor = if self.invalidated_scans.contains(name) { None } else { Some(cursor) };
        self.change(name, |table| {
            (table.cursor, table.n_rows_scanned) = (cursor, table.n_rows_scanned + n_rows)
        });
    }

    /// The source rows of the chunk that was compared last had `n_bytes`.
    pub fn count_bytes(&mut self, name: &TableName, n_bytes: u64) {
        self.change(name, |table| table.n_bytes_scanned += n_bytes);
    }

    /// The table's scan has worked for this time since the last call.
    pub fn count_cost(&mut self, name: &TableName, cost: Duration) {
        self.change(name, |table| table.scan_cost_us += cost.as_micros() as u64);
    }

    /// Ends a scan that counts for `pass`.
    pub fn finish(&mut self, name: &TableName, pass: u64, state: TableState, notes: Vec<String>) {
        self.n_attempts.remove(name);
        let is_invalidated = self.invalidated_scans.remove(name) && state == TableState::Compared;
        self.change(name, |table| {
            table.state = if is_invalidated { TableState::Pending } else { state };
            (table.pass, table.notes, table.cursor) = (pass, notes, None);
            table.inherited = None;

            if let Some(leftovers) = &mut table.leftovers
                && table.state == TableState::Compared
                && !leftovers.omissions.is_pending
            {
                leftovers.n_rows = Some(leftovers.n_rows_scanned);
            }

            if let Some(began_at) = table.scan_began_at.take() {
                (table.n_rows, table.compared_at) =
                    (std::mem::take(&mut table.n_rows_scanned), Some(began_at));
                table.cost_us = Some(std::mem::take(&mut table.scan_cost_us));

                // The mark of another writer normally ends with a scan that began after the write.
                // During a sweep it stays: the scan then ignores extra rows, and the sweep must
                // learn of the writer.
                let is_sweeping = table
                    .leftovers
                    .as_ref()
                    .is_some_and(|leftovers| leftovers.omissions.is_pending);
                let writer = table.scan_other_writer.take();

                // A scan that has not stored the extra rows loses what the mark stood for.
                let has_stored = table.state == TableState::Compared
                    && table.basis.is_some()
                    && table.leftovers.is_none()
                    && table.has_searched_extra_rows();
                table.knows_extra_rows =
                    has_stored || (table.knows_extra_rows && table.other_writer.is_none());

                if !is_sweeping || table.other_writer != Some(OtherWriter::Seen) {
                    table.other_writer = writer;
                }
                table.replica = table.scan_replica.take();
            }
        });
    }

    /// Counts differences. Returns the table's state if there are too many now.
    pub fn count_differences(&mut self, name: &TableName, n_more: usize) -> Option<TableState> {
        let count = self.n_differences.entry(name.clone()).or_default();
        *count += n_more;
        (*count > MAX_DIFFERENCES)
            .then(|| TableState::Different(format!("more than {MAX_DIFFERENCES} rows differ")))
    }

    /// The tables to scan: first those without a result, then, if `pass` is given, those with an
    /// older one. Stuck tables come last.
    pub fn due(&self, pass: Option<u64>) -> impl Iterator<Item = &TableName> {
        let pending = self.tables().filter(|it| it.state == TableState::Pending);
        let old =
            self.tables().filter(move |it| it.state != TableState::Pending && Some(it.pass) < pass);
        let mut due: Vec<_> = pending.chain(old).map(|table| &table.source).collect();
        due.sort_by_key(|name| self.is_stuck(name));
        due.into_iter()
    }

    pub fn take_unsaved(&mut self) -> Vec<TableStatus> {
        std::mem::take(&mut self.unsaved)
            .iter()
            .filter_map(|name| self.tables.get(name))
            .cloned()
            .collect()
    }

    /// Updates the fields of `status` that summarize the tables.
    pub fn summarize(&self, status: &mut Status) {
        let mut counts = TableCounts::default();
        for table in self.tables() {
            match table.proven_state() {
                TableState::Pending => counts.n_pending += 1,
                TableState::Compared => counts.n_compared += 1,
                TableState::Different(_) => counts.n_different += 1,
                TableState::NotCompared(_) => counts.n_not_compared += 1,
            }

            let is_compared = *table.proven_state() == TableState::Compared;
            counts.n_miscomputed += u64::from(is_compared && table.miscomputed().next().is_some());
            counts.n_with_changed_columns += u64::from(!table.changed_columns.is_empty());
        }

        (status.tables, status.n_outdated) = (Some(counts), self.outdated().count() as u64);
        status.n_rescans = self.rescans().count() as u64;
        status.n_pass_rows = self
            .tables()
            .map(|it| if it.pass < status.pass { it.n_rows_scanned } else { it.n_rows })
            .sum();
        status.oldest_comparison = self
            .tables()
            .filter(|it| it.state == TableState::Compared)
            .filter_map(|it| it.compared_at)
            .min();

        let summary = &mut status.leftovers;
        let of_tables = self.tables().filter_map(|table| table.leftovers.as_ref());
        (summary.n_rows, summary.n_kept_rows) = (0, 0);
        for Leftovers { n_rows, is_intended, .. } in of_tables.chain(&summary.abandoned) {
            let sum = if *is_intended { &mut summary.n_kept_rows } else { &mut summary.n_rows };
            *sum += n_rows.unwrap_or(0);
        }
    }

    /// Changes a table's record, and marks it as unsaved if it is now different.
    fn change(&mut self, name: &TableName, change: impl FnOnce(&mut TableStatus)) {
        let Some(table) = self.tables.get_mut(name) else { return };
        let before = table.clone();
        change(table);
        if *table != before {
            self.unsaved.insert(name.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{Omissions, Shortfall, Verdict};

    #[test]
    fn only_a_scan_that_stores_extra_rows_accounts_for_another_writer() {
        let (mut table_results, name) = half_scanned();
        let scan = |table_results: &mut TableResults, basis| {
            table_results.rebase(&name, basis, None);
            table_results.begin_scan(&name, UnixMillis(2));
            table_results.finish(&name, 1, TableState::Compared, Vec::new());
            table_results.tables().all(|table| table.knows_extra_rows)
        };

        assert!(!scan(&mut table_results, None));
        assert!(scan(&mut table_results, Some(1)));

        // Another shard is the first one now.
        assert!(scan(&mut table_results, None));
        table_results.note_other_writer(&name, OtherWriter::Possible);
        assert!(!scan(&mut table_results, None));
    }

    fn half_scanned() -> (TableResults, TableName) {
        let mut table_results = TableResults::default();
        let name = TableName::new("s", "t");
        table_results.set_tables([(name.clone(), name.clone())].into());
        table_results.begin_scan(&name, UnixMillis(1));
        table_results.advance(&name, (1, None), 5);
        (table_results, name)
    }

    #[test]
    fn a_table_with_omissions_is_valid_only_if_its_counted_rows_are_intended() {
        let pending = Verdict::Incomplete(Shortfall::TablesPending);
        let verdict = |table_results: &TableResults| {
            let mut status = Status::default();
            table_results.summarize(&mut status);
            status.verdict(None)
        };

        for (is_pending, is_intended, n_rows, expected) in [
            (false, false, 3, Verdict::Different),
            (false, true, 3, Verdict::Valid),
            (false, false, 0, pending),
            (true, true, 0, pending),
        ] {
            let (mut former, name) = half_scanned();
            let omissions =
                Omissions { target: name.clone(), version: 1, is_pending, is_kept: true };
            let leftovers = Leftovers { is_intended, ..Leftovers::uncounted(omissions) };
            former.rebase(&name, Some(1), Some(leftovers.clone()));
            assert_eq!(former.begin_scan(&name, UnixMillis(2)), None);
            former.advance(&name, (1, None), 5);
            former.count_leftovers(&name, n_rows);

            // A new owner continues the count.
            let mut table_results = TableResults::new(former.take_unsaved());
            assert!(!table_results.rebase(&name, Some(1), Some(leftovers)));
            table_results.begin_scan(&name, UnixMillis(3));
            table_results.finish(&name, 1, TableState::Compared, Vec::new());
            assert_eq!(verdict(&table_results), expected);

            // A sweep is not believed without another scan.
            assert!(table_results.rebase(&name, Some(2), None));
            assert_eq!(verdict(&table_results), pending);
        }
    }

    #[test]
    fn every_event_is_explained_although_few_are_saved() {
        let (mut table_results, name) = half_scanned();
        let mut stored = table_results.take_unsaved();

        for seconds in 1..=600 {
            let read_at = UnixMillis(seconds * 1000);
            table_results.note_event(&name, read_at);
            stored.extend(table_results.take_unsaved());
            assert!(stored.last().unwrap().explained_until >= Some(read_at));
        }
        assert!(stored.len() < 20, "{}", stored.len());

        // After a pause, an event explains only the next second.
        table_results.note_event(&name, UnixMillis(900_000));
        assert_eq!(table_results.take_unsaved()[0].explained_until, Some(UnixMillis(901_000)));
    }

    #[test]
    fn a_new_owner_resumes_a_scan() {
        let (mut former, name) = half_scanned();
        let mut table_results = TableResults::new(former.take_unsaved());
        assert_eq!(table_results.begin_scan(&name, UnixMillis(2)), Some((1, None)));
        table_results.finish(&name, 1, TableState::Compared, Vec::new());
        assert!(
            table_results
                .tables()
                .all(|it| (it.n_rows, it.compared_at) == (5, Some(UnixMillis(1))))
        );
        assert_eq!([1, 2].map(|pass| table_results.due(Some(pass)).count()), [0, 1]);
    }

    #[test]
    fn an_inherited_result_can_be_lost_only_until_the_first_scan() {
        let name = TableName::new("s", "t");
        let inherited = TableStatus {
            state: TableState::Compared,
            inherited: Some(Vec::new()),
            ..TableStatus::pending(name.clone(), name.clone())
        };

        for is_scanned in [false, true] {
            let mut table_results = TableResults::new(vec![inherited.clone()]);
            assert_eq!([None, Some(1)].map(|pass| table_results.due(pass).count()), [0, 1]);
            if is_scanned {
                table_results.finish(&name, 1, TableState::Compared, Vec::new());
            }

            table_results.discard_inherited(&name);
            assert_eq!(table_results.is_pending(&name), !is_scanned);
        }
    }

    #[test]
    fn a_scan_proves_nothing_if_a_change_was_skipped_meanwhile() {
        let (mut table_results, name) = half_scanned();
        table_results.invalidate_scan(&name);
        table_results.advance(&name, (2, None), 5);
        assert_eq!(
            TableResults::new(table_results.take_unsaved()).begin_scan(&name, UnixMillis(2)),
            None
        );
        table_results.finish(&name, 1, TableState::Compared, Vec::new());
        assert_eq!(table_results.due(None).count(), 1);
    }
}
