//! Runs one subtask under one epoch: runs its units, pauses, resumes, tries again after errors,
//! ends.
//!
//! A unit never restarts itself. It returns how it ended, and this loop decides by the desired
//! state and by [`backoff`] what comes next. It uses no database itself.
//!
//! Each attempt begins with a takeover, and ends as `Finished` (a copy-only task is complete),
//! `Drained` (stopped on request), `Fenced` (a worker with a higher epoch has taken over) or
//! `Failed`. `cell` is the status that the DM-master leader sees, and its `desired_revision` tells
//! the leader which pause or resume request it reflects.

use std::{sync::Arc, time::Duration};

use dm_model::{
    ClusterId, Stage, SubtaskId, UnitKind, UnixMillis,
    error::{Class, Report, Retry, Scope},
};
use dm_mysql::gtid_check::MISSING;
use dm_runtime::clock;
use dm_subtask::{
    assignment::{Assignment, Assignments, PasswordKey},
    context::UnitContext,
    end::{Failure, Stop, UnitEnd, fenced_report},
    lock_client::LockClient,
    log_field,
    start_queue::{StartQueue, StartSlot},
    status::{Pause, StatusCell},
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until},
};
use tokio_util::sync::CancellationToken;
use tracing::{Instrument, error, error_span, info, warn};

use super::{
    backoff::{self, Backoff, RetryDecision, is_resumable},
    isolation, workaround,
};
use crate::{
    metrics::{Operation, ProcessMetrics},
    unit,
};

/// How long a pause or an end waits for the transactions in flight before it interrupts them. DM
/// waits as long.
const DRAIN_LIMIT: Duration = Duration::from_secs(10);

/// How long a subtask retries its takeover while a live worker of other masters owns the target
/// (error 63000), counted from the first such error since `start-task` or `resume-task`. The
/// session of a dead worker ends within this time.
///
/// The limit protects production from masters that were restored as a test. If their worker kept
/// trying, it would take the target over whenever the real owner's session closes, as in a
/// failover.
const LIVE_OWNER_LIMIT: Duration = Duration::from_secs(20);

/// The supervisor's handle.
#[derive(Debug)]
pub struct Mailbox {
    desired: watch::Sender<Assignment>,
    end: CancellationToken,
    kill: CancellationToken,
}

impl Mailbox {
    /// There is a newer desired state under the same epoch.
    pub fn notify(&self, assignment: Assignment) {
        self.desired.send_replace(assignment);
    }

    /// Finish the transactions in flight, then end.
    pub fn end(&self) {
        self.end.cancel();
    }

    /// End now.
    pub fn kill(&self) {
        self.end.cancel();
        self.kill.cancel();
    }
}

/// There are two queues, so that a command does not time out behind the subtasks of a lost worker.
#[derive(Debug, Clone)]
pub struct StartQueues {
    /// For `start-task` and `resume-task`.
    requested: StartQueue,
    /// For subtasks that come from another worker, or retry after an error.
    automatic: StartQueue,
}

impl Default for StartQueues {
    fn default() -> Self {
        let requested = StartQueue::default();
        Self { automatic: requested.sibling(), requested }
    }
}

/// The task of the subtask.
#[derive(Debug)]
pub struct SubtaskRunner {
    id: SubtaskId,
    cluster_id: ClusterId,
    secret_key: PasswordKey,
    desired: watch::Receiver<Assignment>,
    end: CancellationToken,
    kill: CancellationToken,
    /// Cancelled when a poll of the target has found a newer epoch.
    fenced: CancellationToken,
    cell: StatusCell,
    metrics: Arc<ProcessMetrics>,
    locks: LockClient,
    queues: StartQueues,
    /// Another owner has run this subtask before.
    is_moved: bool,
    backoff: Backoff,
    /// When a takeover first met a live owner since the last request.
    live_owner_since: Option<Instant>,
    /// Which operation started the units last.
    reason: Operation,
}

/// What comes next.
enum NextState {
    Run,
    /// Wait for a newer desired state, or until it is time for the next try.
    Rest(Option<Duration>),
    End,
}

impl SubtaskRunner {
    pub fn new(
        id: SubtaskId,
        desired: &Assignments,
        assignment: Assignment,
        cell: StatusCell,
        metrics: Arc<ProcessMetrics>,
        locks: LockClient,
        queues: StartQueues,
    ) -> (Self, Mailbox) {
        let rules = backoff::BackoffRules::of(&assignment.source_yaml);
        let (tx, rx) = watch::channel(assignment);
        let end = CancellationToken::new();
        let kill = CancellationToken::new();
        let mailbox = Mailbox { desired: tx, end: end.clone(), kill: kill.clone() };

        let is_moved = desired.former.contains_key(&id);
        let runner = Self {
            id,
            cluster_id: desired.cluster_id.clone(),
            secret_key: desired.secret_key.clone(),
            desired: rx,
            end,
            kill,
            fenced: CancellationToken::new(),
            cell,
            metrics,
            locks,
            queues,
            is_moved,
            backoff: Backoff::new(rules),
            live_owner_since: None,
            reason: Operation::Start,
        };

        (runner, mailbox)
    }

    /// Runs until a stop is requested, or until a newer epoch is found in the target.
    pub async fn run(mut self) {
        let epoch = self.desired.borrow().epoch;
        let span = error_span!("subtask", task = %self.id.task, source = %self.id.source, %epoch);
        let retention = unit::retention::follow(
            self.desired.clone(),
            self.secret_key.clone(),
            self.cell.clone(),
            self.queues.automatic.clone(),
        );

        let owner_watch = watch_owner(self.cell.clone(), self.fenced.clone());

        let states = async move {
            let mut next = self.first();
            loop {
                next = match next {
                    NextState::Run => self.attempt().await,
                    NextState::Rest(wait) => self.rest(wait).await,
                    NextState::End => break,
                };
            }
        };

        tokio::select! {
            biased;
            () = states.instrument(span.clone()) => {}
            never = owner_watch.instrument(span.clone()) => match never {},
            never = Box::pin(retention).instrument(span) => match never {},
        }
    }

    /// The initial state. A subtask that is assigned as paused does not take the target over.
    fn first(&mut self) -> NextState {
        match self.desired.borrow_and_update().desired_stage {
            Stage::Running => NextState::Run,
            Stage::Paused | Stage::Stopped => {
                self.cell.announce(|view| {
                    view.stage = Stage::Paused;
                    view.pause = Some(Pause::Operator);
                });
                NextState::Rest(None)
            }
            // an assignment cannot have any other stage
            Stage::New | Stage::Finished | Stage::Pausing | Stage::Resuming | Stage::Stopping => {
                NextState::Rest(None)
            }
        }
    }

    /// Runs the units once, from the takeover to their end.
    async fn attempt(&mut self) -> NextState {
        let assignment = self.desired.borrow_and_update().clone();

        // This run tries the refused rows again, except those of suspended tables.
        let before = self.cell.read();
        self.cell.refused_rows().retain(|table| before.is_detached(table));

        self.cell.announce(|view| {
            // the units report `Running` after the takeover; before it, the target may turn out to
            // belong to another owner
            view.stage = if view.stage == Stage::New { Stage::New } else { Stage::Resuming };
            view.pause = None;
            view.error_at = None;
            view.desired_revision = assignment.desired_revision;
        });

        self.backoff.on_running(clock::monotonic_ms());
        let stop = Stop { drain: CancellationToken::new(), kill: self.kill.child_token() };
        let context = UnitContext {
            id: self.id.clone(),
            cluster_id: self.cluster_id.clone(),
            secret_key: self.secret_key.clone(),
            assignment,
            desired: self.desired.clone(),
            cell: self.cell.clone(),
            locks: self.locks.clone(),
            start_slot: StartSlot::new(self.queue()),
        };

        let units = isolation::run(
            Box::pin(unit::run(context, stop.clone())),
            stop.kill.clone(),
            self.cell.clone(),
        );
        let mut units = std::pin::pin!(units);

        loop {
            tokio::select! {
                biased;
                ended = &mut units => return self.on_unit_end(ended),
                () = self.end.cancelled() => {
                    self.cell.announce(|view| view.stage = Stage::Stopping);
                    let (_, was_cut_off) = drain(&stop, &mut units).await;
                    if was_cut_off {
                        self.metrics.failed(Operation::Stop);
                    }
                    return NextState::End;
                }
                () = self.fenced.cancelled() => {
                    drain(&stop, &mut units).await;
                    return self.on_unit_end(UnitEnd::Fenced);
                }
                changed = self.desired.changed() => {
                    if changed.is_err() {
                        return NextState::End;
                    }

                    let (stage, revision) = {
                        let desired = self.desired.borrow_and_update();
                        (desired.desired_stage, desired.desired_revision)
                    };
                    self.cell.announce(|view| view.desired_revision = revision);

                    if stage == Stage::Running {
                        // Already running. The units pick up new `binlog` and `table` commands
                        // themselves.
                        continue;
                    }

                    self.cell.announce(|view| view.stage = Stage::Pausing);
                    let (ended, was_cut_off) = drain(&stop, &mut units).await;
                    if was_cut_off {
                        self.metrics.failed(Operation::Pause);
                    }

                    return self.on_paused(ended);
                }
            }
        }
    }

    fn queue(&self) -> &StartQueue {
        let is_requested =
            self.reason == Operation::Resume || (self.reason == Operation::Start && !self.is_moved);
        if is_requested { &self.queues.requested } else { &self.queues.automatic }
    }

    /// The units have ended after a pause was requested. An error during that drain is not
    /// reported, because the subtask is to pause anyway.
    fn on_paused(&mut self, ended: UnitEnd) -> NextState {
        match ended {
            UnitEnd::Drained | UnitEnd::Failed(_) => {
                self.cell.announce(|view| {
                    view.stage = Stage::Paused;
                    view.pause = Some(Pause::Operator);
                });
                NextState::Rest(None)
            }
            UnitEnd::Finished | UnitEnd::Fenced => self.on_unit_end(ended),
        }
    }

    fn on_unit_end(&mut self, ended: UnitEnd) -> NextState {
        match ended {
            UnitEnd::Finished => {
                info!("subtask finished");
                self.cell.announce(|view| view.stage = Stage::Finished);
                NextState::Rest(None)
            }
            UnitEnd::Drained => NextState::Rest(None),
            UnitEnd::Fenced => {
                warn!("another owner holds the target, ending");
                let report = fenced_report(&self.id.task);
                self.cell.announce(|view| {
                    view.ownership.fenced = true;
                    // Nothing of this epoch can commit any more.
                    view.ownership.unsettled = false;
                    view.stage = Stage::Paused;
                    view.pause = Some(Pause::Error { report, resumes_at: None });
                    view.error_at = None;
                });
                // wait until the leader stops the subtask, so that the leader gets the report
                NextState::Rest(None)
            }
            UnitEnd::Failed(failure) if failure.report.code == unit::addresses::MOVED.number => {
                warn!(reason = failure.report.message, "starting the subtask again");
                // `rest` handles a request that has arrived meanwhile.
                NextState::Rest(Some(Duration::ZERO))
            }
            UnitEnd::Failed(Failure { report, ddl_at }) => {
                let mut report = workaround::complete(report);
                if report.code == dm_store::LIVE_OWNER.number {
                    let since = self.live_owner_since.get_or_insert_with(Instant::now);
                    if since.elapsed() >= LIVE_OWNER_LIMIT {
                        report.retry = Retry::Never;
                    }
                }

                let verdict =
                    self.backoff.on_error(clock::monotonic_ms(), &report, rand::random::<f64>());
                let resume_after_ms = match verdict {
                    RetryDecision::ResumeAfter(wait) => Some(log_field::millis(wait)),
                    RetryDecision::LeavePaused => None,
                };
                error!(error = %report, resume_after_ms, "subtask paused by an error");
                self.count(&report);

                let resumes_at = match verdict {
                    RetryDecision::ResumeAfter(wait) => {
                        let wait_ms = i64::try_from(wait.as_millis()).unwrap_or(i64::MAX);
                        Some(UnixMillis(clock::wall().0.saturating_add(wait_ms)))
                    }
                    RetryDecision::LeavePaused => None,
                };

                self.cell.announce(|view| {
                    view.stage = Stage::Paused;
                    view.pause = Some(Pause::Error { report, resumes_at });
                    view.error_at = ddl_at;
                });

                match verdict {
                    RetryDecision::ResumeAfter(wait) => NextState::Rest(Some(wait)),
                    RetryDecision::LeavePaused => NextState::Rest(None),
                }
            }
        }
    }

    /// Counts an error under the unit that ran. An error before any unit ran is a failed operation.
    fn count(&self, report: &Report) {
        let view = self.cell.read();
        if view.stage != Stage::Running {
            self.metrics.failed(self.reason);
        }

        let series = match view.unit {
            Some(UnitKind::Sync | UnitKind::Relay) => "syncer_exit_with_error_count",
            Some(UnitKind::Load) if report.class == Class::SyncUnit => {
                "syncer_exit_with_error_count"
            }
            // dump and load are one unit here: which side failed determines which of DM's two
            // counters it belongs to
            _ if report.scope == Scope::Upstream || report.class == Class::DumpUnit => {
                "dumpling_exit_with_error_count"
            }
            Some(UnitKind::Check | UnitKind::Dump | UnitKind::Load) | None => {
                "loader_exit_with_error_count"
            }
        };

        let resumable = if is_resumable(report) { "true" } else { "false" };
        self.cell.metrics().add(series, &[resumable], 1);
        if series == "dumpling_exit_with_error_count" {
            self.cell.metrics().add("dumpling_dump_error_count", &[], 1);
        }
    }

    /// Waits for a stop, a new desired state, or the retry after `wait`. Meanwhile it polls the
    /// source's binlog position for `query-status`.
    async fn rest(&mut self, wait: Option<Duration>) -> NextState {
        let until = wait.map(|wait| Instant::now() + wait);
        let assignment = self.desired.borrow().clone();

        // A failover of the source or the target ends the wait if a retry is planned anyway. It
        // also ends a pause for missing GTIDs, because the new server may have the transactions
        // that the last one lacked.
        let follows_failover = wait.is_some()
            || matches!(
                self.cell.read().pause,
                Some(Pause::Error { report, .. }) if report.code == MISSING.number
            );

        let mut failover = Box::pin(unit::addresses::changed(
            assignment.clone(),
            self.secret_key.clone(),
            self.cell.clone(),
        ));

        // The load of a dump may have caused the error. If one is detected, the subtask runs again,
        // so that its takeover reports the real cause.
        let mut loaded_dump = Box::pin(unit::dump_watch::loaded(
            assignment,
            self.secret_key.clone(),
            self.cell.clone(),
        ));
        let mut following = Box::pin(unit::paused::follow_source(
            self.desired.clone(),
            self.secret_key.clone(),
            self.cell.clone(),
        ));

        loop {
            let waited = async {
                match until {
                    Some(until) => sleep_until(until).await,
                    None => std::future::pending().await,
                }
            };

            tokio::select! {
                biased;
                () = self.end.cancelled() => return NextState::End,
                () = self.fenced.cancelled(), if !self.cell.read().ownership.fenced => {
                    return self.on_unit_end(UnitEnd::Fenced);
                }
                changed = self.desired.changed() => {
                    if changed.is_err() {
                        return NextState::End;
                    }

                    let desired = self.desired.borrow_and_update().clone();

                    // A new `binlog` or `table` command alone does not resume the subtask.
                    if desired.desired_revision != self.cell.read().desired_revision {
                        return self.on_desired(&desired);
                    }
                }
                never = &mut following => match never {},
                () = &mut failover, if follows_failover => {
                    self.reason = Operation::AutoResume;
                    return NextState::Run;
                }
                () = &mut loaded_dump => {
                    self.reason = Operation::AutoResume;
                    return NextState::Run;
                }
                () = waited => {
                    self.reason = Operation::AutoResume;
                    return NextState::Run;
                }
            }
        }
    }

    /// A new desired state arrives while nothing runs. A resume starts a run at once. A pause turns
    /// a pause by an error into a pause by an operator.
    fn on_desired(&mut self, desired: &Assignment) -> NextState {
        let view = self.cell.read();
        if view.ownership.fenced || view.stage == Stage::Finished {
            self.cell.announce(|view| view.desired_revision = desired.desired_revision);
            return NextState::Rest(None);
        }

        match desired.desired_stage {
            // do not report the new revision now: together with the old error it would look like a
            // failed resume
            Stage::Running => {
                self.reason = Operation::Resume;
                self.live_owner_since = None;
                NextState::Run
            }
            Stage::Paused | Stage::Stopped => {
                self.cell.announce(|view| {
                    view.desired_revision = desired.desired_revision;
                    view.stage = Stage::Paused;
                    view.pause = Some(Pause::Operator);
                });
                NextState::Rest(None)
            }
            Stage::New | Stage::Finished | Stage::Pausing | Stage::Resuming | Stage::Stopping => {
                NextState::Rest(None)
            }
        }
    }
}

/// Cancels `fenced` when the target has a newer epoch, even if the subtask is idle or paused.
async fn watch_owner(cell: StatusCell, fenced: CancellationToken) -> ! {
    cell.owner_watch().fenced(|| cell.read().stage == Stage::Running).await;
    fenced.cancel();

    std::future::pending().await
}

/// Asks the units to finish their transactions in flight, and interrupts them after
/// [`DRAIN_LIMIT`]. Returns how they have ended, and whether that limit has interrupted them.
async fn drain(
    stop: &Stop,
    units: &mut (impl Future<Output = UnitEnd> + Unpin),
) -> (UnitEnd, bool) {
    stop.drain.cancel();
    tokio::select! {
        biased;
        ended = &mut *units => return (ended, false),
        () = sleep(DRAIN_LIMIT) => {
            warn!(limit = ?DRAIN_LIMIT, "the units do not end, cutting them off")
        }
        () = stop.kill.cancelled() => {}
    }

    let was_killed = stop.kill.is_cancelled();
    stop.kill.cancel();
    (units.await, !was_killed)
}
