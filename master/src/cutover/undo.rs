//! Takes back the changes of a cutover that has failed or was interrupted, the last one first.
//!
//! The log is in memory: it survives dmctl, but not the master.

use std::time::Duration;

use dm_config::db::DbConfig;
use dm_model::{TableName, error::Chain};
use dm_mysql::inspector::Inspector;
use dm_validation::cutover::object::Definition;
use tokio::time::sleep;

use super::{
    job::{Command, CutoverJob, LeaderApi},
    obstacle::Obstacle,
};

/// Enough to outlast a lost connection or an election.
const MAX_ATTEMPTS: u32 = 5;
const PAUSE: Duration = Duration::from_secs(1);
/// SET GLOBAL read_only blocks the application while it waits for a lock.
const SHORT_LOCK_WAIT: &str = "SET lock_wait_timeout = 5";

#[derive(Default)]
pub(super) struct UndoLog(Vec<Undo>);

pub(super) enum Undo {
    Execute(DbConfig, String),
    CreateTrigger(DbConfig, TableName, Definition),
    Stop(String),
    Resume(String),
}

impl UndoLog {
    pub(super) fn push(&mut self, undo: Undo) {
        self.0.push(undo);
    }

    /// Executes `sql`. The idempotent `inverse` is recorded unless the server refuses, because a statement whose answer
    /// is lost may have run.
    pub(super) async fn execute(&mut self, server: &DbConfig, sql: &str, inverse: String) -> dm_mysql::Result<()> {
        let mut session = Inspector::connect(server).await?;
        session.execute(SHORT_LOCK_WAIT).await?;
        let outcome = session.execute(sql).await;
        if !outcome.as_ref().is_err_and(|error| error.number().is_some()) {
            self.push(Undo::Execute(server.clone(), inverse));
        }
        outcome
    }

    /// Returns what could not be undone.
    pub(super) async fn run(mut self, job: &CutoverJob, leader: &impl LeaderApi) -> Vec<Obstacle> {
        let mut obstacles = Vec::new();
        while let Some(undo) = self.0.pop() {
            // A trigger or reverse task that is left over would corrupt what the task replicates.
            if matches!(undo, Undo::Resume(_)) && !obstacles.is_empty() {
                continue;
            }
            let action = undo.describe();
            job.say(format!("undoing: {action}"));
            let mut outcome = undo.run(leader).await;
            for _ in 1..MAX_ATTEMPTS {
                if outcome.is_err() {
                    sleep(PAUSE).await;
                    outcome = undo.run(leader).await;
                }
            }
            if let Err(reason) = outcome {
                tracing::error!(task = job.request.task, action, reason, "cannot undo a step of the cutover");
                obstacles.push(Obstacle::NotUndone { action, reason });
            }
        }
        obstacles
    }
}

impl Undo {
    fn describe(&self) -> String {
        match self {
            Self::Execute(server, sql) => format!("{sql} on {}:{}", server.host, server.port),
            Self::CreateTrigger(server, name, _) => format!("CREATE TRIGGER {name} on {}:{}", server.host, server.port),
            Self::Stop(task) => format!("dmctl stop-task {task}"),
            Self::Resume(task) => format!("dmctl resume-task {task}"),
        }
    }

    async fn run(&self, leader: &impl LeaderApi) -> Result<(), String> {
        let outcome = match self {
            Self::Execute(server, sql) => async { Inspector::connect(server).await?.execute(sql).await }.await,
            Self::CreateTrigger(server, name, definition) => {
                async { Inspector::connect(server).await?.create_object(&name.schema, definition).await }.await
            }
            Self::Stop(task) if !leader.has_task(task).await? => Ok(()),
            Self::Stop(task) => return leader.execute(Command::Stop(task.clone())).await,
            Self::Resume(task) => return leader.execute(Command::Resume(task.clone())).await,
        };
        outcome.map_err(|error| Chain(&error).to_string())
    }
}
