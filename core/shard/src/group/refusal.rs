//! Handles an execution that the target has refused: which `binlog skip|replace|inject` commands
//! apply to it, and when it is abandoned.
//!
//! The execution's owner is the shard whose statements ran.

use dm_model::{BinlogPosition, SourceId};

use super::members::{MemberActivity, MemberEntry};
use super::{Group, RunningExecution};
use crate::error::Error;
use crate::operator::Shard;

impl Group {
    /// Fails if a shard waits at this position and does not own a refused execution: the command
    /// would have no effect.
    pub(crate) fn check_binlog_command(
        &self,
        source: &SourceId,
        position: &BinlogPosition,
    ) -> Result<(), Error> {
        let is_there = |entry: &&MemberEntry| {
            entry.shard.source == *source && entry.positions().contains(position)
        };

        let refused = self
            .running
            .as_ref()
            .filter(|it| it.refusal.is_some())
            .and_then(RunningExecution::owner);
        match self.entries().find(is_there) {
            Some(entry) if refused.as_ref() != Some(&entry.shard) => {
                Err(Error::InLock(entry.shard.clone()))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Whether the target has refused the execution and its owner no longer waits for it. The
    /// execution is then left out of the answers, and removed when its worker reports that it has
    /// withdrawn it.
    pub(super) fn is_abandoned(&self, running: &RunningExecution) -> bool {
        let has_left = |shard: Shard| {
            self.entry(&shard).is_none_or(|entry| {
                entry.ticket().is_none() || self.needs_copy_reason(entry).is_some()
            }) || self.convergence.stops(&shard)
        };

        // All shards have stopped, so that the table can be created again.
        let is_superseded = self.convergence.is_altering()
            && !running.execution.recreates_table()
            && self.entries().all(|it| !it.has_joined() || it.state == MemberActivity::NeedsCopy);

        // An execution without an owner is abandoned when its source has no shard left.
        running.refusal.is_some()
            && (is_superseded
                || running.owner().map_or(!self.members.contains_key(&running.source), has_left))
    }
}

impl RunningExecution {
    fn owner(&self) -> Option<Shard> {
        Some(Shard { source: self.source.clone(), table: self.execution.member.clone()? })
    }
}
