//! Hands commands for single tables to the workers of their subtasks.

use dm_model::SubtaskId;
use dm_state::{
    Command, State,
    command::{PutTableCommands, SetDesiredStage},
    record::{DesiredStage, TableCommand},
};
use tokio::time::timeout;
use tracing::info;

use crate::{api::wait, context::admission, error::Error, leader_state::LeaderState};

/// Stores the commands, and waits for the subtasks that run. One that an error has paused is resumed.
pub(crate) async fn store(leading: &LeaderState, commands: &[(&SubtaskId, TableCommand)]) -> Result<(), Error> {
    let mut running = Vec::new();
    for &(id, ref command) in commands {
        let put = PutTableCommands { subtask: id.clone(), commands: vec![command.clone()] };
        leading.propose(Command::PutTableCommands(put)).await?;
        info!(subtask = %id, table = %command.table, action = command.action.as_str(), "table command stored");
        let desired_stage = DesiredStage::Running;
        if leading.cluster.local().subtask(id).is_some_and(|subtask| subtask.desired_stage == desired_stage) {
            let resume = SetDesiredStage { task: id.task.clone(), sources: vec![id.source.clone()], desired_stage };
            leading.propose(Command::SetDesiredStage(resume)).await?;
            running.push(id);
        }
    }
    admission::release_slot();
    let mut applied = leading.cluster.node().revision();
    let is_waiting = || running.iter().any(|id| is_pending(&leading.cluster.local(), id));
    let _late = timeout(wait::LIMIT, async { while is_waiting() && applied.changed().await.is_ok() {} }).await;
    Ok(())
}

pub(crate) fn is_pending(state: &State, id: &SubtaskId) -> bool {
    state.subtask(id).is_some_and(|subtask| !subtask.table_commands.is_empty())
}
