//! Glances at the changed rows of many tables in a few round trips, so that an iteration does not
//! take longer with every table that it touches. It only removes keys whose rows are equal; the
//! follower examines the rest table by table.
//!
//! A key is pending from a change of its row until that is compared. A glance does not read the
//! binlog, so it must assume that anything may have changed a row meanwhile (`Unlogged::Anything`).

use std::collections::BTreeMap;

use dm_model::TableName;
use dm_validation::{
    row::Key,
    rule::{Observation, Outcome, Unlogged},
    table_plan::Scope,
};

use super::Followed;
use crate::{
    compare::{Observations, record},
    context::Checkout,
    error::Result,
    servers::{Isolation, Lookup},
    subtask::OWN,
};

/// A table with more changed rows is worth its own round trips.
const MAX_KEYS_PER_TABLE: usize = 50;
/// With [`MAX_KEY_BYTES`], these limit the rows in memory and the size of a packet.
const TABLES_PER_PACKET: usize = 100;
const MAX_KEY_BYTES: usize = 2 << 10;

pub(super) async fn run(
    checkout: &mut Checkout<'_>,
    tables: &mut BTreeMap<TableName, Followed>,
) -> Result<()> {
    let is_small = |table: &&mut Followed| {
        (1..=MAX_KEYS_PER_TABLE).contains(&table.pending.len())
            && table.pending.keys().map(Vec::len).sum::<usize>() <= MAX_KEY_BYTES
            && table.comparison.plan.scope != Scope::AllShards
            && !table.has_large_rows
    };

    let mut small: Vec<&mut Followed> = tables.values_mut().filter(is_small).collect();
    if small.len() > 1 {
        for part in small.chunks_mut(TABLES_PER_PACKET) {
            glance(checkout, part).await?;
        }
    }

    Ok(())
}

/// The steps of [`crate::compare::glance`], each for all tables at once. The target is read at the
/// same time as the source: it has applied the pending changes already, and a later change of a row
/// makes its key pending again.
async fn glance(checkout: &mut Checkout<'_>, tables: &mut [&mut Followed]) -> Result<()> {
    let keys: Vec<Vec<Key>> =
        tables.iter().map(|table| table.pending.keys().cloned().collect()).collect();
    let plans = || tables.iter().map(|table| &table.comparison.plan).zip(&keys);
    let in_source: Vec<Lookup<'_>> =
        plans().map(|(plan, keys)| Lookup { reader: &plan.sources[0], keys }).collect();
    let in_target: Vec<Lookup<'_>> =
        plans().map(|(plan, keys)| Lookup { reader: &plan.target, keys }).collect();

    let _permit = checkout.row_permit().await;
    let source = checkout.servers.sources.get(OWN).await?;
    let of_source = async {
        source.set_isolation(Isolation::Uncommitted).await?;
        let uncommitted = source.look_up_all(&in_source).await?;
        source.set_isolation(Isolation::Committed).await?;
        Result::Ok((uncommitted, source.look_up_all(&in_source).await?))
    };

    let ((uncommitted, committed), target) =
        tokio::try_join!(of_source, checkout.servers.target.look_up_all(&in_target))?;
    let reads = uncommitted.into_iter().zip(committed).zip(target);
    for ((table, keys), reads) in tables.iter_mut().zip(keys).zip(reads) {
        let ((Some(uncommitted), Some(committed)), Some(target)) = reads else { continue };
        let mut all: Observations =
            keys.into_iter().map(|key| (key, Observation::default())).collect();
        record(&mut all, uncommitted, |seen, found| seen.uncommitted = found);
        record(&mut all, committed, |seen, found| seen.source = found);
        record(&mut all, target, |seen, found| seen.target = found);

        for (key, seen) in all {
            // In a merged table, a row that only the target has may be another shard's. The
            // follower looks such a key up in all shards.
            let may_be_foreign = seen.source.is_absent() && !seen.target.is_absent();
            if !may_be_foreign
                && seen.outcome(&table.comparison.plan, Unlogged::Anything) == Outcome::Equal
            {
                table.pending.remove(&key);
            }
        }
    }

    Ok(())
}
