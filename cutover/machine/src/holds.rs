//! What a cutover demands of the task's proxies (ADR 81).

use dm_model::UnixMillis;
use dm_proxy_gate::{Hold, Order};

use crate::{Cutover, Holds, Step};

/// How much longer than `--max-downtime` a held command waits: enough for an election and the undo.
const OUTCOME_MS: u64 = 15_000;

impl Holds {
    pub(crate) fn next(self, now: UnixMillis) -> Self {
        Self { attempt: self.attempt.saturating_add(1), began_at: Some(now), released_at: None }
    }
}

impl Cutover {
    /// Makes the steps that follow wait for the proxies.
    pub fn involve_proxies(&mut self) {
        self.holds.get_or_insert_default();
    }

    /// The attempt that is running.
    pub fn hold(&self) -> Option<Hold> {
        let holds = self.holds.filter(|it| self.step == Some(Step::Hold) && it.released_at.is_none())?;
        let max_wait_ms = self.options.max_downtime_ms.saturating_add(OUTCOME_MS);
        Some(Hold { cutover: self.id.0, attempt: holds.attempt, policy: self.options.proxies, max_wait_ms })
    }

    /// What the proxies do in the current step. `None`: the cutover does not concern them.
    pub fn order(&self) -> Option<Order> {
        match self.step? {
            Step::Prepare | Step::PauseTraffic | Step::Hold => {
                Some(self.hold().map_or(Order::Prepare(self.options.proxies), Order::Hold))
            }
            Step::Block | Step::Drain | Step::HandOver | Step::Open | Step::Restore | Step::Unblock => {
                Some(Order::Wait)
            }
            Step::Recall => Some(Order::Close),
            Step::Check | Step::Repair | Step::Finish | Step::Reverse | Step::Watch | Step::Revert => None,
        }
    }
}
