//! The event loop of one stream: its `select!` for stop, appliers, structures, requests, time and the source.
//!
//! Passes every input to the engine and executes the engine's commands in order. Ends when the engine is drained or
//! stops, when an applier says that the target has lost commits, or when its handle is closed. It says so
//! at once, and then closes all appliers, so that the next owner need not wait for them. An applier first finishes what
//! it is working on, which may take hours for a DDL; a kill ends the wait.

mod handle;
mod meter;
mod prepare_search;
mod xa_archive;

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use dm_fence::{Intent, ProgressRow, SequenceNumber, StreamId};
use dm_model::{
    BinlogPosition, GtidSet, TableName,
    error::{Report, Retry},
};
use dm_mysql::{Connector, Purpose, fence::Applier, session_setup::foreign_key_checks};
use dm_runtime::{Tasks, clock};
use dm_sync_core::{
    coordinator::{LONG_DDL, RefusalKind},
    engine::{Command, Config, Engine, Input, ReaderPause, Start},
    reconnect::{DisconnectCause, ReconnectStep, Reconnects},
    sharing::TargetObject,
    xa::{UnknownCommit, Xid},
};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, MissedTickBehavior, interval, sleep_until},
};
use tracing::{info, warn};

pub(super) use self::handle::{Handle, StreamEnd, StreamEvent, TargetWaits};
use self::{handle::Request, meter::Meter};
use super::{
    applier::{ApplierAnswer, ApplierEnd, ApplierJob, ApplierTask, DivergenceLog, FromApplier, LeftDdl, Shared},
    look_ahead::LogAhead,
    running_ddls::DdlStatuses,
    sharing,
    structures::{self, StructureQuestion},
};
use crate::unit::{
    end::{EarlyEnd, Failure, Stop, UnitEnd},
    ownership::Ownership,
    source::{
        Source,
        log::{self, FromSource},
        log_error,
    },
};

/// Events that wait between the reader of the source and the engine; each has about 8 KB.
const EVENT_QUEUE: usize = 256;
/// Answers of appliers wait for at most so many events.
const EVENTS_PER_TURN: usize = 32;
/// Answers that wait: each applier has only a few.
const ANSWER_QUEUE: usize = 256;
/// Jobs that wait for an applier: the engine gives it one at a time.
const JOB_QUEUE: usize = 2;
const TICK: Duration = Duration::from_millis(250);

/// What the loop has received.
enum DriverEvent {
    Kill,
    Drain,
    Applier(FromApplier),
    Structure(structures::StructureAnswer),
    Sharing(sharing::SharingAnswer),
    Xa(Result<Input, Report>),
    Rollbacks(Result<Input, Report>),
    Request(Request),
    Tick,
    Reopen,
    Source(FromSource),
    SourceGone,
}

/// One run of one stream.
#[derive(Debug)]
pub(super) struct Driver {
    ownership: Arc<Ownership>,
    stream: StreamId,
    source: Source,
    engine: Engine,
    tasks: Tasks,
    shared: Arc<Shared>,
    rows: BTreeMap<u16, ProgressRow>,
    appliers: BTreeMap<u16, mpsc::Sender<ApplierJob>>,
    /// Since when appliers work on their batches.
    batches: BTreeMap<u16, Instant>,
    applier_answers: (mpsc::Sender<FromApplier>, mpsc::Receiver<FromApplier>),
    questions: mpsc::UnboundedSender<StructureQuestion>,
    structure_answers: mpsc::Receiver<structures::StructureAnswer>,
    sharing_questions: mpsc::UnboundedSender<TargetObject>,
    sharing_answers: mpsc::Receiver<sharing::SharingAnswer>,
    events: Option<mpsc::Receiver<FromSource>>,
    /// When to open the source's stream again. It is a point in time, because the loop may turn many times during the
    /// pause.
    reopen_at: Option<Instant>,
    reconnects: Reconnects,
    /// See [`Start::gtids_ahead`](dm_sync_core::engine::Start::gtids_ahead).
    above: Vec<GtidSet>,
    /// The engine knows the changes that DM may have written by the positions of the server at the beginning.
    has_replay: bool,
    archive_questions: mpsc::UnboundedSender<(SequenceNumber, Xid)>,
    unknown_commits: mpsc::UnboundedSender<UnknownCommit>,
    xa_answers: mpsc::Receiver<Result<Input, Report>>,
    rollback_questions: mpsc::UnboundedSender<(BinlogPosition, String)>,
    rollback_answers: mpsc::Receiver<Result<Input, Report>>,
    requests: mpsc::UnboundedReceiver<Request>,
    told: mpsc::UnboundedSender<(StreamId, StreamEvent)>,
    last_read: Arc<AtomicU64>,
    wants_held: Option<oneshot::Sender<ReaderPause>>,
    /// The tables that have caused the error which ends this run.
    refused: Option<(Vec<TableName>, RefusalKind)>,
    meter: Meter,
    divergence_log: DivergenceLog,
    ending: bool,
    drained: bool,
}

/// What a stream begins with.
#[derive(Debug)]
pub(super) struct Setup {
    pub(super) config: Config,
    pub(super) start: Start,
    pub(super) intents: Vec<Intent>,
    /// Names of the time zone that the source calls `SYSTEM`.
    pub(super) source_zone: Vec<String>,
    pub(super) left_ddls: mpsc::UnboundedSender<LeftDdl>,
}

impl Driver {
    /// Runs a stream as a task. The last thing that it tells is its end.
    pub(super) fn spawn(
        ownership: Arc<Ownership>,
        setup: Setup,
        stop: &Stop,
        told: mpsc::UnboundedSender<(StreamId, StreamEvent)>,
    ) -> Handle {
        let Setup { config, start, intents, source_zone, left_ddls } = setup;
        let (tasks, stream) = (Tasks::new(), start.role.stream);
        let stop = Stop { drain: stop.drain.clone(), kill: stop.kill.child_token() };
        let above = start.gtids_ahead();
        let rows = start.rows.iter().map(|row| (row.applier, row.clone())).collect();
        let source = ownership.source.for_stream(stream, &ownership.context.id);
        let config_ahead = Arc::new(config.clone());
        let ahead = LogAhead::new(source.clone(), Arc::clone(&config_ahead));
        let engine = Engine::new(config, start);
        let intents = intents.into_iter().map(|intent| ((intent.transaction, intent.piece), intent)).collect();
        let shared = Arc::new(Shared {
            target: Arc::new(ownership.target.with_foreign_keys_as_configured()),
            intents,
            running_ddls: DdlStatuses::default(),
            source_zone,
            foreign_key_checks: foreign_key_checks(&ownership.config.target.session),
            kill: stop.kill.clone(),
            left_ddls,
        });
        let (questions, asked) = mpsc::unbounded_channel();
        let (answers, structure_answers) = mpsc::channel(ANSWER_QUEUE);
        let target = Connector::new(&ownership.config.target, Purpose::Check);
        tasks.spawn("structures", structures::serve(ownership.source.connector.clone(), target, ahead, asked, answers));
        let (sharing_questions, asked) = mpsc::unbounded_channel();
        let (answers, sharing_answers) = mpsc::channel(ANSWER_QUEUE);
        tasks.spawn("sharing", sharing::serve(Arc::clone(&ownership.target), ownership.others.clone(), asked, answers));
        let (archive_questions, asked) = mpsc::unbounded_channel();
        let (answers, xa_answers) = mpsc::channel(ANSWER_QUEUE);
        tasks.spawn("archive", xa_archive::serve(Arc::clone(&ownership.target), asked, answers.clone()));
        let (unknown_commits, asked) = mpsc::unbounded_channel();
        tasks.spawn("prepare search", prepare_search::serve(source.clone(), Arc::clone(&config_ahead), asked, answers));
        let has_replay = config_ahead.replay.is_some();
        let (rollback_questions, asked) = mpsc::unbounded_channel();
        let (answers, rollback_answers) = mpsc::channel(ANSWER_QUEUE);
        tasks.spawn("rollbacks", LogAhead::new(source.clone(), config_ahead).serve_rollbacks(asked, answers));
        let (requests_tx, requests) = mpsc::unbounded_channel();
        let (status, last_read) = (engine.status(), Arc::new(AtomicU64::new(engine.last_read().0)));
        let driver = Self {
            stream,
            source,
            engine,
            tasks,
            shared,
            rows,
            appliers: BTreeMap::new(),
            batches: BTreeMap::new(),
            applier_answers: mpsc::channel(ANSWER_QUEUE),
            questions,
            structure_answers,
            sharing_questions,
            sharing_answers,
            events: None,
            reopen_at: Some(Instant::now()),
            reconnects: Reconnects::default(),
            above,
            has_replay,
            archive_questions,
            unknown_commits,
            xa_answers,
            rollback_questions,
            rollback_answers,
            requests,
            told,
            last_read: Arc::clone(&last_read),
            wants_held: None,
            refused: None,
            meter: Meter::new(Arc::clone(ownership.context.cell.metrics())),
            divergence_log: DivergenceLog::default(),
            ending: false,
            drained: false,
            ownership,
        };
        let kill = stop.kill.clone();
        let task = Tasks::new().spawn("stream", Box::pin(driver.run(stop)));
        Handle::new(requests_tx, task, kill, last_read, status)
    }

    async fn run(mut self, stop: Stop) {
        let outcome = self.turn_until_end(&stop).await;
        self.show();
        let end = StreamEnd { outcome, refused: self.refused.take() };
        self.tell(StreamEvent::Ended(Box::new(end)));
        self.close().await;
    }

    fn tell(&self, event: StreamEvent) {
        // if nobody listens, the handle is gone, and that ends this stream
        let _ = self.told.send((self.stream, event));
    }

    async fn turn_until_end(&mut self, stop: &Stop) -> Result<UnitEnd, EarlyEnd> {
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        self.execute()?;
        loop {
            let turn = self.next(stop, &mut ticks).await;
            match turn {
                DriverEvent::Kill => return Ok(UnitEnd::Drained),
                DriverEvent::Drain => {
                    self.ending = true;
                    self.feed(Input::Drain)?;
                }
                DriverEvent::Applier(from) => self.on_applier(from)?,
                DriverEvent::Structure(answer) => self.on_structure(answer)?,
                DriverEvent::Sharing(sharing::SharingAnswer { object, is_shared }) => {
                    self.feed(Input::Sharing { object, is_shared: is_shared.map_err(Failure::new)? })?;
                }
                DriverEvent::Xa(answer) | DriverEvent::Rollbacks(answer) => self.feed(answer?)?,
                DriverEvent::Request(Request::Input(input)) => self.feed(*input)?,
                DriverEvent::Request(Request::ReadUntil { limit, held }) => {
                    self.wants_held = Some(held);
                    self.feed(Input::ReadUntil(Some(limit)))?;
                }
                DriverEvent::Tick => {
                    self.feed(Input::Tick)?;
                    self.show();
                }
                DriverEvent::Reopen => self.open_stream(),
                DriverEvent::Source(from) => self.on_events(from)?,
                DriverEvent::SourceGone => self.on_broken(
                    log_error::failed(
                        "the reader of the source's stream ended unexpectedly",
                        "an event's frame may be damaged; see the log".to_owned(),
                        Retry::Backoff,
                    ),
                    DisconnectCause::Contents,
                )?,
            }
            self.execute()?;
            self.tell_if_held();
            if self.drained {
                return Ok(UnitEnd::Drained);
            }
        }
    }

    async fn next(&mut self, stop: &Stop, ticks: &mut tokio::time::Interval) -> DriverEvent {
        let wants_events = self.engine.wants_events();
        let reopen = async {
            match self.reopen_at {
                Some(at) => sleep_until(at).await,
                None => std::future::pending().await,
            }
        };
        let event = async {
            match &mut self.events {
                Some(events) if wants_events => events.recv().await,
                Some(_) | None => std::future::pending().await,
            }
        };
        // every branch is cancel safe: channels, timers and tokens keep what was not taken
        tokio::select! {
            biased;
            () = stop.kill.cancelled() => DriverEvent::Kill,
            () = stop.drain.cancelled(), if !self.ending => DriverEvent::Drain,
            Some(from) = self.applier_answers.1.recv() => DriverEvent::Applier(from),
            Some(answer) = self.structure_answers.recv() => DriverEvent::Structure(answer),
            Some(answer) = self.sharing_answers.recv() => DriverEvent::Sharing(answer),
            Some(answer) = self.xa_answers.recv() => DriverEvent::Xa(answer),
            Some(answer) = self.rollback_answers.recv() => DriverEvent::Rollbacks(answer),
            request = self.requests.recv() => request.map_or(DriverEvent::Kill, DriverEvent::Request),
            _ = ticks.tick() => DriverEvent::Tick,
            () = reopen, if !self.ending => DriverEvent::Reopen,
            event = event => match event {
                Some(from) => DriverEvent::Source(from),
                None => DriverEvent::SourceGone,
            },
        }
    }

    fn feed(&mut self, input: Input) -> Result<(), EarlyEnd> {
        let handled = self.engine.handle(clock::wall(), input);
        let committed = self.engine.take_committed();
        if !committed.structures.is_empty() || !committed.suspended.is_empty() {
            self.tell(StreamEvent::Committed(committed));
        }
        self.last_read.store(self.engine.last_read().0, Ordering::Relaxed);
        handled.map_err(|stop| {
            self.refused = stop.refusal().or(self.refused.take());
            Failure { ddl_at: stop.ddl_position(), report: stop.report }.into()
        })
    }

    fn on_applier(&mut self, from: FromApplier) -> Result<(), EarlyEnd> {
        let applier = from.applier;
        self.batches.remove(&applier);
        self.meter.answered(applier, &from.answer, &from.spent);
        if let Some(diverged) = &from.spent.diverged {
            self.divergence_log.report(diverged, std::time::Instant::now());
            self.ownership.context.cell.update(|view| view.n_rows_diverged += diverged.n_rows);
        }
        match from.answer {
            ApplierAnswer::Opened => self.feed(Input::ApplierOpened { applier }),
            ApplierAnswer::Committed(batch) => {
                crate::fail_point::pass("ack");
                self.feed(Input::Ack { applier, batch })
            }
            ApplierAnswer::DdlDone { transaction, piece, outcome, is_name_in_use } => {
                let fed = self.feed(Input::DdlDone { transaction, piece, outcome });
                if let Some((_, kind @ RefusalKind::Ddl)) = self.refused.as_mut().filter(|_| is_name_in_use) {
                    *kind = RefusalKind::NameInUse;
                }
                fed
            }
            ApplierAnswer::Ended(ApplierEnd::Fenced) => Err(EarlyEnd::End(UnitEnd::Fenced)),
            ApplierAnswer::Ended(ApplierEnd::TakeOverAgain(report)) => Err(EarlyEnd::TakeOverAgain(report)),
            ApplierAnswer::Ended(ApplierEnd::Refused { batch, report, table, kind }) => {
                self.refused = Some((vec![table], kind));
                self.feed(Input::ApplierFailed { applier, batch: Some(batch), report })
            }
            ApplierAnswer::Ended(ApplierEnd::Failed { batch, report }) => {
                self.feed(Input::ApplierFailed { applier, batch, report })
            }
        }
    }

    fn on_structure(&mut self, answer: structures::StructureAnswer) -> Result<(), EarlyEnd> {
        self.meter.told();
        self.feed(answer.map_err(Failure::new)?)
    }

    fn tell_if_held(&mut self) {
        let Some(waiting) = self.wants_held.take() else { return };
        match self.engine.held() {
            // whoever asked may have given up
            Some(held) => drop(waiting.send(held)),
            None => self.wants_held = Some(waiting),
        }
    }

    /// Also takes the events that wait behind it: a turn of the loop costs more than most events do.
    fn on_events(&mut self, first: FromSource) -> Result<(), EarlyEnd> {
        self.on_source(first)?;
        for _ in 1..EVENTS_PER_TURN {
            self.execute()?;
            let events = self.events.as_mut().filter(|_| self.engine.wants_events());
            let Some(Ok(next)) = events.map(mpsc::Receiver::try_recv) else { break };
            self.on_source(next)?;
        }
        Ok(())
    }

    fn on_source(&mut self, from: FromSource) -> Result<(), EarlyEnd> {
        match from {
            FromSource::Started { location, server_uuid } => {
                crate::fail_point::pass("stream");
                if self.has_replay && server_uuid != self.source.facts.server_uuid {
                    let report = log_error::failed("the source is another server now", String::new(), Retry::Backoff);
                    return Err(EarlyEnd::TakeOverAgain(report));
                }
                self.feed(Input::StreamStarted { location, server_uuid })
            }
            FromSource::Event(raw, permit) => {
                drop(permit);
                let since = self.meter.event(raw.len());
                let fed = self.feed(Input::RawEvent(raw));
                self.meter.handled(since, self.engine.counters());
                fed
            }
            FromSource::Ended(report) => {
                let cause = log_error::disconnect_cause(&report);
                self.on_broken(report, cause)
            }
        }
    }

    fn on_broken(&mut self, report: Report, cause: DisconnectCause) -> Result<(), EarlyEnd> {
        let at = self.engine.stream_location();
        match self.reconnects.broke(clock::monotonic_ms(), at, cause, report.retry) {
            ReconnectStep::GiveUp => Err(Failure::new(self.with_location(report)).into()),
            ReconnectStep::OpenAfter(pause) => {
                warn!(error = %report, "the source's stream broke");
                self.events = None;
                self.reopen_at = Some(Instant::now() + pause);
                Ok(())
            }
        }
    }

    fn with_location(&self, mut report: Report) -> Report {
        report.message = format!("startLocation: [{}]: {}", self.engine.stream_location(), report.message);
        report
    }

    fn open_stream(&mut self) {
        self.reopen_at = None;
        self.reconnects.opened(clock::monotonic_ms());
        let (events_tx, events) = mpsc::channel(EVENT_QUEUE);
        let from = self.engine.stream_location().clone();
        let request = self.source.replicate_from(from, self.above.clone());
        self.tasks.spawn("binlog", log::read(request, events_tx));
        self.events = Some(events);
    }

    /// Executes everything the engine asks for.
    fn execute(&mut self) -> Result<(), EarlyEnd> {
        while let Some(command) = self.engine.poll() {
            if matches!(
                command,
                Command::ReadSource { .. } | Command::ReadTarget { .. } | Command::ReadConsequences { .. }
            ) {
                self.meter.asked();
            }
            match command {
                Command::OpenApplier { applier } => self.open_applier(applier),
                Command::Run { applier, batch } => self.give(applier, ApplierJob::Run(batch)),
                Command::IdleProgress { applier, batch, progress, structures, obsolete } => {
                    self.give(applier, ApplierJob::IdleProgress { batch, progress, structures, obsolete });
                }
                Command::Ddl(command) => self.give(command.applier, ApplierJob::Ddl(command)),
                Command::SkipDdl(skip) => self.give(skip.applier, ApplierJob::SkipDdl(skip)),
                // the service lives as long as this driver
                Command::ReadSource { table, from, server_uuid } => {
                    drop(self.questions.send(StructureQuestion::Source { table, from, server_uuid }));
                }
                Command::ReadConsequences { effect, from, server_uuid } => {
                    drop(self.questions.send(StructureQuestion::Consequences { effect, from, server_uuid }));
                }
                Command::ReadTarget { table } => drop(self.questions.send(StructureQuestion::Target { table })),
                Command::ReadSharing { object } => drop(self.sharing_questions.send(object)),
                Command::ReadArchived { number, xid } => drop(self.archive_questions.send((number, xid))),
                Command::ReadRollbacks { start, server_uuid } => {
                    drop(self.rollback_questions.send((start, server_uuid)))
                }
                Command::LeftOut { why } => tracing::warn!(%why, "DDL left out of the target"),
                Command::FindPrepare(commit) => drop(self.unknown_commits.send(commit)),
                Command::Report(_) => self.show(),
                Command::Drained => self.drained = true,
            }
        }
        Ok(())
    }

    fn open_applier(&mut self, number: u16) {
        let resume = &self.ownership.takeover.taken.resume;
        let row = self.rows.get(&number).cloned().unwrap_or_else(|| {
            let target = &self.ownership.target;
            ProgressRow::first(self.stream, number, target.cluster_id.clone(), target.epoch, resume.slicing)
        });
        let applier = Applier::new(Arc::clone(&self.shared.target), row.stream, number, &self.ownership.takeover);
        let (jobs_tx, jobs) = mpsc::channel(JOB_QUEUE);
        let task = ApplierTask::new(applier, row, Arc::clone(&self.shared), self.applier_answers.0.clone());
        self.tasks.spawn("applier", task.run(jobs));
        self.appliers.insert(number, jobs_tx);
    }

    fn give(&mut self, applier: u16, job: ApplierJob) {
        let Some(jobs) = self.appliers.get(&applier) else {
            warn!(applier, "the engine gave work to an applier that is not open");
            return;
        };
        self.meter.given(applier, &job);
        if matches!(job, ApplierJob::Run(_)) {
            self.batches.insert(applier, Instant::now());
        }
        // an applier that has ended has reported why, and that ends the run
        if jobs.try_send(job).is_err() {
            info!(applier, "an applier takes no more work");
        }
    }

    fn show(&self) {
        let waits = TargetWaits {
            running_ddls: self.shared.running_ddls.texts(),
            long_ddls: self.engine.long_ddls(&self.shared.running_ddls.older_than(LONG_DDL)),
            has_slow_batch: self.batches.values().any(|since| since.elapsed() >= LONG_DDL),
        };
        self.tell(StreamEvent::Status { status: Box::new(self.engine.status()), waits });
    }

    /// Waits until every task has ended. Appliers end when they have finished their present work, or when they are
    /// killed.
    async fn close(mut self) {
        let tasks = std::mem::replace(&mut self.tasks, Tasks::new());
        // they end when their channels close
        drop(self);
        tasks.finish().await;
    }
}
