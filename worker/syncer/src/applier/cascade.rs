//! Runs the steps of a foreign key's cascade inside an applier's transaction. The binlog has no row
//! events for the child rows that `ON DELETE CASCADE` removes, so DM reads and changes them in the
//! target itself.
//!
//! A `CascadeReplay` decides each statement from the previous one's result. This module renders it
//! as SQL, and collects the tables that have to be compared.
//!
//! For `DELETE FROM customers WHERE id = 1`, the requests may be: read the ids of that customer's
//! orders, delete these orders, and delete the items with those ids. The applier's connection runs
//! them as a [`Script`]: it calls `next_statement`, passes the result to `on_row`, and repeats that
//! until no statement is left. A large result returns to the replay in pages, to bound the memory.
//!
//! If a cascade cannot be replayed safely, as in some merged tables, it is skipped, and its tables
//! are recorded in `dm_table_check` for a comparison with the source (internals/batches.md,
//! "Cascades into merged tables").

pub(super) mod progress;
mod spool;

use std::{io, sync::Arc};

use dm_fence::SequenceNumber;
use dm_model::{TableName, TaskName, command};
use dm_mysql::{
    packet::Observer,
    script::{ResultRow, Script},
};
use dm_replication::{apply::batch::Batch, table_check::TablesToCheck};
use dm_row::cascade::{CascadeReplay, CascadeRequest, Link, Walk};
use dm_store::fence::{FenceTarget, row_owner, table_check};
use parking_lot::Mutex;

use self::{progress::CascadeProgress, spool::RowSpool};

/// What the cascades of one batch share.
#[derive(Debug)]
pub(super) struct BatchCascades {
    target: Arc<FenceTarget>,
    /// The batch's last sequence number, under which a comparison is recorded.
    transaction: SequenceNumber,
    tables_to_check: Mutex<TablesToCheck>,
    pub(super) progress: Arc<CascadeProgress>,
}

/// The cascade of one parent row, or of several that share it.
#[derive(Debug)]
struct Cascade {
    replay: CascadeReplay,
    batch: Arc<BatchCascades>,
    /// The foreign key that the latest request follows.
    link: Option<Arc<Link>>,
    /// The result of the latest request.
    result: RowSpool,
    /// Whether the replay takes that result in pages.
    is_paged: bool,
    /// The results that have pages left, at most one for each level.
    open_reads: Vec<RowSpool>,
}

/// The workaround if a `CheckCollation` query has found a child row that matches the parent under
/// the target's collation, but may belong to another parent in the source.
pub(super) fn workaround_of_check(task: &TaskName, parent: &TableName) -> String {
    format!(
        "A child row spells its foreign key differently from this row, and the target lacks the \
         collation that decides whether it cascades. Run `{}`.",
        command!("dmctl table copy {} {}", task, format!("{}.{}", parent.schema, parent.table))
    )
}

impl BatchCascades {
    pub(super) fn new(target: &Arc<FenceTarget>, batch: &Batch) -> Arc<Self> {
        let last = batch.progress.transactions.last();

        Arc::new(Self {
            target: Arc::clone(target),
            transaction: *last.expect("invariant: a batch has a transaction"),
            tables_to_check: Mutex::default(),
            progress: Arc::default(),
        })
    }

    pub(super) fn script(self: &Arc<Self>, walk: Walk) -> Arc<dyn Script> {
        Arc::new(Cascade::new(CascadeReplay::new(walk), self))
    }

    /// The rows of `dm_table_check` that the attempt has written.
    pub(super) fn tables_to_check(&self) -> TablesToCheck {
        self.tables_to_check.lock().clone()
    }
}

impl Script for Cascade {
    fn copy(&self) -> Box<dyn Script> {
        Box::new(Self::new(self.replay.clone(), &self.batch))
    }

    fn awaits_rows(&self) -> bool {
        self.replay.awaits_rows()
    }

    fn next_statement(&mut self) -> io::Result<Option<Vec<u8>>> {
        while let Some(request) = self.next_request()? {
            if let Some(sql) = self.on_request(request) {
                return Ok(Some(sql));
            }
        }

        Ok(None)
    }

    fn on_row(&mut self, row: ResultRow) {
        self.result.push(&row);
    }

    fn observer(&self) -> Option<Arc<dyn Observer>> {
        Some(self.batch.progress.observer(self.link.clone()?))
    }
}

impl Cascade {
    fn new(replay: CascadeReplay, batch: &Arc<BatchCascades>) -> Self {
        Self {
            replay,
            batch: Arc::clone(batch),
            link: None,
            result: RowSpool::default(),
            is_paged: false,
            open_reads: Vec::new(),
        }
    }

    /// Passes the latest result, or its next page, to the replay.
    fn next_request(&mut self) -> io::Result<Option<CascadeRequest>> {
        let mut result = std::mem::take(&mut self.result);
        let mut rows = result.next_page()?;
        while !self.is_paged && result.n_rows() > 0 {
            rows.extend(result.next_page()?);
        }

        let n_left = result.n_rows();
        if n_left > 0 {
            self.open_reads.push(result);
        }

        Ok(self.replay.next_request(&rows, n_left))
    }

    /// Returns the request's statement, or `None` if it needs none.
    fn on_request(&mut self, request: CascadeRequest) -> Option<Vec<u8>> {
        let BatchCascades { target, transaction, tables_to_check, .. } = &*self.batch;

        self.is_paged = matches!(request, CascadeRequest::Read(_) | CascadeRequest::NextPage);
        self.link = request.link().cloned();

        Some(match request {
            CascadeRequest::NextPage => {
                self.result = self.open_reads.pop().expect("invariant: a read has rows left");
                return None;
            }
            CascadeRequest::DropPages => {
                self.open_reads.pop();
                return None;
            }
            CascadeRequest::RowCount => b"SELECT ROW_COUNT()".to_vec(),
            CascadeRequest::CheckCollation(_, sql) => sql,
            CascadeRequest::Read(step) => {
                step.read_sql().expect("invariant: a step that is read has columns to read")
            }
            CascadeRequest::Write(step) => step.write_sql(),
            CascadeRequest::WriteOnly(step, hashes) => step.write_sql_of(&hashes),
            // These three read and write `dm_row_owner`, which records the shard of a child row
            // that no parent row identifies.
            CascadeRequest::ReadOwners(shard, hashes) => {
                row_owner::query(target, &shard, &hashes).into_bytes()
            }
            CascadeRequest::Record(shard, hashes) => {
                row_owner::put(target, &shard, &hashes).into_bytes()
            }
            CascadeRequest::Forget(shard, hashes) => {
                row_owner::remove(target, &shard, &hashes).into_bytes()
            }
            CascadeRequest::ScheduleCheck(table) => {
                tables_to_check.lock().insert(table.clone(), *transaction);
                table_check::put(target, &table, *transaction).sql
            }
        })
    }
}
