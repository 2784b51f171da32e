//! Compares source and target rows by key, for the validator's table scans and its binlog follower.
//!
//! `glance` only reads both sides, so a mismatch may be replication lag. `judge` applies the full
//! rule: read the source, wait for replication, read the target, and check whether the binlog
//! written meanwhile explains the mismatch. READ UNCOMMITTED shows transactions that are logged but
//! not yet visible.
//!
//! The main stream does not apply a detached table, so waiting proves nothing for it.
//!
//! `Scope::Table` compares an unmerged table, `Scope::Shard` the rows of one shard, and
//! `Scope::AllShards` the merged table with all its shards. `OWN` is the index of the subtask's own
//! source. `Error::Stale` makes the caller begin again with a new plan.

pub(crate) mod parents;
pub(crate) mod shards;
pub(crate) mod virtual_columns;
pub(crate) mod window;

use std::collections::BTreeMap;

use dm_runtime::clock;
use dm_store::validation::ValidationStore;
use dm_validation::{
    record::{Difference, DifferenceKind, TableState},
    row::{Found, Key},
    rule::{Observation, Outcome, STEPS, Step, Unlogged},
    table_plan::Scope,
};

use self::window::Window;
use crate::{
    catalog::{Catalog, Comparison, omission_summary},
    context::Checkout,
    error::{Error, Result},
    handle::covers,
    job::{Event, Job},
    servers::Isolation,
    subtask::{OWN, Replication},
};

/// The most keys whose rows are in memory at once.
pub(crate) const MAX_KEYS: usize = 5_000;

pub(crate) type Observations = BTreeMap<Key, Observation>;

/// Reads both sides without waiting for replication. Rows that do not match may be changing.
pub(crate) async fn glance(
    checkout: &mut Checkout<'_>,
    comparison: &Comparison,
    keys: &[Key],
) -> Result<Observations> {
    let steps = [Step::ReadUncommitted, Step::ReadSource, Step::ReadTarget];
    Box::pin(observe(checkout, comparison, keys, &steps))
        .await
        .map(|(observations, _)| observations)
}

/// Applies the rule, reports the differences, and returns the outcome for each key.
pub(crate) async fn judge(
    job: &Job,
    checkout: &mut Checkout<'_>,
    comparison: &Comparison,
    keys: &[Key],
) -> Result<Vec<(Key, Outcome)>> {
    let found_at = clock::wall();
    let plan = &comparison.plan;
    let n_detachments = count_detachments(checkout, comparison).await?;
    let (observations, unlogged) = Box::pin(observe(checkout, comparison, keys, &STEPS)).await?;

    let mut outcomes = Vec::new();
    let mut differences = Vec::new();
    for (key, seen) in observations {
        let outcome = seen.outcome(plan, unlogged);
        if outcome == Outcome::Different {
            differences.push(seen.to_difference(plan, comparison.name(), &key, found_at));
        }
        outcomes.push((key, outcome));
    }

    if differences.is_empty() {
        return Ok(outcomes);
    }

    // An `Extra` row, which only the target has, may belong to a shard that was created or dropped
    // meanwhile.
    let needs_all_shards = differences.iter().any(|it| it.kind == DifferenceKind::Extra);
    Box::pin(verify_premises(checkout, comparison, needs_all_shards)).await?;
    Box::pin(shards::require_noticed(checkout, comparison)).await?;
    if needs_all_shards {
        Box::pin(shards::await_departures(checkout, comparison)).await?;
    }

    // If replication has requested a comparison of a shard, only that one reports its rows, because
    // replication also repairs what it finds.
    if let Some(shard) = Box::pin(shards::unchecked(checkout, comparison)).await? {
        if !job.is_requested {
            return Err(Error::Waiting(format!("replication to repair {shard}")));
        }

        // If the source logs its cascades, or the target executes them, none was skipped. An orphan
        // is then as unexplained as any other extra row.
        if needs_all_shards && checkout.context.subtask.applies_cascades {
            Box::pin(mark_orphans(checkout, comparison, &outcomes, &mut differences)).await?;
        }
    }

    // A shard was detached during the reads, so the target may merely have been behind.
    if count_detachments(checkout, comparison).await? != n_detachments {
        return Err(Error::Stale);
    }

    let miscomputed = virtual_columns::take(comparison, &mut differences);
    if !differences.is_empty() {
        let table = comparison.name().clone();
        let event = match excuse(checkout, comparison).await? {
            Some(excuse) => Event::Finished {
                table,
                state: TableState::NotCompared(format!("rows differ, but {excuse}")),
                notes: Vec::new(),
            },
            None => Event::Differences(table, differences),
        };
        job.send(event).await;
    }
    virtual_columns::report(job, comparison, miscomputed).await;

    Ok(outcomes)
}

/// Sets `is_left_by_cascade` for the extra rows that lack their parents. `differences` has one
/// element for each outcome that is `Different`, in the same order.
async fn mark_orphans(
    checkout: &mut Checkout<'_>,
    comparison: &Comparison,
    outcomes: &[(Key, Outcome)],
    differences: &mut [Difference],
) -> Result<()> {
    let different = outcomes.iter().filter(|(_, outcome)| *outcome == Outcome::Different);
    let keys: Vec<Key> = different.map(|(key, _)| key.clone()).collect();

    let with_parents = match parents::keys_with_parents(checkout, comparison, &keys).await {
        // The target may lack a parent table or column. The rows still have to be reported.
        Err(error) if matches!(error, Error::Stale) || error.refusal().is_some() => return Ok(()),
        found => found?,
    };

    for (key, difference) in keys.iter().zip(differences) {
        difference.is_left_by_cascade =
            difference.kind == DifferenceKind::Extra && !with_parents.contains(key);
    }

    Ok(())
}

/// Runs `steps` and collects what they read for each key. `Unlogged` says which changes without a
/// row event, such as foreign-key cascades, may have happened in the window.
pub(crate) async fn observe(
    checkout: &mut Checkout<'_>,
    comparison: &Comparison,
    keys: &[Key],
    steps: &[Step],
) -> Result<(Observations, Unlogged)> {
    let plan = &comparison.plan;
    let mut all: Observations =
        keys.iter().map(|key| (key.clone(), Observation::default())).collect();
    let mut window = Window::default();
    let mut unlogged = Unlogged::Nothing;

    for step in steps {
        match step {
            Step::OpenWindow => window = Window::open(checkout, comparison).await?,
            Step::ReadUncommitted => {
                let found = read_source(checkout, comparison, keys, Isolation::Uncommitted).await?;
                record(&mut all, found, |seen, found| seen.uncommitted = found);
            }
            Step::ReadSource => {
                let found = read_source(checkout, comparison, keys, Isolation::Committed).await?;
                record(&mut all, found, |seen, found| seen.source = found);
            }
            Step::AwaitReplication => {
                for source_idx in comparison.source_idxs() {
                    checkout.await_replication(source_idx).await?;
                }
            }
            Step::ReadTarget => {
                let _permit = checkout.row_permit().await;
                let target = &mut checkout.servers.target;
                target
                    .look_up(&plan.target, keys, |row| {
                        all.entry(row.key().to_vec()).or_default().target.add(row)
                    })
                    .await?;

                // The remaining steps only serve to explain a mismatch.
                if all.values().all(|seen| seen.matches(plan)) {
                    break;
                }
            }
            // Only cascades need a second read: they change rows without appearing in the window.
            Step::RereadSource
                if !plan.sources.iter().any(|reader| reader.side.table_def.has_cascades()) => {}
            Step::RereadSource => {
                for isolation in [Isolation::Uncommitted, Isolation::Committed] {
                    let found = read_source(checkout, comparison, keys, isolation).await?;
                    record(&mut all, found, |seen, found| seen.on_reread(&found));
                }
            }
            Step::ReadWindow => unlogged = window.read(checkout, comparison, &mut all).await?,
        }
    }

    Ok((all, unlogged))
}

pub(crate) async fn read_source(
    checkout: &mut Checkout<'_>,
    comparison: &Comparison,
    keys: &[Key],
    isolation: Isolation,
) -> Result<BTreeMap<Key, Found>> {
    let _permit = checkout.row_permit().await;
    let mut found: BTreeMap<Key, Found> = BTreeMap::new();
    for (shard, reader) in comparison.shards.iter().zip(&comparison.plan.sources) {
        let source = checkout.servers.sources.get(shard.source_idx).await?;
        source.set_isolation(isolation).await?;
        source
            .look_up(reader, keys, |row| found.entry(row.key().to_vec()).or_default().add(row))
            .await?;
    }

    Ok(found)
}

pub(crate) fn record(
    all: &mut Observations,
    mut found: BTreeMap<Key, Found>,
    set: impl Fn(&mut Observation, Found),
) {
    for (key, seen) in all {
        set(seen, found.remove(key).unwrap_or_default());
    }
}

/// How often the subtask's own shards have left the main stream. Fails if any shard is detached
/// now.
pub(crate) async fn count_detachments(
    checkout: &mut Checkout<'_>,
    comparison: &Comparison,
) -> Result<u64> {
    let context = checkout.context;
    let mut count = 0;
    for source_idx in comparison.source_idxs() {
        let mut detached = Vec::new();

        // A task that only copies cannot wait for another source's copy, and has an `excuse`.
        if source_idx != OWN && !matches!(context.subtask.replication, Replication::CopyOnly(_)) {
            let flavor = checkout.servers.sources.get(source_idx).await?.facts().flavor;
            (_, detached) = Box::pin(ValidationStore::connect(context.subtask.source(source_idx)))
                .await?
                .applied(flavor)
                .await?;
        }

        let progress = context.progress.borrow();
        for shard in comparison.shards.iter().filter(|shard| shard.source_idx == source_idx) {
            if (source_idx == OWN && progress.is_detached(&shard.name))
                || detached.iter().any(|it| covers(it, &shard.name))
            {
                return Err(Error::Waiting(format!(
                    "{} to catch up with the other tables",
                    shard.name
                )));
            }
            count += progress.n_detachments(&shard.name);
        }
    }

    Ok(count)
}

/// Fails if the servers, the table definitions or the shards are no longer those that the
/// comparison assumed.
pub(crate) async fn verify_premises(
    checkout: &mut Checkout<'_>,
    comparison: &Comparison,
    needs_all_shards: bool,
) -> Result<()> {
    let subtask = &checkout.context.subtask;
    let Comparison { entry, plan, .. } = comparison;
    // Only a new connection reveals that a source has failed over.
    checkout.servers.sources = checkout.context.pool.new_sources();

    let mut is_current = entry
        .plan_of(plan.scope, comparison.shards.clone(), subtask, &mut checkout.servers)
        .await?
        .map(|planned| {
            planned.with_virtual_columns(|name| plan.virtual_columns.iter().any(|own| own == name))
        })
        .is_ok_and(|it| it.plan == *plan);
    let summary = omission_summary(subtask, &mut checkout.servers.target).await?;
    is_current &= summary.omissions_of(&entry.shard.target) == entry.omissions.as_ref();

    let may_be_merged = plan.scope != Scope::Table
        || !subtask.peers.is_empty()
        || !subtask.config.routes.is_empty();
    if may_be_merged && needs_all_shards {
        let catalog = Catalog::list(subtask, &mut checkout.servers).await?;
        is_current &= catalog.find(comparison.name()).is_some_and(|it| it.group == entry.group);
    }

    if is_current { Ok(()) } else { Err(Error::Stale) }
}

/// Why the differences do not prove that the target is damaged, if there is such a reason. The
/// table is then reported as not compared.
async fn excuse(
    checkout: &mut Checkout<'_>,
    comparison: &Comparison,
) -> Result<Option<&'static str>> {
    if let Replication::CopyOnly(copied) = &checkout.context.subtask.replication {
        if comparison.source_idxs().len() > 1 {
            return Ok(Some("other sources may be copying, or may have changed since their copy"));
        }
        if copied.is_empty()
            || !copied.has_reached(&checkout.servers.sources.get(OWN).await?.binlog_end().await?)
        {
            return Ok(Some("the source may have changed since the copy"));
        }
    }
    Ok(comparison.omission())
}
