//! Looks up the extra rows that delay a sweep, and stores which of them no longer do.
//!
//! Validation has found these rows, but cannot be left to judge them again: it may be stopped, it
//! does not compare the differences of a shard that has left, and its comparison of a child table
//! waits for the sweep.

use std::{
    collections::{BTreeMap, BTreeSet},
    slice,
};

use dm_fence::departure::provenance::ExtraRow;
use dm_merge::{
    Merge,
    sweep::{self, Cascades, Sighting},
    wait::Wait,
};
use dm_validation::{
    ComparisonSide,
    record::RowKey,
    row::{Key, Row},
    table_plan::{Scope, TablePlan},
};
use tokio::time::Instant;

use super::{
    run::Run,
    survey::{LOOKUP_KEYS, member_sides},
    traversal::{Progress, Traversal},
};
use crate::{
    compare::parents,
    error::{Error, Result},
};

/// The wait may last for days, and a lookup may scan the table. So the pause between two reviews is
/// this multiple of their duration.
const REST_FACTOR: u32 = 20;

/// Fails with [`Wait::ExtraRows`] while a row remains unexplained.
pub(super) async fn review(run: &mut Run<'_>, traversal: &mut Traversal) -> Result<Progress> {
    let began = Instant::now();
    if began < traversal.review_at {
        return Err(Error::Wait(Wait::ExtraRows));
    }

    let merge = &traversal.sweep.merge;
    let gate = run.gate();
    let rows = run.store.unexplained_rows(gate, &merge.target).await?;

    // One member suffices for the key and the foreign keys.
    let first = merge.members.first().map_or(&[][..], slice::from_ref);
    let side = Box::pin(member_sides(run, first)).await?.pop();
    let cascades = cascades(run, merge, side.as_ref()).await?;
    let sightings = Box::pin(look_up(run, merge, side.as_ref(), &rows)).await?;

    let ids_of = |wanted: Option<ExtraRow>| -> Vec<u64> {
        let reviews = sightings.iter().map(|sighting| sweep::review(*sighting, merge, cascades));
        let reviewed = rows.iter().zip(reviews);
        reviewed.filter(|(_, review)| *review == wanted).map(|((id, _), _)| *id).collect()
    };
    run.store.resolve_rows(&ids_of(None)).await?;
    run.store.attribute_to_cascade(&ids_of(Some(ExtraRow::LeftByCascade))).await?;

    if ids_of(Some(ExtraRow::Unexplained)).is_empty() {
        return Ok(Progress::Advanced);
    }
    traversal.review_at = Instant::now() + began.elapsed() * REST_FACTOR;
    Err(Error::Wait(Wait::ExtraRows))
}

/// `None` if replication replays none into the table. `side` is that of the first member.
async fn cascades(
    run: &mut Run<'_>,
    merge: &Merge,
    side: Option<&ComparisonSide>,
) -> Result<Option<Cascades>> {
    let Some((first, side)) = merge.members.first().zip(side) else { return Ok(None) };
    if !run.routes.subtask.applies_cascades {
        return Ok(None);
    }

    let unchecked = run.store.unchecked().await?;
    let is_unchecked = merge.present().any(|shard| {
        unchecked.contains(&(run.routes.id(shard.source_idx).to_owned(), shard.name.clone()))
    });

    let router = &run.routes.rules[first.source_idx].router;
    let mut keys = side.table_def.foreign_keys.iter().filter(|key| key.changes_rows());
    let is_from_reference =
        keys.any(|key| router.reference_role(&key.parent(&side.name)).is_some());

    Ok(Some(Cascades { is_unchecked, is_from_reference }))
}

/// One sighting for each of `rows`. A row whose key no longer fits the table counts as present.
async fn look_up(
    run: &mut Run<'_>,
    merge: &Merge,
    side: Option<&ComparisonSide>,
    rows: &[(u64, RowKey)],
) -> Result<Vec<Sighting>> {
    let Some(target) = run.target_side(&merge.target).await? else {
        return Ok(vec![Sighting::Gone; rows.len()]);
    };

    // Without a member, the target stands in.
    let source = side.unwrap_or(&target);
    let plan = TablePlan::new(Scope::AllShards, slice::from_ref(source), &target)
        .ok_or(Error::Wait(Wait::Columns))?;
    let is_orphan = match merge.members.first() {
        Some(member) => {
            let idx = member.source_idx;
            parents::is_orphan(source, &merge.target, &run.routes.rules[idx], run.routes.id(idx))
        }
        None => "0".to_owned(),
    };

    let keys: Vec<Option<Key>> = rows.iter().map(|(_, key)| plan.pack_key(key)).collect();
    let packed: Vec<Key> = keys.iter().flatten().cloned().collect();
    let mut found = BTreeMap::new();
    let mut rest = packed.as_slice();
    while let Some((batch, later)) = rest.split_at_checked(plan.target.batch_len(rest, LOOKUP_KEYS))
    {
        rest = later;
        let take = |row: &Row, selected: &[Option<&[u8]>]| {
            let is_orphan = matches!(selected, [Some(b"1")]);
            let sighting = if is_orphan { Sighting::Orphan } else { Sighting::Present };
            found.insert(row.key().to_vec(), sighting);
        };
        run.target().await?.look_up_with(&plan.target, (&is_orphan, 1), batch, take).await?;
    }

    // If the target spells a key differently, that of a present row would seem to be missing.
    let wanted: BTreeSet<&Key> = packed.iter().collect();
    let is_exact = found.keys().all(|key| wanted.contains(key));
    let missing = if is_exact { Sighting::Gone } else { Sighting::Present };

    let sighting = |key: &Option<Key>| match key {
        Some(key) => found.get(key).copied().unwrap_or(missing),
        None => Sighting::Present,
    };
    Ok(keys.iter().map(sighting).collect())
}
