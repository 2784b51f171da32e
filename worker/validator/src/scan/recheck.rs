//! Resolves stored differences whose rows have become equal.
//!
//! `glance` reads both sides without waiting for replication, which is enough to show equality. If
//! several source tables are merged into one target table, a row that is extra or has no unique key
//! may belong to any of them, so all are read (`AllShards`).
//!
//! A difference is open until it is resolved, repaired or ignored. An omission `is_pending` while a
//! sweep is still to delete its rows. An open extra row stops that sweep, because it shows that the
//! table has rows of unknown origin.

use std::{collections::BTreeMap, sync::Arc};

use dm_model::TableName;
use dm_validation::{
    record::{DifferenceKind, StoredDifference},
    row::Key,
    table_plan::Scope,
};

use crate::{
    catalog::{Comparison, Entry, omission_summary},
    compare::{MAX_KEYS, count_detachments, glance},
    context::Checkout,
    error::{Error, Result},
    handle::covers,
    job::{Event, Job},
    subtask::OWN,
};

pub(crate) const TABLE_GONE: &str = "the task no longer has this table";

/// Compares the rows of open differences of any tables.
pub(crate) async fn recheck(job: Job, open: Vec<StoredDifference>) -> Result<()> {
    let mut by_table: BTreeMap<TableName, Vec<StoredDifference>> = BTreeMap::new();
    for stored in open {
        by_table.entry(stored.difference.source.clone()).or_default().push(stored);
    }

    let catalog = job.context.catalog();
    for (table, open) in by_table {
        if let Some(entry) = catalog.find(&table) {
            resolve_equal(&job, entry, &open).await?;
        } else {
            Box::pin(resolve_departed(&job, &open)).await?;
        }
    }

    Ok(())
}

/// Resolves the differences of a table that the task no longer has, once its sweep has ended. The
/// extra rows of a merged table are filed under its first shard, and they must stop that sweep.
async fn resolve_departed(job: &Job, open: &[StoredDifference]) -> Result<()> {
    let mut checkout = job.check_out().await?;
    checkout.await_replication(OWN).await?;
    // The roster is read first: a table that is not behind in it has its departure on record.
    let subtask = &job.context.subtask;
    let roster = checkout.servers.target.roster(&subtask.config).await?;
    let summary = omission_summary(subtask, &mut checkout.servers.target).await?;
    checkout.release();

    let obsolete = open.iter().filter(|StoredDifference { difference, .. }| {
        let mut behind = roster.sources.values().flat_map(|source| &source.behind);
        !behind.any(|name| covers(name, &difference.source))
            && summary
                .omissions_of(&difference.target)
                .is_none_or(|omissions| !omissions.is_pending)
    });
    job.send(Event::Resolved(obsolete.map(|it| it.id).collect(), TABLE_GONE)).await;

    Ok(())
}

/// Also resolves differences under a key that the table no longer has. The scan has reported them
/// under the new one.
pub(super) async fn after_scan(
    job: &Job,
    entry: &Arc<Entry>,
    open: &[StoredDifference],
) -> Result<()> {
    let obsolete = resolve_equal(job, entry, open).await?;
    job.send(Event::Resolved(obsolete, "the table has another key now, and was compared again"))
        .await;
    Ok(())
}

/// Returns the IDs of the differences whose key does not fit the table.
async fn resolve_equal(
    job: &Job,
    entry: &Arc<Entry>,
    open: &[StoredDifference],
) -> Result<Vec<u64>> {
    let (of_group, own): (Vec<_>, Vec<_>) =
        open.iter().partition(|StoredDifference { difference, .. }| {
            entry.is_merged()
                && (difference.kind == DifferenceKind::Extra || !difference.has_unique_key)
        });

    let mut obsolete = Vec::new();
    for (scope, open) in [(entry.own_scope(), own), (Scope::AllShards, of_group)] {
        for batch in open.chunks(MAX_KEYS) {
            let mut checkout = job.check_out().await?;
            let Ok(comparison) =
                entry.plan(scope, &job.context.subtask, &mut checkout.servers).await?
            else {
                break;
            };

            let mut ids: BTreeMap<Key, u64> = BTreeMap::new();
            for stored in batch {
                match comparison.plan.pack_key(&stored.difference.key) {
                    Some(key) => ids.extend([(key, stored.id)]),
                    None => obsolete.push(stored.id),
                }
            }

            let keys: Vec<Key> = ids.keys().cloned().collect();
            let seen = glance(&mut checkout, &comparison, &keys).await?;
            // `matches` also accepts an extra row if the plan ignores those, as it does while the
            // table has leftover rows. So the code below also compares the two sides directly.
            ids.retain(|key, _| seen[key].matches(&comparison.plan));

            // A row that was extra before a shard left must stop the sweep. Afterwards it is
            // counted with the leftover rows.
            if entry.omissions.as_ref().is_some_and(|it| it.is_pending) {
                ids.retain(|key, _| seen[key].source == seen[key].target);
            }

            // If a source now has the key of an extra row, that row may be blocking the source's
            // INSERT. The difference is then resolved only after replication has applied that
            // INSERT.
            let may_block = |key: &Key, id: u64| {
                !seen[key].source.is_absent()
                    && batch.iter().any(|stored| {
                        stored.id == id && stored.difference.kind == DifferenceKind::Extra
                    })
            };

            if ids.iter().any(|(key, id)| may_block(key, *id)) {
                match Box::pin(await_shards(&mut checkout, &comparison)).await {
                    Err(Error::Waiting(_) | Error::Stale) => {
                        ids.retain(|key, id| !may_block(key, *id))
                    }
                    applied => applied?,
                }
            }

            checkout.release();

            let (counted, ids): (BTreeMap<_, _>, BTreeMap<_, _>) =
                ids.into_iter().partition(|(key, _)| {
                    entry.has_leftovers() && seen[key].source != seen[key].target
                });
            let counted = counted.into_values().collect();
            job.send(Event::Resolved(counted, "it is counted with the leftover rows now")).await;
            job.send(Event::Resolved(
                ids.into_values().collect(),
                "a later comparison found the rows equal",
            ))
            .await;
        }
    }

    Ok(obsolete)
}

/// Waits until the target has all changes that the shards have by now. Fails if one of them is or
/// gets detached.
async fn await_shards(checkout: &mut Checkout<'_>, comparison: &Comparison) -> Result<()> {
    let n_detachments = count_detachments(checkout, comparison).await?;
    for source_idx in comparison.source_idxs() {
        checkout.await_replication(source_idx).await?;
    }

    if count_detachments(checkout, comparison).await? == n_detachments {
        Ok(())
    } else {
        Err(Error::Stale)
    }
}
