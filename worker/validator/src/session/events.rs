//! What a validator session does with the events of its jobs, and with replication's requests to
//! compare a table.
//!
//! `TableResults` holds each table's result: `reset` discards it, and `invalidate_scan` demands
//! another scan. Clearing `is_listed` makes the session list the tables again.
//!
//! A scan fails with `Stale` if its table was altered or detached, and must start over. After
//! `Waiting`, it can resume where it was.

use std::{collections::BTreeSet, time::Duration};

use dm_model::{TableName, error::Chain, stage::progress::Amount};
use dm_store::validation::Selection;
use dm_validation::record::{ColumnChange, DifferenceState, TableState};
use tokio::time::Instant;
use tracing::{debug, warn};

use super::{JobKind, Session};
use crate::{
    binlog::Ddl,
    error::{Error, Result},
    handle::{ScanRequest, covers},
    job::{EqualTable, Event, JobId},
};

/// The pause before a failed scan is tried again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

impl Session<'_> {
    /// Replication asks for a fresh scan of `table`, for example because a row that it had to
    /// update was missing in the target. Tables in `inbox.unanswered` are scanned first, and
    /// `finish` sends the result to `reply`. `covers` matches names without regard to case, and
    /// treats an empty table name as the whole database.
    pub(super) fn on_request(&mut self, ScanRequest { table, reply }: ScanRequest) {
        self.reset(|name| covers(&table, name));
        self.inbox.unanswered.entry(table).or_default().push(reply);
        self.is_listed = false;
    }

    pub(super) async fn on_event(&mut self, id: JobId, event: Event) -> Result<()> {
        self.note_detachments();

        // Events of a job that was stopped meanwhile are ignored. `epoch` is this worker's fencing
        // token for writes to `store`, the validator's tables in the target.
        let Some(kind) = self.jobs.kind(id).cloned() else { return Ok(()) };
        let epoch = self.subtask.epoch;
        match event {
            Event::Differences(table, differences) => {
                self.store.report(epoch, &differences).await?;
                let counts = self.store.difference_counts().await?;

                // The growth in open differences. A row that was open already does not add to it.
                let n_new = counts
                    .n_open
                    .saturating_sub(std::mem::replace(&mut self.status.differences, counts).n_open);
                if n_new > 0 {
                    warn!(
                        %table,
                        n_rows = n_new,
                        "validation found rows that differ; see `dmctl validation show-error`"
                    );
                }

                // `TableResults` counts a table's differing rows since its scan began, and gives
                // the table up above a limit. So a scan counts all that it finds, known or not. The
                // follower may report the same row after each change, so only its new ones count.
                let n_rows =
                    if kind == JobKind::Follower { n_new as usize } else { differences.len() };
                if let Some(state) = self.table_results.count_differences(&table, n_rows) {
                    self.finish(&table, state, Vec::new());
                }
            }
            Event::Columns { table, columns, change } => self.on_columns(&table, columns, change),
            // Stored differences no longer apply, for example because the rows are equal now.
            Event::Resolved(ids, _) if ids.is_empty() => {}
            Event::Resolved(ids, note) => {
                // A repair records its own outcome, so differences in the state `RepairRequested`
                // are left to it. Repairs write through replication; without that, the state is not
                // restricted (`None`).
                let states = self.subtask.is_replicating().then_some(&[DifferenceState::Open][..]);
                self.store
                    .resolve(
                        epoch,
                        Selection { ids: Some(&ids), states, ..Selection::default() },
                        note,
                    )
                    .await?;
            }
            Event::Scanned { table, cursor, counter, n_leftovers, cost } => {
                let Amount { n_rows, n_bytes } =
                    counter.map_or_else(Amount::default, |it| it.read());
                self.table_results.count_bytes(&table, n_bytes);
                self.table_results.count_cost(&table, cost);
                self.table_results.count_leftovers(&table, n_leftovers);
                self.table_results.advance(&table, cursor, n_rows);
                self.status.n_rows_compared += n_rows + n_leftovers;
            }
            Event::Finished { table, state, notes } => self.finish(&table, state, notes),
            Event::Equal(equal) => {
                for EqualTable { table, n_rows, cost, notes } in equal {
                    if matches!(&kind, JobKind::Bundle { tables, .. } if tables.contains(&table)) {
                        self.table_results.count_cost(&table, cost);
                        self.table_results.advance(&table, (0, None), n_rows);
                        self.status.n_rows_compared += n_rows;
                        self.finish(&table, TableState::Compared, notes);
                    }
                }
            }
            // The follower could not compare some changes of these tables, so a new scan has to
            // cover them.
            Event::Skipped(tables) => {
                tables.iter().for_each(|table| self.table_results.invalidate_scan(table))
            }
            Event::Ancestors(tables) => {
                for (table, cascades) in tables {
                    let has_left_bundle = matches!(
                        &kind,
                        JobKind::Bundle { tables: bundled, .. } if !bundled.contains(&table)
                    );
                    if !has_left_bundle {
                        self.context.cascades.lock().assign(
                            &mut self.table_results,
                            &table,
                            cascades,
                        );
                    }
                }
            }
            // The follower has read a DDL in the binlog.
            Event::Altered(ddl) => {
                ddl.tables_in(&self.context.catalog())
                    .into_iter()
                    .for_each(|name| self.table_results.reset(name));
                self.jobs.stop_scans(|name| ddl.may_change(name));
                self.forget_miscomputed(|name| ddl.may_change(name));
                self.is_listed &= matches!(ddl, Ddl::Redefined(_));
            }
            Event::CatalogWanted(reply) => {
                self.list().await?;
                let _stopped = reply.send(());
            }
            // The follower has compared all changes before the binlog location `validated`.
            Event::Followed { validated, postponed, processed, pending } => {
                // The location must not be saved without the tables that were created before it.
                self.list().await?;
                (self.status.validated, self.status.pending) = (Some(validated), pending);
                self.status.processed += processed;
                self.status.postponed = postponed;
            }
            Event::Watched { until, changes } => self.on_watched(until, &changes),
            Event::Ended(result) => {
                self.jobs.retain(|running| *running != kind);
                // A bundle only proves equality. The tables that it has not finished get scans of
                // their own.
                if let JobKind::Bundle { tables, .. } = &kind {
                    self.queue.extend(tables.iter().cloned());
                }
                result.or_else(|error| self.on_failure(kind, error))?;
            }
        }

        self.start_scans().await
    }

    /// Discards the results of newly detached tables, which may have been altered or copied again.
    /// In a mode without a follower, a finished comparison is kept, because it claims nothing about
    /// later changes.
    pub(super) fn note_detachments(&mut self) {
        let detached = self.inbox.take_detachments();
        if detached.is_empty() {
            return;
        }

        let follows = self.status.mode.follows_changes();
        let tables = self
            .table_results
            .tables()
            .filter(|it| follows || it.state != TableState::Compared)
            .map(|it| &it.source);

        let affected: BTreeSet<_> = tables
            .filter(|name| detached.iter().any(|table| covers(table, name)))
            .cloned()
            .collect();
        self.reset(|name| affected.contains(name));
        self.is_listed = false;
    }

    /// Records the columns whose values change in the target. After a new miscomputed one, the
    /// table is scanned again without it.
    fn on_columns(&mut self, table: &TableName, columns: Vec<String>, change: ColumnChange) {
        for column in columns {
            if !self.table_results.note_column(table, column.clone(), change) {
                continue;
            }

            warn!(
                %table,
                %column,
                ?change,
                "the values of a column change in the target; see `dmctl cutover --dry-run`"
            );
            if change == ColumnChange::Miscomputed {
                self.context.set_miscomputed(&self.table_results);
                self.reset(|name| name == table);
            }
        }
    }

    /// Records a table's result, stops its scan, and answers the requests that wait for it.
    fn finish(&mut self, table: &TableName, state: TableState, notes: Vec<String>) {
        debug!(%table, ?state, "table validated");
        let pass = self.jobs.pass_of_scan(table).unwrap_or(self.status.pass);
        self.jobs.stop_scans(|name| name == table);
        self.finished.insert(table.clone());

        for reply in self.inbox.unanswered.remove(table).unwrap_or_default() {
            // Whoever asked may have given up.
            let _ = reply.send(Some(state.clone()));
        }
        self.table_results.finish(table, pass, state, notes);
    }

    /// Returns the error if it ends the session.
    fn on_failure(&mut self, kind: JobKind, error: Error) -> Result<()> {
        debug!(?kind, error = %Chain(&error), "validation job failed");

        // `refusal` is `Some` if a server has rejected a query and would do so again.
        match (kind, error.refusal(), error) {
            (JobKind::Scan { table, .. }, Some(reason), _) => {
                self.finish(&table, TableState::NotCompared(reason), Vec::new())
            }
            (JobKind::Scan { table, .. }, _, Error::Stale) if self.subtask.is_replicating() => {
                self.table_results.reset(&table);
                self.is_listed = false;
                self.defer(format!("a DDL of {table} to be applied"), table);
            }
            (JobKind::Scan { table, .. }, _, Error::Waiting(reason))
                if self.subtask.is_replicating() =>
            {
                self.defer(reason, table)
            }
            (JobKind::Follower, _, error @ (Error::BinlogLost | Error::Decode(_))) => {
                warn!(
                    error = %Chain(&error),
                    "changes cannot be validated, so all tables are compared again"
                );
                self.reset(|_| true);
                // Without `validated`, the follower restarts at the binlog's end. `recovery_pass`
                // demands one more pass to cover the gap, even in the mode that otherwise only
                // follows changes.
                (self.status.validated, self.status.recovery_pass) = (None, self.status.pass + 1);
            }
            // A source closes a stream that is not read for a while. The next step opens it again.
            // The tables of a bundle are scanned one by one, which shows whether the error concerns
            // one of them.
            (JobKind::Follower, _, Error::StreamClosed)
            | (JobKind::Bundle { .. }, ..)
            | (JobKind::Recheck, Some(_), _) => {}
            (JobKind::Recheck, _, Error::Stale) => self.is_listed = false,
            (JobKind::TargetWatch, _, error) => self.on_watch_failure(&error),
            (_, _, error) => return Err(error),
        }

        Ok(())
    }

    /// Postpones the table's next scan. `reason` says what it waits for, and is shown in the
    /// status.
    fn defer(&mut self, reason: String, table: TableName) {
        self.deferred.insert(table, (Instant::now() + RETRY_PAUSE, reason));
    }
}
