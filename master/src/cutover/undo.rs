//! Takes back the changes of a cutover that has failed or was interrupted, the last one first.
//!
//! The log is in memory. Each step is also logged and sent to dmctl before its change, so that an operator can run it if
//! the master is killed.

use std::time::Duration;

use dm_config::db::DbConfig;
use dm_cutover::definition::Definition;
use dm_model::{TableName, error::Chain, shell_word};
use dm_mysql::inspector::Inspector;
use dm_proto::pb::CutoverEvent;
use tokio::time::sleep;

use super::{
    job::{Command, CutoverJob, LeaderApi},
    objects::definitions::create_object,
    obstacle::Obstacle,
};

/// Enough to outlast a lost connection or an election.
const MAX_ATTEMPTS: u32 = 5;
const PAUSE: Duration = Duration::from_secs(1);
/// SET GLOBAL read_only blocks the application while it waits for a lock.
const SHORT_LOCK_WAIT: &str = "SET lock_wait_timeout = 5";
const TRIGGER_EXISTS: u16 = 1359;

pub(super) struct UndoLog<'a> {
    job: &'a CutoverJob,
    steps: Vec<Undo>,
}

pub(super) enum Undo {
    Execute(DbConfig, String),
    CreateTrigger(DbConfig, TableName, Definition),
    Stop(String),
    Resume(String),
}

impl<'a> UndoLog<'a> {
    pub(super) fn new(job: &'a CutoverJob) -> Self {
        Self { job, steps: Vec::new() }
    }

    /// Records the idempotent inverse of the next change.
    pub(super) async fn push(&mut self, undo: Undo) {
        let undo_step = undo.describe();
        tracing::info!(task = self.job.request.task, undo_step, "cutover makes a change");
        self.job.send(CutoverEvent { undo_step, ..CutoverEvent::default() }).await;
        self.steps.push(undo);
    }

    /// Makes a change in a server. `undo` is kept unless the server refuses, because a statement whose answer is lost
    /// may have run.
    pub(super) async fn change(
        &mut self,
        undo: Undo,
        change: impl Future<Output = dm_mysql::Result<()>>,
    ) -> dm_mysql::Result<()> {
        self.push(undo).await;
        let outcome = change.await;
        if outcome.as_ref().is_err_and(|error| error.number().is_some()) {
            self.steps.pop();
        }
        outcome
    }

    /// A [`change`](Self::change) by one statement.
    pub(super) async fn execute(&mut self, server: &DbConfig, sql: &str, undo: Undo) -> dm_mysql::Result<()> {
        let change = async {
            let mut session = Inspector::connect(server).await?;
            session.execute(SHORT_LOCK_WAIT).await?;
            session.execute(sql).await
        };
        self.change(undo, Box::pin(change)).await
    }

    /// Returns what could not be undone.
    pub(super) async fn run(self, leader: &impl LeaderApi) -> Vec<Obstacle> {
        let Self { job, mut steps } = self;
        // The application must not wait for a worker, so the task is resumed last.
        steps.sort_by_key(|undo| !matches!(undo, Undo::Resume(_)));
        let mut obstacles = Vec::new();
        while let Some(undo) = steps.pop() {
            // A trigger or reverse task that is left over would corrupt what the task replicates.
            if matches!(undo, Undo::Resume(_)) && !obstacles.is_empty() {
                continue;
            }
            let action = undo.describe();
            job.say(format!("undoing: {action}"));
            if let Err(reason) = retry(|| undo.run(leader)).await {
                tracing::error!(task = job.request.task, action, reason, "cannot undo a step of the cutover");
                obstacles.push(Obstacle::NotUndone { action, reason });
            }
        }
        obstacles
    }
}

/// Repeats an idempotent step until it succeeds, and returns the last failure otherwise.
pub(super) async fn retry<F: Future<Output = Result<(), String>>>(step: impl Fn() -> F) -> Result<(), String> {
    for _ in 1..MAX_ATTEMPTS {
        if step().await.is_ok() {
            return Ok(());
        }
        sleep(PAUSE).await;
    }
    step().await
}

/// Stops the task if it exists.
pub(super) async fn stop(leader: &impl LeaderApi, task: &str) -> Result<(), String> {
    if leader.has_task(task).await? { leader.execute(Command::Stop(task.to_owned())).await } else { Ok(()) }
}

impl Undo {
    fn describe(&self) -> String {
        match self {
            Self::Execute(server, sql) => format!("on {}:{}: {sql}", server.host, server.port),
            Self::CreateTrigger(server, name, _) => {
                format!("on {}:{}: create trigger {name} as in the restore-source script", server.host, server.port)
            }
            Self::Stop(task) => format!("dmctl stop-task {}", shell_word(task)),
            Self::Resume(task) => format!("dmctl resume-task {}", shell_word(task)),
        }
    }

    async fn run(&self, leader: &impl LeaderApi) -> Result<(), String> {
        let outcome = match self {
            Self::Execute(server, sql) => async { Inspector::connect(server).await?.execute(sql).await }.await,
            Self::CreateTrigger(server, name, definition) => {
                let created =
                    async { create_object(&mut Inspector::connect(server).await?, &name.schema, definition).await };
                created.await.or_else(|error| if error.number() == Some(TRIGGER_EXISTS) { Ok(()) } else { Err(error) })
            }
            Self::Stop(task) => return stop(leader, task).await,
            Self::Resume(task) => return leader.execute(Command::Resume(task.clone())).await,
        };
        outcome.map_err(|error| Chain(&error).to_string())
    }
}
