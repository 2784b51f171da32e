//! Records the metrics of fencing.
//!
//! A *lost commit* is a COMMIT whose reply never arrived; the applier then queries the target for
//! the outcome.

use std::time::Duration;

use dm_store::fence::ApplierOutcome;

use super::{
    SubtaskMetrics,
    series::{LOST_COMMITS, SESSIONS_KILLED, TAKEOVER_SECONDS, TAKEOVERS},
};

impl SubtaskMetrics {
    /// Records a takeover, its duration, and how many connections of earlier owners it killed.
    pub fn taken_over(&self, took: Duration, n_killed: usize) {
        self.add(TAKEOVERS.name, &[], 1);
        self.observe(TAKEOVER_SECONDS.name, &[], took.as_secs_f64());
        self.add(SESSIONS_KILLED.name, &[], n_killed as u64);
    }

    /// `unresolved` means that only the next owner finds out whether the transaction is in the
    /// target.
    pub fn lost_commit(&self, outcome: &ApplierOutcome) {
        let found = match outcome {
            ApplierOutcome::Committed { .. } => "committed",
            ApplierOutcome::NotCommitted { .. } => "not_committed",
            ApplierOutcome::Data { .. }
            | ApplierOutcome::Fenced { .. }
            | ApplierOutcome::RowVersionMismatch { .. }
            | ApplierOutcome::RowMissing
            | ApplierOutcome::TargetChanged { .. }
            | ApplierOutcome::CommitLost(_)
            | ApplierOutcome::Broken(_)
            | ApplierOutcome::Unresolved { .. }
            | ApplierOutcome::Undecided { .. } => "unresolved",
        };
        self.add(LOST_COMMITS.name, &[found], 1);
    }
}
