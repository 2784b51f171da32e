//! Moves a subtask to the location of an operator's `--start-time`, exactly once.
//!
//! Much of the stored state describes the binlog around the old location, and would be wrong at the
//! new one. It is discarded here, both in the target and in memory. The target also records that
//! the start time was used. Without that record, each later takeover would rewind again, and apply
//! changes twice.

use dm_fence::{CommittedAbove, Progress, intent::discard_at_start_time};
use dm_model::Location;
use dm_replication::coordinator::FIRST_EXECUTION_NUMBER;
use dm_store::fence::{
    SqlWrite, chunk, prepared_xa, stream, table_def, table_stream,
    task_fact::{self, Fact, TaskFacts},
};
use dm_subtask::{end::EarlyEnd, ownership::Ownership};
use tracing::warn;

use super::{EngineStart, follows_fresh_copy};
use crate::idle_row;

/// Makes `location` the subtask's progress, and discards what belonged to the old one.
pub(super) async fn restart_at(
    ownership: &Ownership,
    start: &mut EngineStart,
    location: Location,
) -> Result<(), EarlyEnd> {
    let statements = discard_old_state(ownership, start);
    end_old_ddls(ownership, start).await?;

    // The positions that were imported from the original DM say nothing about the new location.
    if start.replay.take().is_some() {
        start.store_fact(ownership, Fact::Replay(None)).await?;
    }

    move_progress(ownership, start, location, &statements).await?;
    ownership.context.cell.announce(|view| view.consumed.start_time = true);
    abandon_copies(ownership, start).await
}

/// Deletes the record of a used start time once the leader no longer sends it. The operator can
/// then give the same time again.
pub(super) async fn forget_used(
    ownership: &Ownership,
    start: &mut EngineStart,
    facts: &TaskFacts,
) -> Result<(), EarlyEnd> {
    if facts.start_time.is_some() && ownership.context.assignment.start_time.is_none() {
        start.store_fact(ownership, Fact::StartTime(None)).await?;
    }
    Ok(())
}

/// Discards the state of the old location in memory. Returns the statements that do the same in the
/// target, and that record the start time as used. They must commit together with the new location.
fn discard_old_state(ownership: &Ownership, start: &mut EngineStart) -> Vec<SqlWrite> {
    let target = &ownership.target;
    let mut statements = Vec::new();
    if let Some(note) = ownership.context.assignment.start_time_note() {
        statements.push(task_fact::put(target, &Fact::StartTime(Some(note))));
    }

    let node = ownership.source.connector.only_node().cloned();
    statements.push(task_fact::put(target, &Fact::GaleraNode(node)));

    // The PREPARE of these XA transactions may be read again.
    start.prepared.clear();
    statements.push(prepared_xa::clear(target));

    for row in start.detached.drain(..).filter(|row| row.is_detached()) {
        warn!(
            table = %row.table,
            "the table was detached from the main stream, and begins at the start time \
             like all others"
        );
    }
    statements.push(table_stream::clear(target));

    // The definitions are those at the old location, unless a copy or a dump has only just been
    // loaded with them.
    if !follows_fresh_copy(ownership) {
        start.table_defs.clear();
        statements.push(table_def::clear(target));
        statements.push(task_fact::put(target, &Fact::ListedRules(None)));
    }

    statements.push(stream::clear_intents(target, FIRST_EXECUTION_NUMBER));
    statements
}

/// Forgets the DDL statements that earlier owners have begun, and cancels those that may still run
/// in the target.
///
/// An intent names its statement by a sequence number, which another transaction will now get. The
/// DDL of merged tables is numbered separately, from [`FIRST_EXECUTION_NUMBER`] on, and is kept.
async fn end_old_ddls(ownership: &Ownership, start: &mut EngineStart) -> Result<(), EarlyEnd> {
    let sent = discard_at_start_time(&mut start.intents, FIRST_EXECUTION_NUMBER);
    let Some(row) = start.rows.first_mut() else { return Ok(()) };
    for intent in sent {
        warn!(table = %intent.target, "ending a DDL from before the start time");
        idle_row::end_ddl(ownership, row, &intent).await?;
    }

    Ok(())
}

/// Writes the new location into every progress row, and commits `statements` with the first one.
///
/// A low watermark must never decrease, even if the location does. So the numbering continues after
/// the highest transaction that any applier has committed, which also empties every committed-above
/// set.
async fn move_progress(
    ownership: &Ownership,
    start: &mut EngineStart,
    location: Location,
    mut statements: &[SqlWrite],
) -> Result<(), EarlyEnd> {
    let highest_committed = (start.rows.iter())
        .map(|row| row.committed_above.last().unwrap_or(row.low_watermark).max(row.low_watermark))
        .max()
        .unwrap_or_default();

    for row in &mut start.rows {
        let progress = Progress {
            low_watermark: highest_committed,
            low_watermark_location: location.clone(),
            committed_above: CommittedAbove::new(),
            committed_above_gtid: None,
            source_uuid: ownership.source.facts.server_uuid.clone(),
            ..idle_row::progress_of(row)
        };
        idle_row::advance(ownership, row, progress, std::mem::take(&mut statements)).await?;
    }

    Ok(())
}

/// Gives up the unfinished table copies. Their rows are those of the old location, so they cannot
/// be continued.
async fn abandon_copies(ownership: &Ownership, start: &mut EngineStart) -> Result<(), EarlyEnd> {
    if !start.unfinished.is_empty()
        && let Some(row) = start.rows.first_mut()
    {
        let abandoned = std::mem::take(&mut start.unfinished);
        let statements: Vec<SqlWrite> =
            abandoned.keys().map(|table| chunk::remove(&ownership.target, table)).collect();
        idle_row::write(ownership, row, &statements).await?;
    }
    Ok(())
}
