//! Keeps a kind of work within the budget: one piece at a time, each followed by a rest in
//! proportion to its duration.
//!
//! This limits the validator's load on the databases. With a budget of 20%, one second of work
//! is followed by four seconds of rest. With an unlimited or lifted budget, jobs run concurrently.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use dm_validation::record::Budget;
use tokio::{
    sync::{Mutex, OwnedMutexGuard, watch},
    time::{Instant, timeout_at},
};

pub(crate) struct Pace {
    allowance: watch::Sender<Allowance>,
    /// When the last piece of work ended, and how long it took.
    last: Arc<Mutex<(Instant, Duration)>>,
    busy_us: Arc<AtomicU64>,
}

#[derive(Default)]
struct Allowance {
    budget: Budget,
    /// The servers have headroom.
    is_lifted: bool,
}

/// The permission to work. The time until it is dropped counts against the budget.
pub(crate) struct WorkPermit {
    /// `None` without a budget.
    last: Option<OwnedMutexGuard<(Instant, Duration)>>,
    began: Instant,
    busy_us: Arc<AtomicU64>,
}

impl Pace {
    pub(crate) fn new() -> Self {
        let last = Arc::new(Mutex::new((Instant::now(), Duration::ZERO)));
        Self { allowance: watch::Sender::default(), last, busy_us: Arc::default() }
    }

    /// Also applies to a rest that has begun.
    pub(crate) fn set_budget(&self, budget: Budget) {
        self.allowance.send_if_modified(|it| std::mem::replace(&mut it.budget, budget) != budget);
    }

    pub(crate) fn set_lifted(&self, is_lifted: bool) {
        self.allowance
            .send_if_modified(|it| std::mem::replace(&mut it.is_lifted, is_lifted) != is_lifted);
    }

    /// Whether there is a budget, even if it is lifted.
    pub(crate) fn has_budget(&self) -> bool {
        self.allowance.borrow().budget != Budget::UNLIMITED
    }

    pub(crate) fn is_unlimited(&self) -> bool {
        self.allowance.borrow().is_unlimited()
    }

    pub(crate) async fn work_permit(&self) -> WorkPermit {
        let mut allowance = self.allowance.subscribe();
        let last = tokio::select! {
            biased;
            _ = allowance.wait_for(Allowance::is_unlimited) => None,
            last = self.rest() => Some(last),
        };

        WorkPermit { last, began: Instant::now(), busy_us: Arc::clone(&self.busy_us) }
    }

    /// Waits for the end of the previous piece of work, and of the rest that follows it.
    async fn rest(&self) -> OwnedMutexGuard<(Instant, Duration)> {
        let last = Arc::clone(&self.last).lock_owned().await;
        let mut allowance = self.allowance.subscribe();
        loop {
            let rested_at = last.0 + allowance.borrow_and_update().budget.rest_after(last.1);
            if rested_at <= Instant::now()
                || timeout_at(rested_at, allowance.changed()).await.is_err()
            {
                return last;
            }
        }
    }

    /// The total time for which permits were held since the last call.
    pub(crate) fn take_busy_ms(&self) -> u64 {
        self.busy_us.swap(0, Ordering::Relaxed) / 1000
    }
}

impl Allowance {
    fn is_unlimited(&self) -> bool {
        self.is_lifted || self.budget == Budget::UNLIMITED
    }
}

impl WorkPermit {
    /// The time that counts against the budget so far.
    pub(crate) fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    /// Takes time that put no load on a server out of the account.
    pub(crate) fn discount(&mut self, idle: Duration) {
        self.began += idle;
    }
}

impl Drop for WorkPermit {
    fn drop(&mut self) {
        let busy = self.elapsed();
        self.busy_us.fetch_add(busy.as_micros() as u64, Ordering::Relaxed);
        if let Some(last) = &mut self.last {
            **last = (Instant::now(), busy);
        }
    }
}
