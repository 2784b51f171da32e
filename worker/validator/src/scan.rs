//! Compares all rows of a table, several chunks at a time. Chunks are reported in order, so that
//! one key says where the scan resumes.
//!
//! A traversal walks through the table once, with chunk bounds from its `driver` (source or
//! target), and the *cursor* is a traversal index with the last finished key. In a merged table,
//! each shard's scan covers its own rows, and that of the first shard also compares the target with
//! `AllShards`.

mod ancestors;
pub(crate) mod bundle;
pub(crate) mod chunk;
mod leftovers;
mod orphans;
mod recheck;

use std::{collections::VecDeque, sync::Arc};

use dm_validation::{
    reader::Chunk,
    record::{EXTRA_ROWS_NOTE, RowKey, StoredDifference, TableState},
    table_plan::{Scope, Server, Traversal},
};
use tokio_util::task::AbortOnDropHandle;

use self::chunk::Tally;
pub(crate) use self::recheck::{TABLE_GONE, recheck};
use crate::{
    catalog::{Comparison, Entry, Planned},
    compare::virtual_columns,
    error::{Error, Result},
    job::{self, Event, Job},
    subtask::OWN,
};

/// A chunk is small enough that its statement does not delay a DDL or the purge noticeably.
pub(crate) const CHUNK_ROWS: u64 = 20_000;
const CHUNK_BYTES: u64 = 16 << 20;

/// Scans a table from `cursor`. `open` are its stored differences, which are resolved if they are
/// gone. If replication has asked for the scan of a child table, any shard also looks for extra
/// rows, which a skipped cascade leaves.
pub(crate) async fn run(
    job: Job,
    entry: Arc<Entry>,
    cursor: Option<(usize, Option<RowKey>)>,
    open: Vec<StoredDifference>,
) -> Result<()> {
    let table = entry.shard.name.clone();
    let mut comparisons: Vec<Arc<Comparison>> = Vec::new();
    // After an omitted DROP or TRUNCATE, the scan also counts the leftover rows, unless a sweep is
    // still to delete them (`is_pending`).
    let counts = entry.leftovers(&job.context.subtask).is_some_and(|it| !it.omissions.is_pending);
    let all_shards = (entry.is_merged() || counts).then_some(Scope::AllShards);
    for scope in [entry.own_scope()].into_iter().chain(all_shards) {
        // Replication has asked for the scan of a child table. A skipped cascade leaves extra rows,
        // which only `AllShards` finds.
        let needs_rescan = job.is_requested
            && comparisons
                .iter()
                .flat_map(|own| &own.plan.sources)
                .any(|reader| reader.side.table_def.has_cascades());
        if scope == Scope::AllShards && !entry.leads_group() && !needs_rescan && !counts {
            break;
        }

        // While a sweep is pending, the orphans of a skipped cascade cannot be told from leftover
        // rows, so the scan waits for it. It does so only if the table has a column that names each
        // row's shard, because the sweep of an unmarked table may itself wait for this scan.
        let is_sweeping = entry.omissions.as_ref().is_some_and(|it| it.is_pending);
        if needs_rescan && is_sweeping && !entry.is_unmarked() && open.is_empty() {
            let target = &entry.shard.target;
            return Err(Error::Waiting(format!("the deletion of leftover rows in {target}")));
        }

        match settled_plan(&job, &entry, scope).await? {
            Ok(comparison) => comparisons.push(comparison),
            Err(state) => {
                job.send(Event::Finished { table, state, notes: Vec::new() }).await;
                return Ok(());
            }
        }
    }

    // A scan that starts at the beginning first records the shard's orphans, so that no later
    // cascade of another shard changes them.
    if cursor.as_ref().is_none_or(|cursor| matches!(cursor, (0, None))) {
        Box::pin(orphans::record(&job, &comparisons[0])).await?;
    }

    // A table that is not merged needs `AllShards` only for the count.
    let counting = counts.then(|| leftovers::comparison(&comparisons[1]));
    let compared = if entry.is_merged() { &comparisons[..] } else { &comparisons[..1] };
    let traversals: Vec<_> = compared
        .iter()
        .chain(&counting)
        .flat_map(|comparison| {
            comparison.plan.traversals().into_iter().map(move |traversal| (comparison, traversal))
        })
        .collect();
    let (first_traversal, mut lower) = cursor.unwrap_or_default();
    for (traversal_idx, (comparison, traversal)) in
        traversals.into_iter().enumerate().skip(first_traversal)
    {
        walk(&job, comparison, (traversal_idx, traversal), lower.take()).await?;
    }

    if counts {
        leftovers::confirm(&job, &comparisons[1]).await?;
    }

    recheck::after_scan(&job, &entry, &open).await?;

    let state = match comparisons
        .iter()
        .map(|it| &it.plan.unmatched_columns)
        .find(|columns| !columns.is_empty())
    {
        Some(columns) => TableState::NotCompared(format!(
            "the target or a shard lacks these columns: {}; the other columns were compared",
            columns.join(", ")
        )),
        None => TableState::Compared,
    };
    job.send(Event::Finished { table, state, notes: notes(&job, &comparisons[0]) }).await;

    Ok(())
}

/// Builds the comparison for `scope`. Definitions that do not match may be due to a DDL that is not
/// applied yet, so they are read a second time after replication has caught up. It also registers
/// the table's ancestors, so that the follower notices cascades into it from now on.
async fn settled_plan(job: &Job, entry: &Arc<Entry>, scope: Scope) -> Result<Planned> {
    let mut checkout = job.check_out().await?;
    let subtask = &job.context.subtask;
    let mut planned = entry.plan(scope, subtask, &mut checkout.servers).await?;
    if !planned.as_ref().is_ok_and(|it| it.plan.unmatched_columns.is_empty()) {
        checkout.await_replication(OWN).await?;
        let again = entry.plan(scope, subtask, &mut checkout.servers).await?;
        if again.as_ref().map(|it| &it.plan) != planned.as_ref().map(|it| &it.plan) {
            return Err(Error::Stale);
        }
    }

    if let Ok(comparison) = planned {
        planned = Ok(virtual_columns::add(&mut checkout, comparison).await?);
    }

    if let Ok(own) = &planned
        && scope != Scope::AllShards
    {
        Box::pin(ancestors::watch(job, &mut checkout, std::slice::from_ref(own))).await?;
    }

    checkout.release();

    Ok(planned)
}

/// Runs one traversal over the keys after `lower`. `traversal.order` is the key by which it splits
/// the table.
async fn walk(
    job: &Job,
    comparison: &Arc<Comparison>,
    (traversal_idx, traversal): (usize, Traversal),
    mut lower: Option<RowKey>,
) -> Result<()> {
    // The stored cursor does not fit that key any more. `Stale` makes the scan start over.
    if lower
        .as_ref()
        .is_some_and(|bound| !comparison.plan.target.is_bound_of(&traversal.order, bound))
    {
        return Err(Error::Stale);
    }

    let mut running: VecDeque<(Option<RowKey>, AbortOnDropHandle<Result<Tally>>)> = VecDeque::new();
    loop {
        let upper = next_bound(job, comparison, &traversal, lower.as_ref()).await?;
        let chunk =
            Chunk { lower: std::mem::replace(&mut lower, upper.clone()), upper: upper.clone() };

        // Later traversals read the same rows again.
        let counter = (traversal_idx == 0).then(|| job.context.meter.counter(comparison.name()));
        running.push_back((
            upper,
            job::spawn(chunk::compare(
                job.clone(),
                Arc::clone(comparison),
                traversal.clone(),
                chunk,
                counter,
            )),
        ));

        // Chunks run in parallel only without a load limit. After the last chunk (no `lower`), wait
        // for all.
        let runs_ahead = lower.is_some() && job.context.scan_pace.is_unlimited();
        let max_running = if runs_ahead { job.context.subtask.parallelism() } else { 0 };
        while running.len() > max_running
            && let Some((upper, task)) = running.pop_front()
        {
            let Tally { counter, n_leftovers } = task.await.map_err(|_| Error::Panic)??;
            // After its last chunk (no `upper`), the cursor points to the start of the next
            // traversal.
            let cursor = (traversal_idx + usize::from(upper.is_none()), upper);

            job.send(Event::Scanned {
                table: comparison.name().clone(),
                cursor,
                counter,
                n_leftovers,
                cost: job.cost.take(),
            })
            .await;
        }

        if lower.is_none() {
            return Ok(());
        }
    }
}

/// `None` if the rest of the table is one chunk.
async fn next_bound(
    job: &Job,
    comparison: &Comparison,
    traversal: &Traversal,
    lower: Option<&RowKey>,
) -> Result<Option<RowKey>> {
    if traversal.order.is_empty() {
        return Ok(None);
    }

    let row_bytes = comparison.entry.n_bytes.checked_div(comparison.entry.n_rows).unwrap_or(0);
    let n_rows = (CHUNK_BYTES / row_bytes.max(1)).clamp(1_000, CHUNK_ROWS);
    let n_rows = n_rows.min(job.context.subtask.limiter.batch_rows(row_bytes).unwrap_or(n_rows));

    let mut checkout = job.check_out().await?;
    let reader = &comparison.plan.readers(traversal.driver)[0];
    let server = match traversal.driver {
        Server::Source => job.scanned(&mut checkout.servers.sources, OWN).await?,
        Server::Target => &mut checkout.servers.target,
    };
    let bound = server.bound(reader, &traversal.order, lower, n_rows).await?;
    checkout.release();

    Ok(bound)
}

fn notes(job: &Job, Comparison { entry, plan, .. }: &Comparison) -> Vec<String> {
    let subtask = &job.context.subtask;
    let mut notes = Vec::new();
    let known = job.context.miscomputed(&entry.shard.name);
    let (miscomputed, ignored): (Vec<_>, Vec<_>) =
        plan.ignored_columns.iter().cloned().partition(|name| known.contains(name));
    for (columns, text) in [
        (miscomputed, "the target computes other values for these virtual columns"),
        (ignored, "these columns are not migrated and not compared"),
    ] {
        notes.extend((!columns.is_empty()).then(|| format!("{text}: {}", columns.join(", "))));
    }

    if let Some(reason) = entry.reason_for_other_rows(subtask) {
        notes.push(format!("{EXTRA_ROWS_NOTE}, because {reason}"));
    }

    if entry.is_merged() && !plan.has_unique_key {
        let note = "the target has no unique key, so all shards are counted under the first one";
        notes.push(note.to_owned());
    }

    notes
}
