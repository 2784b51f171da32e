//! Limits how many pairs write at the same time, and lets the appliers' controller choose that
//! number (internals/table-copy.md, "Readers and writers").
//!
//! The controller, [`Concurrency`], is the one that chooses the number of replication's appliers.
//! In a trial, it changes the limit, and keeps the change if the throughput justifies it.
//!
//! The limit applies twice. A pair above it begins no chunk, so it needs neither memory nor a
//! connection. And each transaction waits for a [`WritePermit`], so that a lower limit takes effect
//! before the chunks in progress end.

use std::{collections::BTreeSet, ops::RangeInclusive, time::Duration};

use dm_model::{UnixMillis, server::Concurrency};
use parking_lot::Mutex;
use tokio::{
    sync::{Semaphore, SemaphorePermit, watch},
    time::Instant,
};
use tracing::debug;

/// How long a trial waits for its additional pairs. They never come if too few chunks are left.
const WARM_UP_LIMIT: Duration = Duration::from_secs(10);

/// All rounds of a copy share it, so that each begins with the limit that the last one has found.
#[derive(Debug)]
pub(crate) struct WriteLimit {
    state: Mutex<State>,
    permits: Semaphore,
    /// How many pairs may copy a chunk.
    n_pairs: watch::Sender<usize>,
    created_at: Instant,
}

#[derive(Debug)]
struct State {
    concurrency: Concurrency,
    /// The number of permits, free or not. After the limit has fallen, each transaction that ends
    /// removes one.
    n_permits: usize,
    n_running: usize,
    /// The pairs that have committed a transaction.
    warm: BTreeSet<u16>,
    changed_at: Instant,
}

impl State {
    /// A pair's first transaction includes its login, during which the old pairs work alone. If the
    /// controller measured that, it would reject every higher limit against a slow target.
    fn is_measurable(&self, pair: u16) -> bool {
        self.warm.contains(&pair)
            && (self.warm.len() >= self.concurrency.limit()
                || self.changed_at.elapsed() >= WARM_UP_LIMIT)
    }
}

/// The permission to run one transaction, until it is dropped.
pub(super) struct WritePermit<'a> {
    limit: &'a WriteLimit,
    permit: Option<SemaphorePermit<'a>>,
    pair: u16,
}

impl WriteLimit {
    pub(crate) fn new(range: RangeInclusive<usize>) -> Self {
        let concurrency = Concurrency::new(range);
        let n_permits = concurrency.limit();
        let state = State {
            concurrency,
            n_permits,
            n_running: 0,
            warm: BTreeSet::new(),
            changed_at: Instant::now(),
        };

        Self {
            state: Mutex::new(state),
            permits: Semaphore::new(n_permits),
            n_pairs: watch::Sender::new(n_pairs(n_permits)),
            created_at: Instant::now(),
        }
    }

    /// Whether the pair with this number may begin a chunk. Pair 0 always may.
    pub(super) fn admits(&self, pair: u16) -> bool {
        usize::from(pair) < *self.n_pairs.borrow()
    }

    /// Returns once [`admits`](Self::admits) is true. Cancel safe.
    pub(super) async fn admitted(&self, pair: u16) {
        let mut changes = self.n_pairs.subscribe();
        while !self.admits(pair) && changes.changed().await.is_ok() {}
    }

    /// Waits until fewer transactions run than the limit allows, in the order of the calls.
    pub(super) async fn write_permit(&self, pair: u16) -> WritePermit<'_> {
        let permit = self.permits.acquire().await.ok();
        let mut state = self.state.lock();
        state.n_running += 1;
        if state.is_measurable(pair) {
            state.concurrency.on_sent(self.now(), pair);
        }

        WritePermit { limit: self, permit, pair }
    }

    fn now(&self) -> UnixMillis {
        UnixMillis(i64::try_from(self.created_at.elapsed().as_millis()).unwrap_or(i64::MAX))
    }
}

impl WritePermit<'_> {
    /// Reports the commit to the controller.
    pub(super) fn committed(self, n_rows: u64) {
        let mut state = self.limit.state.lock();
        let n_rows = usize::try_from(n_rows).unwrap_or(0);
        let before = state.concurrency.limit();
        let n_running = state.n_running;
        state.concurrency.on_committed(self.limit.now(), self.pair, n_rows, n_running);
        state.warm.insert(self.pair);

        let n_writers = state.concurrency.limit();
        if n_writers != before {
            state.changed_at = Instant::now();
            debug!(n_writers, "the copy changes its number of writers");
            self.limit.n_pairs.send_replace(n_pairs(n_writers));
        }
    }
}

impl Drop for WritePermit<'_> {
    fn drop(&mut self) {
        let mut state = self.limit.state.lock();
        state.n_running -= 1;

        // Adjust the semaphore to the limit. Missing permits are added at once. A surplus permit is
        // removed by not returning it.
        let limit = state.concurrency.limit();
        if state.n_permits <= limit {
            self.limit.permits.add_permits(limit - state.n_permits);
            state.n_permits = limit;
        } else if let Some(permit) = self.permit.take() {
            permit.forget();
            state.n_permits -= 1;
        }
    }
}

/// A few more pairs than permits. Otherwise a pair that is between two chunks would leave a permit
/// unused, and the controller raises only a limit that is reached.
fn n_pairs(limit: usize) -> usize {
    limit + limit / 8
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    /// Takes every free permit, and commits them all after `latency` for each `capacity` of them.
    /// Returns their number.
    fn run_window(limit: &WriteLimit, latency: Duration, capacity: u32) -> usize {
        let permits: Vec<_> =
            (0..).map_while(|pair| limit.write_permit(pair).now_or_never()).collect();
        let n_acquired = permits.len();
        let end = UnixMillis(
            limit.now().0 + (latency * (n_acquired as u32).div_ceil(capacity)).as_millis() as i64,
        );
        for write_permit in &permits {
            limit.state.lock().concurrency.on_committed(end, write_permit.pair, 1000, n_acquired);
        }

        n_acquired
    }

    #[test]
    fn the_permits_follow_the_controller_up_and_down() {
        let limit = WriteLimit::new(4..=64);
        limit.state.lock().warm.extend(0..64);
        let n_acquired = [(); 5].map(|()| run_window(&limit, Duration::from_secs(60), 16));
        assert_eq!(n_acquired, [4, 8, 16, 32, 16]);
    }

    #[test]
    fn the_logins_of_new_pairs_do_not_end_a_trial() {
        let limit = WriteLimit::new(4..=64);
        limit.state.lock().warm.extend(0..4);
        assert_eq!(run_window(&limit, Duration::from_secs(60), 64), 4);
        assert_eq!(run_window(&limit, Duration::from_secs(600), 64), 8);
        limit.state.lock().warm.extend(4..8);
        assert_eq!([(); 2].map(|()| run_window(&limit, Duration::from_secs(60), 64)), [8, 16]);
    }
}
