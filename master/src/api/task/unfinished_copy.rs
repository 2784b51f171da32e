//! Refuses a start with rules that do not fit the rows which an unfinished full copy has written.
//! A task that does not replicate cannot add tables to a finished copy either. Nothing is written
//! here.
//!
//! `ignore-checking-items` does not switch this off: the target would lack rows, and nothing else
//! would notice.
//!
//! The copy has stored its task rules in the target, together with its chunks. `is_replicating`
//! means that its first round has ended.

use std::collections::BTreeSet;

use dm_config::{SubtaskConfig, subtask::copy_rules::CopyConflict};
use dm_fence::ChunkState;
use dm_model::SubtaskId;
use dm_precheck::gather::meta_tables;
use dm_store::source_position::{self, CopyPlan};

use crate::{error::Error, tables};

/// Checks the subtasks in `new`.
pub(super) async fn check(subtasks: &[SubtaskConfig], new: &[SubtaskId]) -> Result<(), Error> {
    for subtask in
        subtasks.iter().filter(|subtask| new.contains(&subtask.id) && subtask.mode.has_load())
    {
        let read = async {
            let target = meta_tables(subtask).await?;
            let mut conn = target.connector().connect().await?;
            let plan = if subtask.mode.has_sync() {
                source_position::copy_plan(&mut conn, &target).await
            } else {
                source_position::whole_copy_plan(&mut conn, &target).await
            };
            let _closed = conn.disconnect().await;
            Ok(plan?)
        };
        let Some(CopyPlan { rules, is_replicating, chunks }) =
            tables::in_target(subtask, Box::pin(read)).await?
        else {
            continue;
        };

        // Without copied rows, the worker makes a new plan.
        if !is_replicating && chunks.iter().all(|chunk| chunk.state == ChunkState::Planned) {
            continue;
        }

        // After the first round, `table copy` or a task update adds tables.
        let mut names = if is_replicating || subtask.mode.reads_dump() {
            BTreeSet::new()
        } else {
            tables::replicated(subtask).await?
        };
        names.extend(chunks.into_iter().map(|chunk| chunk.table));

        while let Some(conflict) = rules.clone().conflict(subtask, names.clone())? {
            // A task update has added it since the rules were stored.
            if is_replicating
                && matches!(&conflict, CopyConflict::Added(table) if names.remove(table))
            {
                continue;
            }
            return Err(Error::CopyRules { source_id: subtask.id.source.clone(), conflict });
        }
    }

    Ok(())
}
