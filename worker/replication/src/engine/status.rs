//! A read-only view of an engine for `query-status`, metrics and the coordinator: positions,
//! counters, replication lag, and what the binlog reader is waiting for.
//!
//! Names such as `ReadSource` are the lookups that the engine, which does no I/O, requests from its
//! caller.

use dm_fence::SequenceNumber;
use dm_insight::profile::{QueueSample, ReaderState};
use dm_model::{Location, TableName, UnixMillis};

use super::{Ending, Engine, Reached};
use crate::tables::sharing::TargetObject;

/// A snapshot of the engine for `query-status`, metrics and logs.
#[derive(Debug, Clone, PartialEq)]
pub struct Status {
    pub counters: Counters,
    /// End of the last complete transaction that was read.
    pub read: Location,
    /// The newest transaction that was read.
    pub read_transaction: SequenceNumber,
    /// How far everything is committed, according to a progress row whose COMMIT the target has
    /// acknowledged.
    pub reached: Reached,
    pub lag: Lag,
    /// Transactions read and not committed.
    pub n_transactions_in_flight: usize,
    pub n_bytes_in_flight: usize,
    pub n_appliers_open: usize,
    pub n_appliers_busy: usize,
    pub safe_mode: bool,
    /// The source had foreign keys when the stream began, or a DDL has added one since.
    pub has_foreign_keys: bool,
    /// XIDs of the first [`Status::MAX_PREPARED`] XA transactions that are prepared, but not
    /// committed or rolled back.
    pub prepared: Vec<String>,
    /// Why no event is being read, if so.
    pub blocked_on: Option<Blocked>,
}

impl Status {
    pub const MAX_PREPARED: usize = 20;

    /// The newest location before which everything is committed.
    pub fn committed(&self) -> &Location {
        if self.n_transactions_in_flight == 0 { &self.read } else { &self.reached.location }
    }

    /// Whether everything before this position is committed.
    pub fn has_passed(&self, position: &Location) -> bool {
        self.reached.location.has_reached(position)
            || (self.n_transactions_in_flight == 0 && self.read.has_reached(position))
    }
}

/// Counters since this engine was created.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Counters {
    pub n_events: u64,
    pub n_bytes: u64,
    /// Source transactions and DDLs, filtered ones included.
    pub n_transactions: u64,
    /// Row changes handed to appliers or waiting for them, by kind.
    pub n_inserts: u64,
    pub n_updates: u64,
    pub n_deletes: u64,
    /// Source rows that rules left out.
    pub n_rows_filtered: u64,
    pub n_rows_committed: u64,
    /// Batches, DDL pieces and idle progress committed.
    pub n_target_transactions: u64,
    pub n_ddls_executed: u64,
    pub n_ddls_skipped: u64,
    /// Transactions that were read again and skipped, because an earlier run had committed them out
    /// of order.
    pub n_transactions_resumed: u64,
}

impl Counters {
    /// Adds the counters of two parts of the engine, such as the reader and the committer.
    pub(super) fn plus(&self, other: &Self) -> Self {
        Self {
            n_events: self.n_events + other.n_events,
            n_bytes: self.n_bytes + other.n_bytes,
            n_transactions: self.n_transactions + other.n_transactions,
            n_inserts: self.n_inserts + other.n_inserts,
            n_updates: self.n_updates + other.n_updates,
            n_deletes: self.n_deletes + other.n_deletes,
            n_rows_filtered: self.n_rows_filtered + other.n_rows_filtered,
            n_rows_committed: self.n_rows_committed + other.n_rows_committed,
            n_target_transactions: self.n_target_transactions + other.n_target_transactions,
            n_ddls_executed: self.n_ddls_executed + other.n_ddls_executed,
            n_ddls_skipped: self.n_ddls_skipped + other.n_ddls_skipped,
            n_transactions_resumed: self.n_transactions_resumed + other.n_transactions_resumed,
        }
    }
}

impl Engine {
    /// As in [`Engine::status`], but cheap.
    pub fn counters(&self) -> Counters {
        self.reader.counters().plus(self.committer.counters())
    }

    /// A sample of the state of the queues, for `explain`. The driver
    /// adds what only it knows: the times, and whether binlog events are waiting.
    pub fn queue_sample(&self) -> QueueSample {
        let appliers = self.committer.appliers();
        let (oldest, n_ready, n_dependent) = self.committer.queues();

        QueueSample {
            reader: match self.blocked_on() {
                None => ReaderState::Starved,
                Some(Blocked::Memory | Blocked::TooFarAhead) => ReaderState::Throttled,
                Some(_) => ReaderState::Blocked,
            },
            last_read: self.committer.watermark().last().0,
            oldest_uncommitted: oldest.map(|number| number.0),
            n_ready,
            n_dependent,
            n_appliers_busy: appliers.n_busy(),
            n_appliers: self.committer.n_appliers_allowed().max(appliers.n_busy()),
            has_spare_appliers: self.committer.n_appliers_allowed()
                < self.reader.config.limits.n_appliers.into(),
            is_ddl_running: appliers.n_with_ddls() > 0,
            ..QueueSample::default()
        }
    }

    pub(super) fn blocked_on(&self) -> Option<Blocked> {
        match self.ending {
            Ending::Running => self.reader.blocked_on().cloned().or_else(|| self.limit_reached()),
            Ending::Draining | Ending::Stopping(_) | Ending::Ended => Some(Blocked::Ending),
        }
    }

    pub fn status(&self) -> Status {
        let watermark = self.committer.watermark();
        let appliers = self.committer.appliers();

        Status {
            counters: self.counters(),
            read: self.stream_location().clone(),
            read_transaction: watermark.last(),
            reached: appliers.reached().clone(),
            lag: Lag {
                oldest_uncommitted: watermark.oldest_pending(),
                last_committed: watermark.src_ts(),
                last_read: self.reader.last_ts(),
            },
            n_transactions_in_flight: self.committer.n_transactions(),
            n_bytes_in_flight: self.committer.n_bytes(),
            n_appliers_open: appliers.n_open(),
            n_appliers_busy: appliers.n_busy(),
            safe_mode: self.reader.sequencer.is_in_safe_mode(),
            has_foreign_keys: self.reader.detached.has_foreign_keys(),
            prepared: self
                .reader
                .sequencer
                .prepared()
                .names()
                .take(Status::MAX_PREPARED)
                .map(ToString::to_string)
                .collect(),
            blocked_on: self.blocked_on(),
        }
    }
}

/// The basis for computing lag: `now - clock offset - base`. The base is the time of the oldest
/// uncommitted transaction, or, if there is none, of the last one that was read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Lag {
    /// Source time of the oldest transaction that is read and not committed. It stays the same
    /// while replication is blocked, so the lag grows.
    pub oldest_uncommitted: Option<UnixMillis>,
    /// Source time of the last transaction before which everything is committed.
    pub last_committed: Option<UnixMillis>,
    /// Source time of the newest event that contains data.
    pub last_read: Option<UnixMillis>,
}

/// What reading waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Blocked {
    /// The table's definition from the source (`ReadSource`).
    SourceTableDef(TableName),
    /// What a statement-format event changes indirectly through this table, view or routine
    /// (`ReadConsequences`).
    Consequences(TableName),
    /// The table's definition from the target (`ReadTarget`).
    TargetTableDef(TableName),
    /// Whether another source of the task writes to this target table or database (`ReadSharing`).
    OtherSources(TargetObject),
    /// A DDL in flight changes the target table of the next row event.
    Ddl(TableName),
    /// The row events of an XA transaction, which the main binlog reader saves for lagging tables
    /// (`ReadArchived`).
    Archived,
    /// A scan of a large transaction for ROLLBACK statements, before it is committed in parts
    /// (`ReadRollbacks`).
    Rollbacks,
    /// A search of older binlog for the XA PREPARE of an XA COMMIT (`FindPrepare`).
    Prepare,
    /// The next DDL is about this table or its schema, and the main stream has to pass it first.
    SchemaDdl(TableName),
    /// The reader is paused by `ReadUntil`, to meet another binlog reader of the subtask or to stay
    /// behind it; or by `StopAt`.
    OtherStream,
    /// The next DDL names this target table, whose deferred indexes must be built first. Only a new
    /// run continues.
    Indexes(TableName),
    /// Too many bytes are in flight.
    Memory,
    /// So many transactions wait that a progress row could not contain the set of those that are
    /// committed; or the log now comes from another server, and everything before is committed
    /// first.
    TooFarAhead,
    /// `Drain` was asked for, or an error ends the run.
    Ending,
}

impl Blocked {
    /// Whether a server's answer ends the wait, even if nothing is committed.
    pub(super) fn is_lookup(&self) -> bool {
        match self {
            Self::SourceTableDef(_)
            | Self::Consequences(_)
            | Self::TargetTableDef(_)
            | Self::OtherSources(_)
            | Self::Archived
            | Self::Rollbacks
            | Self::Prepare => true,
            Self::Ddl(_)
            | Self::SchemaDdl(_)
            | Self::OtherStream
            | Self::Indexes(_)
            | Self::Memory
            | Self::TooFarAhead
            | Self::Ending => false,
        }
    }
}
