//! Scans many small tables at once, in three round trips to each server.
//!
//! A bundle only proves equality, by the same evidence as a chunk: all committed rows of both sides
//! have the same sum of hashes. Every other table gets a scan of its own afterwards, and so do all
//! if the bundle fails.

use std::{sync::Arc, time::Duration};

use dm_validation::{reader::Reader, row::Found, table_plan::Scope};
use tokio::time::timeout;

use super::{CHUNK_BYTES, CHUNK_ROWS, ancestors, notes};
use crate::{
    catalog::{Comparison, Entry},
    compare::virtual_columns,
    context::Checkout,
    error::{Error, Result},
    job::{EqualTable, Event, Job},
    servers::{Connection, Isolation, Servers},
    subtask::OWN,
};

/// Limits the size of a packet.
const MAX_TABLES: usize = 100;
/// No more rows of a table are read, because the source's estimate can be far too low.
const ROW_LIMIT: u64 = 2_000;
/// A locked table delays the others of its bundle by this time.
const TIME_LIMIT: Duration = Duration::from_secs(5);

/// Whether `entry` is small, and leaves `bundle` no larger than a chunk, by the source's estimates.
pub(crate) fn fits(bundle: &[Arc<Entry>], entry: &Entry) -> bool {
    let total = |size: fn(&Entry) -> u64| {
        bundle.iter().map(|bundled| size(bundled)).fold(size(entry), u64::saturating_add)
    };
    !entry.is_merged()
        && !entry.has_leftovers()
        && entry.n_rows <= ROW_LIMIT / 2
        && bundle.len() < MAX_TABLES
        && total(|it| it.n_rows) <= CHUNK_ROWS
        && total(|it| it.n_bytes) <= CHUNK_BYTES
}

pub(crate) async fn run(job: Job, entries: Vec<Arc<Entry>>) -> Result<()> {
    let mut checkout = job.check_out().await?;
    let comparisons = limited(plan(&mut checkout, &entries)).await?;
    limited(Box::pin(ancestors::watch(&job, &mut checkout, &comparisons))).await?;

    let Servers { sources, target } = &mut checkout.servers;
    let source = job.scanned(sources, OWN).await?;
    let (in_source, in_target) =
        comparisons.iter().map(|it| (&it.plan.sources[0], &it.plan.target)).unzip();
    let (of_source, of_target) =
        tokio::try_join!(limited(sums(source, in_source)), limited(sums(target, in_target)))?;
    checkout.release();

    let cost = job.cost.take() / entries.len().max(1) as u32;
    let mut equal = Vec::new();
    for (comparison, sums) in comparisons.iter().zip(of_source.into_iter().zip(of_target)) {
        if let (Some(source), Some(target)) = sums
            && source == target
            && source.n_rows() < ROW_LIMIT
        {
            let table = comparison.name().clone();
            let n_rows = source.n_rows();
            equal.push(EqualTable { table, n_rows, cost, notes: notes(&job, comparison) });
        }
    }

    job.send(Event::Equal(equal)).await;

    Ok(())
}

/// The comparisons of those tables whose columns can all be compared.
async fn plan(checkout: &mut Checkout<'_>, entries: &[Arc<Entry>]) -> Result<Vec<Arc<Comparison>>> {
    let source = checkout.servers.sources.get(OWN).await?;
    let target = &mut checkout.servers.target;
    let (names, targets): (Vec<_>, Vec<_>) =
        entries.iter().map(|it| (&it.shard.name, &it.shard.target)).unzip();
    let (of_source, of_target) =
        tokio::try_join!(source.create_tables(&names), target.create_tables(&targets))?;

    let planned = entries.iter().zip(of_source).zip(of_target).filter_map(
        |((entry, of_source), of_target)| {
            let shards = vec![entry.shard.clone()];
            let target = (target.facts(), of_target.as_deref());
            entry
                .plan_from(Scope::Table, (shards, &[of_source?]), target, &checkout.context.subtask)
                .ok()
        },
    );
    let matched: Vec<_> = planned.filter(|it| it.plan.unmatched_columns.is_empty()).collect();

    let mut comparisons = Vec::new();
    for comparison in matched {
        comparisons.push(virtual_columns::add(checkout, comparison).await?);
    }

    Ok(comparisons)
}

async fn sums(server: &mut Connection, readers: Vec<&Reader>) -> Result<Vec<Option<Found>>> {
    let queries: Vec<_> = readers
        .into_iter()
        .map(|it| (it, format!("{} LIMIT {ROW_LIMIT}", it.select("TRUE"))))
        .collect();
    server.set_isolation(Isolation::Committed).await?;
    server.read_all(&queries, |_, sum: &mut Found, row| sum.add(row)).await
}

async fn limited<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    timeout(TIME_LIMIT, work).await.map_err(|_| Error::Waiting("a table of a bundle".to_owned()))?
}
