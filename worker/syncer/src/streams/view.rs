//! Combines the status of all streams into the subtask's status (its *view*, which is no read
//! view), and reports replication's progress to the validator. Rates are the main stream's; lag and
//! position are the oldest table's.
//!
//! A stream's `reached` is the position up to which it has committed everything. A `QueueSample` is
//! here a sample for the performance profile, not the UPDATE that resolves a COMMIT. `self.core` is
//! the coordinator.

use std::{sync::Arc, time::Duration};

use dm_fence::{ReadPoint, StreamId};
use dm_insight::profile::{Binlog, QueueSample};
use dm_model::error::{Report, Retry};
use dm_replication::engine::Status;
use dm_runtime::clock;
use dm_subtask::status::{Pause, StatusCell};
use tokio::time::{Instant, timeout};
use tracing::warn;

use super::{Streams, suspended_tables};
use crate::{driver::TargetWaits, status};

/// If the appliers end within this time after an error, the error need not be shown earlier.
const SOON: Duration = Duration::from_secs(2);
/// How often the status is updated while the main stream is closed.
const REFRESH: Duration = Duration::from_millis(250);

/// The main stream's last status. It stands in for the stream during a round of the full copy.
pub(super) struct LastShown {
    status: Status,
    at: Instant,
}

impl LastShown {
    /// The stream is closed, and has committed everything up to `point`.
    pub(super) fn close_at(&mut self, point: ReadPoint) {
        let status = &mut self.status;
        status.read = point.location.clone();
        (status.reached.low_watermark, status.reached.location) = (point.number, point.location);
        (
            status.n_transactions_in_flight,
            status.n_bytes_in_flight,
            status.lag.oldest_uncommitted,
        ) = (0, 0, None);
        (status.n_appliers_open, status.n_appliers_busy) = (0, 0);
    }
}

impl Streams {
    /// Keeps the lag, the backlog and the detached tables current while no stream reports.
    pub(super) fn show_during_round(&mut self) {
        if self.rounds.stops_all_streams()
            && self.last_shown.as_ref().is_some_and(|it| it.at.elapsed() >= REFRESH)
        {
            self.show(None);
        }
    }

    pub(super) fn on_status(&mut self, stream: StreamId, status: Status, waits: TargetWaits) {
        let Some(handle) = self.running.get_mut(stream) else { return };
        let n_rows = status
            .counters
            .n_rows_committed
            .saturating_sub(handle.status.counters.n_rows_committed);
        (handle.status, handle.waits) = (status, waits);

        if stream == StreamId::MAIN {
            let queue_sample = handle.waits.queue_sample.take();
            self.notify_validator();
            return self.show(queue_sample);
        }

        let cell = &self.ownership.context.cell;
        cell.update(|view| view.counts.n_rows_synced += n_rows);
        cell.metrics().add("syncer_finished_rows_total", &[], n_rows);
    }

    /// Tells the validator how far the target is up to date, and which tables lag, so that it does
    /// not mistake lag for a difference. Must follow every write that detaches a table.
    pub(super) fn notify_validator(&self) {
        let location =
            self.running.main().map(|main| main.status.committed().clone()).unwrap_or_default();
        let detached =
            self.core.rows().filter(|row| row.is_detached()).map(|row| row.table.clone()).collect();
        let prepared =
            self.running.main().map(|main| main.status.prepared.clone()).unwrap_or_default();
        self.ownership.validator.set_applied(dm_validator::Applied {
            location,
            detached,
            n_unchecked: self.core.open_checks().count(),
            prepared,
        });
    }

    /// Updates the status that users and the leader see.
    fn show(&mut self, queue_sample: Option<Box<QueueSample>>) {
        let main = self.running.main();
        let last = self.last_shown.take().map(|it| it.status);
        let Some(mut status) = main.map(|it| it.status.clone()).or(last) else { return };

        self.last_shown = self
            .rounds
            .is_first_copy()
            .then(|| LastShown { status: status.clone(), at: Instant::now() });

        let source = self.source.end.last();
        let mut detached = suspended_tables::list(self, &status, &source);
        self.source.references.follow(&self.ownership, &self.core);
        self.source.references.show(&mut detached, &status.reached.location.position);

        // The subtask has only reached the position of its oldest detached table.
        if let Some((number, location)) = self
            .running
            .oldest_detached(&self.core)
            .filter(|(number, _)| *number <= status.reached.low_watermark)
        {
            (status.reached.low_watermark, status.reached.location) = (number, location.clone());
        }

        // A catch-up stream reads from its oldest table's position, and needs the `binlog` commands
        // from there on.
        let positions =
            self.running.handles().map(|handle| &handle.status.reached.location.position);
        let used =
            self.commands.consumed(positions.fold(&status.reached.location.position, Ord::min));

        let mut running_ddls = self.lock.texts();
        running_ddls
            .extend(self.running.handles().flat_map(|handle| handle.waits.running_ddls.clone()));
        self.long_ddls.show(&mut running_ddls);

        let cascade = main.and_then(|it| it.waits.cascade.clone());
        let awaited_ddl = main.and_then(|it| explain_stall(&it.waits));
        let validation = self.ownership.validator.status();
        let behind = self.core.rows().filter(|row| row.is_detached());
        let behind = behind.map(|row| {
            (
                row,
                row.stream()
                    .and_then(|stream| self.running.get(stream))
                    .map(|running| &running.status),
            )
        });

        let missing_columns = self.checks.missing_columns.reports(&self.core, &self.rounds);
        let lacks_change_buffering = self.ownership.takeover.facts.lacks_change_buffering;
        let is_row_by_row = self.ownership.config.sync.row_by_row;
        let round_error = self.rounds.first_copy_error();
        let cell = &self.ownership.context.cell;
        let totals = &mut self.totals;
        cell.update(|view| {
            status::show_detached(&mut view.progress, behind, &source);
            status::show(
                view,
                &status,
                &source,
                clock::wall(),
                clock::monotonic_ms(),
                totals,
                cell.metrics(),
            );

            if let Some(queue_sample) = queue_sample {
                let is_read =
                    source.location.is_empty() || status.read.has_reached(&source.location);
                let binlog = if is_read { Binlog::Exhausted } else { Binlog::HasMore };
                let lag = view.main_stream_lag_ms(clock::wall()).map(Duration::from_millis);
                totals.profiler.record(clock::monotonic_ms(), *queue_sample, binlog, lag);
            }

            if let Some(sync) = view.replication_mut() {
                sync.profile = Arc::new(totals.profiler.profile());
                sync.lacks_change_buffering = lacks_change_buffering;
                sync.is_row_by_row = is_row_by_row;
                sync.cascade = cascade;
                sync.missing_columns = missing_columns;

                // While a table is detached, the main stream's backlog does not say when the
                // subtask will be in sync.
                if !detached.is_empty() {
                    (sync.is_synced, sync.synced) = (false, status.reached.location.clone());
                    (sync.remaining_bytes, sync.remaining_seconds) = (None, None);
                }

                sync.blocked_on = awaited_ddl.or(sync.blocked_on.take());
                (sync.running_ddls, sync.detached) = (running_ddls, detached);
            }

            (view.consumed.operators, view.progress.round_error) = (used, round_error);
            if validation.is_in_use() {
                view.validation = Some(validation);
            }
        });
    }
}

/// Waits for the end of a run that has failed. If that takes long, the error is shown meanwhile.
/// Afterwards the supervisor shows it.
pub(super) async fn show_until(
    closed: impl Future<Output = ()>,
    report: &Report,
    cell: &StatusCell,
) {
    let mut closed = std::pin::pin!(closed);
    if timeout(SOON, &mut closed).await.is_ok() {
        return;
    }

    warn!(
        error = %report,
        "replication failed and ends when the statements in flight have finished"
    );

    let resumes_at = (report.retry == Retry::Backoff).then(clock::wall);
    cell.announce(|view| view.pause = Some(Pause::Error { report: report.clone(), resumes_at }));
    closed.await;
}

/// The long DDL for which the main stream waits.
fn explain_stall(waits: &TargetWaits) -> Option<String> {
    let ddl = waits.long_ddls.iter().find(|ddl| ddl.stops_reading)?;
    let next = match ddl.tables.first() {
        Some(table) => format!("the other tables go on without {table} in a moment"),
        None => "all tables stand still until it ends".to_owned(),
    };
    Some(format!("a DDL in the target ({}); {next}", ddl.statement))
}
