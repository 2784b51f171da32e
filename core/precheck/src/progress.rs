//! How far the prechecks on this master have come. dmctl shows it while it waits.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
};

use parking_lot::Mutex;

/// The running prechecks, by the name of the task.
#[derive(Debug, Default)]
pub struct Prechecks(Mutex<BTreeMap<String, Weak<Steps>>>);

/// A step reads one table of a source or of the target, or tries to create it. The remaining checks
/// are one more step.
#[derive(Debug, Default)]
pub struct Steps {
    n_finished: AtomicU64,
    n_known: AtomicU64,
}

impl Prechecks {
    /// The precheck is listed until the result is dropped.
    pub fn begin(&self, task: &str) -> Arc<Steps> {
        let steps = Arc::new(Steps::default());
        let mut all = self.0.lock();
        all.retain(|_, steps| steps.strong_count() > 0);
        all.insert(task.to_owned(), Arc::downgrade(&steps));
        steps
    }

    /// How many steps are finished, and how many are known so far.
    pub fn of(&self, task: &str) -> Option<(u64, u64)> {
        let steps = self.0.lock().get(task)?.upgrade()?;
        Some((steps.n_finished.load(Ordering::Relaxed), steps.n_known.load(Ordering::Relaxed)))
    }
}

impl Steps {
    pub fn expect_more(&self, n_steps: usize) {
        self.n_known.fetch_add(n_steps as u64, Ordering::Relaxed);
    }

    pub fn advance(&self) {
        self.n_finished.fetch_add(1, Ordering::Relaxed);
    }
}
