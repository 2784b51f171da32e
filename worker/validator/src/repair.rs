//! Repairs the differences that an operator has selected, by the rule of [`dm_validation::repair`].
//!
//! A row and the new state of its difference commit together. A row that is changing stays requested; one that cannot
//! be repaired is reopened with the reason.
//!
//! A *difference* is the stored record of a row that differs between source and target. For each batch, replication
//! pauses (a *hold*) and commits the statements that give the target the source's current rows. A *lane* is a set of
//! connections to both sides, and *shards* are source tables that share a target table. `Stale` (the table changed
//! meanwhile) and `Waiting` errors leave the requests for a later attempt.

mod batch;

use std::{collections::BTreeMap, sync::Arc};

use dm_model::error::Chain;
use dm_mysql::{
    fence::SqlWrite,
    validation::{RecordScope, Selection, ValidationStore},
};
use dm_validation::{
    record::{DifferenceKind, DifferenceState, StoredDifference},
    repair::{Action, Refusal},
};
use tracing::{debug, info, warn};

use self::batch::Batch;
use crate::{
    catalog::Entry,
    error::{Error, Result},
    hold::RepairTarget,
    job::Job,
};

/// Rows per pause of replication.
const BATCH_ROWS: usize = 50;
pub(crate) const REQUESTED: &[DifferenceState] = &[DifferenceState::RepairRequested];

pub(crate) async fn run(job: Job, requested: Vec<StoredDifference>) -> Result<()> {
    let target = job.context.progress.borrow().repair_target.clone();
    let Some(target) = target else { return Ok(()) };
    let mut store = Box::pin(ValidationStore::connect(&job.context.subtask.config)).await?;
    let mut by_table: BTreeMap<_, Vec<StoredDifference>> = BTreeMap::new();
    for stored in requested {
        by_table.entry(stored.difference.source.clone()).or_default().push(stored);
    }
    let catalog = job.context.catalog();
    for (table, mut requested) in by_table {
        let Some(entry) = catalog.find(&table) else { continue };
        // Deletes and updates free the unique values that later rows need.
        requested.sort_by_key(|it| match it.difference.kind {
            DifferenceKind::Extra => 0,
            DifferenceKind::Changed => 1,
            DifferenceKind::Missing => 2,
        });
        for batch in requested.chunks(BATCH_ROWS) {
            let Err(error) = Box::pin(repair(&job, entry, &target, &mut store, batch)).await else { continue };
            match (error.refusal(), error) {
                (Some(why), _) => reopen(&mut store, batch, REQUESTED, &why).await?,
                (None, error @ (Error::Stale | Error::Waiting(_))) => {
                    debug!(%table, error = %Chain(&error), "repair postponed");
                    break;
                }
                (None, error) => return Err(error),
            }
        }
    }
    Ok(())
}

async fn repair(
    job: &Job,
    entry: &Arc<Entry>,
    target: &RepairTarget,
    store: &mut ValidationStore,
    requested: &[StoredDifference],
) -> Result<()> {
    let (mut lane, subtask) = (job.context.scan_lane().await?, &job.context.subtask);
    // All shards are read, because a key does not determine whose row it is.
    let comparison = match entry.plan_of(entry.own_scope(), entry.group.to_vec(), subtask, &mut lane.servers).await? {
        Ok(comparison) if comparison.plan.unmatched_columns.is_empty() => comparison,
        Ok(_) | Err(_) => return reopen(store, requested, REQUESTED, Refusal::Definition.as_str()).await,
    };
    let keys: Vec<_> = requested.iter().filter_map(|it| comparison.plan.pack_key(&it.difference.key)).collect();
    let (batch, hold) = Box::pin(Batch::observe(&mut lane, &comparison, target, &keys)).await?;
    let scope = RecordScope { meta_schema: subtask.config.meta_schema.clone(), subtask: subtask.config.id.clone() };
    for stored in requested {
        let one = std::slice::from_ref(stored);
        let Some(key) = comparison.plan.pack_key(&stored.difference.key) else {
            reopen(store, one, REQUESTED, Refusal::Definition.as_str()).await?;
            continue;
        };
        let (state, note) = match batch.action(&key) {
            Action::Retry => continue,
            Action::Nothing => (DifferenceState::Resolved, "the rows were equal before the repair"),
            Action::Insert(_) | Action::Update | Action::Delete(_) | Action::Refuse(_) => {
                (DifferenceState::Repaired, stored.note.as_str())
            }
        };
        let mut statements = match batch.statements(&mut lane, &key).await? {
            Ok(statements) => statements,
            Err(refusal) => {
                reopen(store, one, REQUESTED, refusal.as_str()).await?;
                continue;
            }
        };
        let selection = Selection { ids: Some(std::slice::from_ref(&stored.id)), ..Selection::default() };
        statements.push(SqlWrite::new(scope.mark_sql(selection, state, note)));
        if let Some(number) = hold.write(statements).await? {
            reopen(store, one, REQUESTED, &format!("the target refused the row with error {number}")).await?;
        } else if batch.still_differs(&mut lane, &key).await? && !hold.is_over() {
            reopen(store, one, &[state], Refusal::Value.as_str()).await?;
        } else {
            info!(table = %comparison.name(), id = stored.id, state = state.as_str(), "repair finished");
        }
    }
    lane.release();
    Ok(())
}

async fn reopen(
    store: &mut ValidationStore,
    rows: &[StoredDifference],
    from: &[DifferenceState],
    why: &str,
) -> Result<()> {
    let ids: Vec<u64> = rows.iter().map(|it| it.id).collect();
    warn!(?ids, why, "differences were not repaired");
    let selection = Selection { ids: Some(&ids), states: Some(from), ..Selection::default() };
    store.mark(selection, DifferenceState::Open, &format!("not repaired: {why}")).await?;
    Ok(())
}
