//! S15: acknowledged writes survive any crash after which a majority still has its disks.

use std::{collections::BTreeMap, time::Duration};

use dm_state::Command;

use super::{Checker, ensure};
use crate::history::{AppliedEntry, Event, Op};

/// How long after an acknowledgement every node has it, when nothing is wrong.
const FOLLOWS: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Durable {
    /// Where a value took effect first. Values are unique.
    effects: BTreeMap<Vec<u8>, u64>,
    /// Index → key and value that were acknowledged.
    acked: BTreeMap<u64, (String, Vec<u8>)>,
    /// Indexes by the time of their acknowledgement.
    times: Vec<(Duration, u64)>,
    /// How far each node that lives has applied.
    applied: BTreeMap<u64, u64>,
}

impl Checker for Durable {
    fn name(&self) -> &'static str {
        "S15 Durable"
    }

    fn event(&mut self, at: Duration, event: &Event) -> Result<(), String> {
        match event {
            Event::Returned { op, what: Op::Put { key, value, .. }, .. } => {
                let Some(index) = self.effects.get(value) else {
                    return Err(format!(
                        "write {op} of {key} was acknowledged, but nobody has applied it"
                    ));
                };
                self.times.push((at, *index));
                self.acked.insert(*index, (key.clone(), value.clone()));
            }
            Event::MasterStarted { node } | Event::MasterDied { node, .. } => {
                self.applied.insert(*node, 0);
            }
            Event::Installed { node, index, .. } => {
                self.applied.insert(*node, *index);
            }
            _ => {}
        }

        Ok(())
    }

    fn applied(&mut self, _: Duration, applied: &AppliedEntry<'_>) -> Result<(), String> {
        let index = applied.log_id.index;
        self.applied.insert(applied.node, index);

        if let Some(Command::PutMeta(put)) = applied.entry.map(|entry| &entry.command)
            && applied.after.meta(&put.key).is_some_and(|value| value.revision.0 == index)
        {
            self.effects.entry(put.value.clone()).or_insert(index);
        }

        let Some((key, value)) = self.acked.get(&index) else { return Ok(()) };
        let found = applied.after.meta(key).map(|found| &found.value);

        ensure(found == Some(value), || {
            format!(
                "the write of {key} acknowledged at {index} is not there: node {} has {found:?}",
                applied.node
            )
        })
    }

    fn end(&mut self, at: Duration) -> Result<(), String> {
        let old = self.times.iter().filter(|(acked, _)| *acked + FOLLOWS < at);
        let newest = old.map(|(_, index)| *index).max().unwrap_or(0);
        match self.applied.iter().find(|(_, index)| **index < newest) {
            Some((node, index)) => Err(format!(
                "node {node} has applied {index} in the end, but {newest} was acknowledged"
            )),
            None => Ok(()),
        }
    }
}
