//! The event loop of one stream. The driver does the I/O for the replication engine: it feeds
//! binlog events, answers, requests and timer ticks to the engine, and executes its commands in
//! order.
//!
//! The loop exits when the engine is drained or fails, when the target has lost commits, or when
//! the handle is closed. The driver reports that at once, and then closes all appliers, so that the
//! next owner need not wait for them. An applier first finishes its current job, which may take
//! hours for a DDL; a kill interrupts the wait.

mod activity;
mod applier_pool;
mod binlog_connection;
mod handle;
mod lookups;
mod meter;
mod prepare_search;
mod rate_limit;
mod read_ahead;
mod sampler;
mod xa_archive;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use dm_feed::log_error;
use dm_fence::{Intent, StreamId};
use dm_insight::profile::{QueueSample, Wait};
use dm_model::{Location, TableName, UnixMillis, error::Retry};
use dm_mysql::session_setup::foreign_key_checks;
use dm_replication::{
    coordinator::{LONG_DDL, RefusalKind},
    engine::{Command, Config, Engine, Input, ReaderPause, Start},
    source::missing_rows::MissingRows,
    table_stream::AutoCopy,
};
use dm_runtime::{Tasks, clock};
use dm_subtask::{
    end::{EarlyEnd, Failure, Stop, UnitEnd},
    ownership::Ownership,
};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Interval, MissedTickBehavior, interval},
};

pub(super) use self::handle::{Handle, StreamEnd, StreamEvent, TargetWaits};
use self::{
    activity::Activity,
    applier_pool::ApplierPool,
    binlog_connection::{BinlogConnection, ConnectionEvent},
    handle::Request,
    lookups::{Answer, Lookup, Lookups},
    meter::Meter,
    rate_limit::RateLimit,
    sampler::Sampler,
};
use crate::{
    applier::{
        AdmissionQueue, ApplierAnswer, ApplierEnd, ApplierJob, DivergenceLog, FromApplier, LeftDdl,
        RunningCascades, Shared,
    },
    ddl_log::DdlLog,
    running_ddls::DdlStatuses,
};

const TICK: Duration = Duration::from_millis(250);
/// The tick of an idle main stream. The displayed lag grows from one tick to the next, and has to
/// stay below a second.
const IDLE_TICK: Duration = Duration::from_millis(750);
/// How often the status is reported while a cutover waits for the validator. It adds to the outage.
const URGENT_REPORT: Duration = Duration::from_millis(5);

/// What the loop has received.
enum DriverEvent {
    Kill,
    Drain,
    Applier(FromApplier),
    Answer(Answer),
    Request(Request),
    Tick,
    ReportDue,
    Binlog(ConnectionEvent),
}

/// One run of one stream.
#[derive(Debug)]
pub(super) struct Driver {
    ownership: Arc<Ownership>,
    stream: StreamId,
    engine: Engine,
    tasks: Tasks,
    appliers: ApplierPool,
    lookups: Lookups,
    binlog: BinlogConnection,
    /// Whether the engine replays changes that the original DM may have written. They are
    /// identified by binlog positions, which are only valid on the server that the stream started
    /// with.
    has_replay: bool,
    requests: mpsc::UnboundedReceiver<Request>,
    event_sender: mpsc::UnboundedSender<(StreamId, StreamEvent)>,
    /// The engine's last sequence number, which the handle can read without a request.
    last_read: Arc<AtomicU64>,
    /// Notified when the reader has paused for a `ReadUntil` request.
    wants_held: Option<oneshot::Sender<ReaderPause>>,
    /// The tables that have caused the error which ends this run.
    refused: Option<(Vec<TableName>, RefusalKind)>,
    /// The DDL that has caused that error, as in `StreamEnd::ddl`.
    refused_ddl: Option<(String, AutoCopy)>,
    /// As in `StreamEnd::missing_rows`.
    missing_rows: Option<MissingRows>,
    meter: Meter,
    rate_limit: RateLimit,
    divergence_log: DivergenceLog,
    /// A drain was requested, so a broken binlog connection is not reopened.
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
    pub(super) ddl_log: Arc<DdlLog>,
}

impl Driver {
    /// Spawns the stream's task. Its last event is `StreamEvent::Ended`.
    pub(super) fn spawn(
        ownership: Arc<Ownership>,
        setup: Setup,
        stop: &Stop,
        event_sender: mpsc::UnboundedSender<(StreamId, StreamEvent)>,
    ) -> Handle {
        let Setup { config, start, intents, source_zone, left_ddls, ddl_log } = setup;
        let tasks = Tasks::new();
        let stream = start.role.stream;
        let stop = Stop { drain: stop.drain.clone(), kill: stop.kill.child_token() };

        let source = ownership.source.for_stream(stream);
        let intents = intents
            .into_iter()
            .map(|intent| ((intent.transaction, intent.piece), intent))
            .collect();
        let shared = Arc::new(Shared {
            target: Arc::new(ownership.target.with_foreign_keys_as_configured()),
            source: ownership.source.connector.clone(),
            intents,
            running_ddls: DdlStatuses::default(),
            running_cascades: RunningCascades::default(),
            source_zone,
            foreign_key_checks: foreign_key_checks(&ownership.config.target.session),
            max_allowed_packet: ownership.takeover.facts.max_allowed_packet,
            admission: AdmissionQueue::new(),
            kill: stop.kill.clone(),
            left_ddls,
            ddl_log,
            refused_rows: ownership.context.cell.refused_rows().clone(),
            ownership: Arc::downgrade(&ownership),
        });

        let appliers = ApplierPool::new(stream, &start.rows, shared);
        let lookups = Lookups::new(
            Arc::clone(&ownership),
            source.clone(),
            Arc::new(config.clone()),
            &start.table_defs,
        );

        // A reader takes a permit before it holds a very large row, so that replication and the
        // validator do not have it in memory together. Only the main stream shares these permits:
        // another stream could wait for the main one while it holds a permit.
        let row_permits = if stream == StreamId::MAIN {
            ownership.validator.row_permits()
        } else {
            Default::default()
        };
        let only_server = ownership.errant.only_server();
        let binlog = BinlogConnection::new(source, start.gtids_ahead(), only_server, row_permits);
        let has_replay = config.replay.is_some();
        let engine = Engine::new(config, start);

        let (requests_tx, requests) = mpsc::unbounded_channel();
        let status = engine.status();
        let last_read = Arc::new(AtomicU64::new(engine.last_read().0));
        let driver = Self {
            stream,
            engine,
            tasks,
            appliers,
            lookups,
            binlog,
            has_replay,
            requests,
            event_sender,
            last_read: Arc::clone(&last_read),
            wants_held: None,
            refused: None,
            refused_ddl: None,
            missing_rows: None,
            meter: Meter::new(Arc::clone(ownership.context.cell.metrics())),
            rate_limit: RateLimit::new(ownership.context.cell.throttle().replication.clone()),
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
        let outcome = self.run_event_loop(&stop).await;
        self.mark_sampled(None);
        self.show(None);
        let end = StreamEnd {
            outcome,
            refused: self.refused.take(),
            ddl: self.refused_ddl.take(),
            missing_rows: self.missing_rows,
        };
        self.notify(StreamEvent::Ended(Box::new(end)));
        self.close().await;
    }

    fn notify(&self, event: StreamEvent) {
        // if nobody listens, the handle is gone, and that ends this stream
        let _ = self.event_sender.send((self.stream, event));
    }

    async fn run_event_loop(&mut self, stop: &Stop) -> Result<UnitEnd, EarlyEnd> {
        let mut timers = [TICK, URGENT_REPORT].map(interval);
        timers
            .iter_mut()
            .for_each(|timer| timer.set_missed_tick_behavior(MissedTickBehavior::Delay));

        let mut activity = Activity::new();
        let mut sampler = Sampler::default();
        self.execute()?;

        loop {
            let event = self.next(stop, &mut timers).await;
            if matches!(event, DriverEvent::Request(_) | DriverEvent::ReportDue) {
                activity.note_work();
            }

            match event {
                DriverEvent::Kill => return Ok(UnitEnd::Drained),
                DriverEvent::Drain => {
                    self.ending = true;
                    self.feed(Input::Drain)?;
                }
                DriverEvent::Applier(from) => self.on_applier(from)?,
                DriverEvent::Answer(Answer::Schema(input)) => {
                    self.meter.answered_lookup();
                    self.feed(input?)?;
                }
                DriverEvent::Answer(Answer::Other(input)) => self.feed(input?)?,
                DriverEvent::Request(Request::Input(input)) => {
                    // Another stream or source may have changed a table.
                    self.lookups.on_schema_change();
                    self.feed(*input)?;
                }
                DriverEvent::Request(Request::ReadUntil { limit, held }) => {
                    self.wants_held = Some(held);
                    self.feed(Input::ReadUntil(Some(limit)))?;
                }
                DriverEvent::Tick => {
                    self.feed(Input::Tick)?;

                    // A queue sample is a snapshot of the queues, from which `dmctl explain`
                    // determines the bottleneck. If that is the target, the sampler asks it for the
                    // reason.
                    let mut queue_sample =
                        self.meter.queue_sample(self.engine.queue_sample(), self.binlog.n_queued());
                    queue_sample.statement = sampler.take();
                    if let Some(batch) = self.meter.oldest_batch()
                        && self.awaits_target()
                    {
                        sampler.request(batch, &self.ownership, &self.tasks);
                    }

                    activity.observe(&queue_sample, &self.engine.counters());

                    if activity.is_idle() && self.stream == StreamId::MAIN {
                        let [ticks, _] = &mut timers;
                        ticks.reset_after(IDLE_TICK);
                    }

                    self.show(Some(Box::new(queue_sample)));
                    self.mark_sampled(Some(clock::wall()));
                }
                DriverEvent::ReportDue => self.show(None),
                DriverEvent::Binlog(ConnectionEvent::OpenDue) => {
                    self.binlog.open(self.engine.stream_location().clone(), &self.tasks);
                }
                DriverEvent::Binlog(ConnectionEvent::Started { location, server_uuid }) => {
                    self.ownership.end_start();
                    self.on_started(location, server_uuid)?
                }
                // After a switch to the relay log, the unread events come again from there.
                DriverEvent::Binlog(ConnectionEvent::Readable)
                    if !self.ending
                        && self.binlog.switch_to_relay(self.engine.stream_location()) => {}
                DriverEvent::Binlog(ConnectionEvent::Readable) => {
                    self.on_events()?;
                    self.execute()?;

                    // Tokio keeps a task that was just woken in this thread's own slot, from which
                    // no other thread can steal it. So yield, or an applier that has just got a
                    // batch would wait while this loop reads further events.
                    tokio::task::yield_now().await;
                }
                DriverEvent::Binlog(ConnectionEvent::Broken(report, cause)) => {
                    self.ownership.end_start();
                    self.binlog.on_broken(self.engine.stream_location(), report, cause)?
                }
            }

            self.execute()?;
            self.report_if_held();

            if let Some(stopped) = self.engine.take_stopped() {
                self.show(None);
                self.notify(StreamEvent::Reached(Box::new(stopped)));
            }

            if self.drained {
                return Ok(UnitEnd::Drained);
            }
        }
    }

    async fn next(&mut self, stop: &Stop, [ticks, reports]: &mut [Interval; 2]) -> DriverEvent {
        let is_urgent = self.stream == StreamId::MAIN && self.ownership.validator.delays_cutover();
        let wants_binlog =
            if self.binlog.is_open() { self.engine.wants_events() } else { !self.ending };
        let binlog = async {
            self.rate_limit.limiter.ready().await;
            self.binlog.next().await
        };

        // every branch is cancel safe: channels, timers and tokens keep what was not taken
        tokio::select! {
            biased;
            () = stop.kill.cancelled() => DriverEvent::Kill,
            () = stop.drain.cancelled(), if !self.ending => DriverEvent::Drain,
            Some(from) = self.appliers.next() => DriverEvent::Applier(from),
            Some(answer) = self.lookups.next() => DriverEvent::Answer(answer),
            request = self.requests.recv() => {
                request.map_or(DriverEvent::Kill, DriverEvent::Request)
            }
            _ = ticks.tick() => DriverEvent::Tick,
            _ = reports.tick(), if is_urgent => DriverEvent::ReportDue,
            event = binlog, if wants_binlog => DriverEvent::Binlog(event),
        }
    }

    /// Passes one input to the engine, and forwards the table definitions and table suspensions
    /// that are newly committed. If the engine fails, remembers the responsible tables, so that the
    /// subtask can suspend only those.
    fn feed(&mut self, input: Input) -> Result<(), EarlyEnd> {
        let handled = self.engine.handle(clock::wall(), input);
        let harmless = self.engine.take_harmless_gtids();
        if !harmless.is_empty() {
            self.ownership.errant.update(|record| record.add_harmless(&harmless));
        }

        let committed = self.engine.take_committed();
        if !committed.table_defs.is_empty() || !committed.suspended.is_empty() {
            self.notify(StreamEvent::Committed(committed));
        }
        self.last_read.store(self.engine.last_read().0, Ordering::Relaxed);

        handled.map_err(|stop| {
            self.refused = stop.refusal().or(self.refused.take());
            self.refused_ddl = stop.ddl.clone().map(|sql| (sql, stop.auto_copy()));
            self.missing_rows = stop.missing_rows;
            Failure { ddl_at: stop.ddl_position(), report: stop.report }.into()
        })
    }

    fn on_applier(&mut self, from: FromApplier) -> Result<(), EarlyEnd> {
        let applier = from.applier;
        self.meter.answered(applier, &from.answer, &from.stats);

        if let Some(diverged) = &from.stats.diverged {
            // An UPDATE or DELETE did not find its row, for example. Have the validator compare
            // these tables.
            diverged
                .tables
                .iter()
                .for_each(|table| self.ownership.validator.suspect(table.clone()));
            self.divergence_log.report(diverged, std::time::Instant::now());
            self.ownership
                .context
                .cell
                .update(|view| view.counts.n_rows_diverged += diverged.n_rows);
        }

        // The tables to compare are reported before the commit is acknowledged. Otherwise a cutover
        // could see the batch's progress, and miss that it has skipped a cascade.
        if !from.stats.tables_to_check.is_empty() {
            self.notify(StreamEvent::TablesToCheck(from.stats.tables_to_check));
        }

        // The size of the cascades is also passed on first, because the acknowledgement makes the
        // engine form the next batch.
        if !from.stats.cascades.is_empty() {
            self.feed(Input::Cascaded(from.stats.cascades))?;
        }

        match from.answer {
            ApplierAnswer::Opened => self.feed(Input::ApplierOpened { applier }),
            ApplierAnswer::Committed(batch) => {
                dm_subtask::fail_point::pass("ack");
                self.feed(Input::Ack { applier, batch })
            }
            ApplierAnswer::Split { batch, .. } => self.feed(Input::Split { applier, batch }),
            ApplierAnswer::DdlDone { transaction, piece, outcome, is_name_in_use } => {
                self.lookups.on_schema_change();
                let fed = self.feed(Input::DdlDone { transaction, piece, outcome });

                // Refine the cause of a refused DDL: another table may have the name of its new
                // constraint.
                if is_name_in_use && let Some((_, kind @ RefusalKind::Ddl)) = self.refused.as_mut()
                {
                    *kind = RefusalKind::NameInUse;
                }

                fed
            }
            ApplierAnswer::Ended(ApplierEnd::Fenced) => Err(EarlyEnd::End(UnitEnd::Fenced)),
            ApplierAnswer::Ended(ApplierEnd::TakeOverAgain(report)) => {
                Err(EarlyEnd::TakeOverAgain(report))
            }
            ApplierAnswer::Ended(ApplierEnd::Refused { batch, report, table, kind }) => {
                self.refused = Some((vec![table], kind));
                self.feed(Input::ApplierFailed { applier, batch: Some(batch), report })
            }
            ApplierAnswer::Ended(ApplierEnd::Failed { batch, report }) => {
                self.feed(Input::ApplierFailed { applier, batch, report })
            }
        }
    }

    /// Answers a pending `ReadUntil` request once the reader has paused.
    fn report_if_held(&mut self) {
        let Some(waiting) = self.wants_held.take() else { return };
        match self.engine.held() {
            // whoever asked may have given up
            Some(held) => drop(waiting.send(held)),
            None => self.wants_held = Some(waiting),
        }
    }

    /// Reads the events of one message and schedules their transactions once, because a loop
    /// iteration costs more than most events do. The size of a message bounds the delay of
    /// appliers' answers.
    fn on_events(&mut self) -> Result<(), EarlyEnd> {
        self.meter.events_arrived();
        while self.engine.wants_events()
            && let Some(raw) = self.binlog.take_event()
        {
            let n_bytes = raw.len();
            self.engine.read_event(raw);
            let counters = self.engine.counters();
            self.meter.handled(n_bytes, counters);
            if !self.rate_limit.charge(n_bytes, &counters) {
                break;
            }
        }

        self.feed(Input::EventsRead)
    }

    fn on_started(&mut self, location: Location, server_uuid: String) -> Result<(), EarlyEnd> {
        dm_subtask::fail_point::pass("stream");

        // After a source failover the original DM's positions are invalid, so the start has to be
        // checked again.
        if self.has_replay && server_uuid != self.ownership.source.facts.server_uuid {
            let report = log_error::failed(
                "the source is another server now",
                String::new(),
                Retry::Backoff,
            );
            return Err(EarlyEnd::TakeOverAgain(report));
        }

        self.feed(Input::StreamStarted { location, server_uuid })
    }

    /// Executes everything the engine asks for.
    fn execute(&mut self) -> Result<(), EarlyEnd> {
        while let Some(command) = self.engine.poll() {
            match command {
                Command::OpenApplier { applier } => {
                    self.appliers.open(applier, &self.ownership, &self.tasks)
                }
                Command::Run { applier, batch } => self.give(applier, ApplierJob::Run(batch)),
                Command::IdleProgress { applier, batch, progress, table_defs, obsolete } => {
                    self.give(
                        applier,
                        ApplierJob::IdleProgress { batch, progress, table_defs, obsolete },
                    );
                }
                Command::Ddl(command) => self.give(command.applier, ApplierJob::Ddl(command)),
                Command::SkipDdl(skip) => self.give(skip.applier, ApplierJob::SkipDdl(skip)),
                Command::ReadSource { table, from, server_uuid } => {
                    self.ask(Lookup::SourceTable { table, from, server_uuid });
                }
                Command::ReadConsequences { effect, from, server_uuid } => {
                    self.ask(Lookup::Consequences { effect, from, server_uuid });
                }
                Command::ReadTarget { table } => self.ask(Lookup::TargetTable { table }),
                Command::ReadSharing { object } => self.ask(Lookup::Sharing(object)),
                Command::ReadArchived { number, xid } => self.ask(Lookup::Archived { number, xid }),
                Command::ReadRollbacks { start, server_uuid } => {
                    self.ask(Lookup::Rollbacks { start, server_uuid })
                }
                Command::LeftOut { why } => tracing::warn!(%why, "DDL left out of the target"),
                Command::Compare(table) => drop(self.ownership.validator.compare(table)),
                Command::Candidate { table, is_empty } => {
                    self.notify(StreamEvent::Candidate { table, is_empty })
                }
                Command::FindPrepare(commit) => self.ask(Lookup::Prepare(commit)),
                Command::Report(_) => self.show(None),
                Command::Drained => self.drained = true,
            }
        }

        Ok(())
    }

    fn give(&mut self, applier: u16, job: ApplierJob) {
        if matches!(job, ApplierJob::Ddl(_) | ApplierJob::SkipDdl(_)) {
            self.lookups.on_schema_change();
        }
        self.appliers.give(applier, job, &mut self.meter);
    }

    fn ask(&mut self, lookup: Lookup) {
        if lookup.reads_schema() {
            self.meter.asked();
        }
        self.lookups.ask(lookup, &self.tasks);
    }

    /// Reports the stream's status. Only a timer tick has a `queue_sample`.
    fn show(&self, queue_sample: Option<Box<QueueSample>>) {
        let waits = TargetWaits {
            running_ddls: self.appliers.running_ddls().texts(),
            long_ddls: self.engine.long_ddls(&self.appliers.running_ddls().older_than(LONG_DDL)),
            cascade: self.appliers.running_cascade().map(Box::new),
            has_slow_batch: self.appliers.has_batch_older_than(LONG_DDL),
            queue_sample,
        };
        self.notify(StreamEvent::Status { status: Box::new(self.engine.status()), waits });
    }

    /// Whether this is the main stream, and the target is its bottleneck.
    fn awaits_target(&self) -> bool {
        let view = self.ownership.context.cell.read();
        let wait = view.replication().and_then(|sync| sync.profile.wait);
        self.stream == StreamId::MAIN && matches!(wait, Some((Wait::Target, _)))
    }

    /// Records when the main stream last handled a tick; `None` when it ends. This writes to the
    /// status directly. The receiver of stream events may be waiting for the target, and the delay
    /// would look like a busy worker.
    fn mark_sampled(&self, time: Option<UnixMillis>) {
        self.ownership.context.cell.update(|view| {
            if let Some(sync) = view.replication_mut()
                && self.stream == StreamId::MAIN
            {
                sync.sampled_at = time;
                view.is_relayed = self.binlog.is_relayed();
            }
        });
    }

    /// Waits until every task has ended. Appliers end when they have finished their present work,
    /// or when they are killed.
    async fn close(mut self) {
        let tasks = std::mem::replace(&mut self.tasks, Tasks::new());
        // the tasks exit when their channels close
        drop(self);
        tasks.finish().await;
    }
}
