//! Sources that are being moved to another worker, and for how long.
//!
//! The old worker (the *owner*) first *drains*: it finishes its transactions and releases the source's subtasks. The
//! scheduler uses `overdue` to stop waiting for that.

use std::collections::{BTreeMap, BTreeSet};

use dm_model::SourceId;
use dm_state::{State, scheduler::Millis};

/// How long an owner may take to drain before the move continues without it.
const LIMIT: Millis = Millis(10_000);

/// Since when each source is being moved, as one leadership has seen it.
#[derive(Debug, Default)]
pub struct Moves {
    since: BTreeMap<SourceId, Millis>,
}

impl Moves {
    pub fn is_empty(&self) -> bool {
        self.since.is_empty()
    }

    /// Sources whose owner has had its time. Moves that are over are forgotten.
    pub fn overdue(&mut self, state: &State, at: Millis) -> BTreeSet<SourceId> {
        let moving: BTreeSet<&SourceId> =
            state.sources().filter(|source| source.moving_to.is_some()).map(|source| &source.id).collect();
        self.since.retain(|source, _| moving.contains(source));
        let mut is_overdue = |source: &SourceId| {
            let since = *self.since.entry(source.clone()).or_insert(at);
            at.0.saturating_sub(since.0) >= LIMIT.0
        };
        moving.into_iter().filter(|source| is_overdue(source)).cloned().collect()
    }
}
