//! A subtask that runs in the test's own process. It uses the same units as `dm-worker`, without
//! masters.
//!
//! The caller chooses the epoch, so a test can run several owners one after the other, or at the
//! same time.

mod leader;

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use dm_model::{ClusterId, Epoch, SourceId, Stage, SubtaskId, TableName, TaskName};
use dm_subtask::{
    assignment::{Assignment, Operator, PasswordKey, TableAction, TableCommand},
    context::UnitContext,
    end::{Failure, Stop, UnitEnd},
    start_queue::StartSlot,
    status::{StatusCell, StatusRegistry, StatusView, SyncView, UnitView},
};
use dm_worker::unit;
use tokio::{sync::watch, task::JoinHandle};
use tokio_util::sync::CancellationToken;

pub use self::leader::Leader;
use crate::wait;

/// How long anything may take that a test waits for, on a busy machine.
pub const LIMIT: Duration = Duration::from_secs(120);

/// What a subtask is started with: the texts of task.yaml and source.yaml, and what commands have
/// added.
#[derive(Debug, Clone, Default)]
pub struct Subtask {
    pub task_yaml: String,
    pub source_yaml: String,
    /// Another number is another subtask of the same name, as after `stop-task` and `start-task`.
    pub created: u64,
    pub start_time: Option<String>,
    pub operators: Vec<Operator>,
    pub table_commands: Vec<TableCommand>,
}

impl Subtask {
    pub fn new(task_yaml: impl Into<String>, source_yaml: impl Into<String>) -> Self {
        Self { task_yaml: task_yaml.into(), source_yaml: source_yaml.into(), ..Self::default() }
    }

    pub fn assignment(&self, epoch: u64) -> Assignment {
        Assignment {
            epoch: Epoch(epoch),
            desired_stage: Stage::Running,
            desired_revision: 1,
            task_yaml: self.task_yaml.as_str().into(),
            source_yaml: self.source_yaml.as_str().into(),
            peer_source_yamls: Default::default(),
            created: self.created,
            start_time: self.start_time.clone(),
            operators: self.operators.clone(),
            table_commands: self.table_commands.clone(),
            take_over: false,
            issuer: Default::default(),
        }
    }

    /// Runs it under an epoch until its [`Run`] ends it or it ends itself. Why it failed goes to
    /// stderr.
    ///
    /// # Errors
    /// The texts name no task or no source.
    pub fn run(&self, epoch: u64) -> Result<Run> {
        log();
        let id = SubtaskId::new(self.name("name:")?, self.source()?);
        let assignment = self.assignment(epoch);

        let cell = StatusRegistry::new().open(id.clone(), Epoch(epoch), 1);
        let (desired, receiver) = watch::channel(assignment.clone());
        let leader = Leader::of(&self.task_yaml);
        let context = UnitContext {
            id: id.clone(),
            cluster_id: ClusterId("cluster-a".to_owned()),
            secret_key: PasswordKey::None,
            assignment,
            desired: receiver,
            cell: cell.clone(),
            locks: leader.client(),
            start_slot: StartSlot::default(),
        };

        let stop = Stop { drain: CancellationToken::new(), kill: CancellationToken::new() };
        let told = stop.clone();
        let kept = leader.clone();
        let ended = tokio::spawn(async move {
            let end = unit::run(context, told).await;
            drop(kept);
            if let UnitEnd::Failed(failure) = &end {
                eprintln!("{id}, epoch {epoch}, failed: {:?}", failure.report);
            }
            end
        });

        Ok(Run { stop, ended, cell, leader, desired })
    }

    fn name(&self, key: &str) -> Result<TaskName> {
        Ok(TaskName::parse(value(&self.task_yaml, key)?)?)
    }

    fn source(&self) -> Result<SourceId> {
        Ok(SourceId::parse(value(&self.source_yaml, "source-id:")?)?)
    }
}

/// The value of a line `key value`.
fn value<'a>(yaml: &'a str, key: &str) -> Result<&'a str> {
    let line = yaml.lines().find_map(|line| line.strip_prefix(key));
    Ok(line.with_context(|| format!("find a line `{key}`"))?.trim())
}

/// With `RUST_LOG` set, the product's log goes to stderr.
pub fn log() {
    let filter = std::env::var("RUST_LOG").unwrap_or_else(|_| "off".to_owned());
    let _second_time = tracing_subscriber::fmt()
        .with_env_filter(tracing_subscriber::EnvFilter::new(filter))
        .with_writer(std::io::stderr)
        .try_init();
}

/// One owner's run of a subtask. Dropping it leaves the subtask running until the test ends.
#[derive(Debug)]
pub struct Run {
    pub stop: Stop,
    pub ended: JoinHandle<UnitEnd>,
    pub cell: StatusCell,
    pub leader: Leader,
    desired: watch::Sender<Assignment>,
}

impl Run {
    pub fn view(&self) -> StatusView {
        self.cell.read()
    }

    /// Passes on the texts of the task's other sources, as the leader does.
    pub fn set_peers(&self, source_yamls: &[String]) {
        let texts = source_yamls.iter().map(|text| text.as_str().into()).collect();
        self.desired.send_modify(|desired| {
            desired.peer_source_yamls = desired.peer_source_yamls.replaced_by(texts);
        });
    }

    /// Sends a table command, as `dmctl table` does, and waits until the unit has carried it out.
    ///
    /// # Errors
    /// As [`Run::until`].
    pub async fn command(&self, table: TableName, action: TableAction) -> Result<()> {
        static NEXT_ID: AtomicU64 = AtomicU64::new(1 << Epoch::INDEX_BITS);

        let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
        self.desired
            .send_modify(|desired| desired.table_commands.push(TableCommand { id, table, action }));
        self.until_view("the end of a table command", |view| view.consumed.operators.contains(&id))
            .await?;

        self.desired
            .send_modify(|desired| desired.table_commands.retain(|command| command.id != id));
        Ok(())
    }

    /// Waits until replication shows itself so.
    ///
    /// # Errors
    /// The run ends before, or it takes too long.
    pub async fn until(&self, what: &str, is_so: impl Fn(&SyncView) -> bool) -> Result<()> {
        self.until_view(what, |view| match &view.unit_view {
            UnitView::Sync(sync) => is_so(sync),
            UnitView::Load(_) | UnitView::Message(_) | UnitView::None => false,
        })
        .await
    }

    /// Waits until the subtask shows itself so, in whatever unit it is.
    ///
    /// # Errors
    /// As [`Run::until`].
    pub async fn until_view(&self, what: &str, is_so: impl Fn(&StatusView) -> bool) -> Result<()> {
        let waited = wait::until(what, LIMIT, || async {
            // read before the view, which may have become so just before the end
            let has_ended = self.ended.is_finished();
            Ok(if is_so(&self.view()) { Some(true) } else { has_ended.then_some(false) })
        })
        .await
        .with_context(|| format!("{:#?}", self.view()))?;
        ensure!(waited, "the run ended before: {what}");

        Ok(())
    }

    /// Ends it in order, as `pause-task` does.
    ///
    /// # Errors
    /// It ends in another way.
    pub async fn drain(self) -> Result<()> {
        self.stop.drain.cancel();
        match self.end().await? {
            UnitEnd::Drained => Ok(()),
            end => bail!("ended as {end:#?}"),
        }
    }

    /// Ends it at once; nothing is finished or closed in order.
    ///
    /// # Errors
    /// It does not end.
    pub async fn kill(self) -> Result<UnitEnd> {
        self.stop.kill.cancel();
        self.end().await
    }

    /// As `kill -9`: the subtask does not even hear of it.
    pub async fn abort(self) {
        self.stop.kill.cancel();
        self.ended.abort();
        let _gone = self.ended.await;
    }

    /// Waits for its end.
    ///
    /// # Errors
    /// It does not end, or panicked.
    pub async fn end(self) -> Result<UnitEnd> {
        tokio::time::timeout(LIMIT, self.ended)
            .await
            .context("the run does not end")?
            .context("the run panicked")
    }

    /// Waits for its failure.
    ///
    /// # Errors
    /// It ends in another way.
    pub async fn failure(self) -> Result<Failure> {
        match self.end().await? {
            UnitEnd::Failed(failure) => Ok(failure),
            end => bail!("ended as {end:#?}"),
        }
    }
}
