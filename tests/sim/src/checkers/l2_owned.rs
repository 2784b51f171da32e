//! L2: every subtask that should be running is assigned to a live session within keepalive, grace
//! and a second.

use std::{collections::BTreeMap, time::Duration};

use dm_state::record::Subtask;

use super::{Checker, ensure};
use crate::{
    history::{AppliedEntry, Event},
    leader::TTL,
};

/// For how long nobody may be heard who has the subtask. A planned move takes a part of it, too.
const LIMIT: Duration = Duration::from_millis(TTL.0 * 2 + 1000);

#[derive(Default)]
pub(super) struct Owned {
    healed: Option<Duration>,
    /// Each subtask and the session it is with.
    owners: BTreeMap<String, Option<u64>>,
    /// When a leader heard a session last.
    heard: BTreeMap<u64, Duration>,
    /// When a leader heard last of somebody who had the subtask then.
    served: BTreeMap<String, Duration>,
}

impl Checker for Owned {
    fn name(&self) -> &'static str {
        "L2 owned in time"
    }

    fn event(&mut self, at: Duration, event: &Event) -> Result<(), String> {
        match event {
            Event::Healed => self.healed = Some(at),
            Event::Heard { session, .. } => {
                self.heard.insert(*session, at);
            }
            _ => {}
        }
        Ok(())
    }

    fn applied(&mut self, _: Duration, applied: &AppliedEntry<'_>) -> Result<(), String> {
        if applied.is_first {
            let owner = |subtask: &Subtask| subtask.owner.map(|owner| owner.session.0);
            self.owners = applied
                .after
                .subtasks()
                .map(|subtask| (subtask.id.to_string(), owner(subtask)))
                .collect();
        }
        Ok(())
    }

    fn tick(&mut self, at: Duration) -> Result<(), String> {
        for (subtask, owner) in &self.owners {
            if let Some(heard) = owner.and_then(|session| self.heard.get(&session)) {
                self.served.insert(subtask.clone(), *heard);
            }
        }

        let Some(healed) = self.healed else { return Ok(()) };
        let served = |subtask: &String| self.served.get(subtask).copied().unwrap_or_default();
        let orphan =
            self.owners.iter().find(|(subtask, _)| at > served(subtask).max(healed) + LIMIT);

        ensure(orphan.is_none(), || {
            format!("{orphan:?}: nobody who had it was heard for {LIMIT:?}")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subtask_that_is_moved_has_nobody_for_a_moment_only() {
        let at = Duration::from_secs;
        let with = |session| BTreeMap::from([("t/s1".to_owned(), session)]);
        let mut checker = Owned { healed: Some(at(10)), owners: with(Some(7)), ..Owned::default() };
        checker.event(at(20), &Event::Heard { node: 1, session: 7 }).unwrap();
        assert_eq!(checker.tick(at(21)), Ok(()));

        checker.owners = with(None);
        assert_eq!(checker.tick(at(25)), Ok(()));
        assert!(checker.tick(at(27)).is_err());
    }
}
