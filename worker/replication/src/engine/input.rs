//! What the driver passes to the engine: binlog events, answers to commands, and clock ticks. Each
//! variant describes what happens when it is repeated, late or missing.
//!
//! Names such as `ReadSource` are the engine's commands to the driver.

use std::sync::Arc;

use dm_copy_plan::position::SnapshotPosition;
use dm_ddl::{
    effects::{Consequences, Effect},
    table::Table,
};
use dm_fence::SequenceNumber;
use dm_model::{BinlogPosition, Location, TableName, error::Report};
use dm_schema::{StoredTableDef, history::LaterStatement};

use super::Reached;
use crate::{
    apply::batch::{Batch, BatchId, CascadeCounts},
    source::{
        binlog_operator::Operator,
        savepoints::Rollback,
        xa::{PreparedTransactions, UnknownCommit},
    },
    table_stream::TableStream,
    tables::{sharing::TargetObject, table_list::History},
};

#[derive(Debug, Clone)]
pub enum Input {
    /// The source's stream was (re)opened at
    /// [`Engine::stream_location`](super::Engine::stream_location); the next raw event comes from
    /// it. What was read of an unfinished transaction is dropped and read again. Must come before
    /// the first event, and again after every reconnect.
    StreamStarted { location: Location, server_uuid: String },
    /// One event of the stream, header included, checksum as the source sent it. Kept in order;
    /// never lost.
    RawEvent(Vec<u8>),
    /// Schedules what [`Engine::read_event`](super::Engine::read_event) has read, as every other
    /// input does too.
    EventsRead,
    /// The applier that `OpenApplier` asked for is registered and ready. Twice: ignored.
    ApplierOpened { applier: u16 },
    /// The transaction of `Run` or `IdleProgress` is certainly committed (acknowledged, or found by
    /// a fencing write). Late and repeated ones are ignored, by batch id.
    Ack { applier: u16, batch: BatchId },
    /// The batch of `Run` was too large or too slow, and is certainly not committed (rolled back,
    /// or resolved by a fencing write). Its transactions are sent again in smaller batches. Late
    /// and repeated ones are ignored, by batch id.
    Split { applier: u16, batch: Box<Batch> },
    /// What the cascades of a batch have affected. It only determines the size of later batches.
    Cascaded(CascadeCounts),
    /// The applier cannot continue, even after retries. The result is always a
    /// [`RunError`](super::RunError).
    ApplierFailed { applier: u16, batch: Option<BatchId>, report: Report },
    /// Answer to `ReadSource`: the table definition in the source now, `None` when there is no such
    /// table, and what a [`LookAhead`](super::LookAhead) found between the asked position and the
    /// log's end after the table definition was read.
    SourceTable { table: TableName, table_def: Option<Table>, later: Vec<LaterStatement> },
    /// Answer to `ReadConsequences`: the further writes and calls that `effect`, a write or call of
    /// a statement-format event, causes through triggers, views or routines. `later` is as in
    /// `SourceTable`. Late and repeated ones are ignored.
    Consequences { effect: Effect, current: Consequences, later: Vec<LaterStatement> },
    /// Answer to `ReadTarget`: the table definition in the target now, `None` when there is no such
    /// table.
    TargetTable { table: TableName, table_def: Option<Table> },
    /// Answer to `ReadSharing`: whether another source also writes to `object`. Late and repeated
    /// ones are ignored.
    Sharing { object: TargetObject, is_shared: bool },
    /// Answer to `ReadRollbacks`: the ROLLBACK statements inside the transaction at `start`. Late
    /// ones are ignored.
    Rollbacks { start: BinlogPosition, server_uuid: String, found: Vec<Rollback> },
    /// Answer to `Ddl` and `SkipDdl`. Late and repeated ones are ignored, by transaction and piece.
    DdlDone { transaction: SequenceNumber, piece: u32, outcome: DdlOutcome },
    /// The rules of `binlog skip|replace|inject` from now on; they replace all earlier ones. Events
    /// that were already read are not evaluated again.
    Operators(Vec<Operator>),
    /// Answer to `ReadArchived`: the row events of an XA transaction, which the main stream saved
    /// for catch-up streams. `None` if the main stream has passed the XA COMMIT without saving
    /// them.
    Archived { number: SequenceNumber, events: Option<Vec<u8>> },
    /// Answer to `FindPrepare`: the prepared XA transactions that a search of the binlog before
    /// `commit` found.
    Prepared { commit: UnknownCommit, found: PreparedTransactions },
    /// Begin no source transaction after this one. `None` removes the limit.
    ReadUntil(Option<SequenceNumber>),
    /// Begin no source transaction once this position is reached, whatever `ReadUntil` allows; see
    /// [`Engine::take_stopped`](super::Engine::take_stopped). It replaces the previous position.
    /// `None` resumes reading.
    StopAt(Option<SnapshotPosition>),
    /// These tables are back in the main stream, with these definitions. Only valid while
    /// `ReadUntil` pauses reading.
    Returned(Vec<StoredTableDef>),
    /// For a catch-up stream: how far the main stream has committed, with the rows of
    /// `dm_table_stream` and the history of all tables as of then or later. A catch-up stream waits
    /// for this input at a DDL that may depend on other streams' tables: that of a database, or of
    /// a table that may share its target.
    MainWatermark { reached: Reached, tables: Vec<TableStream>, history: Arc<History> },
    /// For a catch-up stream, before each `MainWatermark`, once the main stream knows of foreign
    /// keys: the detached tables, each with the sequence number at which it resumes.
    Behind(Vec<(TableName, SequenceNumber)>),
    /// Several shards feed this target table, and another stream or worker may have altered it.
    /// Each such input makes the engine read its definition again.
    MergedTarget(TableName),
    /// The tables to compare with the source because a DDL generated values for their rows: all of
    /// `dm_table_check`, sent after every change.
    ToCheck(crate::table_check::TablesToCheck),
    /// Replaces [`Config::newer_tables`](super::Config::newer_tables). It must arrive before such a
    /// table returns from another stream.
    NewerTables(crate::source::newer_rows::NewerTables),
    /// Time has passed. Needed at least once a second for idle progress and reports.
    Tick,
    /// Read no more, commit the transactions that were read completely, update a progress row, then
    /// return `Drained`.
    Drain,
}

/// The outcome of one piece of a DDL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DdlOutcome {
    /// The piece is complete in the target: executed now, found to be executed, or refused with an
    /// error that counts as success (see `DdlCommand::ignorable`).
    Committed,
    /// The target has refused a piece that
    /// [has a fallback](crate::apply::batch::DdlCommand::has_fallback), and its intent says so to
    /// every later owner. The progress is committed as for `Committed`.
    FallBack,
    /// The target refuses it permanently. Locations and the statement are added to the report's
    /// message.
    Refused(Report),
}
