//! Detects divergence: target rows that do not match what a row event expects, such as a DELETE
//! that finds no row because another client has removed it. Such rows are always counted. Logging
//! is rate-limited, and shows binlog positions but never values. Replication continues.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use dm_model::{BinlogPosition, TableName};
use dm_row::sqlgen::Affected;
use tracing::warn;

/// The minimum interval between warnings. If someone has emptied a table, every transaction finds
/// missing rows.
const PERIOD: Duration = Duration::from_secs(10);

/// What was found in one target transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Diverged {
    pub n_rows: u64,
    /// The source tables of the batch. At least one of them has diverged.
    pub tables: BTreeSet<TableName>,
    /// The binlog position at which the batch's source transactions begin.
    pub(super) start: BinlogPosition,
    pub(super) end: BinlogPosition,
}

/// How many rows were not as expected. `found` has the affected-rows count of each DML statement;
/// it is empty when the answer was lost.
pub(super) fn n_rows(expected: &[Affected], found: &[u64]) -> u64 {
    expected.iter().zip(found).map(|(expected, found)| expected.divergence(*found)).sum()
}

/// Limits how much is logged.
#[derive(Debug, Default)]
pub(crate) struct DivergenceLog {
    reported_at: Option<Instant>,
    n_unreported: u64,
}

impl DivergenceLog {
    pub(crate) fn report(&mut self, diverged: &Diverged, now: Instant) {
        if let Some(n_rows) = self.due(diverged.n_rows, now) {
            let Diverged { start, end, .. } = diverged;
            warn!(
                n_rows,
                %start,
                %end,
                "the target has diverged: it did not have the rows that the source changed"
            );
        }
    }

    /// How many rows to log now, including those that were not logged before.
    fn due(&mut self, n_rows: u64, now: Instant) -> Option<u64> {
        self.n_unreported += n_rows;
        if self.reported_at.is_some_and(|at| now.duration_since(at) < PERIOD) {
            return None;
        }

        self.reported_at = Some(now);
        Some(std::mem::take(&mut self.n_unreported))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_too_few_and_too_many_are_off_and_a_lost_answer_says_nothing() {
        let expected = [
            Affected { min: 2, max: 2 },
            Affected { min: 0, max: 1 },
            Affected { min: 1, max: u64::MAX },
        ];
        assert_eq!(n_rows(&expected, &[2, 1, 7]), 0);
        assert_eq!(n_rows(&expected, &[0, 3, 0]), 2 + 2 + 1);
        assert_eq!(n_rows(&expected, &[]), 0);
    }

    #[test]
    fn the_log_hears_of_the_first_at_once_and_of_the_rest_in_sums() {
        let mut divergence_log = DivergenceLog::default();
        let start = Instant::now();
        let second = Duration::from_secs(1);
        assert_eq!(divergence_log.due(3, start), Some(3));
        assert_eq!(divergence_log.due(1, start + second), None);
        assert_eq!(divergence_log.due(1, start + 9 * second), None);
        assert_eq!(divergence_log.due(5, start + 10 * second), Some(7));
    }
}
