//! The commands that follow from one worker's heartbeats and are being proposed.
//!
//! Every heartbeat asks for a command again until the command is applied. A worker that ends
//! hundreds of subtasks sends a heartbeat for each, so without this list the number of Raft entries
//! would be quadratic.

use std::sync::Arc;

use dm_state::Command;
use parking_lot::Mutex;

/// Cheap to clone; all clones are one list.
#[derive(Clone, Default)]
pub(super) struct InFlight(Arc<Mutex<Vec<Command>>>);

impl InFlight {
    /// Adds and returns those of `commands` that are not in flight yet.
    pub(super) fn begin(&self, mut commands: Vec<Command>) -> Vec<Command> {
        let mut in_flight = self.0.lock();
        commands.retain(|command| !in_flight.contains(command));
        in_flight.extend_from_slice(&commands);
        commands
    }

    /// The proposals have succeeded or failed. The next heartbeat may repeat them.
    pub(super) fn finish(&self, commands: &[Command]) {
        self.0.lock().retain(|command| !commands.contains(command));
    }
}

#[cfg(test)]
mod tests {
    use dm_model::{Epoch, SourceId, SubtaskId, TaskName};
    use dm_state::command::Release;

    use super::*;

    fn releases(tasks: &[&str]) -> Vec<Command> {
        let id = |task: &str| {
            SubtaskId::new(TaskName::parse(task).unwrap(), SourceId::parse("s").unwrap())
        };
        tasks
            .iter()
            .map(|task| Command::Release(Release { subtask: id(task), epoch: Epoch(1) }))
            .collect()
    }

    #[test]
    fn a_command_is_repeated_only_after_its_proposal_has_ended() {
        let in_flight = InFlight::default();
        let first = in_flight.begin(releases(&["a"]));
        assert_eq!(in_flight.begin(releases(&["a", "b"])), releases(&["b"]));
        in_flight.finish(&first);
        assert_eq!(in_flight.begin(releases(&["a", "b"])), releases(&["a"]));
    }
}
