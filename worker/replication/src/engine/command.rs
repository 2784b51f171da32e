//! The I/O that the engine requests from its driver.
//!
//! The driver executes commands in the order in which it polls them, and answers with an `Input`.
//! Commands for different appliers run in parallel.

use dm_ddl::effects::Effect;
use dm_fence::{Progress, SequenceNumber};
use dm_model::{BinlogPosition, Location, TableName};
use dm_schema::{ObsoleteVersions, StoredTableDef};

use crate::{
    apply::{
        batch::{Batch, BatchId, DdlCommand, SkipDdl},
        watermark::Reached,
    },
    source::xa::{UnknownCommit, Xid},
    tables::sharing::TargetObject,
};

#[derive(Debug, Clone)]
pub enum Command {
    /// Open and register another target connection; answer `ApplierOpened` or `ApplierFailed`.
    /// Appliers are asked for in ascending order from 0 and never closed by the engine.
    OpenApplier { applier: u16 },
    /// Commit a batch on a free applier; answer `Ack`, `Split` or `ApplierFailed`.
    Run { applier: u16, batch: Batch },
    /// A transaction that only brings the applier's progress row up to date; answer `Ack` or
    /// `ApplierFailed`. It also saves the source table definitions in `table_defs`, and deletes the
    /// `obsolete` ones.
    IdleProgress {
        applier: u16,
        batch: BatchId,
        progress: Progress,
        table_defs: Vec<StoredTableDef>,
        obsolete: Vec<ObsoleteVersions>,
    },
    /// Write the intent, execute the DDL, and mark it done; answer `DdlDone` or `ApplierFailed`.
    /// Boxed because it is large and rare.
    Ddl(Box<DdlCommand>),
    /// Commit the progress and source table definitions of a DDL that has no statement left to
    /// execute; answer `DdlDone` or `ApplierFailed`.
    SkipDdl(Box<SkipDdl>),
    /// Read a source table's definition, then the log of the server `server_uuid` from `from` to
    /// its end; answer `SourceTable`. Asked once until answered. An empty table name stands for the
    /// defaults of the schema.
    ///
    /// SHOW CREATE TABLE returns only the current definition; the DDL logged since is needed to
    /// derive that at `from`.
    ReadSource { table: TableName, from: Location, server_uuid: String },
    /// For a statement-format event such as `INSERT INTO t …`: read the source's triggers, views
    /// and routines to find what else `effect` (here the write to `t`) writes or calls. Then read
    /// the log as for `ReadSource`; answer `Consequences`.
    ReadConsequences { effect: Effect, from: Location, server_uuid: String },
    /// Read a target table's definition; answer `TargetTable`. Asked once until answered.
    ReadTarget { table: TableName },
    /// Check whether another source of the task feeds this target object; answer `Sharing`. Asked
    /// once until answered. If one does, a DROP from this source must not drop that table or
    /// database.
    ReadSharing { object: TargetObject },
    /// For a reader that catches up lagging tables and may have started after the XA PREPARE: read
    /// the transaction's row events, once the main reader has saved them in the target; answer
    /// `Archived`.
    ReadArchived { number: SequenceNumber, xid: Xid },
    /// Run a [`RollbackSearch`](super::RollbackSearch) over the transaction at `start` in the
    /// binlog of `server_uuid`; answer `Rollbacks`. Asked once until answered. Needed before a
    /// large transaction is committed in parts, because a later `ROLLBACK TO SAVEPOINT` could not
    /// undo a committed part.
    ReadRollbacks { start: BinlogPosition, server_uuid: String },
    /// Warn that a DDL, or a part of it, is not executed.
    LeftOut { why: String },
    /// Have the validator compare a source table. Replication does not depend on the result.
    Compare(TableName),
    /// Note for later streams that this candidate was created, or may have rows from here on.
    Candidate { table: TableName, is_empty: bool },
    /// Run a [`PrepareSearch`](super::PrepareSearch) over the source's binlog; answer `Prepared`.
    /// Needed for an XA COMMIT whose XA PREPARE, which has the rows, was not stored.
    FindPrepare(UnknownCommit),
    /// The newest acknowledged watermark, at most once a second. It may be ignored, because the
    /// next one replaces it.
    Report(Reached),
    /// Everything that was begun before `Drain` is finished; the engine has ended.
    Drained,
}
