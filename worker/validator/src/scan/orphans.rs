//! Records the shard of each child row whose parent row is not in that shard
//! (internals/validation.md, "Orphans in merged tables").
//!
//! A cascade takes an unrecorded child for a row of the shard that has its parent. Replication
//! records the orphans that it writes, but not those of a copy or a dump, or those that are older
//! than their foreign key. A scan follows each of these, and begins here. So no later cascade
//! changes such a row, and the scan reports what an earlier one has changed.

use std::collections::BTreeSet;

use dm_ddl::copy_order::link::Link;
use dm_model::quoting::literal;
use dm_store::validation::ValidationStore;
use dm_validation::{
    reader::Chunk,
    row::{Key, Row},
};

use super::next_bound;
use crate::{
    catalog::Comparison,
    compare::{MAX_KEYS, count_detachments, parents::orphan_condition},
    context::Checkout,
    error::Result,
    job::Job,
    servers::Isolation,
    subtask::OWN,
};

/// `own` compares one shard. It is read only if it is an unmarked child of merged parents.
pub(super) async fn record(job: &Job, own: &Comparison) -> Result<()> {
    let shard = &own.entry.shard;
    if !(job.context.subtask.is_replicating() && own.entry.is_unmarked()) {
        return Ok(());
    }

    let catalog = job.context.catalog();
    for link in Link::all(&shard.name, &own.plan.sources[0].side.table_def) {
        if catalog.find(&link.parent).is_some_and(|parent| parent.is_merged()) {
            search(job, own, &Link { target: shard.target.clone(), ..link }).await?;
        }
    }

    Ok(())
}

/// Finds the orphans of one foreign key (`link`) in the source, chunk by chunk, and records them.
async fn search(job: &Job, own: &Comparison, link: &Link) -> Result<()> {
    let reader = &own.plan.sources[0];
    let is_orphan = orphan_condition(&link.child, &link.key, &link.parent);
    let traversal = own.plan.traversals().pop();
    let mut chunk = Chunk::default();

    loop {
        if let Some(traversal) = &traversal {
            chunk.lower = chunk.upper.take();
            chunk.upper = next_bound(job, own, traversal, chunk.lower.as_ref()).await?;
        }

        let mut checkout = job.check_out().await?;
        let source = job.scanned(&mut checkout.servers.sources, OWN).await?;
        let sql = format!("{} AND {is_orphan}", reader.chunk_query(&chunk));
        let mut keys = Vec::new();
        source.set_isolation(Isolation::Committed).await?;
        source.read(reader, &sql, |row| keys.push(row.key().to_vec())).await?;

        // Until replication has caught up, the target's row with an orphan's key may be another
        // shard's. And a parent that the source has shown does not yet protect its children.
        let is_last = chunk.upper.is_none();
        if is_last || !keys.is_empty() {
            checkout.await_replication(OWN).await?;
            // Fails if the shard is detached, because the wait then proves nothing for it.
            count_detachments(&mut checkout, own).await?;
            store(&mut checkout, own, link, &keys).await?;
        }

        checkout.release();
        if is_last {
            return Ok(());
        }
    }
}

/// Records in `dm_row_owner` that the target's rows with these keys belong to this shard.
async fn store(
    checkout: &mut Checkout<'_>,
    own: &Comparison,
    link: &Link,
    mut keys: &[Key],
) -> Result<()> {
    let reader = &own.plan.target;
    let row_hash = link.row_hash();

    while let Some((batch, rest)) = keys.split_at_checked(reader.batch_len(keys, MAX_KEYS)) {
        keys = rest;

        let wanted: BTreeSet<&[u8]> = batch.iter().map(Vec::as_slice).collect();
        let mut hashes = Vec::new();
        let take = |row: &Row, selected: &[Option<&[u8]>]| {
            if let [Some(hash)] = selected
                && wanted.contains(row.key())
            {
                hashes.push(literal(&String::from_utf8_lossy(hash)));
            }
        };
        checkout.servers.target.look_up_with(reader, (&row_hash, 1), batch, take).await?;

        if !hashes.is_empty() {
            let config = &checkout.context.subtask.config;
            let mut records = Box::pin(ValidationStore::connect(config)).await?;
            records.record_owner(&link.child, &hashes).await?;
        }
    }

    Ok(())
}
