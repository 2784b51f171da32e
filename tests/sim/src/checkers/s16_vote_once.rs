//! S16: a store's vote never decreases, also across restarts: it votes at most once for a
//! leadership and never for an older one.

use std::{collections::BTreeMap, time::Duration};

use super::{Checker, ensure};
use crate::history::Event;

#[derive(Default)]
pub(super) struct VoteOnce {
    votes: BTreeMap<u64, (u64, u64, bool)>,
}

impl Checker for VoteOnce {
    fn name(&self) -> &'static str {
        "S16 VoteOnce"
    }

    fn event(&mut self, _: Duration, event: &Event) -> Result<(), String> {
        let Event::VoteSafe { node, term, voted_for, committed } = event else { return Ok(()) };
        let new = (*term, *voted_for, *committed);
        match self.votes.insert(*node, new) {
            Some(old) => ensure(new >= old, || format!("node {node} voted {new:?} after {old:?}")),
            None => Ok(()),
        }
    }
}
