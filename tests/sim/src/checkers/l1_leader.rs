//! L1: when all masters run and reach each other, one leads within twice the longest election and a
//! second.

use std::{collections::BTreeSet, time::Duration};

use super::{Checker, ensure};
use crate::{history::Event, master::ELECTION_MAX};

#[derive(Default)]
pub(super) struct LeaderInTime {
    leads: BTreeSet<u64>,
    healed: Option<Duration>,
}

impl Checker for LeaderInTime {
    fn name(&self) -> &'static str {
        "L1 leader in time"
    }

    fn event(&mut self, at: Duration, event: &Event) -> Result<(), String> {
        match event {
            Event::Leads { node, .. } => {
                self.leads.insert(*node);
            }
            Event::LeadsNoMore { node, .. } | Event::MasterDied { node, .. } => {
                self.leads.remove(node);
            }
            Event::Healed => self.healed = Some(at),
            _ => {}
        }
        Ok(())
    }

    fn tick(&mut self, at: Duration) -> Result<(), String> {
        let Some(healed) = self.healed else { return Ok(()) };

        if !self.leads.is_empty() {
            self.healed = None;
        }

        let limit = ELECTION_MAX * 2 + Duration::from_secs(1);
        ensure(self.healed.is_none() || at <= healed + limit, || {
            format!("nobody leads {limit:?} after the last fault")
        })
    }
}
