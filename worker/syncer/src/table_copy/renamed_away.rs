//! Keeps the target of a table that the source has *renamed away*, that is, to a name that the task
//! excludes, while the table waited for an automatic copy. The source's catalog does not
//! distinguish that from a DROP TABLE, but the binlog does.
//!
//! `due` is the table that is to be copied, and `due.row` its stored state.

use std::sync::Arc;

use dm_model::error::Retry;
use dm_replication::{
    table_copy::{Absence, CopyConditions, DueTable, TargetKind},
    table_stream::AutoCopy,
};
use dm_subtask::end::EarlyEnd;
use tracing::warn;

use super::CopyJob;
use crate::look_ahead::LogAhead;

/// After a failover, the binlog that the table has skipped may never be readable again.
const MAX_TRIES: u32 = 3;

/// Whether the copy must treat a rename of this table to an excluded name as a stream would.
///
/// A stream that reads such a RENAME omits it, keeps the target table, and stores
/// `RenamedToExcluded` under the old name, so that the next table with that name is copied
/// automatically. A table that waits for an automatic copy (`is_to_recreate`) skips its binlog
/// events, so the copy has to do this instead.
///
/// The other three conditions are the stream's own (`may_copy` in `engine/ddl/plan/refills.rs` of
/// `dm_replication`). They ensure that the later copy may replace the target table: no other table
/// feeds it (`Own`), the task file does not rule out an automatic copy (`obstacle_in_task`), and it
/// is not a reference table.
pub(super) fn is_possible(job: &CopyJob, due: &DueTable, kind: TargetKind) -> bool {
    kind == TargetKind::Own
        && due.row.is_to_recreate()
        && AutoCopy::obstacle_in_task(&job.config, &due.row.table).is_none()
        && job.config.router.reference_role(&due.row.table).is_none()
}

/// Why the source lacks the table, according to the binlog since the table's position. `None`
/// unless this is the automatic copy of a table that only the target has.
pub(super) async fn absence(
    job: &CopyJob,
    due: &DueTable,
    found: CopyConditions<'_>,
) -> Result<Option<Absence>, EarlyEnd> {
    if found.source.is_some() || found.target.is_none() || !is_possible(job, due, found.kind) {
        return Ok(None);
    }

    let table = &due.row.table;
    let source = &job.ownership.source;
    let start = &due.row.progress.start;
    // The UUID is empty if the position was stored without its server. A failover cannot be
    // detected then, so the position is assumed to be the current server's, as a stream assumes.
    let server =
        if start.source_uuid.is_empty() { &source.facts.server_uuid } else { &start.source_uuid };

    let mut log = LogAhead::new(source.clone(), Arc::clone(&job.config));
    match log.statements_about(table, &start.location, server).await {
        Ok(skipped) => Ok(Some(Absence::of(&job.config, table, &skipped))),
        // `n_failures` counts the failed attempts at this copy, whatever their cause. The
        // coordinator starts the next one after a backoff.
        Err(error) if error.retry == Retry::Backoff && job.order.n_failures < MAX_TRIES => {
            Err(error.into())
        }
        Err(error) => {
            warn!(%table, %error, "the table may have been renamed away, so its target stays");
            Ok(Some(Absence::RenamedToExcluded))
        }
    }
}
