//! Keeps the comparison of tables without a usable index out of the outage.
//!
//! The validator looks up every changed row on both sides, and in such a table each lookup is a
//! full scan. With one table of ten million rows, that has paused writes for 27 s.
//!
//! The table is therefore compared up to a binlog position that is taken after the command began.
//! If its lookups do not fit into the budget of `dm_cutover_rules::outage`, its later changes are
//! postponed: the validators count them, but do not compare them. A warning reports their number,
//! and no rollback takes the table for proven. `--compare-unindexed` switches this off.
//!
//! All other requirements remain. The table still needs a current scan and no difference, and it is
//! compared again after another writer or a diverged row.

mod timing;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use dm_cutover_machine::checklist::{Finding, Severity};
use dm_model::{TableName, human};
use futures::future::try_join_all;
use tokio::time::{Instant, sleep};

pub(crate) use self::timing::slow_tables;
use crate::{
    Inventory, Migration, Result, TargetTable,
    proof::{
        problem::{ProofProblem, list},
        validator::Validator,
    },
};

/// How long a validator may take to notice a request. One that is in a lookup confirms it only
/// afterwards, and one of an earlier release never does.
const NOTICE_LIMIT: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(20);

/// Has the validators compare what an earlier command has postponed.
///
/// # Errors
/// The target does not answer.
pub async fn compare_postponed(migration: &Migration) -> Result<()> {
    let mut validators = try_join_all(migration.sources.iter().map(Validator::connect)).await?;
    request(&mut validators, &[]).await
}

/// Postpones the changes of the slow tables once all scans are complete, and of none before.
///
/// This is for a dry run that waits for its scans. Each of its requests waits only some seconds for
/// the newest changes to be compared, so with slower lookups it would never end.
///
/// # Errors
/// A server does not answer.
pub async fn postpone_if_scanned(migration: &Migration) -> Result<()> {
    let mut validators = try_join_all(migration.sources.iter().map(Validator::connect)).await?;
    for validator in &mut validators {
        validator.refresh(migration).await?;
    }
    if validators.iter().any(|validator| validator.missing_scans(false).is_some()) {
        return request(&mut validators, &[]).await;
    }

    let inventory = Box::pin(Inventory::read(migration)).await?;
    let tables = Box::pin(slow_tables(migration, &inventory)).await?;
    request(&mut validators, &tables).await
}

/// Has the changes of exactly these tables postponed, and waits until the validators know that.
pub(crate) async fn request(validators: &mut [Validator], tables: &[&TargetTable]) -> Result<()> {
    for (source_idx, validator) in validators.iter_mut().enumerate() {
        validator.postponed = shards_in(source_idx, tables);
        validator.store.postpone(&validator.postponed).await?;
    }

    let began = Instant::now();
    for validator in validators {
        while !validator.postponed.is_empty()
            && began.elapsed() < NOTICE_LIMIT
            && validator.store.status().await?.postponed.is_none()
        {
            sleep(POLL).await;
        }
    }

    Ok(())
}

/// The number of postponed changes by target table, according to the validators' last statuses.
pub(crate) fn uncompared(
    inventory: &Inventory,
    validators: &[Validator],
) -> BTreeMap<TableName, u64> {
    let mut counts = BTreeMap::new();
    for table in inventory.tables.values() {
        for shard in &table.shards {
            let Some(postponed) = &validators[shard.source_idx].status.postponed else { continue };
            let found = postponed.changes.iter().find(|(name, _)| *name == shard.name);
            if let Some((_, n_changes)) = found {
                *counts.entry(table.name.clone()).or_default() += *n_changes;
            }
        }
    }

    counts
}

/// The warning about the result of [`uncompared`].
pub(crate) fn warning(counts: &BTreeMap<TableName, u64>) -> Option<Finding> {
    let tables = counts.iter().map(|(name, count)| format!("{name} ({})", human::count(*count)));
    let problem =
        ProofProblem::Uncompared { n_changes: counts.values().sum(), tables: list(tables)? };

    Some(problem.to_finding(Severity::Warning))
}

fn shards_in(source_idx: usize, tables: &[&TargetTable]) -> BTreeSet<TableName> {
    let shards = tables.iter().flat_map(|table| &table.shards);
    shards.filter(|shard| shard.source_idx == source_idx).map(|shard| shard.name.clone()).collect()
}
