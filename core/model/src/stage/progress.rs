//! How far a pass over tables has come, and when it ends. The copy, the dump, the load and
//! validation all use this rule, and so does everything that shows their progress.
//!
//! Neither rows nor bytes alone predict the time: a few rows may hold most of a table's bytes, and
//! a narrow row costs far more than its bytes. So the *cost* of an [`Amount`] counts both.
//!
//! The *usual* size of a row is the lowest average among the samples that were read.

use std::{collections::VecDeque, iter::Sum, ops::Add};

/// A row takes about as long as so many bytes of a large value.
const ROW_COST_BYTES: u64 = 200;
/// Fewer rows say nothing about the size of the others.
const MIN_SAMPLE_ROWS: u64 = 20;
/// What InnoDB may store for a row besides its values, apart from free space.
const ROW_HEADER_BYTES: u64 = 64;
/// Pages may be half empty. More free space per row than this is not assumed, because large values
/// fill their pages.
const MAX_FREE_BYTES: u64 = 256;
/// Compression and the text of numbers make a row at most so many times as large as it is stored.
const MAX_EXPANSION: u64 = 8;
/// Statistics are disregarded once so many times their bytes were read.
const STALE_FACTOR: u64 = 3;

/// Rows, and the bytes of their values.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Amount {
    pub n_rows: u64,
    pub n_bytes: u64,
}

/// The progress of a table, or the sum of that of several.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Progress {
    pub done: Amount,
    /// An estimate until the pass is complete.
    pub total: Amount,
    /// The bytes that neither the statistics nor the usual rows had predicted.
    n_unexpected_bytes: u64,
}

/// Estimates the size of one table from its statistics and from what has been read.
#[derive(Debug, Clone, Copy, Default)]
pub struct Estimator {
    /// What was done at the end of the last sample.
    sampled: Amount,
    /// The lowest average size of a row in any sample. Unlike the average of all rows, it does not
    /// depend on whether the large rows come first.
    usual_row_bytes: Option<u64>,
}

/// What was done recently.
#[derive(Debug, Default)]
pub struct Rate<const WINDOW_MS: u64> {
    /// Times in milliseconds, and what was done by then; oldest first.
    samples: VecDeque<(u64, Amount)>,
}

impl Amount {
    /// A negative number, which a status has for an unknown one, counts as 0.
    pub fn new(n_rows: impl TryInto<u64>, n_bytes: impl TryInto<u64>) -> Self {
        Self { n_rows: n_rows.try_into().unwrap_or(0), n_bytes: n_bytes.try_into().unwrap_or(0) }
    }

    /// What was added to `earlier`.
    pub fn since(self, earlier: Self) -> Self {
        Self {
            n_rows: self.n_rows.saturating_sub(earlier.n_rows),
            n_bytes: self.n_bytes.saturating_sub(earlier.n_bytes),
        }
    }

    fn cost(self) -> u64 {
        self.n_rows.saturating_mul(ROW_COST_BYTES).saturating_add(self.n_bytes)
    }
}

impl Add for Amount {
    type Output = Self;

    fn add(self, more: Self) -> Self {
        Self {
            n_rows: self.n_rows.saturating_add(more.n_rows),
            n_bytes: self.n_bytes.saturating_add(more.n_bytes),
        }
    }
}

impl Progress {
    pub fn new(done: Amount, total: Amount) -> Self {
        Self { done, total, n_unexpected_bytes: 0 }
    }

    /// From 0 to 0.9999. The total is an estimate, so reaching it does not mean that all is done.
    pub fn share(self) -> f64 {
        (self.done.cost() as f64 / self.total.cost().max(1) as f64).min(0.9999)
    }

    /// The [`share`](Self::share), from 0 to 99.
    pub fn percent(self) -> u8 {
        scale(self.done.cost(), 100, self.total.cost()).min(99) as u8
    }

    /// The remaining time, if `recent` has taken `elapsed_ms`. `None` if there was no recent
    /// progress, or if the estimate is unreliable: the bytes that it did not predict are at least
    /// the cost that is left.
    pub fn seconds_left(self, recent: Amount, elapsed_ms: u64) -> Option<u64> {
        let left = self.total.since(self.done).cost();
        let is_known = recent.cost() > 0 && elapsed_ms > 0 && left > self.n_unexpected_bytes;

        is_known.then(|| scale(elapsed_ms, left, recent.cost()).div_ceil(1_000))
    }
}

impl Sum for Progress {
    fn sum<I: Iterator<Item = Self>>(parts: I) -> Self {
        parts.fold(Self::default(), |sum, part| Self {
            done: sum.done + part.done,
            total: sum.total + part.total,
            n_unexpected_bytes: sum.n_unexpected_bytes.saturating_add(part.n_unexpected_bytes),
        })
    }
}

impl Estimator {
    /// The progress of an unfinished table that is expected to have `n_rows`. `statistics` are the
    /// source's TABLE_ROWS and DATA_LENGTH. `done` includes earlier runs, and falls if the table is
    /// begun again.
    pub fn progress(&mut self, done: Amount, n_rows: u64, statistics: Amount) -> Progress {
        self.sample(done);
        let n_rows = n_rows.max(done.n_rows);

        // The size is estimated twice, `by_rows` and `by_statistics`, and the larger result counts.
        // Sampled rows that are far larger than the table's stored average are exceptions, even if
        // they come first. They are not extrapolated (`row_bytes` is 0), unless the statistics are
        // stale.
        let stored_row_bytes = statistics.n_bytes / statistics.n_rows.max(1);
        let is_stale = done.n_bytes / STALE_FACTOR > statistics.n_bytes;
        let row_bytes = match self.usual_row_bytes {
            Some(usual) if is_stale || usual / MAX_EXPANSION <= stored_row_bytes => usual,
            Some(_) | None => 0,
        };
        let by_rows = (n_rows - done.n_rows).saturating_mul(row_bytes).saturating_add(done.n_bytes);

        // Stored bytes that the usual rows do not explain belong to large rows.
        let row_overhead =
            if row_bytes > 0 { ROW_HEADER_BYTES + row_bytes.min(MAX_FREE_BYTES) } else { 0 };
        let by_statistics = statistics.n_bytes.saturating_sub(n_rows.saturating_mul(row_overhead));

        // The usual size is a minimum, so twice as much is still expected.
        let n_usual_bytes = done.n_rows.saturating_mul(row_bytes).saturating_mul(2);

        Progress {
            done,
            total: Amount { n_rows, n_bytes: by_rows.max(by_statistics) },
            n_unexpected_bytes: done.n_bytes.saturating_sub(n_usual_bytes.max(statistics.n_bytes)),
        }
    }

    fn sample(&mut self, done: Amount) {
        // The table was begun again.
        if done.n_rows < self.sampled.n_rows || done.n_bytes < self.sampled.n_bytes {
            *self = Self::default();
        }

        let sample = done.since(self.sampled);
        if sample.n_rows >= MIN_SAMPLE_ROWS {
            let average = sample.n_bytes / sample.n_rows;
            self.usual_row_bytes = Some(self.usual_row_bytes.map_or(average, |it| it.min(average)));
            self.sampled = done;
        }
    }
}

impl<const WINDOW_MS: u64> Rate<WINDOW_MS> {
    /// Records what is `done` at `now_ms` of a clock that does not go back. Returns what was done
    /// within the window, and in how many milliseconds. Work before the first call is left out.
    pub fn record(&mut self, now_ms: u64, done: Amount) -> (Amount, u64) {
        if self.samples.back().is_some_and(|(_, last)| done.n_rows < last.n_rows) {
            self.samples.clear();
        }

        self.samples.push_back((now_ms, done));
        while self.samples.get(1).is_some_and(|(at_ms, _)| at_ms + WINDOW_MS <= now_ms) {
            self.samples.pop_front();
        }

        let (then_ms, before) = self.samples[0];
        (done.since(before), now_ms - then_ms)
    }
}

/// `n * numerator / denominator`, without overflow. A denominator of 0 counts as 1.
pub fn scale(n: u64, numerator: u64, denominator: u64) -> u64 {
    u64::try_from(u128::from(n) * u128::from(numerator) / u128::from(denominator.max(1)))
        .unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SMALL: Amount = Amount { n_rows: 10_000, n_bytes: 600_000 };
    const LARGE: Amount = Amount { n_rows: 4, n_bytes: 34_000_000 };

    fn sum(steps: &[Amount]) -> Amount {
        steps.iter().copied().fold(Amount::default(), Add::add)
    }

    /// The progress after each step from `first` on, and the share that is really done.
    fn run(steps: &[Amount], first: usize, statistics: Amount) -> Vec<(Progress, f64)> {
        let mut estimator = Estimator::default();
        let after = |n_steps: usize| {
            let done = sum(&steps[..n_steps]);
            let progress = estimator.progress(done, statistics.n_rows, statistics);
            (progress, Progress::new(done, sum(steps)).share())
        };

        (first..steps.len()).map(after).collect()
    }

    #[test]
    fn progress_follows_large_rows_wherever_they_are_and_after_a_restart() {
        let at_end = [[SMALL; 100], [LARGE; 100]].concat();
        let at_start = [[LARGE; 100], [SMALL; 100]].concat();
        let spread = [SMALL, LARGE].repeat(100);

        for steps in [at_end, at_start, spread] {
            for (progress, real) in run(&steps, 0, Amount::new(800_000, 3_500_000_000_u64)) {
                assert!((progress.share() - real).abs() < 0.1, "{progress:?} at {real}");
            }

            // The first estimate after a restart has only the average of all earlier rows.
            for restart in [0, 50, 110, 150] {
                let shown = run(&steps, restart, Amount::new(1_000_000, 3_500_000_000_u64));
                for (progress, real) in shown.into_iter().skip(1) {
                    assert!((progress.share() - real).abs() < 0.1, "{progress:?} at {real}");
                }
            }
        }
    }

    #[test]
    fn equal_rows_correct_the_size_in_the_statistics() {
        for n_stored_bytes in [0, 16_384, 15_000_000, 170_000_000] {
            for (progress, _) in run(&[SMALL; 100], 1, Amount::new(1_000_000, n_stored_bytes)) {
                let n_steps_left = 100 - progress.done.n_rows / SMALL.n_rows;
                assert_eq!(progress.total, sum(&[SMALL; 100]));
                assert_eq!(progress.seconds_left(SMALL, 1_000), Some(n_steps_left));
            }
        }
    }

    #[test]
    fn large_rows_that_the_statistics_lack_make_the_remaining_time_unknown() {
        let steps = [[SMALL; 100], [LARGE; 100]].concat();
        for (progress, _) in &run(&steps, 0, Amount::new(1_020_000, 90_000_000))[103..] {
            assert_eq!(progress.seconds_left(LARGE, 1_000), None, "{progress:?}");
        }
    }

    #[test]
    fn a_rate_has_neither_earlier_runs_nor_a_discarded_attempt() {
        let mut rate = Rate::<10_000>::default();
        assert_eq!(rate.record(0, LARGE), (Amount::default(), 0));
        assert_eq!(rate.record(1_000, LARGE + SMALL), (SMALL, 1_000));
        assert_eq!(rate.record(2_000, Amount::default()), (Amount::default(), 0));
        assert_eq!(rate.record(3_000, SMALL), (SMALL, 1_000));
    }
}
