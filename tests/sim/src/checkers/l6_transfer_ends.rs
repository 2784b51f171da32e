//! L6: a planned change of the leader ends, in success or not: somebody leads within twice the
//! longest election and a second.

use std::{collections::BTreeSet, time::Duration};

use super::{Checker, ensure};
use crate::{history::Event, master::ELECTION_MAX};

#[derive(Default)]
pub(super) struct TransferEnds {
    leads: BTreeSet<u64>,
    asked: Option<Duration>,
}

impl Checker for TransferEnds {
    fn name(&self) -> &'static str {
        "L6 transfer ends"
    }

    fn event(&mut self, at: Duration, event: &Event) -> Result<(), String> {
        match event {
            Event::Leads { node, .. } => {
                self.leads.insert(*node);
            }
            Event::LeadsNoMore { node, .. } | Event::MasterDied { node, .. } => {
                self.leads.remove(node);
            }
            Event::TransferAsked { .. } => self.asked = Some(at),
            _ => {}
        }
        Ok(())
    }

    fn tick(&mut self, at: Duration) -> Result<(), String> {
        let limit = ELECTION_MAX * 2 + Duration::from_secs(1);
        let is_due = self.asked.is_some_and(|asked| at > asked + limit);
        ensure(!is_due || !self.leads.is_empty(), || {
            "nobody leads after a planned change of the leader".to_owned()
        })
    }
}
