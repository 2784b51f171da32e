//! Makes the Tokio tasks that share a rate limit wait. Without a limit, each call costs one atomic
//! load.
//!
//! The limit in effect is the stricter of the configured rate and the back-off, which `monitor`
//! sets. Each reader of the source holds a `Pacer`, so that the monitor can subtract DM's own
//! statements from the source's load.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use dm_config::task::throttle::Rate;
use dm_insight::throttle::{Gauge, Measure, Work};
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

use crate::bucket::Bucket;

/// A waiting task notices a new limit within this time.
const RECHECK: Duration = Duration::from_millis(100);
const BATCHES_PER_SECOND: u64 = 10;

/// A limit on rows and bytes per second. Clones share it. The default limits nothing.
#[derive(Debug, Clone, Default)]
pub struct Limiter(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    is_limited: AtomicBool,
    state: Mutex<State>,
    /// Waiting tasks proceed in their order of arrival, so that none starves.
    queue: tokio::sync::Mutex<()>,
    n_pacers: AtomicU64,
    has_new_pacer: AtomicBool,
    pacer_created: Notify,
    /// Pacers that wait between two statements.
    n_resting: AtomicU64,
}

#[derive(Debug, Default)]
struct State {
    /// The instant from which the buckets count time; set at the first use.
    origin: Option<Instant>,
    configured: Rate,
    back_off: Rate,
    /// The configured rate is suspended. The back-off still applies.
    is_lifted: bool,
    rows: Bucket,
    bytes: Bucket,
}

impl Limiter {
    /// Whether any limit is in effect.
    pub fn is_limited(&self) -> bool {
        self.0.is_limited.load(Relaxed)
    }

    /// Accounts for work that was done.
    pub fn charge(&self, n_rows: u64, n_bytes: u64) {
        if self.is_limited() {
            self.with_state(|state, now| {
                state.rows.charge(now, n_rows);
                state.bytes.charge(now, n_bytes);
            });
        }
    }

    /// Whether the limits allow more work now.
    pub fn is_ready(&self) -> bool {
        self.delay().is_none()
    }

    /// Waits until the limits allow more work. Cancel safe.
    pub async fn ready(&self) {
        if self.is_limited() {
            let _guard = self.0.queue.lock().await;
            while let Some(delay) = self.delay() {
                sleep(delay.min(RECHECK)).await;
            }
        }
    }

    /// How many rows of this size to handle between two waits, so that the rate stays even; `None`
    /// without a limit.
    pub fn batch_rows(&self, row_bytes: u64) -> Option<u64> {
        self.rows_per_second(row_bytes).map(|rate| rate.div_ceil(BATCHES_PER_SECOND))
    }

    /// How many rows of this size the limits allow per second; `None` without a limit.
    pub fn rows_per_second(&self, row_bytes: u64) -> Option<u64> {
        let rate = self.with_state(|state, _| {
            stricter(state.rows.rate(), state.bytes.rate().div_ceil(row_bytes.max(1)))
        });
        (rate > 0).then_some(rate)
    }

    /// Suspends the limits or restores them. A cutover suspends those of validation.
    pub fn set_lifted(&self, is_lifted: bool) {
        self.configure(|state| state.is_lifted = is_lifted);
    }

    /// Registers a reader of the source.
    pub fn pacer(&self) -> Pacer<'_> {
        self.0.has_new_pacer.store(true, Relaxed);
        self.0.pacer_created.notify_one();
        Pacer { limiter: self, _registered: Counted::new(&self.0.n_pacers) }
    }

    pub(crate) fn set_rate(&self, rate: Rate) {
        self.configure(|state| state.configured = rate);
    }

    pub(crate) fn set_back_off(&self, rate: Option<Rate>) {
        self.configure(|state| state.back_off = rate.unwrap_or_default());
    }

    /// Whether a pacer has existed since the last call.
    pub(crate) fn take_usage(&self) -> bool {
        self.0.has_new_pacer.swap(false, Relaxed) || self.0.n_pacers.load(Relaxed) > 0
    }

    /// Returns when a pacer has been created since the last call.
    pub(crate) async fn pacer_created(&self) {
        self.0.pacer_created.notified().await;
    }

    /// The readers that may have a statement running in the source.
    pub(crate) fn n_reading(&self) -> u64 {
        self.0.n_pacers.load(Relaxed).saturating_sub(self.0.n_resting.load(Relaxed))
    }

    /// The configured limits that are in effect, with the measured rates, for the status.
    pub(crate) fn gauges(&self, work: Work) -> Vec<Gauge> {
        self.with_state(|State { configured, rows, bytes, .. }, now| {
            let all = [
                (Measure::Rows(work), configured.rows, rows),
                (Measure::Bytes(work), configured.bytes, bytes),
            ];
            let gauge = |(measure, limit, bucket): (Measure, u64, &mut Bucket)| {
                // If the rates differ, callers wait for the back-off, which has its own gauge.
                let limiting_for =
                    if bucket.rate() == limit { bucket.limiting_for(now) } else { None };
                Gauge { measure, limit, value: Ok(bucket.measure(now)), limiting_for }
            };

            all.into_iter()
                .filter(|(_, limit, bucket)| *limit > 0 && bucket.rate() > 0)
                .map(gauge)
                .collect()
        })
    }

    fn delay(&self) -> Option<Duration> {
        let delay = self.is_limited().then(|| {
            self.with_state(|state, now| state.rows.delay(now).max(state.bytes.delay(now)))
        });
        delay.filter(|delay| !delay.is_zero())
    }

    fn configure(&self, change: impl FnOnce(&mut State)) {
        self.with_state(|state, now| {
            change(state);
            let configured = if state.is_lifted { Rate::default() } else { state.configured };
            state.rows.set_rate(now, stricter(configured.rows, state.back_off.rows));
            state.bytes.set_rate(now, stricter(configured.bytes, state.back_off.bytes));
            self.0.is_limited.store(state.rows.rate() > 0 || state.bytes.rate() > 0, Relaxed);
        });
    }

    fn with_state<T>(&self, act: impl FnOnce(&mut State, Duration) -> T) -> T {
        let mut state = self.0.state.lock();
        let now = state.origin.get_or_insert_with(Instant::now).elapsed();
        act(&mut state, now)
    }
}

/// The lower of two limits, where 0 means none.
fn stricter(one: u64, other: u64) -> u64 {
    if one == 0 || other == 0 { one.max(other) } else { one.min(other) }
}

/// One reader, whose thread in the source is not counted as load. While the copy has one, the
/// servers are measured.
#[derive(Debug)]
pub struct Pacer<'a> {
    limiter: &'a Limiter,
    _registered: Counted<'a>,
}

impl Pacer<'_> {
    /// Waits until the limits allow these rows, and accounts for them. Cancel safe.
    pub async fn admit(&mut self, n_rows: u64, n_bytes: u64) {
        self.limiter.ready().await;
        self.limiter.charge(n_rows, n_bytes);
    }

    /// Waits like [`Limiter::ready`], while the reader has no statement running. Cancel safe.
    pub async fn rest(&mut self) {
        let _resting = Counted::new(&self.limiter.0.n_resting);
        self.limiter.ready().await;
    }
}

/// Adds one to a counter until it is dropped.
#[derive(Debug)]
struct Counted<'a>(&'a AtomicU64);

impl<'a> Counted<'a> {
    fn new(counter: &'a AtomicU64) -> Self {
        counter.fetch_add(1, Relaxed);
        Self(counter)
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}
