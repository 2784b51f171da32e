//! What a session does with the events of its jobs and the requests of replication.
//!
//! The *session* is the validator's main loop. Its jobs compare source and target: a *scan* compares a whole table, the
//! *follower* the rows that the binlog changes, and a *recheck* rows that differed earlier. A *round* scans every
//! table. The *ledger* holds each table's result: `reset` discards it, and `doubt` demands another scan. Clearing
//! `is_listed` makes the session list the tables again.
//!
//! A scan fails with `Stale` if its table was altered or *detached* (taken out of replication's main binlog stream),
//! and must start over. After `Waiting`, it can resume where it was.

use std::{collections::BTreeSet, time::Duration};

use dm_model::{TableName, error::Chain};
use dm_mysql::validation::Selection;
use dm_validation::record::{DifferenceState, TableState};
use tokio::time::Instant;
use tracing::{debug, warn};

use super::{JobKind, Session};
use crate::{
    error::{Error, Result},
    handle::{Request, covers},
    job::{Event, JobId},
};

/// The pause before a failed scan is tried again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

impl Session<'_> {
    pub(super) fn on_request(&mut self, Request { table, reply }: Request) {
        self.reset(|name| covers(&table, name));
        self.inbox.waiting.entry(table).or_default().push(reply);
        self.is_listed = false;
    }

    pub(super) async fn on_event(&mut self, id: JobId, event: Event) -> Result<()> {
        self.note_detachments();
        let (Some(kind), epoch) = (self.jobs.kind(id).cloned(), self.subtask.epoch) else { return Ok(()) };
        match event {
            Event::Differences(table, differences) => {
                self.store.report(epoch, &differences).await?;
                let counts = self.store.difference_counts().await?;
                let n_new =
                    counts.n_open.saturating_sub(std::mem::replace(&mut self.status.differences, counts).n_open);
                if n_new > 0 {
                    warn!(%table, n_rows = n_new, "validation found rows that differ; see `dmctl validation show-error`");
                }
                let n_rows = if kind == JobKind::Follower { n_new as usize } else { differences.len() };
                if let Some(state) = self.ledger.count_differences(&table, n_rows) {
                    self.finish(&table, state, Vec::new());
                }
            }
            Event::Resolved(ids, _) if ids.is_empty() => {}
            Event::Resolved(ids, note) => {
                // A requested repair records its own outcome.
                let states = self.subtask.is_replicating().then_some(&[DifferenceState::Open][..]);
                self.store.resolve(epoch, Selection { ids: Some(&ids), states, ..Selection::default() }, note).await?;
            }
            Event::Scanned { table, cursor, n_rows } => {
                self.ledger.advance(&table, cursor, n_rows);
                self.status.n_rows_compared += n_rows;
            }
            Event::Finished { table, state, notes } => self.finish(&table, state, notes),
            Event::Skipped(tables) => tables.iter().for_each(|table| self.ledger.doubt(table)),
            Event::Altered(ddl) => {
                self.reset(|name| ddl.may_change(name));
                self.is_listed = false;
            }
            Event::Followed { validated, processed, pending } => {
                // The location must not be saved without the tables that were created before it.
                self.list().await?;
                (self.status.validated, self.status.pending) = (Some(validated), pending);
                self.status.processed += processed;
            }
            Event::Ended(result) => {
                self.jobs.retain(|running| *running != kind);
                result.or_else(|error| self.on_failure(kind, error))?;
            }
        }
        self.start_scans().await
    }

    /// A table that has left the main stream may have been altered or copied again.
    pub(super) fn note_detachments(&mut self) {
        let detached = self.inbox.take_detachments();
        if detached.is_empty() {
            return;
        }
        let follows = self.status.mode.follows_changes();
        let tables = self.ledger.tables().filter(|it| follows || it.state != TableState::Compared).map(|it| &it.source);
        let affected: BTreeSet<_> = tables.filter(|name| detached.iter().any(|it| covers(it, name))).cloned().collect();
        self.reset(|name| affected.contains(name));
        self.is_listed = false;
    }

    fn finish(&mut self, table: &TableName, state: TableState, notes: Vec<String>) {
        debug!(%table, ?state, "table validated");
        let round = self.jobs.round_of_scan(table).unwrap_or(self.status.round);
        self.jobs.stop_scans(|name| name == table);
        self.queue.retain(|name| name != table);
        for reply in self.inbox.waiting.remove(table).unwrap_or_default() {
            // Whoever asked may have given up.
            let _ = reply.send(Some(state.clone()));
        }
        self.ledger.finish(table, round, state, notes);
    }

    /// Returns the error if it ends the session.
    fn on_failure(&mut self, kind: JobKind, error: Error) -> Result<()> {
        debug!(?kind, error = %Chain(&error), "validation job failed");
        match (kind, error.refusal(), error) {
            (JobKind::Scan { table, .. }, Some(reason), _) => {
                self.finish(&table, TableState::NotCompared(reason), Vec::new())
            }
            (JobKind::Scan { table, .. }, _, Error::Stale) if self.subtask.is_replicating() => {
                self.ledger.reset(&table);
                self.is_listed = false;
                self.defer(format!("a DDL of {table} to be applied"), table);
            }
            (JobKind::Scan { table, .. }, _, Error::Waiting(reason)) if self.subtask.is_replicating() => {
                self.defer(reason, table)
            }
            (JobKind::Follower, _, error @ (Error::BinlogLost | Error::Decode(_))) => {
                warn!(error = %Chain(&error), "changes cannot be validated, so all tables are compared again");
                self.reset(|_| true);
                (self.status.validated, self.status.recovery_round) = (None, self.status.round + 1);
            }
            // A source closes a stream that is not read for a while. The next step opens it again.
            (JobKind::Follower, _, Error::StreamClosed) | (JobKind::Recheck, Some(_), _) => {}
            (JobKind::Recheck, _, Error::Stale) => self.is_listed = false,
            (_, _, error) => return Err(error),
        }
        Ok(())
    }

    fn defer(&mut self, reason: String, table: TableName) {
        self.deferred.insert(table, (Instant::now() + RETRY_PAUSE, reason));
    }
}
