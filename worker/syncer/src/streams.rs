//! Runs the streams of a subtask: the main stream, and catch-up streams for tables that are behind.
//!
//! This is the I/O layer around `dm_replication::coordinator::Coordinator`. It starts and stops
//! streams, writes what the coordinator decides, and talks to the shard-DDL lock. Each stream is a
//! task of its own, so it does not wait while this loop does. An error that cannot be limited to
//! some tables stops all streams.
//!
//! `core` is the coordinator; `control` is the connection that commits its decisions.
//!
//! A `steer` function advances one concern, such as table copies, in each step of the loop.

mod catch_up;
mod check;
mod commands;
mod control;
mod copy;
mod joining;
mod lock;
mod long_ddls;
mod members;
mod references;
mod repair;
mod rounds;
mod running;
mod suspended_tables;
mod suspension;
mod upgrade;
mod view;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use dm_copy::Copier;
use dm_feed::log_end::LogEnd;
use dm_fence::{IntentState, Resume, SequenceNumber, StreamId};
use dm_merge::wait::Wait;
use dm_model::{
    Location, TableName,
    error::{Report, Retry},
};
use dm_replication::{
    apply::batch::Metadata,
    coordinator::{Activity, Collision, Coordinator, MainStream},
    engine::{Config, Input, Start, StreamRole},
    name_case::Spelling,
    table_stream::TableStream,
};
use dm_runtime::clock;
use dm_store::fence::{SqlWrite, stream};
use dm_subtask::{
    end::{EarlyEnd, Stop, UnitEnd},
    ownership::Ownership,
};
use tokio::{sync::mpsc, time::sleep};

use self::{
    catch_up::Lap,
    check::{Checks, missing_columns},
    commands::UserCommands,
    control::{ControlConnection, StoredStream},
    copy::RunningCopy,
    joining::Joining,
    lock::{LockEvent, LockWork},
    long_ddls::LongDdls,
    rounds::Rounds,
    running::RunningStreams,
    upgrade::UpgradeWait,
};
use crate::{
    config,
    config::BUG,
    ddl_log::DdlLog,
    driver::{Handle, Setup, StreamEnd, StreamEvent},
    idle_row,
    start::{AddedTables, EngineStart, SourceTables},
    status::Totals,
    table_defs, table_list,
};

/// The longest time between two steps: while tables are detached or wait for a check, and while
/// none does.
const SHORT_STEP: Duration = Duration::from_millis(25);
const LONG_STEP: Duration = Duration::from_secs(1);

/// All replication state of one ownership.
pub(super) struct Streams {
    ownership: Arc<Ownership>,
    stop: Stop,
    config: Arc<Config>,
    source: SourceContext,
    core: Coordinator,
    control: ControlConnection,
    lock: LockWork,
    long_ddls: LongDdls,
    ddl_log: Arc<DdlLog>,
    rounds: Rounds,
    /// The running preparation of a `table copy`.
    copy: Option<RunningCopy>,
    /// The state of new shards that wait to join their merged tables.
    joining: Joining,
    checks: Checks,
    /// The validator's requests to pause the main stream while it repairs rows.
    holds: mpsc::Receiver<dm_validator::HoldRequest>,
    /// The state loaded at startup, for the main stream's first run. Once it is used or outdated,
    /// the state is reloaded from the target.
    first: Option<StoredStream>,
    running: RunningStreams,
    /// Each catch-up stream's current lap.
    laps: BTreeMap<StreamId, Lap>,
    commands: UserCommands,
    totals: Totals,
    last_shown: Option<view::LastShown>,
}

/// Facts about the source that every new stream needs.
struct SourceContext {
    end: LogEnd,
    /// The full copy has stored the definitions of all tables.
    is_copied: bool,
    /// The source's tables with foreign keys.
    children: Vec<TableName>,
    /// Names of the time zone that the source calls `SYSTEM`.
    system_zone: Vec<String>,
    references: references::Watch,
}

/// What the streams and copies are doing, for the planner.
struct StreamActivity<'a> {
    running: &'a RunningStreams,
    copy: Option<&'a RunningCopy>,
    rounds: &'a Rounds,
}

/// What the loop has waited for.
enum LoopEvent {
    Stream(StreamId, StreamEvent),
    Lock(LockEvent),
    /// The leader has sent a new assignment, which may have new `binlog` commands.
    Desired,
    Repair(dm_validator::HoldRequest),
    Time,
}

impl Streams {
    pub(super) async fn new(
        ownership: Arc<Ownership>,
        mut begin: EngineStart,
        copier: Copier,
        stop: &Stop,
    ) -> Result<Self, EarlyEnd> {
        let filter_zone = Box::pin(config::filter_zone(&ownership)).await?;
        let mut config =
            config::engine(&ownership, begin.merges.clone(), begin.views.clone(), filter_zone)?;
        Box::pin(table_list::complete(&ownership, &mut begin, &mut config)).await?;

        // An added table gets its definition from its copy.
        let added = Box::pin(AddedTables::find(&ownership, &mut begin)).await?;
        let spelling = Spelling::new(&config);
        begin.replicated.retain(|table| !added.tables.contains(&spelling.of_table(table)));

        let records = std::mem::take(&mut begin.newer_rows);
        let config = Arc::new(Config {
            newer_tables: Box::pin(rounds::newer_rows::locate(&ownership, records)).await?,
            replay: begin.replay.take(),
            has_condition: ownership.config.dump.filter().is_ok_and(|it| it.is_some()),
            ..config
        });
        Box::pin(crate::departures::show_pending(&ownership)).await?;

        let mut control =
            ControlConnection::new(Arc::clone(&ownership), begin.control_rows.first().cloned());

        // The control connection has progress rows only if tables may be detached, as in a sharded
        // task.
        if !begin.control_rows.is_empty() {
            let EngineStart { resume, table_defs, detached, .. } = &begin;
            let start = members::Known { resume, is_copied: begin.is_copied, table_defs, detached };
            // Before any table is detached, the coordinator needs all definitions, to know the
            // shards and foreign keys.
            let learned = members::learn(&ownership, &config, start, &begin.replicated).await?;
            control.write(&table_defs::put(&ownership.target, &learned, &[])).await?;
            begin.table_defs.extend(learned);
        }

        let EngineStart {
            resume,
            rows,
            table_defs,
            prepared,
            detached,
            intents,
            to_check,
            unfinished,
            ..
        } = begin;

        // Automatic copies wait until the main stream has read the rest of an application's schema
        // upgrade. That wait is not stored, so it begins again here.
        let upgrade = detached
            .iter()
            .any(TableStream::is_to_recreate)
            .then(|| UpgradeWait::begin(&ownership.source));
        let stored = Metadata { table_defs: table_defs.clone(), suspended: detached };

        let mut streams = Self {
            stop: stop.clone(),
            holds: repair::offer(&ownership, &config),
            core: Coordinator::new(Arc::clone(&config), stored, begin.merged),
            config,
            source: SourceContext {
                end: LogEnd::follow(&ownership.source),
                is_copied: begin.is_copied,
                children: begin.children,
                system_zone: begin.source_zone,
                references: references::Watch::default(),
            },
            control,
            // The first row belongs to `control`. The others are for connections that alter merged
            // tables.
            lock: LockWork::new(begin.control_rows.into_iter().skip(1).collect()),
            long_ddls: LongDdls::new(),
            ddl_log: Arc::new(DdlLog::new(ownership.context.cell.recent_ddls().clone())),
            rounds: Rounds::new(&ownership, copier, unfinished.clone(), upgrade),
            copy: None,
            joining: Joining::new(&ownership),
            checks: Checks::default(),
            first: Some(StoredStream {
                resume,
                rows,
                table_defs,
                prepared,
                intents,
                to_check,
                unfinished,
            }),
            running: RunningStreams::new(),
            laps: BTreeMap::new(),
            commands: UserCommands::new(ownership.context.desired.clone(), begin.last_command),
            last_shown: None,
            totals: Totals::new(clock::monotonic_ms()),
            ownership,
        };

        for table in added.tables {
            Box::pin(streams.add_table(table, Vec::new())).await?;
        }
        if let Some(former) = &added.former {
            Box::pin(references::drop_merged(&mut streams, former)).await?;
        }
        streams.control.write(&added.done).await?;
        Box::pin(rounds::misfits::nominate(&mut streams)).await?;

        Ok(streams)
    }

    /// Replicates until the full copy is complete. Returns the main stream's progress, or `None`
    /// after a stop.
    pub(super) async fn finish_copy(&mut self) -> Result<Option<Resume>, EarlyEnd> {
        Box::pin(self.turn_until(|streams| !streams.rounds.is_first_copy())).await?;
        if self.rounds.is_first_copy() {
            return Ok(None);
        }
        Ok(Some(self.control.load_stream(StreamId::MAIN).await?.resume))
    }

    /// Runs to the end of this target ownership.
    pub(super) async fn run(&mut self) -> Result<UnitEnd, EarlyEnd> {
        Box::pin(self.turn_until(|_| false)).await.map(|()| UnitEnd::Drained)
    }

    pub(super) async fn close_after(self, outcome: &Result<UnitEnd, EarlyEnd>) {
        let cell = self.ownership.context.cell.clone();

        // After an error, statements in flight may finish while the error is already shown. If
        // ownership is lost or must be renewed, the streams are killed instead.
        match outcome {
            Err(EarlyEnd::End(UnitEnd::Failed(failure))) => {
                Box::pin(view::show_until(self.close(), &failure.report, &cell)).await
            }
            Err(EarlyEnd::TakeOverAgain(_) | EarlyEnd::End(_)) => {
                self.running.handles().for_each(Handle::kill);
                Box::pin(self.close()).await;
            }
            Ok(_) => Box::pin(self.close()).await,
        }
    }

    /// Runs the loop until `is_done`, or until the streams are drained after a stop.
    async fn turn_until(&mut self, is_done: fn(&Self) -> bool) -> Result<(), EarlyEnd> {
        loop {
            self.note_ends()?;
            while let Some((stream, end)) = self.running.take_end() {
                self.on_end(stream, end).await?;
            }

            if !self.stop.is_requested() {
                Box::pin(self.step()).await?;
            } else if self.running.are_drained() {
                return Ok(());
            }

            if is_done(self) {
                return Ok(());
            }

            let has_work = self.rounds.is_first_copy()
                || self.core.rows().any(TableStream::is_detached)
                || self.core.open_checks().next().is_some();
            let step = if has_work { SHORT_STEP } else { LONG_STEP };

            // every branch is cancel safe
            let turn = tokio::select! {
                biased;
                event = self.lock.next() => LoopEvent::Lock(event),
                Ok(()) = self.commands.changed() => LoopEvent::Desired,
                Some((stream, event)) = self.running.next_event() => {
                    LoopEvent::Stream(stream, event)
                }
                Some(request) = self.holds.recv(), if !self.stop.is_requested() => {
                    LoopEvent::Repair(request)
                }
                () = self.rounds.changed() => LoopEvent::Time,
                () = sleep(step) => LoopEvent::Time,
            };

            match turn {
                LoopEvent::Stream(stream, event) => self.note(stream, event),
                LoopEvent::Lock(event) => Box::pin(self.on_lock(event)).await?,
                LoopEvent::Desired => {
                    self.running.feed_all(&Input::Operators(self.commands.operators()))
                }
                LoopEvent::Repair(request) => Box::pin(repair::serve(self, request)).await?,
                // The next iteration runs `step`.
                LoopEvent::Time => {}
            }
        }
    }

    /// Runs the pending work: user commands, long DDLs, streams, checks, table copies and the
    /// shard-DDL lock.
    async fn step(&mut self) -> Result<(), EarlyEnd> {
        // Commands come first: the main stream must not read a table that has to be copied.
        self.obey_commands().await?;
        Box::pin(rounds::steer(self)).await?;

        if !self.rounds.stops_all_streams() {
            Box::pin(self.steer_long_ddls()).await?;
            Box::pin(joining::steer(self)).await?;
            Box::pin(missing_columns::steer(self)).await?;
            if self.running.main().is_none() {
                self.open_main().await?;
            }

            for stream in StreamId::CATCH_UP {
                self.steer(stream).await?;
            }

            // A comparison needs the validator, and all rows.
            if !self.rounds.is_first_copy() {
                Box::pin(self.steer_checks()).await?;
                Box::pin(references::steer(self)).await?;
            }

            Box::pin(self.steer_copy()).await?;
            rounds::start_next(self);
        }

        self.show_during_round();
        self.clean_up().await?;
        if self.config.merges.is_sharded {
            lock::surveys::steer(self);
            self.lock.ask(&self.core, &mut self.control, &self.ownership).await?;
        }
        self.control.keep_alive().await;

        Ok(())
    }

    async fn open_main(&mut self) -> Result<(), EarlyEnd> {
        let stored = match self.first.take() {
            Some(stored) => stored,
            None => {
                let SourceTables { children, views, .. } =
                    SourceTables::read(&self.ownership).await?;
                (self.source.children, Arc::make_mut(&mut self.config).views) = (children, views);
                self.control.load_stream(StreamId::MAIN).await?
            }
        };

        self.totals = Totals::new(clock::monotonic_ms());
        self.open(StreamRole::default(), stored);

        Ok(())
    }

    /// Starts a stream from its stored progress. `intents` record the DDLs that an earlier stream
    /// began, which this one must resume instead of sending them again.
    fn open(&mut self, role: StreamRole, stored: StoredStream) {
        let StoredStream { resume, rows, table_defs, prepared, intents, to_check, unfinished } =
            stored;
        self.rounds.set_unfinished(unfinished.clone());
        self.core.add_checks(to_check);
        self.send_checks();

        let mut config = Config { operators: self.commands.operators(), ..(*self.config).clone() };
        config.limits.n_appliers =
            config.limits.n_appliers.min(u16::try_from(rows.len()).unwrap_or(u16::MAX));
        config.merges.targets = self.core.merged_at_start_of(role.stream);

        // `Sent` statements may still be running in the target. `Open` ones do not count as begun.
        let sent_ddls = intents
            .iter()
            .filter(|it| it.state == IntentState::Sent)
            .map(|it| it.transaction)
            .collect();

        let begun = intents.iter().filter(|it| it.state != IntentState::Open);
        let begun_ddls = begun.map(|it| (it.transaction, it.gtid.clone())).collect();
        let role = StreamRole {
            tables: self.core.rows().cloned().collect(),
            empty_candidates: self.joining.empty_candidates(&self.core),
            sent_ddls,
            begun_ddls,
            to_check: self.core.tables_to_check(),
            stop_at: self.rounds.stop_at(role.stream).cloned(),
            deferred_indexes: self.rounds.copier.indexes().tables(),
            ..role
        };

        let start = Start {
            resume,
            rows,
            table_defs,
            unfinished,
            children: self.source.children.clone(),
            prepared,
            role,
        };

        let setup = Setup {
            config,
            start,
            intents,
            source_zone: self.source.system_zone.clone(),
            left_ddls: self.long_ddls.left_tx.clone(),
            ddl_log: Arc::clone(&self.ddl_log),
        };
        self.running.spawn(Arc::clone(&self.ownership), setup, &self.stop);
    }

    /// Creates the control stream, which moves tables between streams, unless it exists. This stops
    /// the main stream, because one of its progress rows has to fence the creation of the new rows.
    async fn begin_control(&mut self) -> Result<(), EarlyEnd> {
        if self.control.can_write() {
            return Ok(());
        }

        self.end(StreamId::MAIN).await;
        let mut conn = self.control.connect_reader().await?;
        let ownership = Arc::clone(&self.ownership);
        let mut rows = stream::rows(&mut conn, &ownership.target, StreamId::MAIN).await?;
        let _closed = conn.disconnect().await;

        let Some(row) = rows.first_mut() else { return Ok(()) };
        let created = idle_row::create_control_rows(&ownership, row).await?;
        self.control = ControlConnection::new(Arc::clone(&ownership), created.into_iter().next());

        // As in `new`: the coordinator needs all table definitions, to keep tables with foreign
        // keys together.
        let resume = self.close_stream(StreamId::MAIN).await?;
        let stored = self.control.load_stream(StreamId::MAIN).await?.table_defs;
        let known = members::Known {
            resume: &resume,
            is_copied: self.source.is_copied,
            table_defs: &stored,
            detached: &[],
        };

        let replicated = SourceTables::read(&ownership).await?.replicated;
        let learned = members::learn(&ownership, &self.config, known, &replicated).await?;
        self.control.write(&table_defs::put(&ownership.target, &learned, &[])).await?;
        self.core.committed(Metadata { table_defs: learned, suspended: Vec::new() });

        Ok(())
    }

    /// Stops a stream and handles its queued events. Transactions that it has already sent may
    /// still commit.
    async fn end(&mut self, stream: StreamId) {
        self.running.close(stream).await;
        self.note_all();
        self.running.remove(stream);
        self.laps.remove(&stream);
        self.rounds.forget_pause(stream);
    }

    /// Writes `dm_table_stream` rows and other statements in one fenced transaction.
    async fn commit(
        &mut self,
        rows: Vec<TableStream>,
        mut statements: Vec<SqlWrite>,
    ) -> Result<(), EarlyEnd> {
        statements
            .extend(rows.iter().map(|row| table_defs::put_table(&self.ownership.target, row)));
        self.control.write(&statements).await?;

        if !rows.is_empty() {
            self.core.committed(Metadata { table_defs: Vec::new(), suspended: rows });
            self.notify_validator();
        }

        Ok(())
    }

    /// Handles all queued stream events. A task that has exited without reporting its end has
    /// panicked.
    fn note_ends(&mut self) -> Result<(), EarlyEnd> {
        let finished = self.running.finished();
        self.note_all();

        match finished.into_iter().find(|stream| !self.running.has_reported_end(*stream)) {
            Some(stream) => {
                Err(Report::new(BUG, Retry::Backoff, format!("stream {stream} ended unexpectedly"))
                    .into())
            }
            None => Ok(()),
        }
    }

    fn note_all(&mut self) {
        while let Some((stream, event)) = self.running.try_next_event() {
            self.note(stream, event);
        }
    }

    /// Applies one event of a stream to the in-memory state.
    fn note(&mut self, stream: StreamId, event: StreamEvent) {
        match event {
            StreamEvent::Committed(metadata) => {
                self.rounds.note_restarts(&metadata.table_defs);
                crate::departures::announce(&self.ownership, &metadata.table_defs);
                // The main stream reads the candidates only when it opens, so it must be reopened
                // if another stream has made one.
                self.joining.is_main_outdated |= stream != StreamId::MAIN
                    && metadata.suspended.iter().any(TableStream::is_candidate);
                let adds_check = metadata.table_defs.iter().any(|entry| entry.needs_check);
                self.core.committed(metadata);
                self.notify_validator();
                if adds_check {
                    self.send_checks();
                }
            }
            StreamEvent::TablesToCheck(tables) => {
                self.core.add_cascade_checks(tables);
                self.send_checks();
            }
            StreamEvent::Candidate { table, is_empty } => self.joining.note_rows(table, is_empty),
            StreamEvent::Status { status, waits } => self.on_status(stream, *status, waits),
            StreamEvent::Reached(reached) => self.rounds.note_pause(stream, *reached),
            StreamEvent::Ended(end) => self.running.record_end(stream, *end),
        }
    }

    /// Waits until every task has ended. A DDL on a merged table continues in the target, and the
    /// next owner adopts it.
    async fn close(mut self) {
        self.lock.abort().await;
        self.checks.running = None;
        if let Some(copy) = self.copy.take() {
            self.stop.kill.run_until_cancelled(copy.end()).await;
        }

        self.stop.kill.run_until_cancelled(self.rounds.cancel()).await;
        self.running.close_all().await;
        self.note_all();
        self.long_ddls.close().await;

        let Self { control, stop, .. } = self;
        stop.kill.run_until_cancelled(control.close()).await;
    }
}

impl Activity for StreamActivity<'_> {
    fn main(&self) -> Option<MainStream> {
        let main = self.running.main()?;
        let watermark = main.status.reached.low_watermark;
        Some(MainStream { last_read: main.last_read(), watermark })
    }

    fn has_passed(&self, location: &Location) -> bool {
        self.running.main().is_some_and(|main| main.status.has_passed(location))
    }

    fn committed(&self, row: &TableStream) -> SequenceNumber {
        self.running.restart_point(row).0
    }

    fn is_copying(&self) -> bool {
        self.copy.is_some() || self.rounds.is_running()
    }

    fn preparation(&self, table: &TableName) -> Option<String> {
        self.copy?.progress_of(table)
    }

    fn is_unfinished(&self, table: &TableName) -> bool {
        self.rounds.is_unfinished(table)
    }

    fn round_wait(&self, table: &TableName) -> Wait {
        self.rounds.wait_of(table)
    }

    fn collisions(&self) -> BTreeMap<TableName, Collision> {
        let waits = self.rounds.copier.key_waits().into_iter();
        waits
            .map(|(table, it)| (table, Collision { refusal: it.report, age: it.since.elapsed() }))
            .collect()
    }
}
