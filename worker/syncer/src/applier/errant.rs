//! Stores the record of errant GTIDs before a job whose low watermark passes one of them.
//!
//! The record lists the errant transactions that changed no migrated table, and so need not prevent
//! a switch to the primary. A new owner does not read the binlog below the low watermark again, so
//! it could not find that out any more (exactly-once.md rule 10).

use super::{ApplierEnd, ApplierJob, ApplierTask, TransactionRetries};

/// The record has a transaction of its own, so that no batch or DDL keeps its row locked. One write
/// covers everything that the reader has read ahead.
pub(super) async fn store_before(
    task: &mut ApplierTask,
    job: &ApplierJob,
) -> Result<(), ApplierEnd> {
    let (batch, progress) = match job {
        ApplierJob::Run(batch) => (Some(batch.id), &batch.progress),
        ApplierJob::IdleProgress { batch, progress, .. } => (Some(*batch), progress),
        ApplierJob::Ddl(command) => (None, &command.done),
        ApplierJob::SkipDdl(skip) => (None, &skip.done),
    };
    let Some(ownership) = task.shared.ownership.upgrade() else { return Ok(()) };
    let Some(due) = ownership.errant.due_at(&progress.low_watermark_location).await else {
        return Ok(());
    };

    let statements = [dm_store::errant::put(&ownership.target, &ownership.config, &due.record)];
    let update = task.row.touch();
    let mut retry = TransactionRetries::new(batch);
    loop {
        let (outcome, _) = Box::pin(task.execute(&update, &statements)).await;
        if outcome.is_committed() {
            due.acknowledge();
            return Ok(());
        }
        retry.after(outcome).await?;
    }
}
