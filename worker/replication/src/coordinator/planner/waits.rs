//! Determines what each table waits for that is not simply replicated by the main stream.
//!
//! A `row` is here a table's stored state.

use std::{collections::BTreeMap, time::Duration};

use dm_merge::wait::{KeyHolder, Wait};
use dm_model::{TableName, UnixMillis};

use super::{Activity, Collision, Planner, collision_of, rejoin::is_child_of_reference};
use crate::{
    coordinator::{CheckResult, Coordinator},
    source::missing_rows::MissingRows,
    table_copy::Error,
    table_stream::{TableState, TableStream},
};

/// In a table with kept rows, a duplicate key counts for so long as that of a row which moves.
const MAX_MOVE_BESIDE_KEPT_ROWS: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableWait {
    pub table: TableName,
    pub wait: Wait,
    pub since: UnixMillis,
}

pub(super) struct Waits<'a, A> {
    pub(super) planner: &'a Planner,
    pub(super) core: &'a Coordinator,
    pub(super) activity: &'a A,
    /// Those of the rounds.
    pub(super) collisions: BTreeMap<TableName, Collision>,
    pub(super) now: UnixMillis,
}

impl<A: Activity> Waits<'_, A> {
    pub(super) fn list(&self) -> Vec<TableWait> {
        let held = self.core.catch_up_planner().held_back(self.now);
        let detached = self.core.rows().filter(|row| row.is_detached()).map(|row| TableWait {
            table: row.table.clone(),
            wait: self.of_detached(row, held.get(&row.table)),
            since: row.reason.since,
        });

        detached.chain(self.of_copies_in_main()).chain(self.of_comparisons()).collect()
    }

    /// `held_by` is the partner that keeps the table from resuming.
    fn of_detached(&self, row: &TableStream, held_by: Option<&TableName>) -> Wait {
        // A copy also waits while its database is detached: a pending DROP DATABASE would drop the
        // copied table.
        let schema = || {
            let tables = std::slice::from_ref(&row.table);
            self.core.copy_planner().schema_before_copy(tables).filter(|name| **name != row.table)
        };
        if let Some(partner) = held_by.or_else(|| row.is_to_copy().then(schema)?) {
            return self.for_partner(partner);
        }

        match self.own(row) {
            Wait::Partner { table, .. } => self.for_partner(&table),
            wait => wait,
        }
    }

    fn for_partner(&self, partner: &TableName) -> Wait {
        let row = self.core.row(partner).filter(|row| row.is_detached());
        Wait::Partner {
            table: partner.clone(),
            target: self.core.target_of(partner).unwrap_or_else(|| partner.clone()),
            wait: row.map(|row| Box::new(self.own(row))),
        }
    }

    /// What a detached table waits for, apart from its partners.
    fn own(&self, row: &TableStream) -> Wait {
        let table = &row.table;
        if row.reason.is_paused && !matches!(row.reason.state, TableState::NeedsCopy(_)) {
            return Wait::Paused;
        }
        if let Some(wait) = self.of_candidate(row).or_else(|| self.for_key(row)) {
            return wait;
        }

        match (&row.reason.state, self.core.long_ddl_planner().awaited_ddl(table)) {
            (TableState::Applied(_) | TableState::Ready, None)
                if self.activity.is_unfinished(table) =>
            {
                self.activity.round_wait(table)
            }
            (TableState::Applied(stream), _) => Wait::RunningStream(*stream),
            (TableState::Ready | TableState::AtMultiTableDdl, ddl) => {
                ddl.map_or(Wait::Stream, |statement| Wait::Ddl(statement.to_owned()))
            }
            (TableState::AtShardDdl(ddl), _) => {
                if ddl.before.is_none() && self.planner.held.contains(table) {
                    return Wait::Sweep(None);
                }
                self.for_lock(table)
            }
            (TableState::DuplicateKey(refusal), _) => Wait::DuplicateKey(refusal.clone()),
            (TableState::Refused(error), _) => {
                // After a failed repair, `table resume` would accept the wrong values.
                let needs_copy = row.is_withheld()
                    || error.code == Error::NO_REPAIR
                    || MissingRows::is_cause_of(error.code);
                Wait::Refusal { error: error.clone(), needs_copy }
            }
            (TableState::NeedsCopy(why), _) => Wait::NeedsCopy(why.clone()),
            (TableState::Copy { .. }, _) => {
                let progress = self.activity.preparation(table).filter(|text| !text.is_empty());
                let wait = || self.core.copy_planner().copy_wait(table).unwrap_or(Wait::Copy);
                progress.map_or_else(wait, Wait::RunningCopy)
            }
        }
    }

    /// `None` unless the table is a candidate that waits for more than the lock or its copy.
    fn of_candidate(&self, row: &TableStream) -> Option<Wait> {
        if !row.is_candidate() {
            return None;
        }

        let failure = self.planner.error.clone().map(|error| Wait::Inspection(Box::new(error)));
        failure.or_else(|| self.planner.candidates.wait_of(&row.table).cloned())
    }

    fn for_lock(&self, table: &TableName) -> Wait {
        let refusal = self.core.target_of(table).and_then(|target| self.core.refusal_of(&target));
        match refusal.filter(|it| it.tables.contains(table)) {
            Some(refusal) => Wait::Refusal { error: Box::new(refusal.report), needs_copy: false },
            None => Wait::Lock(self.core.waits_for(table).map(str::to_owned)),
        }
    }

    /// `None` unless the table has met a duplicate key that a kept or a moving row explains. With
    /// `max-move-time`, the wait includes the retries, so that an alert does not flap.
    fn for_key(&self, row: &TableStream) -> Option<Wait> {
        let table = &row.table;
        let refusal = match &row.reason.state {
            TableState::DuplicateKey(refusal) => Some(&**refusal),
            _ if row.is_on_its_way() => None,
            _ => return None,
        };
        if self.planner.max_move_time.is_none() {
            let departure = refusal.and_then(|_| self.planner.kept_departure(self.core, table))?;
            return Some(Wait::KeptRow {
                departure: Box::new(departure.clone()),
                may_be_moving: false,
            });
        }

        // A new owner of the subtask does not know since when the table has waited.
        let stopped = || Some(Collision { refusal: refusal?.clone(), age: Duration::ZERO });
        match collision_of(self.core, self.activity, row, self.now).or_else(stopped) {
            Some(collision) => Some(self.judge(table, &collision, || self.group_of(table))),
            None => Some(self.judge(table, self.collisions.get(table)?, Vec::new)),
        }
    }

    fn judge(
        &self,
        table: &TableName,
        Collision { refusal, age }: &Collision,
        group: impl FnOnce() -> Vec<(TableName, TableName)>,
    ) -> Wait {
        let is_in_time = self.planner.max_move_time.is_some_and(|limit| *age < limit);
        let holder = if is_child_of_reference(self.core, table) {
            KeyHolder::ShardOrSkippedCascade
        } else {
            KeyHolder::Shard
        };

        match self.planner.kept_departure(self.core, table) {
            Some(departure) if !is_in_time || *age >= MAX_MOVE_BESIDE_KEPT_ROWS => {
                Wait::KeptRow { departure: Box::new(departure.clone()), may_be_moving: true }
            }
            _ if is_in_time => Wait::MovingKey(holder),
            _ => Wait::OverdueKey { holder, refusal: Box::new(refusal.clone()), group: group() },
        }
    }

    fn group_of(&self, table: &TableName) -> Vec<(TableName, TableName)> {
        let group = self.core.fk_group(std::slice::from_ref(table));
        group.iter().filter_map(|it| Some((it.clone(), self.core.target_of(it)?))).collect()
    }

    /// The tables of the main stream whose copy waits for a key.
    fn of_copies_in_main(&self) -> impl Iterator<Item = TableWait> {
        let waiting = self.collisions.iter().filter(|(table, _)| {
            !self.core.is_detached(table) && self.activity.is_unfinished(table)
        });

        waiting.map(|(table, collision)| {
            let age_ms = i64::try_from(collision.age.as_millis()).unwrap_or_default();
            TableWait {
                table: table.clone(),
                wait: self.judge(table, collision, Vec::new),
                since: UnixMillis(self.now.0 - age_ms),
            }
        })
    }

    /// The tables that are in the main stream, but may differ from their source.
    fn of_comparisons(&self) -> impl Iterator<Item = TableWait> {
        self.core.open_checks().map(|(table, since, result)| {
            let cause = match result {
                Some(CheckResult::Postponed(wait)) => Some(wait.clone()),
                Some(CheckResult::Failed(error)) => Some(Wait::Failure(format!(
                    "the comparison with its source has failed: {error}"
                ))),
                Some(_) | None => None,
            };
            let is_child = !self.core.ancestors(table).is_empty();

            TableWait {
                table: table.clone(),
                wait: Wait::Comparison { is_child, cause: cause.map(Box::new) },
                since: since.unwrap_or(self.now),
            }
        })
    }
}
