//! When a validator session lists the tables, begins and ends passes, and starts its jobs.
//!
//! The follower has compared the changed rows up to `validated`.
//!
//! `Mode::Full` follows changes and repeats passes. `Mode::Fast` only follows, except for a
//! `recovery_pass` after changes were missed. An operator requests a pass by raising `min_pass`.
//! While a cutover waits (`is_urgent`), passes are not repeated, but tables that another writer has
//! outdated are scanned again, and so are those that the cutover names.
//!
//! `inbox.unanswered` has replication's requests for scans.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use dm_config::task::DepartedShards;
use dm_model::{Location, TableName};
use dm_runtime::clock;
use dm_store::validation::{Selection, configured_mode};
use dm_validation::{
    record::{DifferenceState, Mode, OtherWriter, RowKey, Status, StoredDifference},
    table_results::MAX_DIFFERENCES,
};
use tokio::time::Instant;
use tracing::info;

use super::{JobKind, Session, headroom, leftovers};
use crate::{
    catalog::{Catalog, Entry},
    compare::MAX_KEYS,
    error::Result,
    follower,
    job::Job,
    repair,
    scan::{self, bundle},
    servers::Servers,
    subtask::OWN,
};

const RECHECK_INTERVAL: Duration = Duration::from_secs(3);
/// How many queued tables are considered for a bundle, so that the cost per table does not grow
/// with their number.
const BUNDLE_LOOKAHEAD: usize = 300;
/// A smaller backlog is not worth a restart of the follower. A cutover has to wait for a larger
/// one, at a few MB per second.
const MIN_SKIPPED_BYTES: u64 = 1 << 20;

impl Session<'_> {
    /// The follower comes first: a scan only counts if all changes after its start are followed.
    pub(super) async fn start_jobs(&mut self) -> Result<()> {
        leftovers::poll(self).await?;
        self.start_follower().await?;
        self.advance_pass().await?;
        self.list().await?;

        if self.uses_headroom && !self.jobs.has(&JobKind::Headroom) {
            self.jobs.spawn(JobKind::Headroom, headroom::run);
        }

        self.start_watch().await?;
        self.fill_queue();
        self.start_scans().await?;
        self.start_repair().await?;
        self.start_recheck().await
    }

    /// Starts the job that rewrites differing rows in the target, if an operator has requested that
    /// for any.
    async fn start_repair(&mut self) -> Result<()> {
        if self.status.differences.n_open > 0 && !self.jobs.has(&JobKind::Repair) {
            let selection = Selection { states: Some(repair::REQUESTED), ..Selection::default() };
            let requested = self.store.differences(selection, 2 * MAX_DIFFERENCES).await?;
            if !requested.is_empty() {
                // A repair must know all current shards.
                self.is_listed = false;
                self.list().await?;
                self.jobs.spawn(JobKind::Repair, |job| repair::run(job, requested));
            }
        }
        Ok(())
    }

    /// Starts the follower at `validated` if that is a location of the same source server.
    /// Otherwise all results are discarded, and it normally starts at the binlog's end.
    async fn start_follower(&mut self) -> Result<()> {
        if !self.follows() || self.jobs.has(&JobKind::Follower) {
            return Ok(());
        }

        let (uuid, mut start) = self.source_end().await?;
        match &self.status.validated {
            Some(validated) if uuid == self.status.source_uuid => start.clone_from(validated),
            Some(_) | None => {
                // The first start in `Fast`: no scan will cover the changes that replication has
                // yet to apply, so begin at replication's location. A task file's mode also covers
                // what was applied before this session opened.
                if self.status.mode == Mode::Fast && self.status.source_uuid.is_empty() {
                    let progress = self.inbox.progress.borrow();
                    let is_configured = configured_mode(&self.subtask.config) == Mode::Fast;
                    let began_at = if is_configured { progress.began_at.as_ref() } else { None };
                    start.clone_from(began_at.unwrap_or(&progress.applied.location));
                }

                // The source has failed over.
                if self.status.validated.is_some() {
                    self.status.recovery_pass = self.status.pass + 1;
                }

                info!(
                    location = %start,
                    "validation of changes begins, and earlier results are discarded"
                );
                self.reset(|_| true);
                (self.status.validated, self.status.source_uuid, self.is_listed) =
                    (Some(start.clone()), uuid, false);
            }
        }

        self.list().await?;
        self.jobs.spawn(JobKind::Follower, |job| follower::run(job, start));

        Ok(())
    }

    /// Ends the pass if it is complete, or begins one if that is due.
    async fn advance_pass(&mut self) -> Result<()> {
        let Status { pass, finished_pass, min_pass, recovery_pass, mode, .. } = self.status;
        let has_rested =
            self.pass_ended_at.elapsed() >= self.subtask.config.validate.validate_interval;
        let repeats = finished_pass == pass && mode == Mode::Full && has_rested && !self.is_urgent;
        if self.runs_passes() && (pass < min_pass.max(recovery_pass).max(1) || repeats) {
            let end = self.source_end().await;

            // A source that is only copied needs neither a binlog nor the privilege to read it.
            let (uuid, end) =
                if self.subtask.is_replicating() { Some(end?) } else { end.ok() }.unzip();
            if !mode.follows_changes() {
                (self.status.validated, self.status.source_uuid) =
                    (end.clone(), uuid.unwrap_or_default());
            }

            // A scan that resumes from a `cursor` read some rows before `end`. Such a pass does not
            // cover all changes up to `end`, so the follower must not skip them.
            let resumes_scan = self.table_results.tables().any(|table| table.cursor.is_some());
            self.pass_start = if resumes_scan { None } else { end };
            (self.status.pass, self.is_listed) = (min_pass.max(pass + 1), false);
        } else if finished_pass < pass && self.is_listed && self.is_pass_complete() {
            (self.status.finished_pass, self.pass_ended_at) = (pass, Instant::now());
            if finished_pass == 0 {
                info!(
                    n_differences = self.status.differences.n_open,
                    "first validation pass finished"
                );
            }

            self.skip_scanned_changes();
        }

        Ok(())
    }

    /// Whether every table has a result of the current pass. In `Full`, detached tables and *stuck*
    /// ones, whose scans keep being interrupted, do not keep the others from their next pass.
    fn is_pass_complete(&self) -> bool {
        let progress = self.inbox.progress.borrow();
        let repeats = self.status.mode == Mode::Full;
        let mut unfinished = self
            .table_results
            .tables()
            .filter(|it| it.pass < self.status.pass)
            .map(|it| &it.source);
        unfinished.all(|table| {
            repeats && (progress.is_detached(table) || self.table_results.is_stuck(table))
        })
    }

    /// A follower that is a whole pass behind skips what the pass has compared.
    fn skip_scanned_changes(&mut self) {
        let (Some(start), Some(validated)) = (self.pass_start.take(), &self.status.validated)
        else {
            return;
        };

        let has_covered_all =
            self.table_results.tables().all(|table| table.pass >= self.status.pass);

        let is_far = validated.position.file != start.position.file
            || start.position.offset.saturating_sub(validated.position.offset) > MIN_SKIPPED_BYTES;
        if has_covered_all && validated.position.is_before(&start.position) && is_far {
            self.status.validated = Some(start);
            self.jobs.retain(|kind| *kind != JobKind::Follower);
        }
    }

    async fn source_end(&mut self) -> Result<(String, Location)> {
        let mut sources = self.context.pool.new_sources();
        let source = sources.get(OWN).await?;
        Ok((source.facts().server_uuid.clone(), source.binlog_end().await?))
    }

    /// Reads the list of tables again unless it is current. Discards the results of tables that are
    /// gone, and those that depend on a set of merged source tables (`group`) that has changed.
    pub(super) async fn list(&mut self) -> Result<()> {
        if self.is_listed {
            return Ok(());
        }

        let mut servers =
            Servers { sources: self.context.pool.new_sources(), ..self.context.pool.take().await? };
        let catalog = Arc::new(Catalog::list(&self.subtask, &mut servers).await?);
        let former = self.context.catalog();

        self.context.pool.put_back(Servers { sources: self.context.pool.new_sources(), ..servers });
        self.reset(|name| match (former.tables.get(name), catalog.tables.get(name)) {
            (Some(old), Some(new)) => old.is_merged() && !new.is_merged(),
            (_, new) => new.is_none(),
        });

        let routes = catalog
            .tables
            .iter()
            .map(|(name, entry)| (name.clone(), entry.shard.target.clone()))
            .collect();

        // A row of another writer must stop the sweep that may follow a shard's end. So `Seen`
        // becomes a fact, ignored differences stay, and open ones are left to the next recheck.
        let may_sweep = self.subtask.is_replicating()
            && self.subtask.config.departed_shards == DepartedShards::Delete;
        let is_marked = |name: &TableName| {
            former.tables.get(name).is_some_and(|entry| entry.is_merged() && !entry.is_unmarked())
        };
        let written = self.table_results.tables().filter(|table| {
            table.other_writer == Some(OtherWriter::Seen)
                && !catalog.tables.contains_key(&table.source)
                && !is_marked(&table.source)
        });
        let written: Vec<TableName> = written.map(|table| table.target.clone()).collect();
        if may_sweep && !written.is_empty() {
            self.store.note_other_writer(written).await?;
        }

        for table in self.table_results.set_tables(routes) {
            let states = may_sweep.then_some(repair::REQUESTED);
            let selection = Selection { table: Some(&table), states, ..Selection::default() };
            self.store.resolve(self.subtask.epoch, selection, scan::TABLE_GONE).await?;
            self.store.remove_table(self.subtask.epoch, &table).await?;
        }

        leftovers::adopt(self, &catalog).await?;

        // File replication's requests under the catalog's spelling of the name, and answer those
        // for tables that do not exist.
        for (table, replies) in std::mem::take(&mut self.inbox.unanswered) {
            match catalog.find(&table) {
                Some(entry) => self
                    .inbox
                    .unanswered
                    .entry(entry.shard.name.clone())
                    .or_default()
                    .extend(replies),
                None => replies.into_iter().for_each(|reply| drop(reply.send(None))),
            }
        }

        self.status.n_estimated_rows = catalog.tables.values().map(|entry| entry.n_rows).sum();
        self.context.set_catalog(catalog);
        self.is_listed = true;

        Ok(())
    }

    fn fill_queue(&mut self) {
        self.deferred.retain(|_, (until, _)| *until > Instant::now());
        self.finished.clear();
        self.queue = self.inbox.unanswered.keys().cloned().collect();

        if self.runs_passes() {
            // `due` yields the tables without a result and, given a pass, also those whose result
            // is older.
            let includes_older = !self.is_urgent || !self.subtask.is_replicating();
            let pass = includes_older.then_some(self.status.pass);
            self.queue.extend(self.table_results.due(pass).cloned());
            if self.is_urgent {
                self.queue.extend(self.table_results.outdated().cloned());
                self.queue.extend(self.table_results.rescans().cloned());
            }
        }
    }

    pub(super) async fn start_scans(&mut self) -> Result<()> {
        let catalog = self.context.catalog();
        let parallelism = self.subtask.parallelism();

        // Scans that replication has requested (`inbox.unanswered`) may use twice the parallelism,
        // so that they do not wait for large tables.
        while let Some(next) = self.queue.front()
            && self.jobs.n_scans()
                < parallelism * (1 + usize::from(self.inbox.unanswered.contains_key(next)))
            && let Some(table) = self.queue.pop_front()
        {
            let Some(entry) = catalog.tables.get(&table).cloned() else { continue };
            if !self.is_ready(&table) {
                continue;
            }
            if self.may_join(&[], &entry) {
                self.start_bundle(&catalog, entry).await?;
                continue;
            }

            let open = self
                .open_differences(
                    Selection { table: Some(&table), ..Selection::default() },
                    2 * MAX_DIFFERENCES,
                )
                .await?;
            let cursor = self.begin_scan(&table);
            let is_requested = self.inbox.unanswered.contains_key(&table);
            let is_rescan = self.table_results.is_rescanned(&table);
            self.jobs.spawn(JobKind::Scan { table, pass: self.status.pass }, |job| {
                scan::run(Job { is_requested, is_rescan, ..job }, entry, cursor, open)
            });
        }

        Ok(())
    }

    /// Starts one job for `first` and for the small tables among the next in the queue.
    async fn start_bundle(&mut self, catalog: &Catalog, first: Arc<Entry>) -> Result<()> {
        let mut tables = BTreeSet::from([first.shard.name.clone()]);
        let mut entries = vec![first];
        for table in self.queue.iter().filter(|table| self.is_ready(table)).take(BUNDLE_LOOKAHEAD) {
            if let Some(entry) = catalog.tables.get(table)
                && self.may_join(&entries, entry)
                && tables.insert(table.clone())
            {
                entries.push(Arc::clone(entry));
            }
        }

        for table in &tables {
            self.begin_scan(table);
        }

        // Only a table's own scan resolves its stored differences. The bundle leaves it to that.
        if self.status.differences.n_open > 0 {
            let differing = self.store.tables_with(&DifferenceState::OPEN).await?;
            entries.retain(|entry| !differing.contains(&entry.shard.name));
        }

        let is_rescan = tables.iter().any(|table| self.table_results.is_rescanned(table));
        self.jobs.spawn(JobKind::Bundle { tables, pass: self.status.pass }, |job| {
            bundle::run(Job { is_rescan, ..job }, entries)
        });

        Ok(())
    }

    /// Returns the scan's cursor.
    fn begin_scan(&mut self, table: &TableName) -> Option<(usize, Option<RowKey>)> {
        let cursor = self.table_results.begin_scan(table, clock::wall());
        let config = &self.subtask.config;
        if config.scans_replica && !self.table_results.is_rescanned(table) {
            self.table_results.note_replica(
                table,
                format!("{}:{}", config.scan_from().host, config.scan_from().port),
            );
        }

        cursor
    }

    fn is_ready(&self, table: &TableName) -> bool {
        let must_wait =
            self.deferred.contains_key(table) || self.inbox.progress.borrow().is_detached(table);
        !must_wait && !self.finished.contains(table) && self.jobs.pass_of_scan(table).is_none()
    }

    /// Whether the table may be scanned in `bundle`. It gets only one attempt in a bundle, and none
    /// if replication waits for its result. Under a rate limit there are no bundles, because one
    /// could exceed it.
    fn may_join(&self, bundle: &[Arc<Entry>], entry: &Entry) -> bool {
        bundle::fits(bundle, entry)
            && !self.table_results.has_unfinished_scan(&entry.shard.name)
            && !self.inbox.unanswered.contains_key(&entry.shard.name)
            && !self.subtask.limiter.is_limited()
    }

    /// Periodically compares the next page of rows that differed earlier. After the last page, it
    /// starts over at ID 0.
    async fn start_recheck(&mut self) -> Result<()> {
        let (at, after_id) = self.rechecked;
        if self.rechecks() && at.elapsed() > RECHECK_INTERVAL && !self.jobs.has(&JobKind::Recheck) {
            let open = self
                .open_differences(Selection { after_id, ..Selection::default() }, MAX_KEYS)
                .await?;
            self.rechecked = (Instant::now(), open.get(MAX_KEYS - 1).map_or(0, |last| last.id));
            self.jobs.spawn(JobKind::Recheck, |job| scan::recheck(job, open));
        }

        Ok(())
    }

    async fn open_differences(
        &mut self,
        selection: Selection<'_>,
        limit: usize,
    ) -> Result<Vec<StoredDifference>> {
        if self.status.differences.n_open == 0 {
            return Ok(Vec::new());
        }
        Ok(self
            .store
            .differences(Selection { states: Some(&DifferenceState::OPEN), ..selection }, limit)
            .await?)
    }
}
