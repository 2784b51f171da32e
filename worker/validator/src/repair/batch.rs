//! Executes the steps of the repair rule for some keys of one table, and builds their statements.
//!
//! A repair gives the target the source's current row. The steps read the source, wait until
//! replication has applied that state, pause replication (the hold), and read the target. The
//! window then shows whether the row has changed; if so, its action is `Retry`. `Unlogged`
//! describes changes without a usable row event, such as foreign-key cascades.
//!
//! If a table is detached meanwhile, the reads are void.

use std::collections::{BTreeMap, BTreeSet};

use dm_config::SubtaskConfig;
use dm_copy_plan::copy::{Copy, Verb};
use dm_row::mapping::Spec;
use dm_store::fence::SqlWrite;
use dm_validation::{
    repair::{Action, RepairRefusal, RepairStep, STEPS, decide},
    row::{Found, Key, Row},
    rule::{Observation, Unlogged},
};

use crate::{
    catalog::Comparison,
    compare::{
        Observations, count_detachments, read_source, record, verify_premises, window::Window,
    },
    context::Checkout,
    error::{Error, Result},
    hold::{Hold, RepairTarget},
    servers::Isolation,
    subtask::{OWN, Subtask},
};

type OrRefusal<T> = std::result::Result<T, RepairRefusal>;

pub(super) struct Batch<'a> {
    comparison: &'a Comparison,
    /// What the steps have read for each key.
    seen: Observations,
    /// The source's row of each key, or why it cannot be written.
    rows: BTreeMap<Key, OrRefusal<SourceRow>>,
    /// The hashes that the target has computed for each key. UPDATE and DELETE select rows by them,
    /// because `=` could also match another row under the column's collation.
    hashes: BTreeMap<Key, BTreeSet<String>>,
    unlogged: Unlogged,
}

/// The statements that write a source row. `update` lacks its WHERE clause.
#[derive(Clone)]
struct SourceRow {
    insert: Vec<u8>,
    update: Vec<u8>,
}

impl<'a> Batch<'a> {
    /// The result is valid for as long as the hold lasts.
    pub(super) async fn observe(
        checkout: &mut Checkout<'_>,
        comparison: &'a Comparison,
        target: &RepairTarget,
        keys: &[Key],
    ) -> Result<(Self, Hold)> {
        let seen = keys.iter().map(|key| (key.clone(), Observation::default())).collect();
        let mut batch = Self {
            comparison,
            seen,
            rows: BTreeMap::new(),
            hashes: BTreeMap::new(),
            unlogged: Unlogged::Nothing,
        };

        let n_detachments = count_detachments(checkout, comparison).await?;
        let mut window = Window::default();
        let mut hold = None;
        let plan = &comparison.plan;

        for step in STEPS {
            match step {
                RepairStep::OpenWindow => window = Window::open(checkout, comparison).await?,
                RepairStep::ReadUncommitted => {
                    let found =
                        read_source(checkout, comparison, keys, Isolation::Uncommitted).await?;
                    record(&mut batch.seen, found, |seen, found| seen.uncommitted = found);
                }
                RepairStep::ReadSource => batch.read_rows(checkout, target, keys).await?,
                RepairStep::AwaitReplication => {
                    for source_idx in comparison.source_idxs() {
                        checkout.await_replication(source_idx).await?;
                    }
                }
                RepairStep::Hold => {
                    hold = Some(
                        Hold::acquire(target)
                            .await
                            .ok_or_else(|| Error::Waiting("replication to pause".to_owned()))?,
                    )
                }
                RepairStep::ReadTarget => batch.read_target(checkout, keys).await?,
                // Only cascades need a second read: they change rows without a row event.
                RepairStep::RereadSource
                    if !plan.sources.iter().any(|reader| reader.side.table_def.has_cascades()) => {}
                RepairStep::RereadSource => {
                    for isolation in [Isolation::Uncommitted, Isolation::Committed] {
                        let found = read_source(checkout, comparison, keys, isolation).await?;
                        record(&mut batch.seen, found, |seen, found| seen.on_reread(&found));
                    }
                }
                RepairStep::ReadWindow => {
                    batch.unlogged = window.read(checkout, comparison, &mut batch.seen).await?
                }
            }
        }

        // Fails if the servers, the table definitions or the set of shards have changed during the
        // reads.
        let needs_all_shards = true;
        Box::pin(verify_premises(checkout, comparison, needs_all_shards)).await?;
        if count_detachments(checkout, comparison).await? != n_detachments {
            return Err(Error::Stale);
        }

        Ok((batch, hold.expect("invariant: the steps include the hold")))
    }

    pub(super) fn action(&self, key: &Key) -> Action {
        decide(&self.seen[key], self.comparison.plan.has_unique_key, self.unlogged)
    }

    /// The statements for the key's action, or why it must not be repaired.
    pub(super) fn statements(&self, subtask: &Subtask, key: &Key) -> OrRefusal<Vec<SqlWrite>> {
        let Comparison { entry, plan, .. } = self.comparison;
        let action = self.action(key);

        // The hold does not pause other sources, which could write a row with this key meanwhile. A
        // unique key prevents that, unless they are in safe mode and overwrite the row with
        // REPLACE.
        let is_replaceable =
            |at| may_use_safe_mode(subtask.source(at)) && !matches!(action, Action::Insert(_));
        let mut peers = self.comparison.source_idxs().into_iter().filter(|at| *at != OWN);
        let has_other_source = peers.any(|at| !plan.has_unique_key || is_replaceable(at));

        let keeps_extra_rows = entry.reason_for_extra_rows(subtask).is_some();
        let condition = || {
            plan.target.exact_condition(key, &self.hashes[key]).ok_or(RepairRefusal::AmbiguousKey)
        };

        match action {
            Action::Nothing | Action::Retry => Ok(Vec::new()),
            Action::Refuse(refusal) => Err(refusal),
            _ if has_other_source || entry.has_unknown_shards => Err(RepairRefusal::OtherSource),
            // The task makes rows differ on purpose, for example with an event filter.
            _ if self.comparison.omission().is_some() => Err(RepairRefusal::Filtered),
            Action::Delete(_) if keeps_extra_rows => Err(RepairRefusal::Filtered),
            Action::Insert(n_rows) => self.rows[key]
                .clone()
                .map(|row| (0..n_rows).map(|_| SqlWrite::new(row.insert.clone())).collect()),
            Action::Update => {
                let update = self.rows[key].clone()?.update;
                Ok(vec![SqlWrite::new(
                    [update, format!(" WHERE {}", condition()?).into_bytes()].concat(),
                )])
            }
            Action::Delete(n_rows) => Ok(vec![SqlWrite::new(format!(
                "DELETE FROM {} WHERE {} LIMIT {n_rows}",
                plan.target.side.name,
                condition()?
            ))]),
        }
    }

    /// A DELETE and an INSERT that together have the effect of the key's UPDATE. `None` if it needs
    /// no UPDATE, or if they would lose values that only the target has.
    pub(super) fn replacement(&self, subtask: &Subtask, key: &Key) -> Option<[SqlWrite; 2]> {
        let plan = &self.comparison.plan;
        let target = &plan.target.side;
        let is_stored = |name: &String| {
            target.table_def.column(name).is_some_and(|(_, column)| column.generated.is_none())
        };
        if self.action(key) != Action::Update
            || self.statements(subtask, key).is_err()
            || plan.ignored_columns.iter().any(is_stored)
        {
            return None;
        }

        let condition = plan.target.exact_condition(key, &self.hashes[key])?;
        Some([
            SqlWrite::new(format!("DELETE FROM {} WHERE {condition} LIMIT 1", target.name)),
            SqlWrite::new(self.rows[key].clone().ok()?.insert),
        ])
    }

    /// Reads rows back, and returns the keys under which the target has what the source had.
    pub(super) async fn equal_keys(
        &self,
        checkout: &mut Checkout<'_>,
        keys: &[Key],
    ) -> Result<BTreeSet<Key>> {
        let mut found: BTreeMap<Key, Found> = BTreeMap::new();
        let add = |row: &Row| found.entry(row.key().to_vec()).or_default().add(row);
        checkout.servers.target.look_up(&self.comparison.plan.target, keys, add).await?;

        Ok(keys
            .iter()
            .filter(|key| found.remove(*key).unwrap_or_default() == self.seen[*key].source)
            .cloned()
            .collect())
    }

    async fn read_target(&mut self, checkout: &mut Checkout<'_>, keys: &[Key]) -> Result<()> {
        let reader = &self.comparison.plan.target;
        let take = |row: &Row, selected: &[Option<&[u8]>]| {
            let (Some(seen), [hash]) = (self.seen.get_mut(row.key()), selected) else { return };
            seen.target.add(row);
            let hash = String::from_utf8_lossy(hash.unwrap_or_default()).into_owned();
            self.hashes.entry(row.key().to_vec()).or_default().insert(hash);
        };

        checkout
            .servers
            .target
            .look_up_with(reader, (reader.key_hash().as_str(), 1), keys, take)
            .await
    }

    /// One SELECT returns each row both as it is compared and as it is copied, so both are the same
    /// version.
    async fn read_rows(
        &mut self,
        checkout: &mut Checkout<'_>,
        target: &RepairTarget,
        keys: &[Key],
    ) -> Result<()> {
        let Comparison { shards, plan, .. } = self.comparison;
        for (shard, reader) in shards.iter().zip(&plan.sources) {
            let copy = Copy::build(&Spec {
                source: &reader.side.name,
                source_table_def: &reader.side.projection.table(&reader.side.table_def),
                target: &plan.target.side.name,
                target_table_def: &plan.target.side.table_def,
                extracted: &reader.side.extracted,
                dialect: target.dialect,
                parent_keys: false,
                logs_generated: true,
                rewrites_json_doubles: false,
                ignored_columns: &Default::default(),
                ends_in_2038: target.ends_in_2038,
            })
            .ok();
            let list = copy.as_ref().map_or(("NULL", 1), Copy::select_list);

            // The keys include an extracted column, and none has this shard's value in it. The
            // shard cannot have them, so its source need not be reachable.
            if reader.lookup_query(keys).is_none() {
                continue;
            }

            let source = checkout.servers.sources.get(shard.source_idx).await?;
            source.set_isolation(Isolation::Committed).await?;

            let take = |row: &Row, copied: &[Option<&[u8]>]| {
                let Some(seen) = self.seen.get_mut(row.key()) else { return };
                seen.source.add(row);

                let written = match &copy {
                    _ if shard.source_idx != OWN => Err(RepairRefusal::OtherSource),
                    Some(copy) => SourceRow::new(copy, copied).ok_or(RepairRefusal::ValueNotKept),
                    None => Err(RepairRefusal::DefinitionMismatch),
                };
                self.rows.insert(row.key().to_vec(), written);
            };
            source.look_up_with(reader, list, keys, take).await?;
        }

        Ok(())
    }
}

impl SourceRow {
    fn new(copy: &Copy, values: &[Option<&[u8]>]) -> Option<Self> {
        let mut insert = copy.insert(Verb::Insert);
        copy.row(values, &mut insert).ok()?;
        Some(Self { insert, update: copy.update(values).ok()? })
    }
}

/// `safe-mode-duration` applies again whenever an incremental subtask restarts, which may happen at
/// any moment.
fn may_use_safe_mode(config: &SubtaskConfig) -> bool {
    config.sync.safe_mode || !(config.sync.safe_mode_duration.is_zero() || config.mode.has_load())
}
