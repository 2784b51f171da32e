//! Records the metrics of one stream under DM's metric names. Nothing here affects replication.
//!
//! The driver calls the meter for each binlog event, and whenever an applier gets or answers a job.
//! At each tick, the meter also adds its measurements to the [`QueueSample`] from which `dmctl
//! explain` determines the bottleneck.

use std::{
    collections::{BTreeMap, HashMap, HashSet, VecDeque},
    sync::Arc,
    time::Instant,
};

use dm_insight::profile::{QueueSample, ReaderState, TargetTimes};
use dm_model::TableName;
use dm_replication::engine::Counters;
use dm_row::{
    change::{ChangeKind, RowChange},
    mapping::Mapping,
    search::Search,
};
use dm_store::fence::TimedPart;
use dm_subtask::counters::SubtaskMetrics;
use prometheus_client::metrics::histogram::Histogram;

use super::sampler::SampledBatch;
use crate::applier::{ApplierAnswer, ApplierJob, JobStats};

/// One for each run of a stream. The counters belong to the subtask and outlive the meter.
#[derive(Debug)]
pub(super) struct Meter {
    metrics: Arc<SubtaskMetrics>,
    histograms: EventHistograms,
    /// What each applier is working on.
    jobs: HashMap<u16, RunningJob>,
    /// The sequence numbers of split batches, until they are sent again. Their changes must not be
    /// counted as added a second time.
    returned: HashSet<u64>,
    /// When the engine finished the last event that was timed, or when new events arrived.
    idle_since: Instant,
    committed_at: Option<Instant>,
    /// Start times of the pending table definition lookups, which complete in order.
    asked: VecDeque<Instant>,
    /// The total duration of the committed batches that had rows.
    busy_secs: f64,
    n_rows: u64,
    /// The engine's counters at the last event that was timed.
    before: Counters,
    sampled_at: Instant,
    /// The time that the engine has spent on events since `sampled_at`.
    decoding_secs: f64,
    /// The time that the target has spent on statements and commits since `sampled_at`.
    target_times: TargetTimes,
    /// The inserts since `sampled_at` that all go to the last region of a TiDB table, because its
    /// key rises. By source table.
    rising_inserts: BTreeMap<TableName, u64>,
}

/// Histograms that are used for every event, so they are looked up once.
#[derive(Debug)]
struct EventHistograms {
    read: Option<Histogram>,
    size: Option<Histogram>,
    rows: Option<Histogram>,
    /// For inserts, updates and deletes.
    transform: [Option<Histogram>; 3],
    skip_rows: Option<Histogram>,
    dispatch_rows: Option<Histogram>,
    dispatch_query: Option<Histogram>,
    writing: Option<Histogram>,
    statements: Option<Histogram>,
    commit: Option<Histogram>,
    rollback: Option<Histogram>,
}

#[derive(Debug)]
struct RunningJob {
    since: Instant,
    /// The applier's label in metrics, such as `q_0`.
    queue: String,
    is_ddl: bool,
    n_rows: u64,
    counts: Vec<Count>,
    searches: Vec<Search>,
}

/// Changes of one kind to one table.
#[derive(Debug)]
struct Count {
    kind: &'static str,
    schema: String,
    table: String,
    n: u64,
    /// The source table, if these are inserts at a rising key.
    rising: Option<TableName>,
}

fn observe(histogram: Option<&Histogram>, seen: f64) {
    if let Some(histogram) = histogram {
        histogram.observe(seen);
    }
}

impl Meter {
    pub(super) fn new(metrics: Arc<SubtaskMetrics>) -> Self {
        let histograms = EventHistograms {
            read: metrics.histogram("syncer_read_binlog_duration", &[]),
            size: metrics.histogram("syncer_binlog_event_size", &[]),
            rows: metrics.histogram("syncer_binlog_event_row", &[]),
            transform: ["gen-write-rows", "gen-update-rows", "gen-delete-rows"]
                .map(|stage| metrics.histogram("syncer_binlog_transform_cost", &[stage])),
            skip_rows: metrics.histogram("syncer_skip_binlog_duration", &["rows"]),
            dispatch_rows: metrics.histogram("syncer_dispatch_binlog_duration", &["rows"]),
            dispatch_query: metrics.histogram("syncer_dispatch_binlog_duration", &["query"]),
            writing: metrics.histogram("syncer_binlog_transform_cost", &["gen-query"]),
            statements: metrics.histogram("syncer_stmt_duration_time", &["stmt"]),
            commit: metrics.histogram("syncer_stmt_duration_time", &["commit"]),
            rollback: metrics.histogram("syncer_stmt_duration_time", &["rollback"]),
        };

        Self {
            metrics,
            histograms,
            jobs: HashMap::new(),
            returned: HashSet::new(),
            idle_since: Instant::now(),
            committed_at: None,
            asked: VecDeque::new(),
            busy_secs: 0.0,
            n_rows: 0,
            before: Counters::default(),
            sampled_at: Instant::now(),
            decoding_secs: 0.0,
            target_times: TargetTimes::default(),
            rising_inserts: BTreeMap::new(),
        }
    }

    /// The driver begins to pass events to the engine.
    pub(super) fn events_arrived(&mut self) {
        let now = Instant::now();
        observe(self.histograms.read.as_ref(), (now - self.idle_since).as_secs_f64());
        self.idle_since = now;
    }

    /// The engine has handled an event of `n_bytes`, and has these counters now.
    pub(super) fn handled(&mut self, n_bytes: usize, counters: Counters) {
        observe(self.histograms.size.as_ref(), n_bytes as f64);
        let before = self.before;
        let inserts = counters.n_inserts.saturating_sub(before.n_inserts);
        let updates = counters.n_updates.saturating_sub(before.n_updates);
        let deletes = counters.n_deletes.saturating_sub(before.n_deletes);
        let n_filtered = counters.n_rows_filtered.saturating_sub(before.n_rows_filtered);
        let n_rows = inserts + updates + deletes;

        // Timing a table map or a BEGIN costs as much as handling it, so it is timed with the event
        // that follows.
        if n_rows + n_filtered == 0 && counters.n_transactions == before.n_transactions {
            return;
        }

        let now = Instant::now();
        let took = (now - self.idle_since).as_secs_f64();
        for (n, histogram) in
            [inserts, updates, deletes].into_iter().zip(&self.histograms.transform)
        {
            if n > 0 {
                observe(histogram.as_ref(), took);
            }
        }

        if n_rows + n_filtered > 0 {
            observe(self.histograms.rows.as_ref(), (n_rows + n_filtered) as f64);
            observe(self.histograms.dispatch_rows.as_ref(), took);
        } else {
            observe(self.histograms.dispatch_query.as_ref(), took);
        }

        if n_filtered > 0 && n_rows == 0 {
            observe(self.histograms.skip_rows.as_ref(), took);
        }
        if counters.n_ddls_skipped > before.n_ddls_skipped {
            self.metrics.observe("syncer_skip_binlog_duration", &["query"], took);
        }

        self.decoding_secs += took;
        self.before = counters;
        self.idle_since = now;
    }

    /// Records the start of a table definition lookup.
    pub(super) fn asked(&mut self) {
        self.asked.push_back(Instant::now());
    }

    /// Records the duration of the oldest pending lookup, which has just completed.
    pub(super) fn answered_lookup(&mut self) {
        if let Some(since) = self.asked.pop_front() {
            self.metrics.observe("syncer_query_duration_time", &[], since.elapsed().as_secs_f64());
        }
    }

    /// An applier is given work.
    pub(super) fn given(&mut self, applier: u16, job: &ApplierJob) {
        let (n_rows, counts, is_ddl) = match job {
            ApplierJob::Run(batch) => (batch.n_rows as u64, counts(batch.changes()), false),
            ApplierJob::IdleProgress { .. } => (0, vec![Count::plain("flush")], false),
            ApplierJob::Ddl(command) => {
                let table = command.targets.first();
                let count = Count {
                    kind: "ddl",
                    schema: table.map(|table| table.schema.clone()).unwrap_or_default(),
                    table: table.map(|table| table.table.clone()).unwrap_or_default(),
                    n: 1,
                    rising: None,
                };

                (0, vec![count], true)
            }
            ApplierJob::SkipDdl(_) => (0, vec![Count::plain("ddl")], true),
        };

        let queue = format!("q_{applier}");
        for count in self.without_returned(job).as_ref().unwrap_or(&counts) {
            count.add(&self.metrics, "syncer_added_jobs_total", &queue);
        }

        self.metrics.set("syncer_queue_size", &[&queue], 1.0);
        let searches = if let ApplierJob::Run(batch) = job {
            Search::all(batch.changes())
        } else {
            Vec::new()
        };
        let given = RunningJob { since: Instant::now(), queue, is_ddl, n_rows, counts, searches };
        self.jobs.insert(applier, given);
    }

    /// The counts of a batch without the changes that were counted as added before a split. `None`
    /// if there can be no such changes.
    fn without_returned(&mut self, job: &ApplierJob) -> Option<Vec<Count>> {
        let ApplierJob::Run(batch) = job else { return None };
        if self.returned.is_empty() {
            return None;
        }

        let new = counts(batch.changes().filter(|it| !self.returned.contains(&it.transaction)));
        for number in &batch.progress.transactions {
            self.returned.remove(&number.0);
        }

        Some(new)
    }

    /// An applier has answered.
    pub(super) fn answered(&mut self, applier: u16, answer: &ApplierAnswer, stats: &JobStats) {
        self.record_stats(stats);

        let is_committed = match answer {
            ApplierAnswer::Opened => return,
            ApplierAnswer::Committed(_) | ApplierAnswer::DdlDone { .. } => true,
            ApplierAnswer::Split { batch, cause } => {
                self.metrics.add("syncer_batch_splits_total", &[cause.as_str()], 1);
                self.returned.extend(batch.changes().map(|change| change.transaction));
                false
            }
            ApplierAnswer::Ended(_) => false,
        };

        let Some(given) = self.jobs.remove(&applier) else { return };

        self.metrics.set("syncer_queue_size", &[&given.queue], 0.0);
        if !is_committed {
            return;
        }

        let now = Instant::now();
        let took = (now - given.since).as_secs_f64();

        for count in &given.counts {
            count.add(&self.metrics, "syncer_finished_jobs_total", &given.queue);
            if let Some(table) = &count.rising {
                *self.rising_inserts.entry(table.clone()).or_default() += count.n;
            }
        }

        let stage = if given.is_ddl { "ddl-exec" } else { "dml-exec" };
        self.metrics.observe("syncer_binlog_transform_cost", &[stage], took);
        self.metrics.observe("syncer_txn_duration_time", &[], took);
        self.metrics.add("syncer_finished_transaction_total", &[], 1);

        if let Some(last) = self.committed_at.replace(now) {
            self.metrics.observe(
                "syncer_flush_checkpoints_time_interval",
                &[],
                (now - last).as_secs_f64(),
            );
        }

        if given.n_rows > 0 {
            self.metrics.observe(
                "syncer_replication_transaction_batch",
                &[&given.queue, "rows"],
                given.n_rows as f64,
            );

            self.metrics.observe(
                "syncer_replication_transaction_batch",
                &[&given.queue, "statements"],
                stats.statements.values().sum::<u64>() as f64,
            );
            self.busy_secs += took;
            self.n_rows += given.n_rows;
            self.target_times.n_rows += given.n_rows;

            let n_appliers = (self.jobs.len() + 1) as f64;
            self.metrics.set(
                "syncer_ideal_qps",
                &[],
                self.n_rows as f64 / self.busy_secs.max(1e-6) * n_appliers,
            );
        }
    }
}

impl Meter {
    /// Completes the engine's queue sample with the times since the previous one. `n_queued_events`
    /// wait for the engine.
    pub(super) fn queue_sample(
        &mut self,
        mut queue_sample: QueueSample,
        n_queued_events: usize,
    ) -> QueueSample {
        let interval = std::mem::replace(&mut self.sampled_at, Instant::now()).elapsed();

        // The engine only knows that it has no event now. It is not starved if it has spent more
        // than half of the interval on events, or if some wait in the channel.
        let was_busy = std::mem::take(&mut self.decoding_secs) * 2.0 > interval.as_secs_f64();
        if queue_sample.reader == ReaderState::Starved && (was_busy || n_queued_events > 0) {
            queue_sample.reader = ReaderState::Decoding;
        }

        if let Some((_, oldest)) = self.oldest() {
            let counts = oldest.counts.iter().filter(|count| !count.table.is_empty());
            queue_sample.oldest_batch_rows =
                counts.map(|it| (TableName::new(&it.schema, &it.table), it.n)).collect();
            queue_sample.oldest_batch_age = oldest.since.elapsed();
        }

        queue_sample.rising_inserts = std::mem::take(&mut self.rising_inserts);
        QueueSample { times: std::mem::take(&mut self.target_times), ..queue_sample }
    }

    /// The oldest target transaction in flight.
    pub(super) fn oldest_batch(&self) -> Option<SampledBatch> {
        let (&applier, job) = self.oldest()?;
        Some(SampledBatch { applier, age: job.since.elapsed(), searches: job.searches.clone() })
    }

    fn oldest(&self) -> Option<(&u16, &RunningJob)> {
        self.jobs.iter().filter(|(_, job)| !job.is_ddl).min_by_key(|(_, job)| job.since)
    }

    /// BEGIN is sent together with the first statements, so it has no time of its own.
    fn record_stats(&mut self, stats: &JobStats) {
        if let Some(writing) = stats.writing {
            observe(self.histograms.writing.as_ref(), writing.as_secs_f64());
        }
        if let Some(diverged) = &stats.diverged {
            self.metrics.add("syncer_diverged_rows_total", &[], diverged.n_rows);
        }

        // The time of a cascade is spent on its children, and not on the parent row.
        let n_children: usize = stats.cascades.values().map(|count| count.n_children).sum();
        self.target_times.n_rows += n_children as u64;

        for (shape, n_statements) in &stats.statements {
            self.metrics.add("syncer_statements_total", &[shape], *n_statements);
        }
        for fallback in &stats.fallbacks {
            self.metrics.add("syncer_batch_fallbacks_total", &[fallback.as_str()], 1);
        }

        for (part, took) in &stats.parts {
            let histogram = match part {
                TimedPart::Statements => {
                    self.target_times.statements += *took;
                    &self.histograms.statements
                }
                TimedPart::Commit => {
                    self.target_times.commits += *took;
                    self.target_times.n_commits += 1;
                    &self.histograms.commit
                }
                TimedPart::Rollback => &self.histograms.rollback,
            };
            observe(histogram.as_ref(), took.as_secs_f64());
        }
    }
}

impl Count {
    fn plain(kind: &'static str) -> Self {
        Self { kind, schema: String::new(), table: String::new(), n: 1, rising: None }
    }

    fn add(&self, metrics: &SubtaskMetrics, series: &str, queue: &str) {
        metrics.add(series, &[self.kind, queue, &self.schema, &self.table], self.n);
    }
}

/// How many changes of each kind each table has. Changes of one kind and table mostly follow each
/// other, so each costs one comparison.
fn counts<'a>(changes: impl Iterator<Item = &'a RowChange>) -> Vec<Count> {
    let mut counts: Vec<Count> = Vec::new();
    let mut known: HashMap<(*const Mapping, ChangeKind), usize> = HashMap::new();
    let mut last: Option<((*const Mapping, ChangeKind), usize)> = None;

    for change in changes {
        let key = (Arc::as_ptr(change.mapping()), change.kind());
        let index = match last {
            Some((of, index)) if of == key => index,
            Some(_) | None => *known.entry(key).or_insert_with(|| {
                counts.push(Count::of(change));
                counts.len() - 1
            }),
        };

        last = Some((key, index));
        if let Some(count) = counts.get_mut(index) {
            count.n += 1;
        }
    }

    counts
}

impl Count {
    fn of(change: &RowChange) -> Self {
        let kind = match change.kind() {
            ChangeKind::Insert => "insert",
            ChangeKind::Update => "update",
            ChangeKind::Delete => "delete",
        };

        let target = change.target();
        let is_rising = change.kind() == ChangeKind::Insert && change.mapping().has_rising_key();
        let rising = is_rising.then(|| change.source().clone());

        Self { kind, schema: target.schema.clone(), table: target.table.clone(), n: 0, rising }
    }
}
