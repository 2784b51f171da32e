//! Determines the outcome of a COMMIT whose response was lost.
//!
//! Every transaction of an applier increments `row_version` in its progress row in the target, and
//! stores a checksum there. So the applier reconnects, kills the old connection, and locks and
//! reads that row. It then commits a fencing write, an UPDATE that increments the version again, so
//! that the old transaction cannot commit later.
//!
//! [`dm_fence::classify_unknown_commit`] gives the verdict. It is valid only after the fencing
//! write's own COMMIT was acknowledged.

use std::time::Duration;

use dm_fence::{Attempt, CommitVerdict, classify_unknown_commit};
use dm_model::ExponentialBackoff;
use dm_mysql::Error;
use mysql_async::prelude::Queryable;

use super::{Applier, ApplierConnection, closed};
use crate::{
    fail_point,
    fence::{ApplierOutcome, row},
};

/// The result of one fencing write.
enum FencingResult {
    Ended(ApplierOutcome),
    /// The transaction is not committed, and never will be.
    RolledBack,
    /// Not sent, or certainly not committed.
    Failed(Error),
    /// The fencing write's own COMMIT was not answered.
    Lost(Error),
}

impl Applier {
    /// Tries before it gives up, with growing pauses: about 15 s if connecting fails at once.
    const RESOLVE_TRIES: u32 = 20;

    /// Finds out the outcome of `attempt`, whose COMMIT has failed with the error `lost`.
    /// `owner_row_version` is the caller's count of `row_version` before that transaction.
    /// `NotCommitted` has that error.
    pub(in crate::fence) async fn resolve(
        &mut self,
        attempt: &Attempt,
        owner_row_version: u64,
        lost: Error,
    ) -> ApplierOutcome {
        self.abandon();

        let mut n_lost_writes = 0;
        let mut last_error = None;
        let mut backoff =
            ExponentialBackoff::new(Duration::from_millis(80), Duration::from_secs(1));

        // A fencing write's response may be lost too. Count such fencing writes, because each may
        // have incremented the version.
        for n_tries in 0..Self::RESOLVE_TRIES {
            if n_tries > 0 {
                tokio::time::sleep(backoff.after_failure()).await;
            }

            let error = match self.open().await {
                Err(ApplierOutcome::NotCommitted { error }) => error,
                Err(outcome) => return outcome,
                Ok(()) => match self.fencing_write(attempt, owner_row_version, n_lost_writes).await
                {
                    FencingResult::Ended(outcome) => return outcome,
                    FencingResult::RolledBack => {
                        return ApplierOutcome::NotCommitted { error: lost };
                    }
                    FencingResult::Failed(error) => {
                        self.abandon();
                        error
                    }
                    FencingResult::Lost(error) => {
                        self.abandon();
                        n_lost_writes += 1;
                        error
                    }
                },
            };
            last_error = Some(error);
        }

        ApplierOutcome::Unresolved { error: last_error.unwrap_or(lost) }
    }

    /// Locks and reads the progress row on the new connection, and commits the fencing write.
    /// `n_lost_writes` is the number of earlier fencing writes whose COMMIT got no answer.
    async fn fencing_write(
        &mut self,
        attempt: &Attempt,
        owner_row_version: u64,
        n_lost_writes: u64,
    ) -> FencingResult {
        let query_error = |source| Error::Query { doing: "resolve a lost commit", source };
        let failed = |source| FencingResult::Failed(query_error(source));

        let row = self.row();
        let Some(ApplierConnection { conn, .. }) = &mut self.connected else {
            return failed(closed());
        };

        if let Err(source) = conn.query_drop(dm_mysql::BEGIN).await {
            return failed(source);
        }

        let which = row::Which::One(self.stream, self.applier);
        let rows = match row::owners(conn, &self.target, which).await {
            Ok(rows) => rows,
            Err(error) => return FencingResult::Failed(error.into()),
        };

        let verdict = classify_unknown_commit(attempt, n_lost_writes, rows.first());
        let (committed, row_version) = match verdict {
            CommitVerdict::Committed { row_version } => (true, row_version),
            CommitVerdict::NotCommitted { row_version } => (false, row_version),
            CommitVerdict::Fenced { owner } => {
                self.roll_back().await;
                return FencingResult::Ended(ApplierOutcome::Fenced { owner });
            }
            CommitVerdict::Broken(breach) => {
                self.roll_back().await;
                return FencingResult::Ended(ApplierOutcome::Broken(breach));
            }
        };

        let fencing_write = row::fencing_write_sql(&self.target, row, row_version, committed);
        if let Err(source) = conn.query_drop(fencing_write).await {
            return failed(source);
        }
        if conn.affected_rows() != 1 {
            return failed(closed());
        }

        // Taken before the COMMIT, so that `acknowledge` can determine whether another applier has
        // compared the progress rows with the acknowledged commits meanwhile.
        let mark = self.target.acknowledged().mark();
        if let Err(source) = fail_point::sent("probe", conn.query_drop("COMMIT")).await {
            return FencingResult::Lost(query_error(source));
        }

        tracing::info!(applier = self.applier, committed, "a lost COMMIT is resolved");
        if let Err(outcome) = self.acknowledge(row_version + 1, mark).await {
            return FencingResult::Ended(outcome);
        }

        fail_point::pass("resolved");

        // The stored version is now `row_version + 1`. The caller increments its own count only
        // after a commit, so `ahead` keeps the difference for the next fence.
        let counted = if committed {
            CommitVerdict::Committed { row_version }
        } else {
            CommitVerdict::NotCommitted { row_version }
        };
        self.ahead = counted.ahead(owner_row_version).unwrap_or_default();

        if !committed {
            return FencingResult::RolledBack;
        }

        FencingResult::Ended(ApplierOutcome::Committed {
            affected: Vec::new(),
            batch_crc: attempt.batch_crc,
            resolved: true,
        })
    }
}
