//! Runs the steps of a foreign key's cascade inside an applier's transaction. The binlog has no row
//! events for the child rows that `ON DELETE CASCADE` removes, so DM reads and changes them in the
//! target itself.
//!
//! A `CascadeReplay` decides each statement from the previous one's result. This module renders it
//! as SQL, and collects the tables that have to be compared.

use std::sync::Arc;

use dm_fence::SequenceNumber;
use dm_model::{TableName, TaskName, shell_word};
use dm_mysql::script::{LiteralRows, Script};
use dm_replication::{apply::batch::Batch, table_check::TablesToCheck};
use dm_row::cascade::{CascadeReplay, CascadeRequest, Walk};
use dm_store::fence::{FenceTarget, row_owner, table_check};
use parking_lot::Mutex;

/// What the cascades of one batch share.
#[derive(Debug)]
pub(super) struct BatchCascades {
    target: Arc<FenceTarget>,
    transaction: SequenceNumber,
    doubts: Mutex<TablesToCheck>,
}

#[derive(Debug, Clone)]
struct Cascade {
    replay: CascadeReplay,
    batch: Arc<BatchCascades>,
}

/// The workaround if a step's check has found a row.
pub(super) fn workaround_of_check(task: &TaskName, parent: &TableName) -> String {
    format!(
        "A child row spells its foreign key differently from this row, and the target lacks the \
         collation that decides whether it cascades. Run `dmctl table copy {} {}`.",
        shell_word(task.as_str()),
        shell_word(&format!("{}.{}", parent.schema, parent.table))
    )
}

impl BatchCascades {
    pub(super) fn new(target: &Arc<FenceTarget>, batch: &Batch) -> Arc<Self> {
        let last = batch.progress.transactions.last();

        Arc::new(Self {
            target: Arc::clone(target),
            transaction: *last.expect("invariant: a batch has a transaction"),
            doubts: Mutex::default(),
        })
    }

    pub(super) fn script(self: &Arc<Self>, walk: Walk) -> Arc<dyn Script> {
        Arc::new(Cascade { replay: CascadeReplay::new(walk), batch: Arc::clone(self) })
    }

    /// The rows of `dm_table_check` that the attempt has written.
    pub(super) fn doubts(&self) -> TablesToCheck {
        self.doubts.lock().clone()
    }
}

impl Script for Cascade {
    fn copy(&self) -> Box<dyn Script> {
        Box::new(self.clone())
    }

    fn awaits_rows(&self) -> bool {
        self.replay.awaits_rows()
    }

    fn next_statement(&mut self, rows: LiteralRows) -> Option<Vec<u8>> {
        let BatchCascades { target, transaction, doubts } = &*self.batch;

        Some(match self.replay.next_request(&rows)? {
            CascadeRequest::RowCount => b"SELECT ROW_COUNT()".to_vec(),
            CascadeRequest::CheckCollation(sql) => sql,
            CascadeRequest::Read(step) => {
                step.read_sql().expect("invariant: a step that is read has columns to read")
            }
            CascadeRequest::Write(step) => step.write_sql(),
            CascadeRequest::WriteOnly(step, hashes) => step.write_sql_of(&hashes),
            CascadeRequest::ReadOwners(shard, hashes) => {
                row_owner::query(target, &shard, &hashes).into_bytes()
            }
            CascadeRequest::Record(shard, hashes) => {
                row_owner::put(target, &shard, &hashes).into_bytes()
            }
            CascadeRequest::Forget(shard, hashes) => {
                row_owner::remove(target, &shard, &hashes).into_bytes()
            }
            CascadeRequest::Doubt(table) => {
                doubts.lock().insert(table.clone(), *transaction);
                table_check::put(target, &table, *transaction).sql
            }
        })
    }
}
