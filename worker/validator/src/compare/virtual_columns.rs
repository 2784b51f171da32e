//! Compares virtual generated columns, for the scans and the follower. Repairs leave them out,
//! because no write can change them.
//!
//! A column for which the target computes another value from the same row is *miscomputed*. It is
//! recorded once, and the table is then compared without it. So the other columns keep their proof,
//! and the operator can accept this one.

use std::sync::Arc;

use dm_mysql::ServerFacts;
use dm_validation::record::{ColumnChange, Difference};

use crate::{
    catalog::Comparison,
    context::Checkout,
    error::Result,
    job::{Event, Job},
    subtask::OWN,
};

/// Adds the virtual columns that are not known to be miscomputed, unless source and target have the
/// same product and release series.
pub(crate) async fn add(
    checkout: &mut Checkout<'_>,
    comparison: Arc<Comparison>,
) -> Result<Arc<Comparison>> {
    let series = |it: &ServerFacts| (it.product(), it.version_number.0, it.version_number.1);
    let of_target = series(checkout.servers.target.facts());
    if series(checkout.servers.sources.get(OWN).await?.facts()) == of_target {
        return Ok(comparison);
    }

    let miscomputed = checkout.context.miscomputed(comparison.name());
    Ok(comparison.with_virtual_columns(|name| !miscomputed.iter().any(|known| known == name)))
}

/// Removes the differences that are only in virtual columns, and returns those columns.
pub(super) fn take(comparison: &Comparison, differences: &mut Vec<Difference>) -> Vec<String> {
    let mut columns = Vec::new();
    differences.retain(|difference| {
        comparison.plan.miscomputed(difference).map(|found| columns.extend(found)).is_none()
    });

    columns.sort();
    columns.dedup();
    columns
}

pub(super) async fn report(job: &Job, comparison: &Comparison, columns: Vec<String>) {
    if !columns.is_empty() {
        let table = comparison.name().clone();
        job.send(Event::Columns { table, columns, change: ColumnChange::Miscomputed }).await;
    }
}
