//! Starts the watch of the target's binlog in mode `Full`, and notes in `TableResults` what it
//! finds.
//!
//! The watch is optional: if it keeps failing, the status says so, and validation goes on without
//! it.
//!
//! An *other writer* is a client besides DM that changes the target. The follower cannot see its
//! changes, so the watch looks for them in the target's binlog, and marks their tables for a new
//! scan (internals/validation.md, "Other writers"). `OtherWriter::Seen` means that rows may have
//! been added. `Possible` means another change, or a gap in what was read.

use std::{collections::BTreeSet, time::Duration};

use dm_model::{TableName, error::Chain};
use dm_validation::record::{Mode, OtherWriter, TargetPosition, TargetWatch};
use tokio::time::Instant;
use tracing::{debug, info};

use super::{JobKind, Session};
use crate::{
    binlog::Ddl,
    error::{Error, Result},
    target_watch,
};

/// After so many failures without progress, or one refusal, the binlog counts as unreadable.
const MAX_FAILURES: u32 = 3;
/// How long it then takes to notice a new privilege, unless a cutover begins.
const RETRY_PAUSE: Duration = Duration::from_secs(60);

/// The failures since the watch has last made progress.
#[derive(Default)]
pub(super) struct WatchFailures {
    count: u32,
    retry_at: Option<Instant>,
}

impl Session<'_> {
    pub(super) fn watches(&self) -> bool {
        self.status.mode == Mode::Full && !self.status.is_stopped
    }

    /// Must be called before scans start, because a scan only counts if the target's binlog is read
    /// from the scan's start on.
    pub(super) async fn start_watch(&mut self) -> Result<()> {
        let must_wait = self.watch_failures.retry_at.is_some_and(|at| Instant::now() < at);
        if !self.watches() || must_wait || self.jobs.has(&JobKind::TargetWatch) {
            return Ok(());
        }

        let mut target = self.context.pool.take().await?.target;
        let end = match target.unfiltered_binlog_position().await {
            Ok(Some(end)) => end,
            Err(error) if error.refusal().is_none() => return Err(error),
            unavailable => {
                self.give_watch_up(if unavailable.is_ok() {
                    TargetWatch::NoBinlog
                } else {
                    TargetWatch::Denied
                });
                return Ok(());
            }
        };

        let server_uuid = target.facts().server_uuid.clone();
        // Without a stored position on this server, changes before `end` may have been missed.
        let from =
            self.status.watched.clone().filter(|it| it.server_uuid == server_uuid).unwrap_or_else(
                || {
                    self.note_other_writer(OtherWriter::Possible, |_| true);
                    TargetPosition { server_uuid, position: end }
                },
            );
        self.status.watched = Some(from.clone());
        self.jobs.spawn(JobKind::TargetWatch, |job| target_watch::run(job, target, from));

        Ok(())
    }

    /// `changes`: those of other writers, in the binlog before `until`.
    pub(super) fn on_watched(&mut self, until: TargetPosition, changes: &BTreeSet<Ddl>) {
        // Every change needs a new scan, but only added rows stop a sweep. DM's own DROP TABLE is
        // among the changes, because servers log it without its comment.
        for change in changes {
            let writer =
                if change.may_add_rows() { OtherWriter::Seen } else { OtherWriter::Possible };
            self.note_other_writer(writer, |target| change.may_change(target));
        }

        (self.status.watched, self.status.target_watch) = (Some(until), TargetWatch::On);
        self.watch_failures = WatchFailures::default();
    }

    /// Unless the watch is given up, the next step starts it again.
    pub(super) fn on_watch_failure(&mut self, error: &Error) {
        debug!(error = %Chain(error), "cannot read the target's binlog");
        if matches!(error, Error::BinlogLost | Error::Decode(_)) {
            self.status.watched = None;
        }

        self.watch_failures.count += 1;
        if error.refusal().is_some() || self.watch_failures.count >= MAX_FAILURES {
            self.give_watch_up(TargetWatch::Denied);
        }
    }

    fn give_watch_up(&mut self, reason: TargetWatch) {
        if self.status.target_watch != reason {
            info!(?reason, "the target's binlog is not read, so only scans notice other writers");
        }
        self.status.target_watch = reason;
        self.watch_failures.retry_at = Some(Instant::now() + RETRY_PAUSE);

        // A reverse task may have inherited results instead of scanning. Without the watch, nothing
        // shows that they still hold.
        let names: Vec<_> = self.table_results.tables().map(|table| table.source.clone()).collect();
        names.iter().for_each(|name| self.table_results.discard_inherited(name));
    }

    fn note_other_writer(
        &mut self,
        writer: OtherWriter,
        is_target_affected: impl Fn(&TableName) -> bool,
    ) {
        let affected = self.table_results.tables().filter(|it| is_target_affected(&it.target));
        for name in affected.map(|it| it.source.clone()).collect::<Vec<_>>() {
            self.table_results.note_other_writer(&name, writer);
        }
    }
}
