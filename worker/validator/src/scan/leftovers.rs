//! Counts the rows that no source table has, in a target table with an omitted DROP or TRUNCATE.
//!
//! The count is one more traversal of the table's scan. It stores no difference, so it has no
//! limit. A row that is changing is not counted. That hides nothing: after a count of zero, the
//! table is compared again like any other.
//!
//! `all_shards` compares the target table with all its source tables, and ignores extra rows while
//! an omission is open.

use std::sync::Arc;

use dm_validation::{
    row::Key,
    rule::{Outcome, STEPS},
    table_plan::TablePlan,
};

use crate::{
    catalog::Comparison,
    compare::{count_detachments, observe, shards, verify_premises},
    context::Checkout,
    error::{Error, Result},
    job::Job,
};

/// Keys per application of the rule, which looks each of them up in every shard.
const BATCH_KEYS: usize = 1_000;

/// The comparison that finds the extra rows which `all_shards` ignores.
pub(super) fn comparison(all_shards: &Comparison) -> Arc<Comparison> {
    Arc::new(Comparison {
        entry: Arc::clone(&all_shards.entry),
        shards: all_shards.shards.clone(),
        plan: TablePlan { ignores_extra_rows: false, ..all_shards.plan.clone() },
    })
}

/// Whether it is a result of [`comparison`].
pub(super) fn is_counting(comparison: &Comparison) -> bool {
    comparison.entry.has_leftovers() && !comparison.plan.ignores_extra_rows
}

/// The leftover rows among the `suspects` of one chunk.
pub(super) async fn count(
    checkout: &mut Checkout<'_>,
    comparison: &Comparison,
    suspects: &[Key],
) -> Result<u64> {
    let plan = &comparison.plan;
    let mut n_rows = 0;
    for (batch_idx, batch) in suspects.chunks(BATCH_KEYS).enumerate() {
        // The first batch had only leftovers. Proving each row of an archive would take hours, and
        // would only subtract the few rows whose DELETE is on its way.
        if plan.has_unique_key && batch_idx == 1 && n_rows == BATCH_KEYS as u64 {
            return Ok(suspects.len() as u64);
        }

        let n_detachments = count_detachments(checkout, comparison).await?;
        let (all, unlogged) = Box::pin(observe(checkout, comparison, batch, &STEPS)).await?;
        if count_detachments(checkout, comparison).await? != n_detachments {
            return Err(Error::Stale);
        }

        for seen in all.values().filter(|it| it.outcome(plan, unlogged) == Outcome::Different) {
            n_rows += seen.target.n_rows().saturating_sub(seen.source.n_rows());
        }
    }

    Ok(n_rows)
}

/// Fails unless the count has read exactly the members, and all their rows have arrived. A leftover
/// row would otherwise pass for the row with the same key that it blocks.
pub(super) async fn confirm(job: &Job, all_shards: &Comparison) -> Result<()> {
    let mut checkout = job.check_out().await?;
    Box::pin(shards::await_departures(&mut checkout, all_shards)).await?;
    Box::pin(shards::require_noticed(&mut checkout, all_shards)).await?;
    let needs_all_shards = true;
    Box::pin(verify_premises(&mut checkout, all_shards, needs_all_shards)).await?;
    checkout.release();

    Ok(())
}
