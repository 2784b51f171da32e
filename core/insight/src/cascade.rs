//! Decides whether the foreign key cascades of a target transaction are long, and still running.
//!
//! The status and `explain` report such a cascade as the reason for a lag. A sample is a look-up in
//! the target of what the applier's connection is executing.
//!
//! A small cascade in a slow transaction is not reported, and neither is one in a target that has
//! stopped answering: both would hide the real cause. Times are those of a monotonic clock.

use std::time::Duration;

use dm_model::TableName;

/// A cascade is long from this number of rows on, or while one of its statements is slow.
const MIN_ROWS: u64 = 10_000;
const SLOW_STATEMENT: Duration = Duration::from_secs(2);
/// A cascade is no longer reported if the target has not confirmed it for this long.
const MAX_SILENCE: Duration = Duration::from_secs(10);

/// A long cascade that is not committed yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunningCascade {
    /// The target table of its latest statement.
    pub table: TableName,
    /// About how many rows its transaction has changed in all tables; 0 if that is unknown.
    pub n_rows: u64,
}

/// The measurements of one target transaction.
#[derive(Debug, Default)]
pub struct CascadeMeter {
    table: Option<TableName>,
    is_in_statement: bool,
    /// When a statement last began or ended.
    changed_at: Duration,
    /// When the target last showed that it executes a statement, since `changed_at`.
    sampled_at: Option<Duration>,
    /// The rows that the finished statements of cascades have changed.
    n_finished: u64,
    /// The highest row count that a sample has shown for the whole transaction.
    n_sampled: u64,
}

impl CascadeMeter {
    /// A statement of a cascade begins.
    pub fn on_begin(&mut self, table: &TableName, now: Duration) {
        self.table = Some(table.clone());
        self.is_in_statement = true;
        self.changed_at = now;
        self.sampled_at = None;
    }

    /// That statement has succeeded.
    pub fn on_end(&mut self, n_affected: u64, now: Duration) {
        self.n_finished = self.n_finished.saturating_add(n_affected);
        self.is_in_statement = false;
        self.changed_at = now;
        self.sampled_at = None;
    }

    /// The target has shown that it executes a statement of the transaction, and perhaps how many
    /// rows the transaction has changed.
    pub fn on_sample(&mut self, n_rows: Option<u64>, now: Duration) {
        self.n_sampled = self.n_sampled.max(n_rows.unwrap_or(0));
        self.sampled_at = Some(now);
    }

    /// The rows that the finished statements have changed.
    pub fn n_finished(&self) -> u64 {
        self.n_finished
    }

    /// True during a slow statement of a cascade, and during the slow COMMIT of a long one.
    pub fn needs_sample(&self, now: Duration) -> bool {
        (self.is_in_statement || self.n_finished >= MIN_ROWS)
            && now.saturating_sub(self.changed_at) >= SLOW_STATEMENT
    }

    /// Whether a sample within the last `period` has confirmed the current statement.
    pub fn was_running_within(&self, period: Duration, now: Duration) -> bool {
        self.sampled_at.is_some_and(|at| now.saturating_sub(at) < period)
    }

    /// The cascade, if it is long and the target works on it.
    pub fn running(&self, now: Duration) -> Option<RunningCascade> {
        let is_advancing =
            self.n_finished >= MIN_ROWS && now.saturating_sub(self.changed_at) < MAX_SILENCE;
        if !is_advancing && !self.was_running_within(MAX_SILENCE, now) {
            return None;
        }

        let n_rows = self.n_finished.max(self.n_sampled);
        Some(RunningCascade { table: self.table.clone()?, n_rows })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_cascade_in_a_live_target_is_reported() {
        let at = Duration::from_secs;
        let n_rows =
            |meter: &CascadeMeter, now| meter.running(at(now)).map(|cascade| cascade.n_rows);
        let table = TableName::new("s", "t");
        let mut meter = CascadeMeter::default();

        meter.on_begin(&table, at(0));
        meter.on_end(3, at(0));
        assert!(!meter.needs_sample(at(5)));

        meter.on_begin(&table, at(5));
        assert!(meter.needs_sample(at(8)));
        assert_eq!(n_rows(&meter, 8), None);

        meter.on_sample(Some(70_000), at(400));
        assert_eq!([401, 420].map(|now| n_rows(&meter, now)), [Some(70_000), None]);
        assert_eq!([605, 905].map(|now| meter.was_running_within(at(300), at(now))), [true, false]);

        meter.on_end(90_000, at(430));
        assert_eq!([431, 450].map(|now| n_rows(&meter, now)), [Some(90_003), None]);
    }
}
