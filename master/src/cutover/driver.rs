//! Executes what the state machine decides for one cutover, and proposes the results.
//!
//! The leader runs [`drive`] for each unfinished cutover. Its loop reads the record, asks
//! `Cutover::next` what to do, runs that step, and proposes the step's result as an event.
//!
//! The future of a running step is dropped as soon as the machine decides otherwise, for example
//! because `--max-downtime` has passed. If a proposal fails, the next decision is made from the
//! record as it is then, so an entry with an unknown outcome needs no handling.

mod leader_transfer;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use dm_cutover::{Result, proof};
use dm_cutover_machine::{
    Cause, Cutover, Event, Next, Stage, Step, View,
    checklist::{Finding, Severity},
    options::{Runner, TrafficCommand},
};
use dm_fence::primary::Side;
use dm_model::error::Chain;
use dm_mysql::connector::attempts;
use dm_runtime::clock;
use dm_state::record::CutoverRecord;
use dm_traffic::Endpoints;
use dm_validation::record::Urgency;
use tokio::time::{Instant, sleep, timeout};
use tracing::{Instrument, error_span, info, warn};

use super::{
    completion,
    handover::{self, Checked, Prepared},
    outdated,
    problem::DriverProblem,
    proxies,
    run::{self, RETRY, Run},
    undo,
};
use crate::{
    context::{Context, cutovers::RecordProblem},
    error::Error,
    leader_state::LeaderState,
};

/// How often conditions that depend on the clock, such as `--max-downtime`, are evaluated.
const TICK: Duration = Duration::from_millis(50);

/// The connections and observations that one step passes to the next. They are not in the Raft log,
/// so a new leader begins with `Empty`.
#[derive(Default)]
enum Memory {
    #[default]
    Empty,
    Checked(Box<Checked>),
    Prepared(Box<Prepared>),
    /// The IDs of the connections that proxies have held in the former source.
    Opened(BTreeSet<u64>),
}

/// Whether a step remains, or a traffic command that the master runs.
pub(super) fn has_work(cutover: &Cutover) -> bool {
    cutover.step.is_some()
        || (cutover.options.traffic.runner == Runner::Master && !cutover.outstanding.is_empty())
}

/// Runs the steps, and beside them the traffic commands and the background work that supports the
/// steps. Returns when the leader has nothing left to do for the cutover.
pub(super) async fn drive(context: &Context, leading: &Arc<LeaderState>, record: &CutoverRecord) {
    let Cutover { task, id, options, .. } = &record.cutover;
    let progress = context.cutovers.waiting_for(task, *id);

    let resolved =
        run::migration(context, task, &record.subtasks, options.clone(), progress.clone());
    let migration = match resolved {
        Ok(migration) => migration,
        Err(error) => {
            let waiting_for = format!("a master that can read the task's files: {}", Chain(&error));
            progress.send_replace(waiting_for);
            // `drive_all` starts a new driver as soon as this one returns.
            return sleep(RETRY).await;
        }
    };

    let run = Run { context, leading, id: *id, migration };
    if record.cutover.has_entered(Step::Prepare) && !record.cutover.is_settled() {
        Box::pin(await_confirmation(&run, &record.cutover)).await;
    }

    tokio::select! {
        biased;
        () = Box::pin(run_steps(&run)).instrument(error_span!("cutover", %task)) => {}
        never = Box::pin(run_commands(&run)) => match never {},
        never = Box::pin(leader_transfer::watch(&run)) => match never {},
        never = Box::pin(keep_urgent(&run)) => match never {},
        never = Box::pin(dm_cutover::name_blockers(&run.migration)) => match never {},
    }
}

/// A failed pause undoes the cutover. The other commands stay outstanding, and are repeated.
pub(super) async fn on_command_failed(
    context: &Context,
    leading: &LeaderState,
    cutover: &Cutover,
    command: TrafficCommand,
    reason: String,
) -> std::result::Result<(), Error> {
    let problem = DriverProblem::Command { command: command.as_str(), reason };
    let finding = Finding::new(Severity::Fatal, &problem);

    if command != TrafficCommand::Pause {
        let progress = context.cutovers.waiting_for(&cutover.task, cutover.id);
        progress.send_replace(format!("a retry, because {}", finding.text));
    } else if cutover.step == Some(Step::PauseTraffic) {
        run::propose(leading, cutover, Event::Found(vec![finding])).await?;
        run::propose(leading, cutover, Event::Undo(Cause::Failed(Step::PauseTraffic))).await?;
    }

    Ok(())
}

/// Waits until the servers' own records agree with a cutover that was already under way when this
/// driver started.
///
/// Such a cutover may come from a backup of the masters, and may have ended since. The wait lasts
/// while the servers record another outcome. For restored masters it also lasts if the cutover was
/// in its outage and its target does not answer, because only the target can show whether it was
/// committed. An operator's decision ends the wait.
async fn await_confirmation(run: &Run<'_>, cutover: &Cutover) {
    let Run { context, leading, .. } = run;
    let term = leading.token.term;

    let incarnation = leading.cluster.local().incarnation().to_string();
    let is_restored = cutover.files.get(run::INCARNATION).is_some_and(|it| *it != incarnation);
    let limit = if is_restored { outdated::LIMIT } else { outdated::SHORT_LIMIT };
    let examination = outdated::examine(context, leading, cutover.task.as_str(), limit).await;

    let is_undecided = cutover.step.is_some_and(Step::is_timed);
    if let Some(outdated::Examination { answers, conflict: None, .. }) = examination
        && is_restored
        && is_undecided
    {
        // The answers may be for the task of the other direction, whose source is this target.
        let target_side = if answers.task == cutover.task { Side::Target } else { Side::Source };
        if !answers.is_complete(target_side) {
            context.cutovers.note_record_problem(cutover, term, Some(RecordProblem::Unconfirmed));
        }
    }

    until(run, |cutover| context.cutovers.record_problem(cutover, term).is_none()).await;
}

/// Follows the machine's decisions until no work remains, or the record is deleted.
async fn run_steps(run: &Run<'_>) {
    let mut memory = Memory::Empty;
    let mut outage_began = None;

    while let Some(record) = run.record().filter(|record| has_work(&record.cutover)) {
        if record.cutover.step.is_some_and(Step::is_timed) {
            outage_began.get_or_insert_with(Instant::now);
        }

        let next = decide(run, &record.cutover, outage_began);
        let decision_changes =
            until(run, |cutover| !has_work(cutover) || decide(run, cutover, outage_began) != next);

        let proposed = match next.clone() {
            Next::Wait | Next::End => {
                if record.cutover.step == Some(Step::PauseTraffic) {
                    run.migration.say("the pause command");
                }
                decision_changes.await;
                Ok(())
            }
            Next::Propose(Event::Undo(Cause::TimedOut { step, .. })) => {
                let waiting_for =
                    run.context.cutovers.waiting_for(&run.migration.task, run.id).borrow().clone();
                run.propose(Event::Undo(Cause::TimedOut { step, waiting_for })).await
            }
            Next::Propose(event) => run.propose(event).await,
            Next::Run(step) => {
                let work = Box::pin(execute(run, &record, step, &mut memory));
                let (mut outcome, unreached) = tokio::select! {
                    biased;
                    () = decision_changes => continue,
                    recorded = attempts::record(work) => recorded,
                };

                // `unreached` has the servers to which the step could not connect. If another
                // master reaches them, the operator reads that first.
                if let Err(failure) = &mut outcome
                    && record.cutover.stage() == Stage::Preparing
                    && let Some(advice) = Box::pin(leader_transfer::advice(run, &unreached)).await
                {
                    failure.0.insert(0, advice);
                }

                conclude(run, step, outcome).await
            }
        };

        if let Err(failure) = proposed {
            run.announce_retry(&failure);

            let step_changes = until(run, |cutover| cutover.step != record.cutover.step);
            let _unchanged = timeout(RETRY, step_changes).await;
        }
    }
}

fn decide(run: &Run<'_>, cutover: &Cutover, outage_began: Option<Instant>) -> Next {
    let elapsed_ms =
        |since: Instant| u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX);

    cutover.next(View {
        term: run.leading.token.term,
        now: clock::wall(),
        downtime_ms: outage_began.map_or(0, elapsed_ms),
        is_client_gone: run.context.cutovers.is_client_gone(&cutover.task, cutover.id),
    })
}

/// Runs one step, and returns the event that records its result.
///
/// The value is taken out of `memory` and put back only on success, so that a step which fails or
/// is dropped closes its connections.
async fn execute(
    run: &Run<'_>,
    record: &CutoverRecord,
    step: Step,
    memory: &mut Memory,
) -> Result<Event> {
    let cutover = &record.cutover;
    let point = cutover.commit_point.clone().unwrap_or_default();

    match (step, std::mem::take(memory)) {
        (Step::Check, _) => {
            let (checked, event) = Box::pin(handover::check(run)).await?;
            *memory = Memory::Checked(Box::new(checked));
            return Ok(event);
        }
        (Step::Repair, Memory::Checked(mut checked)) => {
            Box::pin(handover::repair_once(run, &mut checked)).await?;
            *memory = Memory::Checked(checked);
        }
        (Step::Prepare, Memory::Checked(checked)) => {
            let prepared = Box::pin(handover::prepare(run, record, *checked)).await?;
            *memory = Memory::Prepared(Box::new(prepared));
        }
        (Step::Hold, Memory::Prepared(mut prepared)) => {
            let event = Box::pin(prepared.hold(run)).await?;
            *memory = Memory::Prepared(prepared);
            return Ok(event);
        }
        (Step::Block, Memory::Prepared(mut prepared)) => {
            prepared.block(run, cutover).await?;
            *memory = Memory::Prepared(prepared);
        }
        (Step::Drain, Memory::Prepared(mut prepared)) => {
            prepared.drain(run, cutover).await?;
            *memory = Memory::Prepared(prepared);
        }
        (Step::HandOver, Memory::Prepared(mut prepared)) => {
            let point = Box::pin(prepared.hand_over(run, cutover)).await?;
            *memory = Memory::Prepared(prepared);
            return Ok(Event::Commit(point));
        }
        (
            Step::Repair
            | Step::Prepare
            | Step::PauseTraffic
            | Step::Hold
            | Step::Block
            | Step::Drain
            | Step::HandOver,
            _,
        ) => {
            // These steps need what the earlier ones have left in memory, and that is lost.
            return Ok(Event::Undo(Cause::LeaderChanged));
        }
        (Step::Open, Memory::Prepared(prepared)) => {
            Box::pin(completion::open(run, cutover, prepared.targets)).await?;
            *memory = Memory::Opened(prepared.held.unwrap_or_default());
        }
        (Step::Open, _) => Box::pin(completion::open(run, cutover, Vec::new())).await?,
        (Step::Finish, kept) => {
            Box::pin(completion::finish(run, record, &point)).await?;
            *memory = kept;
        }
        (Step::Reverse, Memory::Opened(held)) => {
            Box::pin(completion::reverse(run, record, &held)).await?
        }
        (Step::Reverse, _) => Box::pin(completion::reverse(run, record, &BTreeSet::new())).await?,
        (Step::Watch, _) => Box::pin(completion::watch(run, record, &point)).await?,
        (Step::Recall, _) => proxies::recall(run).await?,
        (Step::Restore, _) => Box::pin(undo::restore(run, record)).await?,
        (Step::Unblock, _) => Box::pin(undo::unblock(run, cutover)).await?,
        (Step::Revert, _) => Box::pin(undo::revert(run, record)).await?,
    }

    Ok(Event::Completed(step))
}

/// Proposes the result of a step.
///
/// Before the commit point, a step that has failed undoes the cutover, and so does a result that
/// cannot be recorded. For any other step the error is returned, and the caller repeats the step.
async fn conclude(run: &Run<'_>, step: Step, outcome: Result<Event>) -> Result<()> {
    let task = &run.migration.task;
    let is_current_step = || run.record().is_some_and(|record| record.cutover.step == Some(step));

    let recorded = match outcome {
        Ok(event) => run.propose(event).await,
        Err(failure) => Err(failure),
    };

    match recorded {
        Ok(()) => {
            info!(%task, step = step.as_str(), "cutover step completed");
            run.migration.say("");
            Ok(())
        }
        Err(failure) if step.precedes_commit() && is_current_step() => {
            warn!(%task, step = step.as_str(), error = %failure, "cutover step failed");
            run.propose(Event::Found(failure.0)).await?;
            run.propose(Event::Undo(Cause::Failed(step))).await
        }
        Err(failure) => Err(failure),
    }
}

/// Runs the commands of this master's configuration when they are due.
async fn run_commands(run: &Run<'_>) -> ! {
    let due = |cutover: &Cutover| {
        cutover.next_command(Runner::Master, run.leading.token.term, clock::wall())
    };

    while let Some(record) = run.record() {
        let Some(command) = due(&record.cutover) else {
            until(run, |cutover| due(cutover).is_some()).await;
            continue;
        };

        // `None` means that the attempt has failed, and is repeated after a pause.
        let done = async {
            // A command cannot be fenced, so the leadership is at least confirmed just before it.
            run.confirm_leadership().await.ok()?;

            let first_subtask = record.subtasks.first();
            let endpoints = Endpoints {
                task: record.subject().to_string(),
                source: first_subtask.map(|files| files.address.clone()).unwrap_or_default(),
                target: record.target_address.clone(),
            };
            // A discard moves the traffic in the opposite direction.
            let endpoints =
                if record.cutover.is_discarded() { endpoints.swapped() } else { endpoints };

            let outcome = match run.context.traffic.get(&endpoints.task) {
                Some(commands) => {
                    tokio::select! {
                        biased;
                        outcome = commands.run(command, &endpoints) => outcome,
                        () = until(run, |cutover| due(cutover) != Some(command)) => return Some(()),
                    }
                }
                None => Err(dm_traffic::Error::Missing { command }),
            };

            let Err(error) = outcome else {
                return run.propose(Event::CommandSucceeded(command)).await.ok();
            };

            warn!(task = endpoints.task, error = %Chain(&error), "traffic command failed");

            // The output may contain secrets of the master's configuration, so only its log has it.
            let reason = format!("{}; see the log of {}", error.outcome(), run.context.name);
            let _refused =
                on_command_failed(run.context, run.leading, &record.cutover, command, reason).await;

            None
        };

        if done.await.is_none() {
            let command_changes = until(run, |cutover| due(cutover) != Some(command));
            let _unchanged = timeout(RETRY, command_changes).await;
        }
    }

    std::future::pending().await
}

/// Lets validation run without its load limit until the commit point or the undo. A rollback by
/// comparison does not use validation.
async fn keep_urgent(run: &Run<'_>) -> ! {
    let is_over =
        |cutover: &Cutover| cutover.compares() || !cutover.step.is_some_and(Step::precedes_commit);

    tokio::select! {
        biased;
        () = until(run, is_over) => std::future::pending().await,
        never = proof::keep_urgent(&run.migration, Urgency::Cutover) => never,
    }
}

/// Returns when `condition` is true of the record, or the record is gone. The condition may depend
/// on the clock, so it is evaluated at every [`TICK`] as well as after each log entry.
async fn until(run: &Run<'_>, condition: impl Fn(&Cutover) -> bool) {
    let mut applied = run.leading.cluster.node().revision();
    while run.record().is_some_and(|record| !condition(&record.cutover)) {
        if let Ok(Err(_closed)) = timeout(TICK, applied.changed()).await {
            sleep(TICK).await;
        }
    }
}
