//! The subtasks of a history, one for each source. They are started again as a worker's supervisor
//! would do it.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use dm_model::{BinlogPosition, error::Retry};
use dm_subtask::{
    assignment::{Operator, OperatorKind},
    end::{Failure, UnitEnd},
    status::UnitView,
};
use dm_tests::{
    Server, config_text,
    subtask::{Run, Subtask},
};

use super::{step::Start, target::Target, task::Task};

const MAX_RETRIES: u32 = 10;

/// How long the workers may get no further, on a busy machine.
pub(crate) const LIMIT: Duration = Duration::from_secs(60);

pub(crate) struct Workers<'a> {
    task: &'a Task,
    source: &'a Server,
    /// Where a task without a copy begins.
    pub(crate) place: BinlogPosition,
    /// `None` for a dump.
    start: Option<Start>,
    created: u64,
    epoch: u64,
    operators: Vec<Operator>,
    /// By source; empty while the task does not run.
    runs: Vec<Run>,
    /// Former owners, which may not know yet that they were replaced.
    former: Vec<Run>,
    /// How often a subtask was started again after errors that may be temporary.
    n_retries: u32,
}

impl<'a> Workers<'a> {
    pub(crate) fn new(task: &'a Task, source: &'a Server, place: BinlogPosition) -> Self {
        let operators = Vec::new();
        let runs = Vec::new();
        let former = Vec::new();

        Self {
            task,
            source,
            place,
            start: None,
            created: 0,
            epoch: 0,
            operators,
            runs,
            former,
            n_retries: 0,
        }
    }

    pub(crate) fn are_running(&self) -> bool {
        !self.runs.is_empty()
    }

    pub(crate) async fn start(&mut self, start: Start, target: &Target<'_>) -> Result<()> {
        self.abort().await;
        (self.start, self.created) = (Some(start), self.created + 1);
        self.take_over(target)
    }

    /// Copies all tables, and ends.
    pub(crate) async fn dump(&mut self, target: &Target<'_>) -> Result<Option<Failure>> {
        self.take_over(target)?;
        while let Some(run) = self.runs.pop() {
            match run.end().await? {
                UnitEnd::Finished => {}
                UnitEnd::Failed(failure) => return Ok(Some(failure)),
                end => bail!("the dump ended as {end:#?}"),
            }
        }

        Ok(None)
    }

    /// New owners begin. Nobody tells the present ones.
    pub(crate) fn take_over(&mut self, target: &Target<'_>) -> Result<()> {
        self.former.append(&mut self.runs);
        for at in 0..self.task.sources.len() {
            let run = self.spawn(at, target)?;
            self.runs.push(run);
        }
        Ok(())
    }

    /// For the DDL at which the task has stopped.
    pub(crate) fn add_operator(
        &mut self,
        failure: Option<Failure>,
        kind: OperatorKind,
    ) -> Result<()> {
        let position = failure
            .and_then(|failure| failure.ddl_at)
            .context("the task has not stopped at a DDL")?;
        self.operators.push(Operator { id: self.operators.len() as u64 + 1, kind, position });
        Ok(())
    }

    /// As `kill -9`.
    pub(crate) async fn abort(&mut self) {
        for run in std::mem::take(&mut self.runs) {
            run.abort().await;
        }
    }

    pub(crate) async fn close(mut self) {
        self.runs.append(&mut self.former);
        self.abort().await;
    }

    /// Starts subtasks again that have ended with an error that may be temporary. Another error
    /// stops the task.
    pub(crate) async fn supervise(&mut self, target: &Target<'_>) -> Result<Option<Failure>> {
        while let Some(at) = self.runs.iter().position(|run| run.ended.is_finished()) {
            match self.runs.remove(at).end().await? {
                UnitEnd::Failed(failure)
                    if failure.report.retry == Retry::Backoff && self.n_retries < MAX_RETRIES =>
                {
                    self.n_retries += 1;
                    let run = self.spawn(at, target)?;
                    self.runs.insert(at, run);
                }
                UnitEnd::Failed(failure) => {
                    self.abort().await;
                    return Ok(Some(failure));
                }
                end => bail!("the task ended as {end:#?}"),
            }
        }

        Ok(None)
    }

    pub(crate) fn have_reached(&self, end: &BinlogPosition) -> bool {
        self.runs.iter().all(|run| match &run.view().unit_view {
            UnitView::Sync(view) => view.is_synced && view.source.position >= *end,
            UnitView::Load(_) | UnitView::Message(_) | UnitView::None => false,
        })
    }

    pub(crate) fn show_a_running_ddl(&self) -> bool {
        self.runs.iter().any(|run| {
            matches!(run.view().unit_view, UnitView::Sync(view) if !view.running_ddls.is_empty())
        })
    }

    /// How far each has replicated.
    pub(crate) fn places(&self) -> Vec<Option<BinlogPosition>> {
        let place = |run: &Run| match run.view().unit_view {
            UnitView::Sync(view) => Some(view.synced.position),
            UnitView::Load(_) | UnitView::Message(_) | UnitView::None => None,
        };
        self.runs.iter().map(place).collect()
    }

    pub(crate) fn describe(&self) -> String {
        format!("{:#?}", self.runs.iter().map(Run::view).collect::<Vec<_>>())
    }

    fn spawn(&mut self, at: usize, target: &Target<'_>) -> Result<Run> {
        let place =
            format!("{{binlog-name: {}, binlog-pos: {}}}", self.place.file, self.place.offset);
        let (mode, meta) = match self.start {
            None => ("full", None),
            Some(Start::Copy) => ("all", None),
            Some(Start::Follow) => ("incremental", Some(place.as_str())),
            Some(Start::AtTime) => ("incremental", Some("{binlog-name: '', binlog-pos: 0}")),
        };

        let from = config_text::database(self.source.port());
        let by_gtid = self.start != Some(Start::Follow);
        self.epoch += 1;

        let subtask = Subtask {
            task_yaml: self.task.yaml(mode, meta, &target.database()),
            source_yaml: config_text::source(self.task.sources[at].0, &from, by_gtid),
            created: self.created,
            start_time: (self.start == Some(Start::AtTime))
                .then(|| "2020-01-01 00:00:00".to_owned()),
            operators: self.operators.clone(),
            table_commands: Vec::new(),
        };

        subtask.run(self.epoch)
    }
}
