//! Chooses how many batches run in the target at the same time.
//!
//! By Little's law, throughput is concurrency divided by latency. While a target waits for its disk
//! or the network, a batch takes about as long beside twice as many others; once it is saturated,
//! more appliers only add latency and lock waits. So the controller doubles or halves the limit for
//! one measurement window, and keeps the change if it pays (`internals/batches.md`). It affects
//! only speed: its users must be correct under any limit.
//!
//! Such an experiment is a trial here. A trial that pays is followed by another, until the limit
//! reaches an end of its range. After one that fails, the controller restores the limit, and
//! *rests* for some windows.

use std::{collections::BTreeMap, ops::RangeInclusive};

use crate::UnixMillis;

/// A window lasts at least this long, and until as many batches as the limit have committed.
const WINDOW_MS: i64 = 400;
/// The number of windows between a failed trial and the next one, which bounds the cost of trials.
const N_REST_WINDOWS: u32 = 16;
/// A higher limit is kept if it multiplies the throughput by this factor.
const MIN_RATIO_UP: f64 = 1.1;
/// A lower limit is kept if it preserves this share of the throughput.
const MIN_RATIO_DOWN: f64 = 0.97;

/// The controller. Its user reports full batches only, so the limit does not change without a
/// backlog.
#[derive(Debug)]
pub struct Concurrency {
    range: RangeInclusive<usize>,
    limit: usize,
    /// Of the running or the next trial.
    direction: Direction,
    phase: Phase,
    /// By applier: when its batch was sent. Batches from before the last change of the limit are
    /// not measured.
    sent_at: BTreeMap<u16, UnixMillis>,
    window: Window,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Direction {
    Up,
    Down,
}

#[derive(Debug, Clone, Copy)]
enum Phase {
    Resting { n_windows_left: u32 },
    Trial { former_limit: usize, rate_to_beat: f64 },
}

/// Sums over committed batches.
#[derive(Debug, Default)]
struct Window {
    start: Option<UnixMillis>,
    n_batches: usize,
    /// The batches that committed while the limit was reached.
    n_at_limit: usize,
    /// The rows of each batch, multiplied by the number of running batches.
    n_rows_in_flight: usize,
    latency_ms: i64,
}

impl Concurrency {
    /// Begins with the lowest limit.
    pub fn new(range: RangeInclusive<usize>) -> Self {
        Self {
            limit: *range.start(),
            range,
            direction: Direction::Up,
            phase: Phase::Resting { n_windows_left: 0 },
            sent_at: BTreeMap::new(),
            window: Window::default(),
        }
    }

    /// How many batches may be in flight.
    pub fn limit(&self) -> usize {
        self.limit
    }

    /// Starts measuring the batch of `applier`.
    pub fn on_sent(&mut self, now: UnixMillis, applier: u16) {
        self.sent_at.insert(applier, now);
    }

    /// Ends the measurement of a batch that will not be committed.
    pub fn on_rolled_back(&mut self, applier: u16) {
        self.sent_at.remove(&applier);
    }

    /// Records the commit of one of `n_running` batches. A batch that is not being measured is
    /// ignored.
    pub fn on_committed(&mut self, now: UnixMillis, applier: u16, n_rows: usize, n_running: usize) {
        let Some(sent_at) = self.sent_at.remove(&applier) else { return };
        let window = &mut self.window;
        let start = *window.start.get_or_insert(sent_at);
        if now < start.max(sent_at) {
            // The clock was set back.
            *window = Window::default();
            return;
        }

        window.n_batches += 1;
        window.n_at_limit += usize::from(n_running >= self.limit);
        window.n_rows_in_flight += n_rows * n_running;
        window.latency_ms += now.0 - sent_at.0;

        if window.n_batches >= self.limit && now.0 - start.0 >= WINDOW_MS {
            let window = std::mem::take(window);
            self.evaluate(&window);
        }
    }

    fn evaluate(&mut self, window: &Window) {
        // Little's law: rows per millisecond are the rows in flight divided by the latency.
        let rate = window.n_rows_in_flight as f64 / window.latency_ms.max(1) as f64;
        match self.phase {
            Phase::Trial { former_limit, rate_to_beat } if rate < rate_to_beat => {
                self.set_limit(former_limit);
                self.direction =
                    if self.direction == Direction::Up { Direction::Down } else { Direction::Up };
                self.phase = Phase::Resting { n_windows_left: N_REST_WINDOWS };
            }
            Phase::Trial { .. }
                if self.limit == *self.range.start() || self.limit == *self.range.end() =>
            {
                self.phase = Phase::Resting { n_windows_left: N_REST_WINDOWS };
            }
            Phase::Trial { .. } | Phase::Resting { n_windows_left: 0 } => {
                self.begin_trial(window, rate)
            }
            Phase::Resting { n_windows_left } => {
                self.phase = Phase::Resting { n_windows_left: n_windows_left - 1 }
            }
        }
    }

    fn begin_trial(&mut self, window: &Window, rate: f64) {
        let n_min = *self.range.start();
        let n_max = *self.range.end();

        // A limit that is rarely reached is not the bottleneck.
        let may_rise = self.limit < n_max && window.n_at_limit * 2 >= window.n_batches;
        let (direction, limit, min_ratio) =
            if may_rise && (self.direction == Direction::Up || self.limit == n_min) {
                (Direction::Up, n_max.min(self.limit * 2), MIN_RATIO_UP)
            } else {
                (Direction::Down, n_min.max(self.limit / 2), MIN_RATIO_DOWN)
            };

        if limit != self.limit {
            self.direction = direction;
            self.phase = Phase::Trial { former_limit: self.limit, rate_to_beat: rate * min_ratio };
            self.set_limit(limit);
        }
    }

    fn set_limit(&mut self, limit: usize) {
        self.limit = limit;
        self.sent_at.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A controller with an endless backlog.
    struct Backlog {
        concurrency: Concurrency,
        now: UnixMillis,
    }

    impl Backlog {
        fn new(range: RangeInclusive<usize>) -> Self {
            Self { concurrency: Concurrency::new(range), now: UnixMillis(0) }
        }

        /// Runs 1,000 rounds of at most `n_independent` batches against a target that serves
        /// `capacity` batches at full speed, with 10 % of jitter. Returns the limit that at least
        /// four fifths of the rounds had.
        fn usual_limit(&mut self, capacity: usize, n_independent: usize) -> Option<usize> {
            let mut n_rounds = BTreeMap::<usize, u32>::new();
            for round in 0..1_000 {
                *n_rounds.entry(self.concurrency.limit()).or_default() += 1;
                let n_running = self.concurrency.limit().min(n_independent);
                (0..n_running as u16)
                    .for_each(|applier| self.concurrency.on_sent(self.now, applier));
                self.now.0 += ((95 + round * 7 % 11) * n_running.max(capacity) / capacity) as i64;

                for applier in 0..n_running as u16 {
                    self.concurrency.on_committed(self.now, applier, 800, n_running);
                }
            }

            n_rounds.into_iter().find(|(_, n_rounds)| *n_rounds >= 800).map(|(limit, _)| limit)
        }
    }

    #[test]
    fn the_limit_follows_a_target_whose_capacity_changes() {
        let mut backlog = Backlog::new(4..=16);
        let limits =
            [2, 100, 8, 1, 8, 16].map(|capacity| backlog.usual_limit(capacity, usize::MAX));
        assert_eq!(limits, [4, 16, 8, 4, 8, 16].map(Some));
    }

    #[test]
    fn conflicts_that_leave_appliers_idle_lower_the_limit() {
        let mut backlog = Backlog::new(4..=16);
        assert_eq!(
            [100, 2].map(|n_independent| backlog.usual_limit(100, n_independent)),
            [Some(16), Some(4)]
        );
    }

    #[test]
    fn the_limit_stays_within_its_range() {
        for (n_min, n_max) in [(1, 1), (3, 3), (4, 6), (4, 13), (4, 64), (16, 64)] {
            assert_eq!(Backlog::new(n_min..=n_max).usual_limit(100, usize::MAX), Some(n_max));
            assert_eq!(Backlog::new(n_min..=n_max).usual_limit(1, usize::MAX), Some(n_min));
        }
    }

    #[test]
    fn a_clock_that_is_set_back_does_not_freeze_the_limit() {
        let mut backlog = Backlog::new(4..=16);
        backlog.concurrency.on_sent(UnixMillis(3_600_000), 0);
        backlog.concurrency.on_committed(UnixMillis(3_600_100), 0, 800, 4);
        assert_eq!(backlog.usual_limit(100, usize::MAX), Some(16));
    }
}
