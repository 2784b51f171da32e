//! Compares what the masters know about a migration with what its servers record. After a restore,
//! the masters may lack any number of cutovers and rollbacks, or the end of one.
//!
//! The leader checks before it continues or begins a cutover, and before it directs a proxy. A
//! server that does not answer contradicts nothing, because a rollback must work without it.

use std::time::Duration;

use dm_config::SubtaskConfig;
use dm_cutover::primary;
use dm_cutover_machine::{
    Cutover, Options,
    checklist::{Finding, Severity},
};
use dm_cutover_rules::rollback_plan::reverse_name;
use dm_fence::primary::{Known, ServerAnswers, Side};
use dm_model::{Revision, TaskName, error::Report};
use dm_mysql::connector::background;
use dm_runtime::clock;
use dm_state::{State, record::SubtaskFiles};
use dm_store::primary::has_any_ended;
use tokio::{sync::watch, time::timeout};

use super::run;
use crate::{
    api::ApiError,
    context::{Context, cutovers::RecordProblem},
    leader_state::LeaderState,
};

/// How long a command waits for a server's record.
pub(super) const LIMIT: Duration = Duration::from_secs(5);
/// The same while an application may be waiting. A proxy gives the leader three seconds.
pub(super) const SHORT_LIMIT: Duration = Duration::from_secs(2);

/// The result of [`examine`]. Sides are named relative to `answers.task`.
pub(super) struct Examination {
    pub(super) answers: ServerAnswers,
    pub(super) subtasks: Vec<SubtaskConfig>,
    /// The primary according to the masters.
    pub(super) assumed: Side,
    /// The side to which a task of the masters replicates, unless a cutover has ended that task.
    pub(super) running: Option<Side>,
    /// Set if the servers contradict the masters.
    pub(super) conflict: Option<Report>,
}

/// The part of the replicated state that the servers can contradict.
#[derive(PartialEq)]
struct Assumption {
    task: TaskName,
    files: Vec<SubtaskFiles>,
    primary: Side,
    known: Option<Known>,
    /// The task of either direction that exists, unless a cutover is about to end it.
    running: Option<(TaskName, Vec<SubtaskFiles>)>,
    /// The masters may still finish, undo or roll back a cutover.
    is_open: bool,
}

/// Refuses a request if the servers of `task` contradict the masters.
pub(super) async fn check(
    context: &Context,
    leading: &LeaderState,
    task: &str,
) -> Result<(), ApiError> {
    match Box::pin(examine(context, leading, task, LIMIT)).await.and_then(|it| it.conflict) {
        Some(report) => Err(ApiError::PrecheckFailed { report: report.to_string() }),
        None => Ok(()),
    }
}

/// Examines the cutovers in force once, because their status names a primary.
pub(super) async fn check_all(context: &Context, leading: &LeaderState) -> ! {
    let state = leading.cluster.local();
    for record in state.cutovers() {
        let task = &record.cutover.task;
        if state.cutover_in_force(task).is_some() {
            background::run(Box::pin(examine(context, leading, task.as_str(), LIMIT))).await;
        }
    }

    std::future::pending().await
}

/// Reads the servers of `task` or its reverse task, and notes a conflict for the status. `None` if
/// the masters know no such servers.
pub(super) async fn examine(
    context: &Context,
    leading: &LeaderState,
    task: &str,
    limit: Duration,
) -> Option<Examination> {
    let tasks = directions(task)?;

    loop {
        let assumption = Assumption::of(context, &leading.cluster.local(), &tasks)?;
        let mut examination = Box::pin(assumption.examine(context, limit)).await?;

        // A cutover of this leader may have written a record meanwhile.
        let state = leading.cluster.local();
        if Assumption::of(context, &state, &tasks) != Some(assumption) {
            continue;
        }

        // A conflict does not end because the server that has shown it stops answering.
        let Examination { answers, running, conflict, .. } = &mut examination;
        let is_complete = answers.is_complete(Side::Source) && answers.is_complete(Side::Target);
        let revision = last_change(&state, &tasks);
        let mut contradicted = context.cutovers.contradicted.lock();
        if contradicted.remove(&answers.task) == Some(revision) && !is_complete {
            *conflict = Some(answers.to_report(*running));
        }
        if conflict.is_some() {
            contradicted.insert(answers.task.clone(), revision);
        }

        if conflict.is_some() || is_complete {
            for record in tasks.iter().filter_map(|task| state.cutover(task)) {
                let record_problem = conflict.clone().map(RecordProblem::Outdated);
                context.cutovers.note_record_problem(
                    &record.cutover,
                    leading.token.term,
                    record_problem,
                );
            }
        }

        return Some(examination);
    }
}

/// The names of `task` and of its reverse task.
pub(super) fn directions(task: &str) -> Option<[TaskName; 2]> {
    Some([TaskName::parse(task).ok()?, TaskName::parse(reverse_name(task)).ok()?])
}

/// Whether the leader of `term` leaves the cutover to an operator.
pub(super) fn needs_decision(context: &Context, cutover: &Cutover, term: u64) -> bool {
    cutover.needs_decision(term, clock::wall())
        || (!cutover.is_settled() && context.cutovers.record_problem(cutover, term).is_some())
}

pub(super) fn finding(conflict: Report) -> Finding {
    Finding {
        severity: Severity::Fatal,
        code: conflict.code,
        text: conflict.message,
        fix: conflict.workaround,
        command: String::new(),
        id: None,
    }
}

impl Assumption {
    fn of(context: &Context, state: &State, tasks: &[TaskName; 2]) -> Option<Self> {
        let mut records: Vec<_> = tasks.iter().filter_map(|task| state.cutover(task)).collect();
        records.sort_by_key(|record| record.cutover.id);

        let known = records.iter().rev().find_map(|record| primary::known(&record.cutover));
        let unsettled = records.iter().copied().find(|record| !record.cutover.is_settled());
        let open =
            unsettled.or_else(|| tasks.iter().find_map(|task| state.revocable_cutover(task)));

        let is_ending = unsettled.is_some_and(|record| {
            record.cutover.commit_point.is_some() || record.cutover.compares()
        });
        let running = match tasks.iter().find(|task| state.task(task).is_some()) {
            Some(task) if !is_ending => {
                Some((task.clone(), run::files_of(context, state, task).ok()?))
            }
            Some(_) | None => None,
        };

        let (task, files, is_on_target) = match (open, &running, records.last().copied()) {
            (Some(record), ..) | (None, None, Some(record)) => {
                // `ServerAnswers` has room for several sources, but only for one target.
                let forward = state.cutover_of_several(record);
                let examined = forward.unwrap_or(record);
                let is_on_target = record.cutover.is_committed() != forward.is_some();
                (examined.cutover.task.clone(), examined.subtasks.clone(), is_on_target)
            }
            (None, Some((task, files)), _) => (task.clone(), files.clone(), false),
            (None, None, None) => {
                let route = state.route(&tasks[0])?;
                let task = &route.servers.task;
                let files = vec![route.servers.files.clone()];
                (task.clone(), files, route.side != route.source_of(task))
            }
        };
        let primary = if is_on_target { Side::Target } else { Side::Source };

        // A cutover that is still checking replaces the last record, and has no generation yet.
        let is_open = open.is_some_and(|record| primary::known(&record.cutover).is_some());

        Some(Self { task, files, primary, known, running, is_open })
    }

    async fn examine(&self, context: &Context, limit: Duration) -> Option<Examination> {
        let subtasks = resolve(context, &self.task, &self.files)?;
        let running = async {
            let (task, files) = self.running.as_ref()?;
            let subtasks = resolve(context, task, files)?;
            match timeout(limit, Box::pin(has_any_ended(&subtasks))).await {
                Ok(Ok(true)) => None,
                _ if *task == self.task => Some(Side::Target),
                _ => Some(Side::Source),
            }
        };
        let (answers, running) = tokio::join!(primary::read_records(&subtasks, limit), running);

        // The records of an open cutover may lag behind the log, but must never be ahead of it.
        let is_contradicted = match &self.known {
            Some(known) if !answers.records().any(|record| known.lacks(record)) => false,
            Some(_) | None => self.is_open || answers.contradicts(self.primary),
        };
        let has_ended = self.running.is_some() && running.is_none();
        let conflict = (is_contradicted || has_ended).then(|| answers.to_report(running));

        Some(Examination { answers, subtasks, assumed: self.primary, running, conflict })
    }
}

/// The last log entry that may have resolved a conflict.
fn last_change(state: &State, tasks: &[TaskName; 2]) -> Revision {
    let subtasks = tasks.iter().flat_map(|task| state.subtasks_of_task(task)).map(|it| it.created);
    let cutovers = tasks.iter().filter_map(|task| state.cutover(task)).map(|it| it.revision);
    let route = state.route(&tasks[0]).map(|route| route.revision);

    subtasks.chain(cutovers).chain(route).max().unwrap_or_default()
}

fn resolve(
    context: &Context,
    task: &TaskName,
    files: &[SubtaskFiles],
) -> Option<Vec<SubtaskConfig>> {
    let migration =
        run::migration(context, task, files, Options::default(), watch::Sender::default()).ok()?;
    Some(migration.sources.into_iter().map(|source| source.config).collect())
}
