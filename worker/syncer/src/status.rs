//! Derives the positions, lag and rates in `query-status` from the engine's status, and updates the
//! metrics.
//!
//! Pure except for the counters: times are arguments.
//!
//! In the engine's status, `read` is how far the binlog was read, and `reached` how far everything
//! is committed in the target.

use std::collections::VecDeque;

use dm_feed::log_end::SourceEnd;
use dm_fence::Resume;
use dm_insight::profile::Profiler;
use dm_model::{BinlogPosition, Location, UnixMillis};
use dm_mysql::schema::BinlogFile;
use dm_replication::{
    engine::{Blocked, Counters, Status},
    table_stream::{TableState, TableStream},
};
use dm_subtask::{
    counters::SubtaskMetrics,
    status::{ProgressView, StatusView, SyncView},
};

/// Rates are averages over this time: short enough to follow changes, long enough not to jump.
const WINDOW_MS: u64 = 5_000;
/// How long the source's binlog end position counts as current: twice the polling interval.
const FRESH_MS: i64 = 2_000;

/// Rates and totals of one subtask's replication. Totals continue after a pause, because they
/// belong to the subtask.
#[derive(Debug)]
pub(super) struct Totals {
    started_ms: u64,
    /// Samples of the time in milliseconds, the committed rows and the binlog bytes read; oldest
    /// first.
    seen: VecDeque<(u64, u64, u64)>,
    last: Counters,
    /// The location at which replication last caught up; empty until it has.
    caught_up: Location,
    pub(super) profiler: Profiler,
}

impl Totals {
    pub(super) fn new(now_ms: u64) -> Self {
        Self {
            started_ms: now_ms,
            seen: VecDeque::from([(now_ms, 0, 0)]),
            last: Counters::default(),
            caught_up: Location::default(),
            profiler: Profiler::default(),
        }
    }

    /// Adds a sample, and drops those that are no longer needed to cover `WINDOW_MS`.
    fn sample(&mut self, now_ms: u64, n_rows: u64, n_bytes: u64) {
        self.seen.push_back((now_ms, n_rows, n_bytes));
        while self.seen.len() > 2
            && self.seen.get(1).is_some_and(|(at, ..)| at + WINDOW_MS <= now_ms)
        {
            self.seen.pop_front();
        }
    }

    /// Rows and bytes per second, recently.
    fn recent(&self) -> (u64, u64) {
        match (self.seen.front(), self.seen.back()) {
            (Some(first), Some(last)) if last.0 > first.0 => {
                let rate =
                    |a: u64, b: u64| b.saturating_sub(a).saturating_mul(1_000) / (last.0 - first.0);
                (rate(first.1, last.1), rate(first.2, last.2))
            }
            _ => (0, 0),
        }
    }
}

/// Shows the location at which a run begins. Other measures stay until there are new ones.
pub(super) fn begin(cell: &mut StatusView, resume: &Resume) {
    if resume.low_watermark.0 < cell.progress.low_watermark {
        // the target has lost commits, so it is further behind than we knew
        cell.progress.applied_until = None;
    }

    // The shards may have changed since the last run chose a successor.
    cell.progress.new_origins.clear();
    cell.show_replication(SyncView {
        source: cell.replication().map(|sync| sync.source.clone()).unwrap_or_default(),
        synced: resume.location.clone(),
        total_rows: cell.counts.n_rows_synced,
        io_bytes: cell.counts.n_bytes_read,
        ..SyncView::default()
    });
}

/// Updates the lag of the detached tables, each given with the status of its catch-up stream. Must
/// precede [`show`], because a table that has just left the main stream is as far behind as that
/// stream was.
pub(super) fn show_detached<'a>(
    progress: &mut ProgressView,
    tables: impl Iterator<Item = (&'a TableStream, Option<&'a Status>)>,
    source: &SourceEnd,
) {
    let by_our_clock = |ts: UnixMillis| UnixMillis(ts.0.saturating_sub(source.clock_ahead_ms));
    let times = tables.filter_map(|(row, catch_up)| {
        let since = Some(row.reason.since).filter(|since| since.0 > 0);

        // For a shard that waits at a DDL, `since` is the source's timestamp of that DDL.
        let is_at_ddl = matches!(row.reason.state, TableState::AtShardDdl(_));
        let at_ddl = if is_at_ddl { since.map(by_our_clock) } else { None };
        // `until` is the time up to which the table's changes are in the target. A table that has
        // just been detached inherits the main stream's; a catch-up stream's commits advance it.
        let known = at_ddl.or(progress.detached_until.get(&row.table).copied());
        let until = known.or_else(|| since.into_iter().chain(progress.applied_until).min());
        let committed = catch_up.and_then(|status| status.lag.last_committed).map(by_our_clock);
        Some((row.table.clone(), until.max(committed)?))
    });

    progress.detached_until = times.collect();
}

/// Updates the status. `now` is our wall clock, `monotonic_ms` a clock that does not jump.
pub(super) fn show(
    cell: &mut StatusView,
    status: &Status,
    source: &SourceEnd,
    now: UnixMillis,
    monotonic_ms: u64,
    totals: &mut Totals,
    metrics: &SubtaskMetrics,
) {
    let counters = status.counters;
    let last = totals.last;
    let n_rows_before = cell.counts.n_rows_synced;
    let n_bytes_before = cell.counts.n_bytes_read;

    cell.counts.n_rows_synced += counters.n_rows_committed.saturating_sub(last.n_rows_committed);
    cell.counts.n_bytes_read += counters.n_bytes.saturating_sub(last.n_bytes);
    metrics.add("syncer_read_bytes_total", &[], cell.counts.n_bytes_read - n_bytes_before);
    metrics.add("syncer_finished_rows_total", &[], cell.counts.n_rows_synced - n_rows_before);
    totals.last = counters;

    if is_caught_up(status, source) {
        totals.caught_up = furthest(&status.read, &source.location).clone();
    }
    totals.sample(monotonic_ms, counters.n_rows_committed, counters.n_bytes);

    let (recent_rps, recent_bps) = totals.recent();
    let applied = furthest(&status.reached.location, &totals.caught_up);
    let elapsed_ms = monotonic_ms.saturating_sub(totals.started_ms).max(1);

    let is_synced = source.error.is_none() && is_caught_up(status, source);
    let remaining_bytes =
        if is_synced { Some(0) } else { remaining_bytes(&applied.position, source) };
    let last_source = cell.replication().map(|sync| sync.source.clone()).unwrap_or_default();
    let view = SyncView {
        source: if source.location.is_empty() { last_source } else { source.location.clone() },
        synced: applied.clone(),
        is_synced,
        total_rows: cell.counts.n_rows_synced,
        recent_rps,
        total_rps: counters.n_rows_committed.saturating_mul(1_000) / elapsed_ms,
        io_bytes: cell.counts.n_bytes_read,
        blocked_on: status.blocked_on.as_ref().map(blocked_text),
        n_transactions_in_flight: status.n_transactions_in_flight as u64,
        n_bytes_in_flight: status.n_bytes_in_flight as u64,
        n_appliers_open: status.n_appliers_open as u64,
        n_appliers_busy: status.n_appliers_busy as u64,
        n_rows_filtered: counters.n_rows_filtered,
        remaining_bytes,
        remaining_seconds: match remaining_bytes {
            Some(0) => Some(0),
            Some(bytes) if recent_bps > 0 => Some(bytes / recent_bps),
            Some(_) | None => None,
        },
        safe_mode: status.safe_mode,
        prepared: status.prepared.clone(),
        sampled_at: cell.replication().and_then(|sync| sync.sampled_at),
        ..SyncView::default()
    };

    let applied_until = applied_until(status, source, now, cell.progress.applied_until);
    cell.show_replication(view);

    // Once the full copy has ended, its counts and errors are cleared.
    let mut before = std::mem::take(&mut cell.progress);
    if cell.load().is_none() {
        before.chunks_done = 0;
        before.chunks_total = 0;
        before.restarted_tables.clear();
        before.round_error = None;
    }
    cell.progress = ProgressView { applied_until, ..progress(status, before) };

    // the lag left over from before a pause is not a valid sample
    if let Some(lag_ms) = cell.lag_ms(now)
        && was_polled(source)
    {
        metrics.observe("syncer_replication_lag", &[], lag_ms as f64 / 1_000.0);
    }
    cell.source_error = source.error.clone();
}

/// The progress that is reported to the DM-master leader. It includes only what the target has
/// acknowledged.
fn progress(status: &Status, before: ProgressView) -> ProgressView {
    ProgressView {
        low_watermark: status.reached.low_watermark.0,
        location: status.reached.location.clone(),
        source_ts_ms: status.reached.src_ts.map_or(0, |ts| ts.0),
        ..before
    }
}

/// Of two locations up to which everything is committed, the later one. If the GTID sets are equal,
/// the one with the later position is chosen: a stream that is opened by GTID begins with the
/// position of its file's start.
fn furthest<'a>(ours: &'a Location, known: &'a Location) -> &'a Location {
    let is_as_far = ours.has_reached(known) && !ours.position.is_before(&known.position);
    if known.has_reached(ours) && !is_as_far { known } else { ours }
}

/// Nothing is in flight, and everything that the source had at its last answer was read.
fn is_caught_up(status: &Status, source: &SourceEnd) -> bool {
    let end = &source.location;
    status.n_transactions_in_flight == 0 && !end.is_empty() && status.read.has_reached(end)
}

/// Whether a query for the source's binlog end position has succeeded or failed yet.
fn was_polled(source: &SourceEnd) -> bool {
    source.answered_at.is_some() || source.error.is_some()
}

/// The newest time, by our clock, at which everything that the source had committed is in the
/// target; `known` is the value before. It never goes back: the first transaction after an hour
/// without writes is not an hour late.
///
/// If replication has caught up, this is now; if the source does not answer, it is the time of its
/// last answer. Otherwise it is the commit time of the oldest transaction that is not in the
/// target, or else of the newest transaction that was read.
fn applied_until(
    status: &Status,
    source: &SourceEnd,
    now: UnixMillis,
    known: Option<UnixMillis>,
) -> Option<UnixMillis> {
    // a clock that was set back must not hide lag until it has reached the old time again
    let known = known.min(Some(now));
    if !was_polled(source) {
        return known;
    }

    let seen = if is_caught_up(status, source) {
        let is_fresh = |at: &UnixMillis| source.error.is_none() && now.0 - at.0 <= FRESH_MS;
        source.answered_at.map(|at| if is_fresh(&at) { now } else { at })
    } else {
        let of_source =
            status.lag.oldest_uncommitted.or(status.lag.last_read).or(status.lag.last_committed);
        of_source.map(|ts| UnixMillis(ts.0.saturating_sub(source.clock_ahead_ms)))
    };

    seen.max(known)
}

/// The number of bytes from a position to the end of the source's binlog, by the sizes of the files
/// between.
fn remaining_bytes(from: &BinlogPosition, source: &SourceEnd) -> Option<u64> {
    let end = &source.location.position;
    if end.is_empty() || from.is_empty() {
        return None;
    }
    if from.file == end.file {
        return Some(end.offset.saturating_sub(from.offset));
    }

    let between = source.files.iter().skip_while(|file| file.name != from.file);
    let is_before_end =
        |file: &&BinlogFile| !BinlogPosition::new(&file.name, u64::MAX).has_reached(end);
    let first = source.files.iter().find(|file| file.name == from.file)?;
    let n_bytes: u64 = between.take_while(is_before_end).map(|file| file.n_bytes).sum();
    Some((n_bytes + end.offset).saturating_sub(from.offset.min(first.n_bytes)))
}

fn blocked_text(blocked: &Blocked) -> String {
    match blocked {
        Blocked::SourceTableDef(table) => {
            format!("the source's answer about the definition of {table}")
        }
        Blocked::Consequences(object) => {
            format!("the source's answer about the definition and triggers of {object}")
        }
        Blocked::TargetTableDef(table) => {
            format!("the target's answer about the definition of {table}")
        }
        Blocked::OtherSources(_) => {
            "the tables of the task's other sources, which must have begun".to_owned()
        }
        Blocked::Indexes(table) => {
            format!("the deferred indexes of {table}, which are built before its next DDL")
        }
        Blocked::Ddl(table) => format!("a statement in flight that changes {table}"),
        Blocked::Prepare => {
            "the search for the PREPARE of an XA transaction in older binlogs".to_owned()
        }
        Blocked::Archived => "the main stream's commit of an XA transaction".to_owned(),
        Blocked::Rollbacks => {
            "the end of a large transaction in the binlog, which shows whether it is rolled back"
                .to_owned()
        }
        Blocked::SchemaDdl(table) => {
            format!("the main stream to pass a DDL of {table} or of its schema")
        }
        Blocked::OtherStream => "a catch-up stream or a copy to reach the same position".to_owned(),
        Blocked::Memory => {
            "the target: the memory limit for transactions in flight is reached".to_owned()
        }
        Blocked::TooFarAhead => "the target: too many transactions are in flight".to_owned(),
        Blocked::Ending => "the end of what was read, to stop there".to_owned(),
    }
}

#[cfg(test)]
mod tests;
