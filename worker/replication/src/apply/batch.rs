//! The work that appliers execute: batches of row changes, and pieces of DDL. The committer builds
//! these values, and the driver passes them to an applier's task.
//!
//! Each has a [`Progress`], which says what the work adds to the applier's progress row. It does
//! not contain the row's `row_version`, so it stays valid if the work is repeated.

mod pick;
mod sizing;

use std::borrow::Cow;

use dm_ddl::ZoneUse;
use dm_fence::{DdlEffect, Progress, SequenceNumber, ddl::guard::Guard};
use dm_model::{BinlogPosition, TableName, UnixMillis, gtid::Gtid};
use dm_row::{
    change::{RowChange, transient},
    sqlgen::{self, Dml, KeyReuse, WriteMode},
    undecided,
};
use dm_schema::{ObsoleteVersions, StoredTableDef};

pub(crate) use self::sizing::{Estimate, Sizing};
pub use self::{
    pick::Limit,
    sizing::{CascadeCount, CascadeCounts},
};
use super::fallback::{Attempt, Contents, Strategy};
pub use crate::source::ddl_session::DdlSession;
use crate::{
    source::xa::{ArchivedEvents, StoredEvents},
    table_stream::TableStream,
};

/// Numbers the transactions that one engine sends to the target; never reused by it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct BatchId(pub u64);

/// What transactions write to the meta tables besides their progress.
#[derive(Debug, Clone, Default)]
pub struct Metadata {
    pub table_defs: Vec<StoredTableDef>,
    /// Tables whose changes are skipped from here on, each with the position from which it will
    /// catch up later.
    pub suspended: Vec<TableStream>,
}

/// Source transactions that share one target transaction: the fence, the table definitions, the
/// rows, COMMIT.
#[derive(Debug, Clone)]
pub struct Batch {
    pub id: BatchId,
    pub progress: Progress,
    pub table_defs: Vec<StoredTableDef>,
    /// Events of XA transactions that it stores and deletes, in this order.
    pub xa: Vec<StoredEvents>,
    /// Events of committed XA transactions, saved for lagging tables that may resume after the XA
    /// PREPARE.
    pub archived: Vec<ArchivedEvents>,
    /// Tables that this commit records as suspended, such as a shard that waits at its ALTER for
    /// the other shards.
    pub suspended: Vec<TableStream>,
    /// The changes in the order in which they must take effect, in runs; all changes of a run are
    /// written in the same way.
    pub runs: Vec<Run>,
    pub n_rows: usize,
    /// Memory held by the changes.
    pub n_bytes: usize,
    /// Where the first transaction starts and the last one ends, for messages.
    pub start: BinlogPosition,
    pub end: BinlogPosition,
}

/// Changes of consecutive transactions of a batch that have the same [`WriteMode`].
///
/// A batch usually has one run. It has two if, for example, safe mode ends between two of its
/// transactions.
#[derive(Debug, Clone)]
pub struct Run {
    pub mode: WriteMode,
    pub changes: Vec<RowChange>,
}

impl Run {
    /// Whether several changes may share a statement: a multi-row statement, or the scan of a table
    /// that has no usable key. If not, a failed batch has no simpler form to fall back to.
    fn shares_statements(&self) -> bool {
        let may_lack_key = |change: &RowChange| !change.mapping().has_row_key();
        self.mode.multi_row || (self.mode.scans && self.changes.iter().any(may_lack_key))
    }

    fn statements(&self, strategy: Strategy) -> Vec<Dml<'_>> {
        let single = WriteMode { safe: self.mode.safe, ..WriteMode::SINGLE };
        let (mode, reuse) = match strategy {
            Strategy::Shared => (self.mode, KeyReuse::Unlikely),
            Strategy::CascadesFirst => (self.mode, KeyReuse::Expected),
            Strategy::RowByRow => {
                (WriteMode { scans: self.mode.scans, ..single }, KeyReuse::Expected)
            }
            Strategy::WithoutScans => (single, KeyReuse::Expected),
        };

        sqlgen::with_cascades(&self.changes, mode, reuse)
    }
}

impl Batch {
    /// Removes the row images that are outside the covered ranges of an unfinished table.
    ///
    /// DM cannot compare every key with these ranges itself, for example a string with a collation.
    /// So the applier sends [`undecided::queries`] to the source, and passes its `answers` here
    /// (exactly-once.md rule 13). Returns `None` if they are invalid; the batch is then unusable.
    pub fn decide(&mut self, answers: Vec<u8>) -> Option<()> {
        let mut answers = answers.into_iter();
        for run in &mut self.runs {
            run.changes = undecided::decide(std::mem::take(&mut run.changes), &mut answers)?;
        }
        self.n_rows = self.changes().count();
        answers.next().is_none().then_some(())
    }

    /// The statements after the fence, in order. This needs CPU time for each row: call it in the
    /// applier's task, not in the driver.
    pub fn statements(&self, strategy: Strategy) -> Vec<Dml<'_>> {
        self.runs.iter().flat_map(|run| run.statements(strategy)).collect()
    }

    /// The properties from which [`Attempt`] chooses the next attempt after a failure.
    pub fn contents(&self) -> Contents {
        // A row that the batch inserts and deletes again may only be omitted under compaction.
        // Compaction is off in safe mode, where the target may have the row already, and if the
        // target checks foreign keys, where deleting the row cascades.
        let is_compacted = matches!(self.runs.as_slice(), [run] if run.mode.compact);
        let has_shards = self.changes().any(|change| change.mapping().is_shard());

        Contents {
            is_divisible: self.progress.transactions.len() > 1,
            shares_statements: self.runs.iter().any(Run::shares_statements),
            has_cascades: self.changes().any(|change| change.children().is_some()),
            may_have_transient_rows: is_compacted && has_shards,
        }
    }

    /// The batch as this attempt writes it. That is usually the batch itself.
    ///
    /// If a shard inserts a row and deletes it again, the INSERT may fail because another shard has
    /// that key. The next attempt then gets a copy without such [transient] rows. That copy must
    /// never be split, because omitting a row is only correct if its INSERT and its DELETE commit
    /// together.
    pub fn for_attempt(&self, attempt: Attempt) -> Cow<'_, Self> {
        if attempt.omits_transient_rows
            && let [run] = self.runs.as_slice()
            && let Some(changes) = transient::remove(&run.changes)
        {
            let runs = vec![Run { mode: run.mode, changes }];
            return Cow::Owned(Self { runs, ..self.clone() });
        }

        Cow::Borrowed(self)
    }

    /// The changes in the order in which they must take effect.
    pub fn changes(&self) -> impl Iterator<Item = &RowChange> {
        self.runs.iter().flat_map(|run| &run.changes)
    }
}

/// One piece of a DDL. The applier stores its intent, executes it, and marks the intent as done
/// (exactly-once.md rule 7). It gets no other work until it has answered with `DdlDone`.
///
/// An earlier owner may have left an intent for the same transaction and piece. If that shows that
/// the piece has run, the applier only commits the progress, and does not send the statement again.
#[derive(Debug, Clone, PartialEq)]
pub struct DdlCommand {
    pub applier: u16,
    pub transaction: SequenceNumber,
    /// Counts from 0 within the transaction.
    pub piece: u32,
    pub n_pieces: u32,
    /// Routed, and rewritten so that repeating it is as harmless as the syntax allows.
    pub sql: String,
    /// The statement as the source logged it, for messages and the intent record.
    pub origin_sql: String,
    pub session: DdlSession,
    /// Whether the session's time zone matters to this piece.
    pub zone_use: ZoneUse,
    /// The target tables whose definition is hashed before the piece runs (`pre_hash`), and read
    /// again after it.
    pub targets: Vec<TableName>,
    /// The target schemas it creates, alters or drops.
    pub target_schemas: Vec<String>,
    /// How to find out later whether the piece ran (exactly-once.md rule 7).
    pub effect: DdlEffect,
    /// Server error numbers that mean that the piece already had its effect.
    pub ignorable: &'static [u16],
    /// What to report if the target answers that it does not support the piece.
    pub if_unsupported: Option<dm_translate::Unsupported>,
    /// The following pieces have the same effect as this one, in smaller steps. They run only if
    /// the applier answers with [`FallBack`](crate::engine::DdlOutcome::FallBack).
    pub has_fallback: bool,
    /// The statement has a CONVERT TO CHARACTER SET clause.
    pub converts_charset: bool,
    /// Adapts the statement to the target's indexes if the target rejects it.
    pub index_planner: Option<dm_translate::IndexPlanner>,
    /// Keeps the statement away from what the task never had.
    pub guard: Option<Guard>,
    /// Warnings from translating the DDL; only its first piece carries them.
    pub warnings: Vec<String>,
    /// The progress in the transaction that marks the piece as done. Its `transactions` is empty
    /// except for the last piece.
    pub done: Progress,
    /// Stored in the same transaction.
    pub table_defs: Vec<StoredTableDef>,
    /// The rows of new candidates, stored in the same transaction.
    pub candidates: Vec<TableStream>,
    /// Saved table definitions that no restart needs any more, deleted in the same transaction.
    pub obsolete: Vec<ObsoleteVersions>,
    pub start: BinlogPosition,
    pub end: BinlogPosition,
    pub gtid: Option<Gtid>,
    pub src_ts: Option<UnixMillis>,
}

/// A DDL that is not executed but must be counted, because the source's table definitions changed
/// with it.
#[derive(Debug, Clone, PartialEq)]
pub struct SkipDdl {
    pub applier: u16,
    pub transaction: SequenceNumber,
    /// 0, or the index after the last piece if the remaining pieces were not needed.
    pub piece: u32,
    pub origin_sql: String,
    /// Warnings from a translation that left nothing to execute.
    pub warnings: Vec<String>,
    pub done: Progress,
    pub table_defs: Vec<StoredTableDef>,
    /// The rows of new candidates, stored in the same transaction.
    pub candidates: Vec<TableStream>,
    pub obsolete: Vec<ObsoleteVersions>,
}
