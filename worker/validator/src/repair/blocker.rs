//! Repairs a target row that blocks replication with a duplicate key error.
//!
//! An ordinary repair waits for replication, so the applier deletes this row itself, just before
//! the refused change. That needs an operator's request, and evidence that no source had the row at
//! this binlog position. The request stays, so an ordinary repair compares the key afterwards.
//!
//! There are two kinds of evidence. Either validation has found the row to be extra, its values
//! still match, and no other shard has its key. Or the table is not merged, the source has the same
//! unique key, and the colliding values are equal byte by byte: the source has accepted the change,
//! so it had no such row. Safe mode for one transaction is no alternative, because REPLACE also
//! deletes rows of other shards, and rows that collide only under the target's keys or collations.

use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock},
    time::Duration,
};

use dm_model::{SubtaskId, error::Chain, quoting::quote_identifier};
use dm_row::{
    change::RowChange,
    mapping::index_columns,
    sqlgen::{Collision, collisions},
};
use dm_runtime::clock;
use dm_store::validation::{RecordScope, Selection, ValidationStore};
use dm_validation::{
    record::{
        Deletable, Difference, DifferenceKind, DifferenceState, RepairRequest, Requester,
        StoredDifference,
    },
    row::{Key, Row},
    rule::Observation,
    table_results::MAX_DIFFERENCES,
};
use tokio::time::timeout;
use tracing::debug;

use super::requested;
use crate::{
    catalog::{Catalog, Comparison},
    error::Result,
    servers::{Servers, Sources},
    subtask::Subtask,
};

/// The search delays the report of the duplicate key by at most this time.
const LIMIT: Duration = Duration::from_secs(30);

/// A stored difference whose target row has a unique value that a change needs.
pub struct Blocker {
    /// The difference's ID.
    pub id: u64,
    /// The statements to run just before the change, in its transaction. Empty until an operator
    /// requests the repair.
    pub removal: Vec<String>,
}

/// A target row that a [`Collision`] has selected.
struct CollidingRow {
    key: Key,
    /// The difference that would report this row as one that only the target has.
    as_extra: Difference,
    /// Its unique values equal those of the change byte by byte, not only under a collation.
    is_identical: bool,
    delete_sql: String,
}

impl Blocker {
    /// Finds the rows that block `change`, and stores them as differences. Omits rows that may be
    /// legitimate, and all if a server fails.
    pub async fn find(subtask: Subtask, change: &RowChange) -> Vec<Self> {
        let found = timeout(LIMIT, Box::pin(search(Arc::new(subtask), change))).await;
        found.unwrap_or(Ok(Vec::new())).unwrap_or_else(|error| {
            debug!(error = %Chain(&error), "cannot find the row with the duplicate key");
            Vec::new()
        })
    }
}

async fn search(subtask: Arc<Subtask>, change: &RowChange) -> Result<Vec<Blocker>> {
    let mut store = ValidationStore::connect(&subtask.config).await?;
    let mut blockers = Vec::new();
    let mut open = open_differences(&mut store, &subtask).await?;
    let is_shard = change.mapping().is_shard();

    // Rows that move between shards cause many transient errors, which must stay cheap.
    if (is_shard && open.is_empty()) || store.settings().await?.is_cut_over {
        return Ok(blockers);
    }

    let uuids = vec![OnceLock::new(); subtask.peers.len() + 1].into();
    let mut servers = Servers::connect(Sources::new(Arc::clone(&subtask), uuids)).await?;
    let catalog = Catalog::list(&subtask, &mut servers).await?;
    let entry =
        catalog.find(change.source()).filter(|it| it.reason_for_extra_rows(&subtask).is_none());
    let Some(entry) = entry else { return Ok(blockers) };

    let planned =
        entry.plan_of(entry.own_scope(), entry.group.to_vec(), &subtask, &mut servers).await?;
    let Some(comparison) =
        planned.ok().filter(|it| it.plan.has_unique_key && it.omission().is_none())
    else {
        return Ok(blockers);
    };

    for collision in collisions(change) {
        let Some(row) = read(&mut servers, &comparison, &collision).await? else { continue };
        if is_in_other_shard(&mut servers, &comparison, &row.key).await? {
            continue;
        }

        // The only source table has accepted these values under the same key, so it had no such
        // row.
        let is_proven = row.is_identical
            && !is_shard
            && !entry.is_merged()
            && is_source_key(&comparison, &collision);
        // Whether a stored difference is about this row, and shows that no source had it.
        let is_evidence = |difference: &Difference| {
            let is_foreign = match difference.kind {
                // For a merged table, only the key of an extra row is stored.
                DifferenceKind::Extra => {
                    is_proven
                        || difference
                            .target_row
                            .iter()
                            .all(|column| row.as_extra.target_row.contains(column))
                }
                DifferenceKind::Changed => is_proven,
                DifferenceKind::Missing => false,
            };
            is_foreign
                && (&difference.target, &difference.key)
                    == (&row.as_extra.target, &row.as_extra.key)
        };

        if is_proven && !open.iter().any(|(_, it)| is_evidence(&it.difference)) {
            store.claim(subtask.epoch).await?;
            store.report(subtask.epoch, std::slice::from_ref(&row.as_extra)).await?;
            open = open_differences(&mut store, &subtask).await?;
        }

        let Some((holder, stored)) = open.iter().find(|(_, it)| is_evidence(&it.difference)) else {
            continue;
        };

        let mut removal = Vec::new();
        // Only an operator's request allows the deletion of any extra row.
        if stored.request.is_some_and(|it| it.requester.deletable() == Deletable::Any) {
            let request = RepairRequest::pending(Requester::BlockedApplier);
            let scope = RecordScope {
                meta_schema: subtask.config.meta_schema.clone(),
                subtask: holder.clone(),
            };
            removal = vec![row.delete_sql, scope.request_sql(requested(&[stored.id]), request)];
        }

        blockers.push(Blocker { id: stored.id, removal });
    }

    Ok(blockers)
}

/// The open differences of the whole task, each with the subtask that stores it, because one source
/// stores the extra rows of a merged table. Leaves `store` switched to the own subtask.
async fn open_differences(
    store: &mut ValidationStore,
    subtask: &Subtask,
) -> Result<Vec<(SubtaskId, StoredDifference)>> {
    let open = Selection { states: Some(&DifferenceState::OPEN), ..Selection::default() };
    let mut all = Vec::new();
    for config in subtask.peers.iter().map(|peer| &**peer).chain([&subtask.config]) {
        store.switch_to(&config.id);
        all.extend(
            store
                .differences(open, 2 * MAX_DIFFERENCES)
                .await?
                .into_iter()
                .map(|it| (config.id.clone(), it)),
        );
    }

    Ok(all)
}

async fn read(
    servers: &mut Servers,
    comparison: &Comparison,
    collision: &Collision,
) -> Result<Option<CollidingRow>> {
    let plan = &comparison.plan;
    let Collision { condition, is_identical, .. } = collision;
    let reader = &plan.target;
    let found_at = clock::wall();
    let mut found = None;

    let sql = reader.select(condition).replacen(
        "SELECT ",
        &format!("SELECT {}, {is_identical}, ", reader.key_hash()),
        1,
    );

    let take = |values: &[Option<&[u8]>]| {
        let [Some(hash), is_identical, compared @ ..] = values else { return };
        let mut row = Row::default();
        let mut seen = Observation::default();
        reader.read(compared, &mut row);
        seen.target.add(&row);

        let hashes = BTreeSet::from([String::from_utf8_lossy(hash).into_owned()]);
        found = reader.exact_condition(&row.key().to_vec(), &hashes).map(|exact| CollidingRow {
            key: row.key().to_vec(),
            as_extra: seen.to_difference(plan, comparison.name(), row.key(), found_at),
            is_identical: matches!(is_identical, Some(b"1")),
            // The row must still collide: an earlier change of the same transaction may have freed
            // the value.
            delete_sql: format!(
                "DELETE FROM {} WHERE {exact} AND {condition} LIMIT 1",
                reader.side.name
            ),
        });
    };
    servers.target.query(&sql, take).await?;

    Ok(found)
}

async fn is_in_other_shard(
    servers: &mut Servers,
    comparison: &Comparison,
    key: &Key,
) -> Result<bool> {
    let mut is_found = false;
    for (shard, reader) in comparison.shards.iter().zip(&comparison.plan.sources) {
        if *shard != comparison.entry.shard {
            let source = servers.sources.get(shard.source_idx).await?;
            source.look_up(reader, std::slice::from_ref(key), |_| is_found = true).await?;
        }
    }

    Ok(is_found)
}

/// Whether the columns are unique in the source, too.
fn is_source_key(comparison: &Comparison, collision: &Collision) -> bool {
    let has = |name: &&str| {
        collision.columns.iter().any(|column| column.eq_ignore_ascii_case(&quote_identifier(name)))
    };
    let keys =
        comparison.plan.sources.iter().flat_map(|reader| reader.side.table_def.unique_keys());
    keys.filter_map(index_columns).any(|names| names.iter().all(has))
}
