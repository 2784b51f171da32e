//! Finds the merged tables that are vacated.
//!
//! Such a table may be dropped, and a new shard waits for that, because the table may have another
//! definition. The roster may be outdated, so the shard-DDL lock decides about the DROP.

use std::collections::{BTreeMap, BTreeSet};

use dm_fence::{
    Mutant,
    departure::{Cause, State, StoredDeparture},
    roster::Phase,
};
use dm_model::TableName;
use dm_shard::MergedTable;

/// A view of the roster by target table.
#[derive(Debug)]
pub struct Vacancies {
    /// Of all sources and in all states.
    pub departures: Vec<StoredDeparture>,
    /// For each target table, its first member: the source's id and the table.
    pub members: BTreeMap<TableName, (String, TableName)>,
    /// The targets of the candidates.
    awaited: BTreeSet<TableName>,
}

impl Vacancies {
    pub fn new(departures: Vec<StoredDeparture>) -> Self {
        Self { departures, members: BTreeMap::new(), awaited: BTreeSet::new() }
    }

    /// Adds a table of the roster.
    pub fn add(&mut self, source: &str, table: &TableName, target: TableName, phase: Phase) {
        if phase.may_own_rows() {
            self.members.entry(target).or_insert_with(|| (source.to_owned(), table.clone()));
        } else if phase == Phase::Candidate {
            self.awaited.insert(target);
        }
    }

    /// The vacated tables. One whose shards are all just being copied again is not among them.
    pub fn vacated(&self) -> BTreeSet<TableName> {
        let departures = self.departures.iter().map(|stored| &stored.departure);
        let left = departures.filter(|departure| {
            matches!(departure.cause, Cause::Drop | Cause::Rename)
                || !self.awaited.contains(&departure.target)
        });

        left.map(|it| &it.target).filter(|it| !self.members.contains_key(it)).cloned().collect()
    }

    pub fn is_being_swept(&self, target: &TableName) -> bool {
        self.departures_from(target).any(|stored| stored.departure.state == State::Pending)
    }

    /// If the rows of all shards that have left the table are deleted, and the lock has not dropped
    /// it since: a number that identifies these departures. `stored` is what the sources have
    /// stored about the table's lock.
    pub fn drop_number(&self, target: &TableName, stored: &[MergedTable]) -> Option<u64> {
        let departures = || self.departures_from(target);
        if departures().any(|stored| stored.departure.state != State::Swept) {
            return None;
        }

        // The lock drops a table only once for the same number. A copy may have created the table
        // again, and been interrupted before its shard joined.
        let number = departures().map(|stored| stored.id).reduce(u64::wrapping_add)?;
        let mut records = stored.iter().filter_map(|merged| merged.record.as_ref());
        let was_dropped = records.any(|record| record.was_dropped_after(number));

        (!was_dropped || Mutant::AwaitsASecondDrop.is_chosen()).then_some(number)
    }

    pub fn departures_from(&self, target: &TableName) -> impl Iterator<Item = &StoredDeparture> {
        self.departures.iter().filter(move |stored| stored.departure.target == *target)
    }
}
