//! Deadlines for the sources that are being moved to another worker.
//!
//! The old owner first drains, and releases the source's subtasks. After the deadline the move
//! continues without it, which the fence in the target makes safe.

use std::collections::{BTreeMap, BTreeSet};

use dm_model::SourceId;

use super::Millis;
use crate::State;

/// How long an owner may take to drain.
const LIMIT: Millis = Millis(10_000);
/// What remains of [`LIMIT`] for a move that an earlier leader began. Restarting the whole limit
/// would prolong the stall behind a blocked owner with every election.
const INHERITED_LIMIT: Millis = Millis(2_000);

/// The sources whose owner has been asked to drain.
pub fn moving_sources(state: &State) -> impl Iterator<Item = &SourceId> {
    state.sources().filter(|source| source.moving_to.is_some()).map(|source| &source.id)
}

/// The deadlines of one leadership.
#[derive(Debug)]
pub struct Moves {
    deadlines: BTreeMap<SourceId, Millis>,
}

impl Moves {
    /// Begins a leadership, with the sources that are already `moving`.
    pub fn inherit<'a>(moving: impl IntoIterator<Item = &'a SourceId>, now: Millis) -> Self {
        let deadline = Millis(now.0 + INHERITED_LIMIT.0);
        Self { deadlines: moving.into_iter().map(|source| (source.clone(), deadline)).collect() }
    }

    /// Whether no source is moving.
    pub fn is_empty(&self) -> bool {
        self.deadlines.is_empty()
    }

    /// Those of the `moving` sources whose deadline has passed. Moves that have ended are
    /// forgotten.
    pub fn overdue<'a>(
        &mut self,
        moving: impl IntoIterator<Item = &'a SourceId>,
        now: Millis,
    ) -> BTreeSet<SourceId> {
        let deadline =
            |source| self.deadlines.get(source).copied().unwrap_or(Millis(now.0 + LIMIT.0));
        self.deadlines =
            moving.into_iter().map(|source| (source.clone(), deadline(source))).collect();

        self.deadlines
            .iter()
            .filter(|(_, deadline)| now.0 >= deadline.0)
            .map(|(source, _)| source.clone())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_leader_does_not_restart_the_whole_limit() {
        let [old, new] = ["old", "new"].map(|id| SourceId::parse(id).unwrap());
        let mut moves = Moves::inherit([&old], Millis(0));
        assert!(moves.overdue([&old, &new], Millis(0)).is_empty());
        assert_eq!(moves.overdue([&old, &new], Millis(2_000)), [old.clone()].into());
        assert_eq!(moves.overdue([&new], Millis(10_000)), [new].into());
        assert!(
            moves.overdue([&old], Millis(10_001)).is_empty(),
            "its next move has the whole limit"
        );
    }
}
