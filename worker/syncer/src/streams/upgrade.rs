//! Delays automatic copies until the main stream has read the rest of an application's upgrade.
//!
//! The source is usually far into an upgrade when the target refuses its first ALTER. A copy that
//! began at once would be repeated for each later table of its foreign-key group. A table that
//! still waits skips its later DDL instead, and the group is copied once. Nothing here is stored,
//! and the wait affects only how much is copied.
//!
//! The wait ends when the main stream has passed the end that the binlog had at the last refused
//! DDL, or after ten minutes. A quiet period after the last DDL would not work, because an ALTER of
//! a large table outlasts any acceptable period. The waiting tables do not all share one snapshot,
//! because a table that may not be dropped would then hold up unrelated ones.
//!
//! An *upgrade* is here a series of DDLs that an application runs in the source.

use std::time::Duration;

use dm_feed::{Source, log_end::LogEnd};
use dm_model::Location;
use dm_replication::engine::Status;
use tokio::time::Instant;

/// The tables do not replicate while they wait, so a main stream that is far behind must not delay
/// them for hours.
const LIMIT: Duration = Duration::from_secs(600);

/// Waits for the main stream to pass the end that the source's binlog had when the wait began.
pub(super) struct UpgradeWait {
    source: LogEnd,
    /// Empty until the source has answered.
    end: Location,
    began: Instant,
}

impl UpgradeWait {
    pub(super) fn begin(source: &Source) -> Self {
        Self { source: LogEnd::follow(source), end: Location::default(), began: Instant::now() }
    }

    /// The wait after a refused DDL. Its limit counts from the beginning of an `earlier` wait that
    /// is not over. Otherwise a source that keeps executing such DDL would delay all copies for as
    /// long as the main stream is behind.
    pub(super) fn after(earlier: Option<Self>, source: &Source) -> Self {
        let wait = Self::begin(source);
        Self { began: earlier.map_or(wait.began, |earlier| earlier.began), ..wait }
    }

    /// `main` is the status of the main stream, if that is open.
    pub(super) fn is_over(&mut self, main: Option<&Status>) -> bool {
        if self.end.is_empty() {
            self.end = self.source.last().location;
        }
        let has_passed =
            !self.end.is_empty() && main.is_some_and(|status| status.has_passed(&self.end));
        has_passed || self.began.elapsed() >= LIMIT
    }
}
