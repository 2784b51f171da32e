//! Determines whether a stream is idle, so that a worker with hundreds of idle streams wakes them
//! less often.
//!
//! Ticks only refresh the status and let time pass in the engine. Events and answers never wait for
//! one.
//!
//! A *tick* is the stream's periodic timer. The `QueueSample` is a sample of the stream's state at
//! a tick, from which its *profile*, the shares of its waits, is computed.

use std::time::Duration;

use dm_insight::profile::{QueueSample, ReaderState};
use dm_replication::engine::Counters;
use tokio::time::Instant;

/// A stream is idle after this time without work. By then its rates and its profile no longer
/// change.
const IDLE_AFTER: Duration = Duration::from_secs(10);

/// When a stream last had work of its own. Transactions that it only skips do not count.
#[derive(Debug)]
pub(super) struct Activity {
    worked_at: Instant,
    n_applied: u64,
}

impl Activity {
    pub(super) fn new() -> Self {
        Self { worked_at: Instant::now(), n_applied: 0 }
    }

    pub(super) fn note_work(&mut self) {
        self.worked_at = Instant::now();
    }

    /// Takes the state of the engine at each tick.
    pub(super) fn observe(&mut self, queue_sample: &QueueSample, counters: &Counters) {
        let n_applied = counters.n_rows_committed + counters.n_ddls_executed;
        let has_applied = std::mem::replace(&mut self.n_applied, n_applied) != n_applied;

        // `Starved` means that the reader waits only for the source's next event.
        if has_applied
            || queue_sample.reader != ReaderState::Starved
            || queue_sample.oldest_uncommitted.is_some()
        {
            self.note_work();
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.worked_at.elapsed() >= IDLE_AFTER
    }
}
