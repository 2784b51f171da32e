//! Applies the subtask's replication limits to one stream, which reads no event while they are
//! exceeded.

use dm_replication::engine::Counters;
use dm_throttle::Limiter;

#[derive(Debug)]
pub(super) struct RateLimit {
    pub(super) limiter: Limiter,
    n_rows_charged: u64,
}

impl RateLimit {
    pub(super) fn new(limiter: Limiter) -> Self {
        Self { limiter, n_rows_charged: 0 }
    }

    /// Accounts for an event, and for all rows that the engine has decoded since the last one.
    /// Returns whether the stream may read on.
    pub(super) fn charge(&mut self, n_bytes: usize, counters: &Counters) -> bool {
        let n_rows = counters.n_inserts + counters.n_updates + counters.n_deletes;
        let n_new = n_rows.saturating_sub(std::mem::replace(&mut self.n_rows_charged, n_rows));
        self.limiter.charge(n_new, n_bytes as u64);
        self.limiter.is_ready()
    }
}
