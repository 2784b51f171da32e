//! S14: all nodes apply the same entry at an index and hold the same state after it, also those
//! that installed a snapshot.

use std::{collections::BTreeMap, time::Duration};

use super::{Checker, ensure};
use crate::history::{AppliedEntry, Event};

#[derive(Default)]
pub(super) struct SameState {
    /// Index → entry, state, and who applied it first.
    known: BTreeMap<u64, (u64, u64, u64)>,
}

impl Checker for SameState {
    fn name(&self) -> &'static str {
        "S14 SameState"
    }

    fn event(&mut self, _: Duration, event: &Event) -> Result<(), String> {
        let Event::Installed { node, index, digest } = event else { return Ok(()) };
        match self.known.get(index) {
            Some((_, state, by)) => ensure(state == digest, || {
                format!(
                    "node {node} installed a snapshot at {index} that is not the state of node {by}"
                )
            }),
            None => Ok(()),
        }
    }

    fn applied(&mut self, _: Duration, applied: &AppliedEntry<'_>) -> Result<(), String> {
        let index = applied.log_id.index;
        let (entry, state, by) =
            *self.known.entry(index).or_insert((applied.hash, applied.digest, applied.node));
        ensure(entry == applied.hash, || {
            format!("nodes {by} and {} applied different entries at {index}", applied.node)
        })?;

        ensure(state == applied.digest, || {
            format!("nodes {by} and {} differ after the same entry at {index}", applied.node)
        })
    }
}
