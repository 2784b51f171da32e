//! What a run has achieved so far, for scripts that require progress during a fault.

use std::collections::BTreeMap;

use dm_state::State;

use super::{Event, Op};
use crate::operator::{self, SOURCES};

/// Sources, workers and masters are identified by their numbers.
#[derive(Debug, Clone, Default)]
pub struct Activity {
    /// Commands that were acknowledged to clients.
    pub n_writes: u64,
    /// Each source's transactions in the target.
    pub n_transactions: BTreeMap<u64, u64>,
    /// The workers that each source has had, in order.
    pub owners: BTreeMap<u64, Vec<u64>>,
    /// The master of each leadership, in order.
    pub leaders: Vec<u64>,
}

impl Activity {
    pub(super) fn on_event(&mut self, event: &Event) {
        match event {
            Event::Returned { what: Op::Put { .. }, .. } => self.n_writes += 1,
            Event::Committed { subtask, transactions, .. } => {
                let source = operator::number_in(subtask.source.as_str());
                *self.n_transactions.entry(source).or_default() += transactions.len() as u64;
            }
            Event::Leads { node, .. } => self.leaders.push(*node),
            _ => {}
        }
    }

    /// Takes the state after each committed entry, in the order of the log.
    pub(super) fn on_state(&mut self, state: &State) {
        for source in 1..=SOURCES {
            let id = operator::source(source);
            let Some(worker) = state.worker_of(&id) else { continue };

            let owners = self.owners.entry(source).or_default();
            owners.push(operator::number_in(worker.name.as_str()));
            owners.dedup();
        }
    }
}
