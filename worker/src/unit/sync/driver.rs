//! The event loop of replication: the only `select!` for stop, appliers, structures, operators, time and the source.
//!
//! Passes every input to the engine and executes the engine's commands in order. Ends when the engine is drained or
//! stops, or when an applier says that the target does not have what we remember. Before it ends, all appliers are
//! closed, so that the next owner need not wait for them. An applier first finishes what it is working on, which may
//! take hours for a DDL. Until then the error is shown; a kill ends the wait.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use dm_fence::{ProgressRow, StreamId};
use dm_model::{
    GtidSet,
    error::{Report, Retry},
};
use dm_mysql::{Connector, Purpose, fence::Applier, session_setup::foreign_key_checks};
use dm_runtime::{Tasks, clock};
use dm_sync_core::{
    engine::{Command, Config, Engine, Input},
    reconnect::{Cause, Next, Reconnects},
    sharing::TargetObject,
};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, MissedTickBehavior, interval, sleep_until, timeout},
};
use tracing::{info, warn};

use super::{
    applier::{ApplierEnd, ApplierTask, FromApplier, Job, Shared, What},
    config,
    divergence::Teller,
    log_ahead::LogAhead,
    meter::Meter,
    running_ddls::RunningDdls,
    sharing,
    start::Begin,
    status::{self, Totals},
    structures::{self, Question, Side},
    trailing_copy::TrailingCopy,
};
use crate::{
    assignment::Assignment,
    status::{Cell, Pause, UnitView},
    unit::{
        end::{Failure, Leave, Stop, UnitEnd},
        ownership::Ownership,
        source::{
            gtid_check,
            log::{self, FromSource},
            log_end::{self, SourceEnd},
            log_error,
        },
    },
};

/// Events that wait between the reader of the source and the engine; each has about 8 KB.
const EVENT_QUEUE: usize = 256;
/// Answers that wait: each applier has only a few.
const ANSWER_QUEUE: usize = 256;
/// Jobs that wait for an applier: the engine gives it one at a time.
const JOB_QUEUE: usize = 2;
const TICK: Duration = Duration::from_millis(250);
/// If the appliers end within this time after an error, the error need not be shown earlier.
const SOON: Duration = Duration::from_secs(2);

/// What the loop has received.
enum Turn {
    Kill,
    Drain,
    Applier(FromApplier),
    Structure(structures::Answer),
    Sharing(sharing::Answer),
    Desired,
    Tick,
    Reopen,
    Source(FromSource),
    SourceGone,
}

/// Replication of one target ownership.
#[derive(Debug)]
pub(super) struct Driver {
    ownership: Ownership,
    engine: Engine,
    tasks: Tasks,
    shared: Arc<Shared>,
    rows: BTreeMap<u16, ProgressRow>,
    appliers: BTreeMap<u16, mpsc::Sender<Job>>,
    applier_answers: (mpsc::Sender<FromApplier>, mpsc::Receiver<FromApplier>),
    questions: mpsc::UnboundedSender<Question>,
    structure_answers: mpsc::Receiver<structures::Answer>,
    sharing_questions: mpsc::UnboundedSender<TargetObject>,
    sharing_answers: mpsc::Receiver<sharing::Answer>,
    events: Option<mpsc::Receiver<FromSource>>,
    /// When to open the source's stream again. It is a point in time, because the loop may turn many times during the
    /// pause.
    reopen_at: Option<Instant>,
    reconnects: Reconnects,
    /// GTIDs of the transactions that the target had above the watermark when this run began.
    above: Vec<GtidSet>,
    source_end: watch::Receiver<SourceEnd>,
    desired: watch::Receiver<Assignment>,
    totals: Totals,
    meter: Meter,
    teller: Teller,
    ending: bool,
    drained: bool,
}

impl Driver {
    pub(super) async fn new(ownership: Ownership, begin: Begin, stop: &Stop) -> Result<Self, Leave> {
        let tasks = Tasks::new();
        let above = begin.resume.committed_above_gtid.clone();
        let config = config::engine(&ownership, begin.merges, begin.views)?;
        let config = Config { replay: begin.replay, ..config };
        let ahead = LogAhead::new(ownership.source.clone(), Arc::new(config.clone()));
        let engine = Engine::new(
            config,
            dm_sync_core::engine::Start {
                resume: begin.resume,
                rows: begin.rows.clone(),
                structures: begin.structures,
                copied: begin.copied,
                children: begin.children,
                prepared: begin.prepared,
            },
        );
        let intents = ownership
            .takeover
            .taken
            .intents
            .iter()
            .map(|intent| ((intent.transaction, intent.piece), intent.clone()))
            .collect();
        let shared = Arc::new(Shared {
            target: Arc::new(ownership.target.with_foreign_keys_as_configured()),
            intents,
            running_ddls: RunningDdls::default(),
            source_zone: begin.source_zone,
            foreign_key_checks: foreign_key_checks(&ownership.config.target.session),
            kill: stop.kill.child_token(),
        });
        let (questions, asked) = mpsc::unbounded_channel();
        let (answers, structure_answers) = mpsc::channel(ANSWER_QUEUE);
        let target = Connector::new(&ownership.config.target, Purpose::Check);
        tasks.spawn("structures", structures::serve(ownership.source.connector.clone(), target, ahead, asked, answers));
        let (sharing_questions, asked) = mpsc::unbounded_channel();
        let (answers, sharing_answers) = mpsc::channel(ANSWER_QUEUE);
        tasks.spawn("sharing", sharing::serve(Arc::clone(&ownership.target), asked, answers));
        let (end_tx, source_end) = watch::channel(SourceEnd::default());
        tasks.spawn(
            "source-end",
            log_end::follow(ownership.source.connector.clone(), ownership.source.facts.clone(), end_tx),
        );
        Ok(Self {
            desired: ownership.context.desired.clone(),
            engine,
            tasks,
            shared,
            rows: begin.rows.into_iter().map(|row| (row.applier, row)).collect(),
            appliers: BTreeMap::new(),
            applier_answers: mpsc::channel(ANSWER_QUEUE),
            questions,
            structure_answers,
            sharing_questions,
            sharing_answers,
            events: None,
            reopen_at: Some(Instant::now()),
            reconnects: Reconnects::default(),
            above,
            source_end,
            totals: Totals::new(clock::monotonic_ms()),
            meter: Meter::new(Arc::clone(ownership.context.cell.metrics())),
            teller: Teller::default(),
            ending: false,
            drained: false,
            ownership,
        })
    }

    /// Runs to the end of this target ownership.
    pub(super) async fn run(mut self, copy: &TrailingCopy, stop: &Stop) -> Result<UnitEnd, Leave> {
        let outcome = tokio::select! {
            biased;
            report = copy.follow() => Err(report.into()),
            // cancel safe: it waits only between two turns
            outcome = self.turn_until_end(stop) => outcome,
        };
        if matches!(outcome, Err(Leave::TakeOverAgain(_) | Leave::End(UnitEnd::Fenced))) {
            self.shared.kill.cancel();
        }
        self.show();
        let cell = self.ownership.context.cell.clone();
        match &outcome {
            Err(Leave::End(UnitEnd::Failed(failure))) => {
                Box::pin(show_until(self.close(), &failure.report, &cell)).await
            }
            Ok(_) | Err(Leave::TakeOverAgain(_) | Leave::End(_)) => self.close().await,
        }
        outcome
    }

    async fn turn_until_end(&mut self, stop: &Stop) -> Result<UnitEnd, Leave> {
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        self.execute()?;
        loop {
            let turn = self.next(stop, &mut ticks).await;
            match turn {
                Turn::Kill => return Ok(UnitEnd::Drained),
                Turn::Drain => {
                    self.ending = true;
                    self.feed(Input::Drain)?;
                }
                Turn::Applier(from) => self.on_applier(from)?,
                Turn::Structure(answer) => self.on_structure(answer)?,
                Turn::Sharing(sharing::Answer { object, is_shared }) => {
                    self.feed(Input::Sharing { object, is_shared: is_shared.map_err(Failure::new)? })?;
                }
                Turn::Desired => self.on_desired()?,
                Turn::Tick => {
                    self.feed(Input::Tick)?;
                    self.show();
                }
                Turn::Reopen => self.open_stream(),
                Turn::Source(from) => self.on_source(from)?,
                Turn::SourceGone => self.on_broken(
                    log_error::failed(
                        "the reader of the source's stream ended unexpectedly",
                        "an event's frame may be damaged; see the log".to_owned(),
                        Retry::Backoff,
                    ),
                    Cause::Contents,
                )?,
            }
            self.execute()?;
            if self.drained {
                return Ok(UnitEnd::Drained);
            }
        }
    }

    async fn next(&mut self, stop: &Stop, ticks: &mut tokio::time::Interval) -> Turn {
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
            () = stop.kill.cancelled() => Turn::Kill,
            () = stop.drain.cancelled(), if !self.ending => Turn::Drain,
            Some(from) = self.applier_answers.1.recv() => Turn::Applier(from),
            Some(answer) = self.structure_answers.recv() => Turn::Structure(answer),
            Some(answer) = self.sharing_answers.recv() => Turn::Sharing(answer),
            Ok(()) = self.desired.changed() => Turn::Desired,
            _ = ticks.tick() => Turn::Tick,
            () = reopen, if !self.ending => Turn::Reopen,
            event = event => match event {
                Some(from) => Turn::Source(from),
                None => Turn::SourceGone,
            },
        }
    }

    fn feed(&mut self, input: Input) -> Result<(), Leave> {
        self.engine.handle(clock::wall(), input).map_err(|stop| {
            let ddl_at = stop.ddl.is_some().then(|| stop.start.map(|start| start.position)).flatten();
            Failure { report: stop.report, ddl_at }.into()
        })
    }

    fn on_applier(&mut self, from: FromApplier) -> Result<(), Leave> {
        let applier = from.applier;
        self.meter.answered(applier, &from.what, &from.spent);
        if let Some(diverged) = &from.spent.diverged {
            self.teller.tell(diverged, std::time::Instant::now());
            self.ownership.context.cell.update(|view| view.n_rows_diverged += diverged.n_rows);
        }
        match from.what {
            What::Opened => self.feed(Input::ApplierOpened { applier }),
            What::Committed(batch) => {
                crate::fail_point::pass("ack");
                self.feed(Input::Ack { applier, batch })
            }
            What::DdlDone { transaction, piece, outcome } => self.feed(Input::DdlDone { transaction, piece, outcome }),
            What::Ended(ApplierEnd::Fenced) => Err(Leave::End(UnitEnd::Fenced)),
            What::Ended(ApplierEnd::TakeOverAgain(report)) => Err(Leave::TakeOverAgain(report)),
            What::Ended(ApplierEnd::Failed { batch, report }) => {
                self.feed(Input::ApplierFailed { applier, batch, report })
            }
        }
    }

    fn on_structure(&mut self, answer: structures::Answer) -> Result<(), Leave> {
        self.meter.told();
        let structure = answer.structure.map_err(Failure::new)?;
        let table = answer.table;
        self.feed(match answer.side {
            Side::Source => Input::SourceTable { table, structure, later: answer.later },
            Side::Target => Input::TargetTable { table, structure },
        })
    }

    fn on_desired(&mut self) -> Result<(), Leave> {
        let operators = config::operators(&self.desired.borrow_and_update().operators);
        self.feed(Input::Operators(operators))
    }

    fn on_source(&mut self, from: FromSource) -> Result<(), Leave> {
        match from {
            FromSource::Started { location, server_uuid } => {
                crate::fail_point::pass("stream");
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
                let lacks = report.code == gtid_check::MISSING.number;
                self.on_broken(report, if lacks { Cause::Contents } else { Cause::Connection })
            }
        }
    }

    fn on_broken(&mut self, report: Report, cause: Cause) -> Result<(), Leave> {
        let at = self.engine.stream_location();
        match self.reconnects.broke(clock::monotonic_ms(), at, cause, report.retry) {
            Next::GiveUp => Err(Failure::new(self.with_location(report)).into()),
            Next::OpenAfter(pause) => {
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
        let request = self.ownership.source.replicate_from(from, self.above.clone());
        self.tasks.spawn("binlog", log::read(request, events_tx));
        self.events = Some(events);
    }

    /// Executes everything the engine asks for.
    fn execute(&mut self) -> Result<(), Leave> {
        while let Some(command) = self.engine.poll() {
            if matches!(command, Command::ReadSource { .. } | Command::ReadTarget { .. }) {
                self.meter.asked();
            }
            match command {
                Command::OpenApplier { applier } => self.open_applier(applier),
                Command::Run { applier, batch } => self.give(applier, Job::Run(batch)),
                Command::IdleProgress { applier, batch, progress, structures, obsolete } => {
                    self.give(applier, Job::IdleProgress { batch, progress, structures, obsolete });
                }
                Command::Ddl(command) => self.give(command.applier, Job::Ddl(command)),
                Command::SkipDdl(skip) => self.give(skip.applier, Job::SkipDdl(skip)),
                // the service lives as long as this driver
                Command::ReadSource { table, from, server_uuid } => {
                    drop(self.questions.send(Question::Source { table, from, server_uuid }));
                }
                Command::ReadTarget { table } => drop(self.questions.send(Question::Target { table })),
                Command::ReadSharing { object } => drop(self.sharing_questions.send(object)),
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
            ProgressRow::first(StreamId::MAIN, number, target.cluster_id.clone(), target.epoch, resume.slicing)
        });
        let applier = Applier::new(Arc::clone(&self.shared.target), row.stream, number, &self.ownership.takeover);
        let (jobs_tx, jobs) = mpsc::channel(JOB_QUEUE);
        let task = ApplierTask::new(applier, row, Arc::clone(&self.shared), self.applier_answers.0.clone());
        self.tasks.spawn("applier", task.run(jobs));
        self.appliers.insert(number, jobs_tx);
    }

    fn give(&mut self, applier: u16, job: Job) {
        let Some(jobs) = self.appliers.get(&applier) else {
            warn!(applier, "the engine gave work to an applier that is not open");
            return;
        };
        self.meter.given(applier, &job);
        // an applier that has ended has reported why, and that ends the run
        if jobs.try_send(job).is_err() {
            info!(applier, "an applier takes no more work");
        }
    }

    /// Updates the status that users and the leader see.
    fn show(&mut self) {
        let status = self.engine.status();
        let source = self.source_end.borrow().clone();
        let used = config::used_up(&self.desired.borrow().operators, &status.reached.location.position);
        let (now, monotonic_ms, totals) = (clock::wall(), clock::monotonic_ms(), &mut self.totals);
        self.ownership.context.cell.update(|view| {
            status::show(view, &status, &source, now, monotonic_ms, totals, self.meter.metrics());
            if let UnitView::Sync(sync) = &mut view.unit_view {
                sync.running_ddls = self.shared.running_ddls.texts();
            }
            view.consumed_operators = used;
        });
    }

    /// Waits until every task has ended. Appliers end when they have finished their present work, or when they are
    /// killed.
    async fn close(self) {
        let Self {
            tasks,
            appliers,
            events,
            questions,
            applier_answers,
            structure_answers,
            sharing_questions,
            sharing_answers,
            source_end,
            ..
        } = self;
        drop((appliers, events, questions, applier_answers, structure_answers, source_end));
        drop((sharing_questions, sharing_answers));
        tasks.finish().await;
    }
}

/// Waits for the end of a run that has failed. If that takes long, the error is shown meanwhile. Afterwards the
/// supervisor shows it.
async fn show_until(closed: impl Future<Output = ()>, report: &Report, cell: &Cell) {
    let mut closed = std::pin::pin!(closed);
    if timeout(SOON, &mut closed).await.is_ok() {
        return;
    }
    warn!(error = %report, "replication failed and ends when the statements in flight are through");
    let resumes_at = (report.retry == Retry::Backoff).then(clock::wall);
    cell.announce(|view| view.pause = Some(Pause::Error { report: report.clone(), resumes_at }));
    closed.await;
}
