//! L4: eventually everything that the sources wrote is in the target.

use std::{collections::BTreeMap, time::Duration};

use super::{Checker, ensure};
use crate::{history::Event, operator::SOURCES, world};

#[derive(Default)]
pub(super) struct LagEnds {
    n_committed: BTreeMap<String, u64>,
}

impl Checker for LagEnds {
    fn name(&self) -> &'static str {
        "L4 lag ends"
    }

    fn event(&mut self, _: Duration, event: &Event) -> Result<(), String> {
        if let Event::Committed { subtask, transactions, .. } = event {
            *self.n_committed.entry(subtask.to_string()).or_default() += transactions.len() as u64;
        }
        Ok(())
    }

    fn end(&mut self, _: Duration) -> Result<(), String> {
        let written = world::transactions_written();
        let n_whole = self.n_committed.values().filter(|n| **n == written).count() as u64;

        ensure(n_whole == SOURCES, || {
            format!(
                "each of {SOURCES} sources wrote {written} transactions, committed are {:?}",
                self.n_committed
            )
        })
    }
}
