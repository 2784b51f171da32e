//! Delays the UPDATE with which a renamed shard's rows get their new mark.
//!
//! For example, `DROP TABLE orders_1` starts a sweep of the rows that are marked `orders_1`. A
//! following `RENAME TABLE orders_new TO orders_1` becomes an UPDATE that gives the rows of
//! `orders_new` the same mark. If it ran before the sweep has ended, the sweep would delete them
//! too.

use dm_model::error::{Report, Retry};
use dm_replication::apply::batch::DdlCommand;
use tokio::time::sleep;

use super::{ApplierEnd, ApplierTask, TransactionRetries};
use crate::departures;

/// For an UPDATE, waits until this source has no sweep by mark in the command's tables.
pub(super) async fn wait_for_sweeps(
    task: &mut ApplierTask,
    command: &DdlCommand,
) -> Result<(), ApplierEnd> {
    if !command.sql.starts_with("UPDATE ") {
        return Ok(());
    }

    let mut retry = TransactionRetries::new(None);
    loop {
        let ownership = task.shared.ownership.upgrade().ok_or(ApplierEnd::Fenced)?;
        match departures::pending(&ownership).await {
            Ok(pending) => {
                let mut marked = pending.iter().filter(|departure| !departure.mark.is_empty());
                if !marked.any(|departure| command.targets.contains(&departure.target)) {
                    return Ok(());
                }
            }
            Err(error) => retry.back_off(Report::of(&error, Retry::Backoff)).await?,
        }

        task.applier.ping().await;
        sleep(departures::POLL).await;
    }
}
