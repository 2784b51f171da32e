//! The user's `binlog` and `table` commands, which the leader repeats until the status reports them
//! as consumed.
//!
//! They arrive in the assignment. A `binlog` command is needed until every stream has passed its
//! position.

use dm_model::BinlogPosition;
use dm_replication::source::binlog_operator::Operator;
use dm_subtask::assignment::{Assignment, TableCommand};
use tokio::sync::watch;

use crate::config;

pub(super) struct UserCommands {
    desired: watch::Receiver<Assignment>,
    /// The id of the last `table` command that was executed.
    last_done: Option<u64>,
}

impl UserCommands {
    pub(super) fn new(desired: watch::Receiver<Assignment>, last_done: Option<u64>) -> Self {
        Self { desired, last_done }
    }

    /// Waits for a new assignment. Cancel safe.
    pub(super) async fn changed(&mut self) -> Result<(), watch::error::RecvError> {
        self.desired.changed().await
    }

    /// The current `binlog` commands.
    pub(super) fn operators(&self) -> Vec<Operator> {
        config::operators(&self.desired.borrow().operators)
    }

    /// The `table` commands that have not been executed.
    pub(super) fn pending(&self) -> Vec<TableCommand> {
        self.desired
            .borrow()
            .table_commands
            .iter()
            .filter(|command| Some(command.id) > self.last_done)
            .cloned()
            .collect()
    }

    pub(super) fn mark_done(&mut self, id: u64) {
        self.last_done = Some(id);
    }

    /// The ids that the leader may forget, given that no stream reads before `oldest` again.
    pub(super) fn consumed(&self, oldest: &BinlogPosition) -> Vec<u64> {
        let desired = self.desired.borrow();
        let mut ids = config::used_up(&desired.operators, oldest);
        ids.extend(
            desired
                .table_commands
                .iter()
                .map(|command| command.id)
                .filter(|id| Some(*id) <= self.last_done),
        );
        ids
    }
}
