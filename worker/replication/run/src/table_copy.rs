//! One attempt to copy a table and its foreign-key group while the streams run (internals/table-copy.md).
//!
//! [`survey`] chooses the methods, [`replay`] reads the binlog up to the snapshot, and [`rows`] writes. A running job
//! owns its tables' rows in `dm_table_stream`. It may be cancelled at any point: these rows always describe what the
//! target contains.

mod recreate;
mod replay;
mod rows;
mod survey;

use std::sync::Arc;

use dm_copy_plan::overlap_filter::Copied;
use dm_ddl::table::Table;
use dm_fence::{IntentState, ReadPoint, StreamId, TableProgress};
use dm_model::{TableName, error::Report};
use dm_mysql::{Purpose, schema::TableEntry};
use dm_replication::{
    engine::Config,
    table_copy::{CopyOrder, DueTable, Error, Method, TargetKind, parents, state_after_repair},
    table_stream::{TableState, TableStream},
};
use dm_runtime::clock;
use dm_schema::StoredTableDef;
use dm_store::fence::{SqlWrite, intent};
use dm_subtask::{
    end::EarlyEnd,
    log_field,
    ownership::Ownership,
    table_snapshot::{Snapshots, SourceTables},
    target::writer::{WriteRefusal, Writer},
};
use mysql_async::{Conn, prelude::Queryable};
use tokio::sync::{Mutex, watch};
use tracing::info;

use crate::table_defs;

/// The applier of [`StreamId::TABLE_COPY`] that writes the copy. Appliers with lower numbers apply the binlog.
pub(super) const WRITER: u16 = 4;

pub(super) struct CopyJob {
    pub(super) ownership: Arc<Ownership>,
    pub(super) config: Arc<Config>,
    /// What the task's initial full copy contains.
    pub(super) copied: Copied,
    pub(super) snapshots: &'static dyn Snapshots,
    /// The tables to copy from one snapshot, and the counts of failed attempts.
    pub(super) order: CopyOrder,
    pub(super) is_in_safe_mode: bool,
    /// Whoever holds this mutex can cancel the job between two transactions.
    pub(super) writer: Arc<Mutex<Writer>>,
    /// A sentence for `query-status`.
    pub(super) progress: watch::Sender<String>,
}

#[derive(Debug)]
pub(super) enum CopyEnd {
    Complete,
    /// The copy was to repair differing values, but the source has dropped or renamed the table (`Method::Resume`).
    /// Nothing was written, and the table resumes from the binlog.
    Unnecessary,
    /// These tables belong to the foreign-key group, too.
    NeedsTables(Vec<TableName>),
    /// The shard-DDL lock must first accept these shards with these definitions.
    NeedsLock(Vec<(TableName, Table)>),
}

/// How one table is copied.
struct TableCopyPlan {
    /// The table's stored state (`row`), its target, and the definition that the lock has accepted (`joined`).
    due: DueTable,
    /// `None` if the table no longer exists in the source.
    source: Option<(TableEntry, Table)>,
    /// Whether the target table is this table's `Own`, or shared with other shards.
    kind: TargetKind,
    method: Method,
    /// Rows that an earlier attempt inserted in batches above this number are still in the target, and have to be
    /// deleted.
    void_batch: u64,
    /// The tables whose foreign keys would not fit this one after an automatic copy.
    stale_children: Vec<TableName>,
}

impl TableCopyPlan {
    /// The source's current definition, keeping the marks on columns whose ADD COLUMN was skipped in the target.
    fn table_def(&self) -> Option<Table> {
        self.source.as_ref().map(|(_, now)| self.due.to_store(now))
    }
}

impl CopyJob {
    pub(super) async fn run(self) -> Result<CopyEnd, EarlyEnd> {
        Box::pin(self.end_old_ddl()).await?;
        let mut plans = Box::pin(self.survey()).await?;
        if plans.iter().any(|plan| plan.method == Method::Resume) {
            return Ok(CopyEnd::Unnecessary);
        }
        let fk_group: Vec<TableName> = plans.iter().map(|plan| plan.due.row.table.clone()).collect();
        let (mut missing, mut shards, mut begun) = (Vec::new(), Vec::new(), Vec::new());
        // Find what must happen first: parents that are missing from the group, and shards that have not joined.
        for plan in &mut plans {
            // Once `begun` is written, the table can no longer abandon the copy and resume from its old position.
            if let TableState::Copy { can_resume, .. } = &mut plan.due.row.reason.state {
                *can_resume = false;
            }
            begun.push(self.put(&plan.due.row));
            missing.extend(plan.stale_children.iter().filter(|it| !fk_group.contains(it)).cloned());
            let (table, Some(now)) = (&plan.due.row.table, plan.table_def()) else { continue };
            missing
                .extend(parents(&self.config, table, &now, plan.kind).into_iter().filter(|it| !fk_group.contains(it)));
            if self.config.merges.is_sharded && plan.kind != TargetKind::Own && plan.due.joined.as_ref() != Some(&now) {
                shards.push((table.clone(), now));
            }
        }
        if !missing.is_empty() {
            return Ok(CopyEnd::NeedsTables(missing));
        }
        self.write(&begun).await?;
        if !shards.is_empty() {
            return Ok(CopyEnd::NeedsLock(shards));
        }
        Box::pin(self.copy(&plans, &fk_group)).await?;
        Ok(CopyEnd::Complete)
    }

    /// Takes a snapshot, finds its `point` in the numbered binlog, and copies the rows. The tables then resume
    /// replication from that point.
    async fn copy(&self, plans: &[TableCopyPlan], fk_group: &[TableName]) -> Result<(), EarlyEnd> {
        let main = self.main_watermark().await?;
        self.notify("it takes a snapshot of the source".to_owned());
        let tables: SourceTables = plans.iter().map(|plan| (plan.due.row.table.clone(), plan.source.clone())).collect();
        let mut snapshot = self.snapshots.open(Arc::clone(&self.ownership), tables).await?;
        let position = snapshot.position();
        let point = Box::pin(self.read_to_snapshot(plans, main, position)).await?;
        Box::pin(self.recreate_targets(plans, snapshot.as_mut(), &point)).await?;
        let mut complete = Vec::new();
        for plan in plans {
            let n_rows = Box::pin(self.copy_table(plan, snapshot.as_mut(), &point)).await?;
            let state = self.state_after(plan, n_rows).await?;
            let (table, progress) = (plan.due.row.table.clone(), TableProgress::at(point.clone()));
            let mut row = TableStream::new(table, progress, state, clock::wall());
            // A common partner makes the whole group resume in one stream.
            row.reason.partners.extend(fk_group.first().cloned());
            complete.push(self.put(&row));
            complete.extend(self.put_table_def(plan, &point));
        }
        drop(snapshot);
        self.write(&complete).await?;
        info!(tables = log_field::list(fk_group), location = %point.location, "tables are copied");
        // Delete the records for undoing an interrupted copy. `u64::MAX` keeps all inserted rows.
        for plan in plans {
            self.remove_batches(plan, u64::MAX).await?;
        }
        Ok(())
    }

    /// The table's state after the copy. A `Repair` overwrites rows but does not delete those that the source lacks, so
    /// an operator has to decide if the row counts differ.
    async fn state_after(&self, plan: &TableCopyPlan, n_rows: u64) -> Result<TableState, EarlyEnd> {
        if plan.method != Method::Repair {
            return Ok(TableState::Ready);
        }
        let (mut conn, sql) = (self.connect().await?, format!("SELECT COUNT(*) FROM {}", plan.due.target.table));
        let counted = conn.query_first::<u64, _>(&sql).await;
        let n_there = counted.map_err(|source| dm_mysql::Error::Execute { sql, source })?.unwrap_or_default();
        let _closed = conn.disconnect().await;
        Ok(state_after_repair(&plan.due.row.table, n_rows, n_there))
    }

    /// A DDL of an earlier attempt must not take effect after the rows of this one.
    async fn end_old_ddl(&self) -> Result<(), EarlyEnd> {
        for intent in intent::read(&mut self.connect().await?, &self.ownership.target).await? {
            if intent.stream == StreamId::TABLE_COPY && intent.state == IntentState::Sent {
                self.writer.lock().await.end_ddl(&intent).await.map_err(WriteRefusal::into_early_end)?;
            }
        }
        Ok(())
    }

    fn put(&self, row: &TableStream) -> SqlWrite {
        table_defs::put_table(&self.ownership.target, row)
    }

    fn put_table_def(&self, plan: &TableCopyPlan, point: &ReadPoint) -> Vec<SqlWrite> {
        let (table, table_def) = (plan.due.row.table.clone(), plan.table_def().map(Arc::new));
        let mut stored = StoredTableDef::new(table, point.number, table_def);
        // The source has dropped this shard, but its rows stay in the merged table.
        if plan.method == Method::Leave {
            stored.existence = dm_fence::Existence::RowsLeft;
        }
        table_defs::put(&self.ownership.target, &[stored], &[])
    }

    async fn write(&self, statements: &[SqlWrite]) -> Result<Vec<u64>, EarlyEnd> {
        self.try_write(statements).await.map_err(WriteRefusal::into_early_end)
    }

    async fn try_write(&self, statements: &[SqlWrite]) -> Result<Vec<u64>, WriteRefusal> {
        Box::pin(self.writer.lock().await.write(statements)).await
    }

    async fn connect(&self) -> Result<Conn, EarlyEnd> {
        Ok(Box::pin(self.ownership.target.connector().for_purpose(Purpose::Check).connect()).await?)
    }

    fn notify(&self, progress: String) {
        self.progress.send_replace(progress);
    }
}

fn failed(error: Error) -> EarlyEnd {
    Report::from(error).into()
}

/// An error after which the copy is retried automatically.
fn not_now(why: impl Into<String>) -> EarlyEnd {
    failed(Error::NotNow(why.into()))
}
