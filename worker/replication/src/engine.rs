//! The replication engine: the state machine of one stream. It takes the source's binlog events,
//! and returns batches, DDLs and progress for the target.
//!
//! There is no I/O here. A driver owns all connections, retries and clocks. It passes each
//! [`Input`] to [`Engine::handle`], and then executes the [`Command`]s from [`Engine::poll`]. The
//! simplest exchange is:
//!
//! ```text
//! driver -> engine   RawEvent ...              the events of transaction 41
//! engine -> driver   Run { applier, batch }    a batch with 41
//! driver -> engine   Ack { applier, batch }    41 is committed in the target
//! ```
//!
//! The engine has two halves. The reader turns events into numbered transactions, and the committer
//! schedules them for the appliers. This module passes inputs on to them, and decides when the
//! engine's run ends. Nothing is kept between runs: a new run starts from the progress rows. A run
//! ends with a [`RunError`] once everything before the error is committed, or at once when an
//! applier cannot continue.

#![allow(clippy::result_large_err, reason = "an error comes once in a run")]

mod command;
mod committer;
mod ddl;
mod input;
mod interrupt;
mod long_ddl;
mod look_ahead;
mod read;
mod reader;
mod state;
mod status;
mod streams;

use std::sync::Arc;

use dm_copy_plan::position::SnapshotPosition;
use dm_fence::{SequenceNumber, StreamId};
use dm_model::{Location, UnixMillis};
use dm_row::sqlgen::WriteMode;
use dm_schema::schema_versions::SchemaVersions;
pub use dm_schema::views::Views;

pub use self::{
    command::Command,
    ddl::{MergedStep, merged_steps},
    input::{DdlOutcome, Input},
    long_ddl::LongDdl,
    look_ahead::{LookAhead, RollbackSearch},
    reader::PrepareSearch,
    status::{Blocked, Counters, Lag, Status},
    streams::ReaderPause,
};
use self::{
    committer::{Committer, IdleProgress},
    reader::{ReadOutcome, Reader, Server},
};
use crate::name_case::Spelling;
pub use crate::{
    apply::watermark::Reached,
    config::{BeforeCopy, Config, Limits, Start, StreamRole},
    merges::Merges,
    stop::{Error, EventSpan, RunError},
};

/// The replication state machine of one stream: binlog events in, commands for the driver out.
#[derive(Debug)]
pub struct Engine {
    reader: Reader,
    committer: Committer,
    /// The source has failed over, and reading waits until a progress row says that everything from
    /// the former server is committed. The new server may have logged the transactions in another
    /// order, so a committed-above set must never mix the sequence numbers of both.
    is_settling: bool,
    /// Reading pauses after this transaction, so that two streams can meet there. Set by
    /// [`Input::ReadUntil`].
    limit: Option<SequenceNumber>,
    /// Reading stops here, so that a round of the copy can begin. Set by [`Input::StopAt`].
    stop_at: Option<SnapshotPosition>,
    /// [`Engine::take_stopped`] has returned `stop_at`.
    is_stop_reported: bool,
    /// Everything readable goes into one batch ([`StreamRole::combines`]). A stream that retries a
    /// shard after a duplicate key uses this: if the source deletes the refused row later, its
    /// INSERT and its DELETE cancel out.
    combines: bool,
    ending: Ending,
    /// The run has ended after `Drain`, and `poll` has yet to return `Command::Drained`.
    is_drained: bool,
}

/// Whether, and how, the run ends.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Ending {
    Running,
    /// The driver has requested a clean stop: nothing more is read, and what was read is committed.
    Draining,
    /// What was read before the error is committed first.
    Stopping(Box<RunError>),
    Ended,
}

impl Engine {
    /// An engine that continues after `start.resume`. Nothing happens before the first input.
    pub fn new(mut config: Config, mut start: Start) -> Self {
        // `stored` tracks which source table definitions are saved in the target, so that obsolete
        // ones can be deleted. It needs the names as they are saved, so it is built before
        // `correct_start` normalizes their letter case.
        //
        // `unseen` are the tables that the source has now, but that have no saved definition. The
        // record of their DROP is never deleted, because the task's other sources would then assume
        // that they exist.
        let stored = SchemaVersions::new(&start.table_defs).keeping_drops_of(&config.merges.unseen);
        Spelling::new(&config).correct_start(&mut start);

        if start.role.combines {
            // Such a stream depends on compaction, also in a task with `row-by-row`
            // (internals/shard-merge.md).
            config.mode = if config.mode.safe { WriteMode::SAFE } else { WriteMode::NORMAL };
            config.limits = Limits {
                batch_rows: usize::MAX,
                batch_bytes: usize::MAX,
                n_appliers: 1,
                ..config.limits
            };
        }

        let config = Arc::new(config);

        Self {
            // A catch-up stream never passes the main stream.
            limit: (start.role.stream != StreamId::MAIN).then_some(start.resume.low_watermark),
            stop_at: start.role.stop_at.take(),
            is_stop_reported: false,
            combines: start.role.combines,
            committer: Committer::new(Arc::clone(&config), &start, stored),
            reader: Reader::new(config, start),
            is_settling: false,
            ending: Ending::Running,
            is_drained: false,
        }
    }

    /// Handles one input; the resulting commands are returned by [`poll`](Self::poll).
    ///
    /// # Errors
    /// [`RunError`] ends the run: the driver closes its appliers and reports. Further inputs have
    /// no effect.
    pub fn handle(&mut self, now: UnixMillis, input: Input) -> Result<(), RunError> {
        if self.ending == Ending::Ended {
            return Ok(());
        }

        self.reader.sequencer.on_time(now);

        let outcome = self.pass_on(now, input).and_then(|()| {
            // The input may have brought what postponed rows wait for, and reading may wait for
            // those rows. Reading may in turn postpone further rows.
            self.complete_postponed();
            self.read();
            self.complete_postponed();
            self.pass_to_committer();

            // A detached table resumes at an older position, and needs the table definitions of
            // that time.
            self.committer.keeps_history = self.reader.detached.is_in_use();

            // A stream that `combines` all changes into one batch sends nothing while it can still
            // read more.
            let collects_more = self.combines && (self.wants_events() || self.awaits_lookup());
            if !collects_more {
                self.committer.dispatch(now, self.idle_progress());
            }

            self.end_if_settled()
        });

        if outcome.is_err() {
            self.ending = Ending::Ended;
            self.reader.forget_questions();
            self.committer.forget_commands();
        }

        // Not under `debug_assertions`: the cost grows with what is in flight.
        #[cfg(test)]
        assert_eq!(self.validate(), Ok(()));
        outcome
    }

    /// Like [`Input::RawEvent`], but scheduling and errors are left to the next input, usually
    /// [`Input::EventsRead`].
    pub fn read_event(&mut self, event: Vec<u8>) {
        self.reader.receive(event);
        self.read();
    }

    /// Delivers an input to the part of the reader or committer that it concerns.
    fn pass_on(&mut self, now: UnixMillis, input: Input) -> Result<(), RunError> {
        match input {
            Input::StreamStarted { location, server_uuid } => {
                return self.stream_started(&location, server_uuid);
            }
            Input::RawEvent(event) => self.reader.receive(event),
            Input::EventsRead => {}
            Input::ApplierOpened { applier } => self.committer.opened(applier),
            Input::Ack { applier, batch } => self.committer.acknowledged(now, applier, batch),
            Input::Split { applier, batch } => self.committer.split(applier, *batch),
            Input::Cascaded(counts) => self.committer.cascaded(counts),
            Input::ApplierFailed { applier, batch: _, report } => {
                return Err(self.committer.applier_failed(applier, report));
            }
            Input::SourceTable { table, table_def, later } => {
                self.reader.source_table(table, table_def, later)
            }
            Input::Consequences { effect, current, later } => {
                self.reader.tracer.answer(effect, current, &later)
            }
            Input::TargetTable { table, table_def } => self.reader.target_table(table, table_def),
            Input::Sharing { object, is_shared } => self.reader.sharing_reported(object, is_shared),
            Input::Rollbacks { start, server_uuid, found } => {
                self.reader.sequencer.rollbacks.rollbacks_reported(&start, &server_uuid, found)
            }
            Input::DdlDone { transaction, piece, outcome } => {
                return self.ddl_done(transaction, piece, outcome);
            }
            Input::Operators(operators) => self.reader.set_operators(operators),
            Input::Archived { number, events } => self.reader.xa.archived(number, events),
            Input::Prepared { commit, found } => self.reader.prepare_found(&commit, found),
            Input::ReadUntil(limit) => self.limit = limit,
            Input::StopAt(position) => (self.stop_at, self.is_stop_reported) = (position, false),
            Input::Returned(tables) => self.reader.take_back(tables),
            Input::MainWatermark { reached, tables, history } => {
                self.reader.detached.main_has_reached(reached, tables, history)
            }
            Input::Behind(tables) => self.reader.detached.set_behind(tables),
            Input::MergedTarget(table) => self.reader.merged_target_changed(table),
            Input::ToCheck(tables) => self.reader.schemas.unchecked.notify(tables),
            Input::NewerTables(tables) => self.reader.unfinished.set_newer(tables),
            Input::Tick => {
                self.reader.detached.forget_returned(self.committer.watermark().low_watermark())
            }
            Input::Drain => self.drain(),
        }

        Ok(())
    }

    /// The next command, in order.
    pub fn poll(&mut self) -> Option<Command> {
        let next = self.reader.poll().or_else(|| self.committer.poll());
        next.or_else(|| std::mem::take(&mut self.is_drained).then_some(Command::Drained))
    }

    /// False: pass in no more events for now (they would be kept without a limit). Check again
    /// after any other input.
    pub fn wants_events(&self) -> bool {
        self.ending == Ending::Running && !self.reader.has_more() && self.limit_reached().is_none()
    }

    /// Where to open the source's binlog, at first and after every broken connection: the end of
    /// the last complete transaction that was read. By GTID set where there is one, else by
    /// position.
    pub fn stream_location(&self) -> &Location {
        self.reader.stream().read()
    }

    /// The newest watermark of an acknowledged progress row. It is reported, and the source's
    /// binlog may be purged up to it.
    pub fn watermark(&self) -> &Reached {
        self.committer.reached()
    }

    /// The transactions since the last call that the source server has created itself, and that
    /// change no migrated table. On a replica they are errant, but they need not prevent a switch
    /// to its primary (exactly-once.md rule 10).
    pub fn take_harmless_gtids(&mut self) -> dm_model::gtid::mysql::Set {
        self.reader.harmless.take()
    }

    /// Checks the invariants; the text says which one is broken.
    pub fn validate(&self) -> Result<(), String> {
        self.committer.validate()
    }

    /// Handles a new binlog connection. If it leads to another server, reading pauses until
    /// everything is committed.
    fn stream_started(&mut self, location: &Location, server_uuid: String) -> Result<(), RunError> {
        self.committer.set_server(&server_uuid);
        let low_watermark = self.committer.watermark().low_watermark();
        self.is_settling |=
            self.reader.stream_started(location, server_uuid, low_watermark)? == Server::Other;
        Ok(())
    }

    /// Handles the result of one piece of a DDL. The reader discards its cached definitions of the
    /// changed tables, and after the last piece releases the rows that waited for the DDL.
    fn ddl_done(
        &mut self,
        transaction: SequenceNumber,
        piece: u32,
        outcome: DdlOutcome,
    ) -> Result<(), RunError> {
        let Some(step) = self.committer.ddl_done(transaction, piece, outcome)? else {
            return Ok(());
        };

        if let Some(part) = step.executed {
            self.reader.schemas.target_changed(&part.targets, &part.target_schemas);
        }
        if step.is_last {
            self.reader.sequencer.pending.ddl_over(transaction);
        }

        Ok(())
    }

    /// Reads the events that have arrived, as far as possible.
    fn read(&mut self) {
        self.pass_to_committer();
        while self.ending == Ending::Running {
            self.is_settling = self.is_settling && !self.committer.is_settled();
            if !self.reader.has_more() || self.limit_reached().is_some() {
                return;
            }

            let outcome = self.reader.read_event();
            self.pass_to_committer();

            match outcome {
                Ok(ReadOutcome::Read) => {}
                Ok(ReadOutcome::Idle) => return,
                Err(stop) => return self.stop_reading(stop),
            }
        }
    }

    /// Maps the rows of transactions that had to wait for a running DDL to change their target
    /// table.
    fn complete_postponed(&mut self) {
        if let Err(stop) = self.reader.complete_postponed() {
            self.stop_reading(stop);
        }
    }

    /// Moves finished transactions from the reader to the committer, which sends them at its next
    /// `dispatch`.
    fn pass_to_committer(&mut self) {
        while let Some(read) = self.reader.sequencer.next_read() {
            self.committer.accept(read);
        }
    }

    /// Why no event may be read now: a source failover, `limit` or `stop_at`, or too much
    /// uncommitted work.
    fn limit_reached(&self) -> Option<Blocked> {
        if self.is_settling {
            return Some(Blocked::TooFarAhead);
        }
        if self.is_at_limit() || self.is_at_stop() {
            return Some(Blocked::OtherStream);
        }

        self.committer.limit_reached(self.reader.n_bytes())
    }

    /// Whether reading continues as soon as a server has answered, even if nothing is committed.
    fn awaits_lookup(&self) -> bool {
        self.ending == Ending::Running
            && self.limit_reached().is_none()
            && self.reader.blocked_on().is_some_and(Blocked::is_lookup)
    }

    /// When to write a progress row without replicated rows. A stop or a failover waits for that
    /// write, so then it is sent as soon as everything is committed.
    fn idle_progress(&self) -> IdleProgress {
        match self.ending {
            Ending::Running if !self.is_settling && !self.is_at_stop() => {
                IdleProgress::EveryFewSeconds
            }
            Ending::Running | Ending::Draining | Ending::Stopping(_) | Ending::Ended => {
                IdleProgress::WhenSettled
            }
        }
    }

    fn drain(&mut self) {
        if self.ending == Ending::Running {
            self.ending = Ending::Draining;
            self.reader.forget();
        }
    }

    /// A data error: nothing more is read, and the run ends when everything before it is committed.
    fn stop_reading(&mut self, stop: RunError) {
        self.reader.forget();
        self.ending = Ending::Stopping(Box::new(stop));
    }

    /// Ends the run when nothing is in flight any more and a progress row says so.
    fn end_if_settled(&mut self) -> Result<(), RunError> {
        match &self.ending {
            Ending::Running | Ending::Ended => Ok(()),
            // A transaction whose rows do not fit the table after a DDL never commits, so wait only
            // for earlier ones.
            Ending::Stopping(stop)
                if self.reader.failed().is_some_and(|it| self.committer.is_settled_before(it)) =>
            {
                Err((**stop).clone())
            }
            Ending::Draining | Ending::Stopping(_) if !self.committer.is_settled() => Ok(()),
            Ending::Stopping(stop) => Err((**stop).clone()),
            Ending::Draining => {
                self.ending = Ending::Ended;
                self.is_drained = true;
                self.committer.report_last();
                Ok(())
            }
        }
    }
}

#[cfg(test)]
mod large_tests;
#[cfg(test)]
mod simulation;
#[cfg(test)]
pub(crate) mod testbed;
#[cfg(test)]
mod tests;
