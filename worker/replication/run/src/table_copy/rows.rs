//! Prepares one table's target for a table copy, and writes the snapshot's rows.
//!
//! The target is the table's `Own`, or merged from shards whose rows are `Marked` by a column or `Unmarked`. `Refill`
//! first deletes the table's old rows. `Overwrite` deletes each row by key just before inserting it. `Insert` records
//! the keys of each INSERT as a *batch*, so that an interrupted copy can be undone. These methods use a plain INSERT,
//! so a duplicate key is an error. `now` is the source's definition, and `there` the target's.

use dm_copy_plan::copy::{Copy, Verb};
use dm_ddl::table::Table;
use dm_fence::{ReadPoint, TableProgress};
use dm_model::{
    TableName,
    error::{Chain, Retry},
};
use dm_mysql::error_number;
use dm_replication::{
    table_copy::{Error, Fit, Method, TargetKind, mark_condition},
    table_stream::TargetRows,
};
use dm_row::{literal::Dialect, mapping::Mapping};
use dm_store::fence::{SqlWrite, table_copy};
use dm_subtask::{
    end::EarlyEnd,
    table_snapshot::{RowBatch, RowRequest, TableSnapshot},
    target::{refused_insert, writer::WriteRefusal},
};
use tokio::sync::mpsc;
use tracing::{info, warn};

use super::{CopyJob, TableCopyPlan, failed};

const ROWS_PER_DELETE: u64 = 10_000;
/// A batch number is the version of the writer's progress row, followed by this many bits that number the INSERTs of
/// the transaction.
const INSERT_BITS: u32 = 16;

impl CopyJob {
    /// Copies one table, and returns the number of rows written.
    pub(super) async fn copy_table(
        &self,
        plan: &TableCopyPlan,
        snapshot: &mut dyn TableSnapshot,
        point: &ReadPoint,
    ) -> Result<u64, EarlyEnd> {
        let (table, target) = (&plan.due.row.table, &plan.due.target);
        info!(%table, target = %target.table, method = plan.method.as_str(), "copying a table");
        self.notify(format!("it removes old rows of {table} from the target"));
        // Undo the INSERTs of an interrupted attempt.
        self.remove_batches(plan, plan.void_batch).await?;
        let mut row = plan.due.row.clone();
        row.progress = TableProgress::at(point.clone());
        // What a retry will find if this attempt is interrupted: an arbitrary part of the rows, the rows of the
        // recorded batches, or the right keys with possibly old values. `Repair` overwrites an `Own` target with
        // REPLACE.
        row.reason.rows = match plan.method {
            Method::Refill => TargetRows::Partial,
            Method::Insert => TargetRows::Inserted,
            Method::Overwrite | Method::Repair => TargetRows::Keys,
            Method::Leave | Method::Resume => {
                warn!(%table, "the table is gone from the source: the target keeps the rows that it has");
                return Ok(0);
            }
        };
        // If the source has dropped the table, only remove its target table, or its rows from a merged one.
        let Some(now) = plan.table_def() else {
            self.write(&[self.put(&row)]).await?;
            if plan.kind == TargetKind::Own {
                self.drop_target(plan).await?;
            } else {
                self.delete_rows(plan).await?;
            }
            return Ok(0);
        };
        let mut there = snapshot.ensure_target(table, target).await?;
        if plan.kind != TargetKind::Own {
            // Fail before deleting anything if the shard's columns cannot be mapped to the merged table.
            self.compile(plan, &now, &there)?;
        }
        self.write(&[self.put(&row)]).await?;
        self.delete_rows(plan).await?;
        if plan.kind == TargetKind::Own {
            Box::pin(self.fit(plan, &now, &there)).await?;
            there = snapshot.ensure_target(table, target).await?;
        }
        // A later attempt alters the target starting from this table definition.
        self.write(&self.put_table_def(plan, point)).await?;
        let (batches, received) = mpsc::channel(1);
        let copy = self.compile(plan, &now, &there)?;
        let mapping = copy.mapping().clone();
        let request = RowRequest {
            copy,
            verb: if plan.method == Method::Repair && !mapping.may_merge_keys() { Verb::Replace } else { Verb::Insert },
            needs_conditions: matches!(plan.method, Method::Insert | Method::Overwrite),
            n_shrinks: self.order.n_refusals,
            batches,
        };
        let (read, written) = tokio::join!(snapshot.read(request), self.write_rows(plan, &mapping, received));
        written.and_then(|n_rows| read.map(|()| n_rows))
    }

    /// Maps the source's columns to the target's, for generating the INSERTs. Fails if they are incompatible.
    fn compile(&self, plan: &TableCopyPlan, now: &Table, there: &Table) -> Result<Copy, EarlyEnd> {
        let spec = plan.due.spec(&self.config, now, there);
        let mapping = if self.config.merges.is_sharded { Mapping::of_shard(&spec) } else { Mapping::build(&spec) };
        let refused =
            |error| Error::Rows { table: spec.source.clone(), why: Chain(&error).to_string(), retry: Retry::Never };
        Ok(Copy::with_mapping(&spec, mapping.map_err(refused).map_err(failed)?))
    }

    /// Commits each received group of INSERTs as one transaction. `conditions` are the WHERE conditions that match the
    /// keys of their rows.
    async fn write_rows(
        &self,
        plan: &TableCopyPlan,
        mapping: &Mapping,
        mut batches: mpsc::Receiver<RowBatch>,
    ) -> Result<u64, EarlyEnd> {
        let (table, n_expected) = (&plan.due.row.table, plan.source.as_ref().map_or(0, |(entry, _)| entry.rows));
        let mut n_copied = 0;
        loop {
            self.notify(format!("{n_copied} of about {} rows of {table} are copied", n_expected.max(n_copied)));
            let Ok(batch) = tokio::time::timeout(dm_store::fence::Applier::PING_INTERVAL, batches.recv()).await else {
                self.writer.lock().await.ping().await;
                continue;
            };
            let Some(RowBatch { inserts, conditions, n_rows }) = batch else { return Ok(n_copied) };
            let first = self.writer.lock().await.row().row_version << INSERT_BITS;
            let mut statements = Vec::new();
            for (number, condition) in (first..).zip(&conditions) {
                match plan.method {
                    Method::Overwrite => statements.push(delete(&plan.due.target.table, condition)),
                    Method::Insert => {
                        statements.push(table_copy::put_batch(&self.ownership.target, table, number, condition))
                    }
                    Method::Refill | Method::Repair | Method::Leave | Method::Resume => {}
                }
            }
            if plan.method == Method::Repair && mapping.may_merge_keys() {
                statements.extend(refused_insert::make_room(mapping, &inserts));
            }
            statements.extend(inserts);
            if let Err(refusal) = self.try_write(&statements).await {
                // Find the row that the target rejected, for `show-refused-row`.
                if matches!(refusal, WriteRefusal::Data { .. })
                    && let Some(row) = refused_insert::find(&mut *self.writer.lock().await, mapping, &statements).await
                {
                    self.ownership.context.cell.refused_rows().record(row);
                }
                return Err(of_rows(plan, refusal));
            }
            n_copied += n_rows;
        }
    }

    /// Removes the table's batch records, and deletes the rows that the batches after `void` have inserted.
    pub(super) async fn remove_batches(&self, plan: &TableCopyPlan, void: u64) -> Result<(), EarlyEnd> {
        let (fence, table) = (&self.ownership.target, &plan.due.row.table);
        let (mut conn, mut last) = (self.connect().await?, 0);
        while let Some((number, condition)) = table_copy::next_batch(&mut conn, fence, table, last).await? {
            if number > void && condition.is_empty() {
                return Err(failed(
                    plan.due.refusal("its copy was interrupted, and the target has no unique key without NULL"),
                ));
            }
            let mut statements = vec![table_copy::remove_batch(fence, table, number)];
            statements.extend((number > void).then(|| delete(&plan.due.target.table, &condition)));
            self.try_write(&statements).await.map_err(|refusal| of_rows(plan, refusal))?;
            last = number;
        }
        let _closed = conn.disconnect().await;
        Ok(())
    }

    /// Deletes the table's old rows in chunks. `Unmarked` rows cannot be distinguished from those of other shards, so
    /// they stay. `extracted` are the marking columns, which hold the source, database or table name.
    async fn delete_rows(&self, plan: &TableCopyPlan) -> Result<(), EarlyEnd> {
        let target = &plan.due.target;
        let condition = match plan.kind {
            TargetKind::Unmarked => return Ok(()),
            _ if plan.method == Method::Repair => return Ok(()),
            TargetKind::Own if target.extracted.is_empty() => "TRUE".to_owned(),
            TargetKind::Own | TargetKind::Marked => mark_condition(&target.extracted),
        };
        // The target may have rejected a transaction as too large, so each rejection reduces the size to a quarter.
        let limit = ROWS_PER_DELETE >> (2 * self.order.n_refusals);
        let statements = [delete(&target.table, format!("{condition} LIMIT {limit}").as_bytes())];
        while self.try_write(&statements).await.map_err(|refusal| of_rows(plan, refusal))?.first() != Some(&0) {}
        Ok(())
    }

    /// Alters the target table to match the source's definition. If the target rejects that during a `Refill`, a table
    /// without columns or indexes of its own is dropped, to be created again.
    async fn fit(&self, plan: &TableCopyPlan, now: &Table, there: &Table) -> Result<(), EarlyEnd> {
        let (fit, target) = (Fit::new(&self.config, &plan.due, now), &plan.due.target.table);
        // TiDB refuses many combinations of clauses.
        let n_together = if self.config.dialect == Dialect::TiDb { 1 } else { usize::MAX };
        let changes: Vec<String> = fit.clauses(there).chunks(n_together).map(|clauses| clauses.join(", ")).collect();
        for change in changes.into_iter().chain(fit.partition_clause(there)) {
            match self.ddl(target, format!("ALTER TABLE {target} {change}")).await {
                Ok(()) => {}
                Err(WriteRefusal::EarlyEnd(early_end)) => return Err(early_end),
                Err(WriteRefusal::Data { .. }) if plan.method == Method::Refill && fit.is_plain(there) => {
                    return self.drop_target(plan).await;
                }
                Err(WriteRefusal::Data { number, message }) => {
                    let (table, why) = (plan.due.row.table.clone(), format!("error {number}{message}"));
                    return Err(failed(Error::TableDef { table, target: target.clone(), why }));
                }
            }
        }
        Ok(())
    }

    pub(super) async fn drop_target(&self, plan: &TableCopyPlan) -> Result<(), EarlyEnd> {
        let target = &plan.due.target.table;
        self.ddl(target, format!("DROP TABLE IF EXISTS {target}")).await.map_err(WriteRefusal::into_early_end)
    }

    async fn ddl(&self, target: &TableName, statement: String) -> Result<(), WriteRefusal> {
        info!(%statement, "the target is changed for a table's copy");
        Box::pin(self.writer.lock().await.ddl(target, statement)).await
    }
}

fn delete(target: &TableName, condition: &[u8]) -> SqlWrite {
    SqlWrite::new([format!("DELETE FROM {target} WHERE ").as_bytes(), condition].concat())
}

/// Converts a refused write to an error. In a merged table it is retried: a row may be moving between shards, or the
/// lock may have changed the definition.
fn of_rows(plan: &TableCopyPlan, refusal: WriteRefusal) -> EarlyEnd {
    match refusal {
        WriteRefusal::EarlyEnd(early_end) => early_end,
        WriteRefusal::Data { number, message } => {
            let may_pass = plan.kind != TargetKind::Own || error_number::is_too_large(number);
            let retry = if may_pass { Retry::Backoff } else { Retry::Never };
            failed(Error::Rows { table: plan.due.row.table.clone(), why: format!("error {number}{message}"), retry })
        }
    }
}
