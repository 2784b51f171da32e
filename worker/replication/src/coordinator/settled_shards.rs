//! Describes this source's shards for a shard-DDL lock that may have to converge
//! (internals/shard-lock.md, "Converging").
//!
//! The result goes into the worker's survey, from which the lock chooses the shards to copy again.
//! A shard is settled if its state is not about to change: the main stream applies it, or it waits
//! for the lock, a key or an operator.

use std::collections::{BTreeMap, BTreeSet};

use dm_ddl::{Piece, table::Table};
use dm_fence::Mutant;
use dm_model::{Location, TableName, UnixMillis, error::Retry};
use dm_schema::history::LaterStatement;
use dm_shard::{PendingCopy, ShardStatus};

use super::Coordinator;
use crate::{
    table_copy::{Error, keys},
    table_stream::{Arrival, AutoCopy, TableState, TableStream, TargetRows},
    tables::{departure::removes_rows_of, fk_group::FkGroups},
};

/// A read-only view of the [`Coordinator`].
#[derive(Debug)]
pub struct ShardDescriber<'a> {
    coordinator: &'a Coordinator,
    /// For each table that could resume, but is held back: the table that it waits for.
    held: BTreeMap<TableName, TableName>,
    fk_groups: FkGroups,
    /// The tables that have not passed the transaction in which they have met a duplicate key.
    at_key: BTreeSet<TableName>,
}

/// What replication knows of a shard that replicates, or that cannot continue by itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SettledShard {
    pub table: TableName,
    pub status: ShardStatus,
    /// The tables that its copy may take along, including itself, each with its target.
    pub fk_group: Vec<(TableName, TableName)>,
    /// Where its unapplied changes begin, and the UUID of that server.
    pub backlog: Option<(Location, String)>,
    /// Why it must not be copied automatically.
    pub obstacle: Option<String>,
    rows: OldRows,
}

/// How a copy would find the shard's rows in the merged table.
#[derive(Debug, Clone, PartialEq, Eq)]
enum OldRows {
    /// A column marks them, or the copy is scheduled already.
    Known,
    /// By replaying its key changes, beginning with this definition.
    ByKey(Box<Table>),
    /// Only the sweep can find them.
    Unknown,
}

impl<'a> ShardDescriber<'a> {
    pub fn new(coordinator: &'a Coordinator, at_key: BTreeSet<TableName>, now: UnixMillis) -> Self {
        let held = coordinator.catch_up_planner().held_back(now);
        Self { coordinator, held, fk_groups: coordinator.fk_groups(), at_key }
    }

    /// `None` while the shard makes progress outside the main stream, or its copy does.
    /// `is_unfinished`: chunks of it remain to be copied. `has_collided`: whether the rounds of a
    /// table wait for a key.
    pub fn settled(
        &self,
        table: &TableName,
        is_unfinished: bool,
        has_collided: impl Fn(&TableName) -> bool,
    ) -> Option<SettledShard> {
        let shard = self.settled_in_streams(table);
        let is_waiting = shard.as_ref().is_some_and(|own| own.status != ShardStatus::Replicating);
        if is_waiting || !is_unfinished {
            return shard;
        }

        // A child is copied after its parents. The shard that holds the key may wait for this very
        // lock.
        let mut awaited = self.fk_groups.of([table]);
        awaited.retain(|other| other == table || !Mutant::AwaitsACopyBehindAKey.is_chosen());
        awaited.iter().any(has_collided).then(|| self.describe(table, ShardStatus::Waiting))
    }

    fn settled_in_streams(&self, table: &TableName) -> Option<SettledShard> {
        let row = self.coordinator.row(table).filter(|row| row.is_detached());
        let status = row.map_or(Some(ShardStatus::Replicating), |row| self.status(row))?;

        let start = row.filter(|row| !row.is_candidate()).map(|row| &row.progress.start);
        let backlog = start.map(|start| (start.location.clone(), start.source_uuid.clone()));

        Some(SettledShard { backlog, ..self.describe(table, status) })
    }

    /// A shard that has no backlog, and whose status the caller knows.
    fn describe(&self, table: &TableName, status: ShardStatus) -> SettledShard {
        let fk_group = self.fk_groups.of([table]);
        let with_target = |it: &TableName| Some((it.clone(), self.coordinator.target_of(it)?));

        SettledShard {
            table: table.clone(),
            status,
            fk_group: fk_group.iter().filter_map(with_target).collect(),
            backlog: None,
            obstacle: fk_group.iter().chain(self.held.get(table)).find_map(|it| self.obstacle(it)),
            rows: self.old_rows(table, &fk_group),
        }
    }

    /// What a detached shard waits for; `None` if it makes progress. `holder` is the table that
    /// holds it back, or else the shard itself.
    fn status(&self, row: &TableStream) -> Option<ShardStatus> {
        let core = self.coordinator;
        let holder = self.held.get(&row.table).map_or(Some(row), |holder| core.row(holder))?;
        let planner = core.copy_planner();

        let cause = match holder.reason.state {
            _ if holder.reason.is_paused || holder.is_candidate() => holder.table.clone(),
            TableState::AtShardDdl(_)
            | TableState::DuplicateKey(_)
            | TableState::Refused(_)
            | TableState::NeedsCopy(_) => holder.table.clone(),
            TableState::Copy { .. } if planner.copy_wait(&holder.table).is_some() => {
                holder.table.clone()
            }
            TableState::Copy { .. } => {
                let mut together = planner.copy_fk_group(&holder.table).into_iter();
                together.find(|table| planner.copy_wait(table).is_some())?
            }
            // These states count as progress, except during the retry of a duplicate key
            // (`at_key`). Otherwise a slow survey would begin again with each retry.
            TableState::Applied(_) | TableState::Ready | TableState::AtMultiTableDdl => {
                self.fk_groups.of([&holder.table]).intersection(&self.at_key).next()?.clone()
            }
        };

        let own = core.target_of(&row.table);
        let other = core.target_of(&cause).filter(|target| Some(target) != own.as_ref());
        Some(other.map_or(ShardStatus::Waiting, ShardStatus::HeldBy))
    }

    /// Why this table prevents an automatic copy, as a message; `None` if it does not.
    fn obstacle(&self, table: &TableName) -> Option<String> {
        if let Some(why) = AutoCopy::obstacle_in_task(&self.coordinator.config, table) {
            return Some(format!("{table} cannot be copied: {why}"));
        }

        // For example, the target table has a trigger.
        if let Some(error) = self.coordinator.copy_planner().copy_error(table)
            && error.retry == Retry::Never
            && error.code != Error::ROWS_UNKNOWN
        {
            return Some(format!("the copy of {table} has failed: {}", error.message));
        }

        let reason = &self.coordinator.row(table)?.reason;
        let needs_operator =
            matches!(reason.state, TableState::Refused(_) | TableState::NeedsCopy(_));
        (reason.is_paused || needs_operator).then(|| format!("{table} waits for an operator"))
    }

    fn old_rows(&self, table: &TableName, fk_group: &BTreeSet<TableName>) -> OldRows {
        let core = self.coordinator;
        let config = &core.config;
        if let Some(error) = core.copy_planner().copy_error(table)
            && error.code == Error::ROWS_UNKNOWN
        {
            return OldRows::Unknown;
        }

        let route = config.router.route_table(table, config.source.as_str());
        let is_marked = route.is_ok_and(|route| !route.extracted.is_empty());
        if is_marked || core.row(table).is_some_and(TableStream::is_to_copy) {
            return OldRows::Known;
        }

        let loses_keys = core.row(table).cloned().is_some_and(|mut row| {
            row.mark_for_copy();
            row.reason.rows == TargetRows::Unknown
        });
        let is_checked = config.parent_keys && fk_group.len() > 1;

        match core.table_defs.get(table).and_then(|stored| stored.table_def.as_deref()) {
            Some(stored) if !loses_keys && !is_checked => OldRows::ByKey(Box::new(stored.clone())),
            Some(_) | None => OldRows::Unknown,
        }
    }
}

impl SettledShard {
    /// Whether a copy can replace its rows and keep those of the other shards. `present`: the
    /// shard's current definition in the source. `may_sweep`: the shard may rejoin.
    pub fn can_be_copied(&self, present: &Table, may_sweep: bool) -> bool {
        match &self.rows {
            OldRows::Known => true,
            OldRows::Unknown => may_sweep,
            OldRows::ByKey(stored) => {
                let keeps_keys = stored.identity().is_some() && keys::are_kept(stored, present);
                may_sweep || (keeps_keys && !stored.has_cascades() && !present.has_cascades())
            }
        }
    }

    /// Whether the statement may remove rows of the shard that replication would leave in the
    /// merged table. A copy cannot bring them.
    pub fn loses_rows_by(&self, statement: &LaterStatement) -> bool {
        let removes_rows = |piece: &Piece| removes_rows_of(&self.table, piece);
        statement.pieces.as_ref().is_none_or(|pieces| pieces.iter().any(removes_rows))
    }
}

/// The targets that have outdated rows of a table which waits for an automatic copy.
pub fn pending_copies(coordinator: &Coordinator) -> BTreeMap<TableName, PendingCopy> {
    let mut pending = BTreeMap::new();
    if !coordinator.config.merges.can_converge {
        return pending;
    }

    for row in coordinator.rows().filter(|row| row.is_to_copy()) {
        let copy = match row.reason.candidate {
            Some(Arrival::Rejoin) => PendingCopy::Rejoin,
            None if row.is_to_recreate() => PendingCopy::InPlaceOfDdl,
            Some(_) | None => continue,
        };

        if let Some(target) = coordinator.target_of(&row.table) {
            let known = pending.entry(target).or_insert(copy);
            *known = copy.max(*known);
        }
    }

    if !pending.is_empty() {
        let merged = coordinator.merged_targets();
        pending.retain(|target, _| merged.contains(target));
    }
    pending
}
