//! Fenced writes through a progress row that no applier is using, because its stream has not
//! started or is closed.
//!
//! Every transaction in the target begins with the fence: an UPDATE of a progress row that matches
//! only under this owner's epoch and the row's last version. Two connections that shared a row
//! would invalidate each other's version. So these functions borrow an idle row for a temporary
//! connection, and give it back with its new version.

use dm_fence::{CommittedAbove, Intent, Progress, ProgressRow, ReadPoint, StreamId};
use dm_model::error::{Report, Retry};
use dm_store::fence::{SqlWrite, outcome::OWNERSHIP_ENDED, stream};
use dm_subtask::{
    end::EarlyEnd,
    ownership::Ownership,
    target::writer::{WriteRefusal, Writer},
};

/// The number of progress rows with which the control stream begins. One fences the moves of tables
/// between streams. The others fence the DDL of merged tables, and more are added if these are busy
/// for long.
const N_CONTROL_ROWS: u16 = 4;

/// The progress that leaves `row` as it is. Its committed-above set is empty, because a write only
/// adds to the row's.
pub(crate) fn progress_of(row: &ProgressRow) -> Progress {
    Progress {
        transactions: Vec::new(),
        low_watermark: row.low_watermark,
        low_watermark_location: row.low_watermark_location.clone(),
        committed_above: CommittedAbove::new(),
        committed_above_gtid: row.committed_above_gtid.clone(),
        source_uuid: row.source_uuid.clone(),
        src_ts: row.src_ts,
    }
}

/// Commits `statements` in one transaction, and leaves the progress unchanged.
pub(crate) async fn write(
    ownership: &Ownership,
    row: &mut ProgressRow,
    statements: &[SqlWrite],
) -> Result<(), EarlyEnd> {
    let progress = progress_of(row);
    advance(ownership, row, progress, statements).await
}

/// Commits `progress` and `statements` in one transaction.
pub(crate) async fn advance(
    ownership: &Ownership,
    row: &mut ProgressRow,
    progress: Progress,
    statements: &[SqlWrite],
) -> Result<(), EarlyEnd> {
    with_writer(ownership, row, async |writer| writer.advance(progress, statements).await).await
}

/// Cancels a DDL statement that an earlier owner has sent, if it is still running.
pub(crate) async fn end_ddl(
    ownership: &Ownership,
    row: &mut ProgressRow,
    sent: &Intent,
) -> Result<(), EarlyEnd> {
    with_writer(ownership, row, async |writer| writer.end_ddl(sent).await).await
}

/// Creates the progress rows of the control stream, and returns them. `row` is one of the main
/// stream's.
pub(crate) async fn create_control_rows(
    ownership: &Ownership,
    row: &mut ProgressRow,
) -> Result<Vec<ProgressRow>, EarlyEnd> {
    let target = &ownership.target;
    let slicing = row.slicing;
    let statements =
        stream::reset(target, StreamId::CONTROL, N_CONTROL_ROWS, slicing, &ReadPoint::default());
    write(ownership, row, &statements).await?;

    let new_row = |applier| {
        ProgressRow::first(
            StreamId::CONTROL,
            applier,
            target.cluster_id.clone(),
            target.epoch,
            slicing,
        )
    };

    Ok((0..N_CONTROL_ROWS).map(new_row).collect())
}

/// Stores that a closed stream has committed or skipped everything up to `point`.
///
/// A closed stream reads its rows from the target again before it reopens, so the new version of
/// `row` is not needed.
pub(crate) async fn store_point(
    ownership: &Ownership,
    row: &ProgressRow,
    point: ReadPoint,
) -> Result<(), EarlyEnd> {
    let ReadPoint { number: low_watermark, location: low_watermark_location, source_uuid } = point;
    let progress = Progress {
        low_watermark,
        low_watermark_location,
        source_uuid,
        committed_above_gtid: None,
        ..progress_of(row)
    };

    let Ownership { target, config, errant, .. } = ownership;
    // The record of errant GTIDs (those that a replica has created itself) must commit no later
    // than the position, because a new owner does not read the transactions before it again.
    let due = errant.due_at(&progress.low_watermark_location).await;
    let record = due.as_ref().map(|due| dm_store::errant::put(target, config, &due.record));

    let mut writer = ownership.writer(row.clone());
    let written = writer.advance(progress, record.as_slice()).await;
    writer.close().await;
    written.map_err(WriteRefusal::into_early_end)?;

    if let Some(due) = due {
        due.acknowledge();
    }
    Ok(())
}

/// Runs `work` on a temporary fenced connection, and updates `row`.
async fn with_writer(
    ownership: &Ownership,
    row: &mut ProgressRow,
    work: impl AsyncFnOnce(&mut Writer) -> Result<(), WriteRefusal>,
) -> Result<(), EarlyEnd> {
    let mut writer = ownership.writer(row.clone());
    let written = work(&mut writer).await;
    let may_be_stale = writer.may_be_stale();
    *row = writer.close().await;
    written.map_err(WriteRefusal::into_early_end)?;

    // The write has committed, but not at the first attempt, for example because an answer was
    // lost. The row in the target may then have a newer version than `row`, and an applier must not
    // start with a stale row. A takeover reads the current one.
    if may_be_stale {
        let report = Report::new(
            OWNERSHIP_ENDED,
            Retry::Backoff,
            "the beginning is written; its progress row is read again",
        );
        return Err(EarlyEnd::TakeOverAgain(report));
    }

    Ok(())
}
