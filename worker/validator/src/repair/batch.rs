//! Executes the steps of the repair rule for some keys of one table, and builds their statements.
//!
//! A repair gives the target the source's current row. The steps read the source, wait until replication has applied
//! that state, pause replication (the *hold*), and read the target. The *window*, the binlog written meanwhile, then
//! shows whether the row has changed; if so, its action is `Retry`. `Unlogged` describes changes without a usable row
//! event, such as foreign-key cascades.
//!
//! A `Lane` holds the connections. *Shards* are source tables that share a target table, and `OWN` is the source that
//! this validator belongs to. A *detachment* means that a table left normal replication, which voids the reads.

use std::collections::BTreeMap;

use dm_mysql::fence::SqlWrite;
use dm_row::mapping::Spec;
use dm_snapshot::copy::{Copy, Verb};
use dm_validation::{
    record::RowKey,
    repair::{Action, Refusal, STEPS, Step, decide},
    row::{Found, Key, Row},
    rule::{Observation, Unlogged},
};

use crate::{
    catalog::Comparison,
    compare::{Observations, count_detachments, read_source, record, verify_premises, window::Window},
    context::Lane,
    error::{Error, Result},
    hold::{Hold, RepairTarget},
    servers::Isolation,
    subtask::OWN,
};

type OrRefusal<T> = std::result::Result<T, Refusal>;

pub(super) struct Batch<'a> {
    comparison: &'a Comparison,
    seen: Observations,
    rows: BTreeMap<Key, OrRefusal<SourceRow>>,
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
        lane: &mut Lane<'_>,
        comparison: &'a Comparison,
        target: &RepairTarget,
        keys: &[Key],
    ) -> Result<(Self, Hold)> {
        let seen = keys.iter().map(|key| (key.clone(), Observation::default())).collect();
        let mut batch = Self { comparison, seen, rows: BTreeMap::new(), unlogged: Unlogged::Nothing };
        let n_detachments = count_detachments(lane, comparison).await?;
        let (mut window, mut hold, plan) = (Window::default(), None, &comparison.plan);
        for step in STEPS {
            match step {
                Step::OpenWindow => window = Window::open(lane, comparison).await?,
                Step::ReadUncommitted => {
                    let found = read_source(lane, comparison, keys, Isolation::Uncommitted).await?;
                    record(&mut batch.seen, found, |seen, found| seen.uncommitted = found);
                }
                Step::ReadSource => batch.read_rows(lane, target, keys).await?,
                Step::AwaitReplication => {
                    for source_idx in comparison.source_idxs() {
                        lane.await_replication(source_idx).await?;
                    }
                }
                Step::Hold => hold = Some(Hold::acquire(target).await?),
                Step::ReadTarget => {
                    let add = |row: &Row| batch.seen.entry(row.key().to_vec()).or_default().target.add(row);
                    lane.servers.target.look_up(&plan.target, keys, add).await?;
                }
                Step::RereadSource if !plan.sources.iter().any(|reader| reader.side.table_def.has_cascades()) => {}
                Step::RereadSource => {
                    for isolation in [Isolation::Uncommitted, Isolation::Committed] {
                        let found = read_source(lane, comparison, keys, isolation).await?;
                        record(&mut batch.seen, found, |seen, found| seen.on_reread(&found));
                    }
                }
                Step::ReadWindow => batch.unlogged = window.read(lane, comparison, &mut batch.seen).await?,
            }
        }
        Box::pin(verify_premises(lane, comparison, true)).await?;
        if count_detachments(lane, comparison).await? != n_detachments {
            return Err(Error::Stale);
        }
        Ok((batch, hold.expect("invariant: the steps include the hold")))
    }

    pub(super) fn action(&self, key: &Key) -> Action {
        decide(&self.seen[key], self.comparison.plan.has_unique_key, self.unlogged)
    }

    /// The SQL that repairs one key; empty if the rows are equal or changing. It is refused if another source may write
    /// the row, or if the task's filters may have caused the difference on purpose.
    pub(super) async fn statements(&self, lane: &mut Lane<'_>, key: &Key) -> Result<OrRefusal<Vec<SqlWrite>>> {
        let (Comparison { entry, plan, .. }, subtask) = (self.comparison, &lane.context.subtask);
        // Other sources are not held. Only a unique key keeps them from this row, and safe mode overrides that.
        let mut peers = self.comparison.source_idxs().into_iter().filter(|at| *at != OWN);
        let is_contested = peers.any(|at| !plan.has_unique_key || subtask.source(at).sync.safe_mode);
        let keeps_extra_rows = entry.reason_for_extra_rows(subtask).is_some();
        Ok(match self.action(key) {
            Action::Nothing | Action::Retry => Ok(Vec::new()),
            Action::Refuse(refusal) => Err(refusal),
            _ if is_contested || entry.has_unknown_shards => Err(Refusal::OtherSource),
            _ if self.comparison.omission().is_some() => Err(Refusal::Filtered),
            Action::Delete(_) if keeps_extra_rows => Err(Refusal::Filtered),
            Action::Insert(n_rows) => {
                self.rows[key].clone().map(|row| (0..n_rows).map(|_| SqlWrite::new(row.insert.clone())).collect())
            }
            Action::Update => self.condition(lane, key).await?.and_then(|condition| {
                let update = self.rows[key].clone()?.update;
                Ok(vec![SqlWrite::new([update, format!(" WHERE {condition}").into_bytes()].concat())])
            }),
            Action::Delete(n_rows) => self.condition(lane, key).await?.map(|condition| {
                vec![SqlWrite::new(format!("DELETE FROM {} WHERE {condition} LIMIT {n_rows}", plan.target.side.name))]
            }),
        })
    }

    /// Reads a written row back. The key of a deleted row may already belong to another shard.
    pub(super) async fn still_differs(&self, lane: &mut Lane<'_>, key: &Key) -> Result<bool> {
        let (mut found, wanted) = (Found::default(), &self.seen[key].source);
        if !wanted.is_absent() {
            let reader = &self.comparison.plan.target;
            lane.servers.target.look_up(reader, std::slice::from_ref(key), |row| found.add(row)).await?;
        }
        Ok(found != *wanted)
    }

    /// A condition for exactly the observed target rows. A collation may make it match others, so it is tried first.
    async fn condition(&self, lane: &mut Lane<'_>, key: &Key) -> Result<OrRefusal<String>> {
        let (plan, mut found) = (&self.comparison.plan, Found::default());
        let Some(condition) = RowKey(plan.cells(key)).exact_condition(&plan.target.side.table_def) else {
            return Ok(Err(Refusal::Ambiguous));
        };
        lane.servers.target.read(&plan.target, &plan.target.select(&condition), |row| found.add(row)).await?;
        Ok(if found == self.seen[key].target { Ok(condition) } else { Err(Refusal::Ambiguous) })
    }

    /// One SELECT returns each row both as it is compared and as it is copied, so both are the same version.
    async fn read_rows(&mut self, lane: &mut Lane<'_>, target: &RepairTarget, keys: &[Key]) -> Result<()> {
        let Comparison { shards, plan, .. } = self.comparison;
        for (shard, reader) in shards.iter().zip(&plan.sources) {
            let copy = Copy::build(&Spec {
                source: &reader.side.name,
                source_table_def: &reader.side.table_def,
                target: &plan.target.side.name,
                target_table_def: &plan.target.side.table_def,
                extracted: &reader.side.extracted,
                dialect: target.dialect,
                parent_keys: false,
                logs_generated: true,
                rewrites_json_doubles: false,
                ends_in_2038: target.ends_in_2038,
            })
            .ok();
            let (list, n_copied) = copy.as_ref().map_or(("NULL", 1), Copy::select_list);
            let Some(sql) = reader.lookup_query(keys) else { continue };
            let sql = sql.replacen("SELECT ", &format!("SELECT {list}, "), 1);
            let source = lane.servers.sources.get(shard.source_idx).await?;
            source.set_isolation(Isolation::Committed).await?;
            let mut row = Row::default();
            let take = |values: &[Option<&[u8]>]| {
                let Some((copied, compared)) = values.split_at_checked(n_copied) else { return };
                reader.read(compared, &mut row);
                let Some(seen) = self.seen.get_mut(row.key()) else { return };
                seen.source.add(&row);
                let written = match &copy {
                    _ if shard.source_idx != OWN => Err(Refusal::OtherSource),
                    Some(copy) => SourceRow::new(copy, copied).ok_or(Refusal::Value),
                    None => Err(Refusal::Definition),
                };
                self.rows.insert(row.key().to_vec(), written);
            };
            source.query(&sql, take).await?;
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
