//! Hands commands for single tables to the workers of their subtasks.
//!
//! A command (suspend, resume, copy or add a table) is stored with its subtask in the replicated
//! state, and is pending until the worker has carried it out.

use dm_model::SubtaskId;
use dm_state::{
    Command, State,
    command::{PutTableCommands, SetDesiredStage},
    record::{DesiredStage, TableCommand},
};
use tokio::time::timeout;
use tracing::info;

use crate::{
    api::{client_seq_of_part, wait},
    context::admission,
    error::Error,
    leader_state::LeaderState,
};

/// Stores the commands, and waits a limited time until the running subtasks have carried them out.
/// A subtask that an error has paused is resumed.
pub(crate) async fn store(
    leading: &LeaderState,
    commands: &[(&SubtaskId, TableCommand)],
) -> Result<(), Error> {
    store_once(leading, commands, "").await
}

/// As [`store`], for a request with at most one command for each source. The state remembers it
/// under `request_id`, unless that is empty.
pub(crate) async fn store_once(
    leading: &LeaderState,
    commands: &[(&SubtaskId, TableCommand)],
    request_id: &str,
) -> Result<(), Error> {
    let mut running = Vec::new();
    for &(id, ref command) in commands {
        let put = PutTableCommands { subtask: id.clone(), commands: vec![command.clone()] };
        let client = client_seq_of_part(request_id, &id.source);
        leading.cluster.propose_once(leading.token, client, Command::PutTableCommands(put)).await?;
        info!(
            subtask = %id,
            table = %command.table,
            action = command.action.as_str(),
            "table command stored"
        );

        if resume_after_error(leading, id).await? {
            running.push(id);
        }
    }

    admission::release_slot();
    let mut applied = leading.cluster.node().revision();
    let is_waiting = || running.iter().any(|id| is_pending(&leading.cluster.local(), id));
    let _late =
        timeout(wait::LIMIT, async { while is_waiting() && applied.changed().await.is_ok() {} })
            .await;

    Ok(())
}

/// Lets the subtask try again if an error has paused it. False if an operator has paused or stopped
/// it.
pub(crate) async fn resume_after_error(
    leading: &LeaderState,
    id: &SubtaskId,
) -> Result<bool, Error> {
    let desired_stage = DesiredStage::Running;
    let is_wanted = leading
        .cluster
        .local()
        .subtask(id)
        .is_some_and(|subtask| subtask.desired_stage == desired_stage);

    // An error leaves the desired stage at Running. Setting it again raises its revision, which
    // makes the worker retry.
    if is_wanted {
        let resume = SetDesiredStage {
            task: id.task.clone(),
            sources: vec![id.source.clone()],
            desired_stage,
        };
        leading.propose(Command::SetDesiredStage(resume)).await?;
    }

    Ok(is_wanted)
}

pub(crate) fn is_pending(state: &State, id: &SubtaskId) -> bool {
    state.subtask(id).is_some_and(|subtask| !subtask.table_commands.is_empty())
}
