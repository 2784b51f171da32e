//! One attempt to prepare the copy of a table and its foreign-key group (internals/table-copy.md).
//!
//! [`planning`] chooses the methods, [`replay`] reads the binlog up to the snapshot, and [`target`]
//! empties and alters the target tables. Rounds then copy the rows. A running job owns its tables'
//! rows in `dm_table_stream`. It may be cancelled at any point: these rows always describe what the
//! target contains.
//!
//! A `row` is here such a stored state (`TableStream`), and `now` a table's current definition in
//! the source. A table that is repaired has its rows replaced by key. The new origin of a reference
//! table is copied, too. These two kinds are copied by the job itself, from one read view.

mod departed;
mod missing_rows;
mod permit;
mod planning;
mod recreate;
pub(crate) mod reference;
mod renamed_away;
mod replay;
mod target;

use std::{collections::BTreeSet, sync::Arc};

use dm_copy::{Copier, Round, RoundKind, View};
use dm_copy_plan::{chunk_map::ChunkMap, coverage::Unfinished};
use dm_ddl::table::Table;
use dm_fence::{
    IntentState, ReadPoint, Restart, StreamId, TableProgress, departure::provenance::Permit,
};
use dm_model::{TableName, error::Report};
use dm_mysql::Purpose;
use dm_replication::{
    engine::Config,
    table_copy::{CopyOrder, DueTable, Error, Method, TargetKind, parents, state_after_repair},
    table_stream::{TableState, TableStream},
};
use dm_runtime::clock;
use dm_schema::{KeptRows, RenamedToExcluded, StoredTableDef};
use dm_store::fence::{SqlWrite, chunk, intent, stream};
use dm_subtask::{
    end::{EarlyEnd, Stop},
    log_field,
    ownership::Ownership,
    status::ShardChange,
    target::writer::{WriteRefusal, Writer},
};
use mysql_async::Conn;
use tokio::sync::{Mutex, watch};
use tokio_util::sync::CancellationToken;
use tracing::info;

use crate::table_defs;

/// The applier of [`StreamId::TABLE_COPY`] that prepares the target. Appliers with lower numbers
/// apply the binlog.
pub(super) const WRITER: u16 = 4;

pub(super) struct CopyJob {
    pub(super) ownership: Arc<Ownership>,
    pub(super) config: Arc<Config>,
    pub(super) copier: Arc<Copier>,
    /// What an earlier copy has left.
    pub(super) unfinished: Unfinished,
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
    Prepared,
    /// The copy was to repair differing values, but the source has dropped or renamed the table
    /// (`Method::Resume`). Nothing was written, and the table resumes from the binlog.
    Unnecessary,
    /// These tables belong to the foreign-key group, too.
    NeedsTables(Vec<TableName>),
    /// The shard-DDL lock must first accept these shards with these definitions.
    NeedsLock(Vec<(TableName, Table)>),
}

/// How one table is copied.
struct TableCopyPlan {
    /// The table's stored state (`row`), its target, and the definition that the lock has accepted
    /// (`joined`).
    due: DueTable,
    /// `None` if the table no longer exists in the source.
    source: Option<Table>,
    /// Whether the target table is this table's `Own`, or shared with other shards.
    kind: TargetKind,
    /// How the old rows in the target are replaced.
    method: Method,
    /// The tables whose foreign keys would not fit this one after an automatic copy.
    stale_children: Vec<TableName>,
    /// The table is the new origin of a reference table, whose rows it replaces in place.
    takes_over: bool,
    /// Allows deleting the rows with the mark of a `Marked` shard. `None` if there are none.
    permit: Option<Permit>,
}

impl TableCopyPlan {
    /// The source's current definition, keeping the marks on columns whose ADD COLUMN was skipped
    /// in the target.
    fn table_def(&self) -> Option<Table> {
        self.source.as_ref().map(|now| self.due.to_store(now))
    }
}

impl CopyJob {
    pub(super) async fn run(self) -> Result<CopyEnd, EarlyEnd> {
        Box::pin(self.end_old_ddl()).await?;
        Box::pin(self.require_present_rules()).await?;
        Box::pin(missing_rows::check_source(&self)).await?;
        let mut plans = Box::pin(self.plan_tables()).await?;
        if plans.iter().any(|plan| plan.method == Method::Resume) {
            return Ok(CopyEnd::Unnecessary);
        }

        // A candidate may be copied only with the definition that the shard-DDL lock has accepted
        // (`joined`).
        let has_changed = |plan: &&TableCopyPlan| {
            plan.due.row.is_candidate() && plan.table_def() != plan.due.joined
        };
        if let Some(plan) = plans.iter().find(has_changed) {
            return Err(not_now(format!("the source has changed {}", plan.due.row.table)));
        }

        Box::pin(departed::check(&self, &plans)).await?;

        let fk_group: Vec<TableName> =
            plans.iter().map(|plan| plan.due.row.table.clone()).collect();
        let mut missing = Vec::new();
        let mut shards = Vec::new();
        let mut begun = Vec::new();

        // Find what must happen first: parents that are missing from the group, and shards that
        // have not joined.
        for plan in &mut plans {
            // Once `begun` is written, the table can no longer abandon the copy and resume from its
            // old position.
            if let TableState::Copy { can_resume, .. } = &mut plan.due.row.reason.state {
                *can_resume = false;
            }

            begun.push(self.put(&plan.due.row));
            missing.extend(plan.stale_children.iter().filter(|it| !fk_group.contains(it)).cloned());
            let table = &plan.due.row.table;
            let Some(now) = plan.table_def() else { continue };

            missing.extend(parents(&self.config, table, &now, plan.kind).into_iter().filter(
                |parent| !fk_group.contains(parent) && !self.order.complete.contains(parent),
            ));

            if self.config.merges.is_sharded
                && plan.kind != TargetKind::Own
                && plan.due.joined.as_ref() != Some(&now)
            {
                shards.push((table.clone(), now));
            }
        }

        missing.extend(Box::pin(self.waiting_children(&fk_group)).await?);
        if !missing.is_empty() {
            return Ok(CopyEnd::NeedsTables(missing));
        }

        self.write(&begun).await?;
        if !shards.is_empty() {
            return Ok(CopyEnd::NeedsLock(shards));
        }

        Box::pin(permit::obtain(&self, &mut plans)).await?;
        Box::pin(self.prepare(&plans, &fk_group)).await?;

        Ok(CopyEnd::Prepared)
    }

    /// Takes a snapshot of the definitions, finds its `point` in the numbered binlog, and prepares
    /// the targets. The tables then resume replication from that point, with all their chunks left
    /// to copy.
    async fn prepare(
        &self,
        plans: &[TableCopyPlan],
        fk_group: &[TableName],
    ) -> Result<(), EarlyEnd> {
        let main = self.main_watermark().await?;
        self.notify("it takes a snapshot of the source".to_owned());

        // These tokens are never cancelled: the job is dropped instead.
        let stop = Stop { drain: CancellationToken::new(), kill: CancellationToken::new() };
        let round = Round::new(&self.copier, &self.ownership, &stop, RoundKind::Repair)?;
        let mut view = round.open_view(Some(&fk_group.iter().cloned().collect())).await?;
        if let Some(plan) =
            plans.iter().find(|plan| view.table_def(&plan.due.row.table) != plan.source.as_ref())
        {
            return Err(not_now(format!(
                "{} was altered in the source meanwhile",
                plan.due.row.table
            )));
        }

        let to_repair: Vec<&TableCopyPlan> =
            plans.iter().filter(|plan| plan.method == Method::Repair || plan.takes_over).collect();
        // Only a repair reads rows from this view. The other tables need just its definitions and
        // its position.
        if to_repair.is_empty() {
            view.close();
        }

        let point = Box::pin(self.read_to_snapshot(plans, main, view.position.clone())).await?;
        Box::pin(self.prepare_references(plans, &view)).await?;
        Box::pin(self.recreate_targets(plans, &view, &point)).await?;
        for plan in plans.iter().filter(|plan| !plan.takes_over) {
            Box::pin(self.prepare_target(plan, &view, &point)).await?;
        }

        let state = Box::pin(self.repair(&to_repair, round, view)).await?;
        let fence = &self.ownership.target;
        let mut statements = Vec::new();
        let chunk_map =
            ChunkMap::new(chunk::load_unfinished(&mut self.connect().await?, fence).await?);

        for plan in plans {
            let table = &plan.due.row.table;
            let mut row = TableStream::new(
                table.clone(),
                TableProgress::at(point.clone()),
                state.clone(),
                clock::wall(),
            );

            // A common partner makes the whole group resume in one stream.
            row.reason.partners.extend(fk_group.first().cloned());
            row.reason.partners.extend_from_slice(&self.order.complete);
            statements.extend([self.put(&row), chunk::remove(fence, table)]);
            statements.extend(self.put_table_def(plan, &point));
            statements.extend(permit::records(fence, plan));

            // What is left for the rounds to copy: all rows, into an empty table or over the
            // existing keys; or nothing, if this job has copied the rows or the table is gone.
            let chunks = match plan.method {
                _ if plan.takes_over => Vec::new(),
                Method::Refill | Method::Insert | Method::Upsert if plan.source.is_some() => {
                    vec![dm_fence::ChunkRow::unplanned(table.clone(), Restart::Empty)]
                }
                Method::Overwrite => {
                    chunk_map.to_overwrite(table).map_err(dm_copy::error::Error::from)?
                }
                Method::Refill
                | Method::Insert
                | Method::Upsert
                | Method::Repair
                | Method::Leave
                | Method::Resume => Vec::new(),
            };
            statements.extend(chunk::put_all(fence, &chunks));
        }

        self.write(&statements).await?;
        for plan in
            plans.iter().filter(|it| it.method == Method::Leave && it.kind != TargetKind::Own)
        {
            let recent_ddls = self.ownership.context.cell.recent_ddls();
            recent_ddls.shard_changed(ShardChange::Left, &plan.due.row.table);
        }
        info!(
            tables = log_field::list(fk_group),
            location = %point.location,
            "tables are prepared for their copy"
        );
        dm_subtask::fail_point::pass("table-copy-prepared");

        Ok(())
    }

    /// Replaces the tables' rows from this one view, and returns their next state. Rows that the
    /// source lacks stay, so an operator has to decide if the row counts differ.
    async fn repair(
        &self,
        plans: &[&TableCopyPlan],
        round: Round<'_>,
        view: View,
    ) -> Result<TableState, EarlyEnd> {
        if plans.is_empty() {
            return Ok(TableState::Ready);
        }

        let fence = &self.ownership.target;
        let tables: BTreeSet<TableName> = plans.iter().map(|it| it.due.row.table.clone()).collect();
        self.notify(format!("it replaces the rows of {}", log_field::list(&tables)));

        let mut rows =
            stream::rows(&mut self.connect().await?, fence, StreamId::TABLE_COPY).await?;
        rows.retain(|row| row.applier < WRITER);
        for table in &tables {
            self.write(&chunk::restart(fence, table, Restart::Empty)).await?;
        }
        round.copy(view, &tables, rows).await?;

        let mut conn = self.connect().await?;
        let unfinished = table_defs::load_unfinished(&mut conn, fence).await?;
        let mut state = TableState::Ready;

        for TableCopyPlan { due, takes_over, .. } in plans {
            let table = &due.row.table;
            if unfinished.contains_key(table) {
                let why = format!("the source has altered {table} or closed the connection");
                return Err(not_now(why));
            }

            let (n_rows, _) = self.copier.rows_of(table);
            let sql = format!("SELECT COUNT(*) FROM {}", due.target.table);
            let counted = dm_mysql::query::typed::one(&mut conn, &sql).await;
            let n_there = counted.map_err(|source| dm_mysql::Error::Execute { sql, source })?;

            // The next attempt finds out whether the origin still lacks a key.
            if *takes_over && n_there != n_rows {
                return Err(not_now(format!(
                    "{table} has {n_rows} rows, and its target {n_there}"
                )));
            }
            state = state_after_repair(table, n_rows, n_there);
        }

        let _closed = conn.disconnect().await;

        Ok(state)
    }

    /// A DDL of an earlier attempt must not take effect after the rows of this one.
    async fn end_old_ddl(&self) -> Result<(), EarlyEnd> {
        for intent in intent::read(&mut self.connect().await?, &self.ownership.target).await? {
            if intent.stream == StreamId::TABLE_COPY && intent.state == IntentState::Sent {
                self.writer
                    .lock()
                    .await
                    .end_ddl(&intent)
                    .await
                    .map_err(WriteRefusal::into_early_end)?;
            }
        }
        Ok(())
    }

    fn put(&self, row: &TableStream) -> SqlWrite {
        table_defs::put_table(&self.ownership.target, row)
    }

    fn put_table_def(&self, plan: &TableCopyPlan, point: &ReadPoint) -> Vec<SqlWrite> {
        let table = plan.due.row.table.clone();
        let table_def = plan.table_def().map(Arc::new);
        let mut stored = StoredTableDef::new(table, point.number, table_def);

        // The table is gone from the source, and its rows are still in the target.
        if plan.method == Method::Leave {
            stored.existence = dm_fence::Existence::RowsLeft;
            stored.departure = plan.due.departure(&self.config, plan.kind).map(Box::new);
            if stored.departure.is_none() && plan.kind != TargetKind::Own {
                stored.kept_rows = Some(Box::new(KeptRows::In(plan.due.target.table.clone())));
            }
            if renamed_away::is_possible(self, &plan.due, plan.kind) {
                stored.renamed_to_excluded =
                    Some(RenamedToExcluded { table_def: plan.due.stored.clone() });
            }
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
        Ok(Box::pin(self.ownership.target.connector().for_purpose(Purpose::Check).connect())
            .await?)
    }

    fn notify(&self, progress: String) {
        self.progress.send_replace(progress);
    }
}

fn failed(error: Error) -> EarlyEnd {
    Report::from(error).into()
}

/// An error after which the copy is retried automatically.
pub(super) fn not_now(why: impl Into<String>) -> EarlyEnd {
    failed(Error::NotNow(why.into()))
}
