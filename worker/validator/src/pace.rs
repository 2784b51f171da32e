//! Keeps a kind of work within the budget: one piece at a time, each followed by a rest in proportion to its duration.
//!
//! This limits the validator's load on the databases. With a budget of 20%, a *turn* of one second is followed by four
//! seconds of rest. With an unlimited budget, turns run concurrently.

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
    budget: watch::Sender<Budget>,
    /// When the last piece of work ended, and how long it took.
    last: Arc<Mutex<(Instant, Duration)>>,
    busy_us: Arc<AtomicU64>,
}

/// The permission to work. The time until it is dropped counts against the budget.
pub(crate) struct Turn {
    /// `None` without a budget.
    last: Option<OwnedMutexGuard<(Instant, Duration)>>,
    began: Instant,
    busy_us: Arc<AtomicU64>,
}

impl Pace {
    pub(crate) fn new() -> Self {
        let last = Arc::new(Mutex::new((Instant::now(), Duration::ZERO)));
        Self { budget: watch::Sender::new(Budget::default()), last, busy_us: Arc::default() }
    }

    /// Also applies to a rest that has begun.
    pub(crate) fn set_budget(&self, budget: Budget) {
        self.budget.send_if_modified(|current| std::mem::replace(current, budget) != budget);
    }

    pub(crate) fn is_unlimited(&self) -> bool {
        *self.budget.borrow() == Budget::UNLIMITED
    }

    pub(crate) async fn turn(&self) -> Turn {
        let (last, mut budget) = (Arc::clone(&self.last).lock_owned().await, self.budget.subscribe());
        loop {
            let rested_at = last.0 + budget.borrow_and_update().rest_after(last.1);
            if rested_at <= Instant::now() || timeout_at(rested_at, budget.changed()).await.is_err() {
                break;
            }
        }
        Turn { last: (!self.is_unlimited()).then_some(last), began: Instant::now(), busy_us: Arc::clone(&self.busy_us) }
    }

    /// The duration of all turns since the last call.
    pub(crate) fn take_busy_ms(&self) -> u64 {
        self.busy_us.swap(0, Ordering::Relaxed) / 1000
    }
}

impl Turn {
    /// Takes time that put no load on a server out of the account.
    pub(crate) fn discount(&mut self, idle: Duration) {
        self.began += idle;
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let busy = self.began.elapsed();
        self.busy_us.fetch_add(busy.as_micros() as u64, Ordering::Relaxed);
        if let Some(last) = &mut self.last {
            **last = (Instant::now(), busy);
        }
    }
}
