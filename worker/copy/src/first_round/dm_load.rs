//! Discards an unfinished load of the original DM, if `start-task` has recorded that
//! (`Handover::Load`).
//!
//! The target tables are truncated first, and the original DM's record of its load is deleted last:
//! while that record exists, no copy starts on top of their rows. After a crash, the next worker
//! repeats both steps.
//!
//! The handover lists the tables to empty.

use std::collections::BTreeSet;

use dm_model::{
    TableName,
    error::{Report, Retry},
};
use dm_original_checkpoint::{handover::Handover, plan::ImportRefusal};
use dm_store::{
    fence::{SqlWrite, task_fact, task_fact::Fact},
    original_checkpoint::tables,
};
use dm_subtask::{
    end::{EarlyEnd, Failure},
    target::writer::{WriteRefusal, Writer},
};
use mysql_async::Conn;
use tracing::warn;

use crate::Round;

impl Round<'_> {
    pub(super) async fn discard_dm_load(
        &mut self,
        conn: &mut Conn,
        handover: Option<Handover>,
    ) -> Result<(), EarlyEnd> {
        let target = &self.ownership.target;
        let Some(handover) = handover else { return Ok(()) };
        let Handover::Load { emptied } = &handover else { return Ok(()) };

        // If the original DM's checkpoint no longer matches the handover, that DM has continued to
        // run the task.
        if self.ownership.config.mode.has_sync()
            && !handover.fits(tables::read_global(conn, target).await?.as_ref())
        {
            return Err(Failure::new(Report::of(&ImportRefusal::DmRuns, Retry::Never)).into());
        }

        let mut last = tables::removal(conn, target).await?;
        last.push(task_fact::put(target, &Fact::Handover(None)));

        let mut writer = self.writer(0)?;
        let discarded = discard(&mut writer, emptied, &last).await;
        self.close_writer(writer).await;

        discarded.map_err(WriteRefusal::into_early_end)
    }
}

async fn discard(
    writer: &mut Writer,
    tables: &BTreeSet<TableName>,
    last: &[SqlWrite],
) -> Result<(), WriteRefusal> {
    for table in tables {
        warn!(%table, "emptying a table into which DM has loaded");
        writer.truncate(table).await?;
    }
    writer.write(last).await.map(drop)
}
