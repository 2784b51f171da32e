//! The additional rule of the pessimistic mode: a DDL waits until every other shard either waits at
//! some DDL or has already applied this one. Requiring the same DDL would deadlock if one shard
//! runs `ADD a INT` and then `ADD b INT`, and another runs them in the opposite order.
//!
//! A switch is exempt from this rule, and so is a DDL that a late shard repeats.

use std::collections::{BTreeMap, BTreeSet};

use super::{CohortObstacle, Draft, WaitCause};
use crate::cohort::Cohort;
use crate::operator::Shard;

impl<'a> Draft<'a> {
    /// Fails with the name of a shard that the cohort must wait for. `waiting` holds the shards
    /// that wait at any DDL. A switch is exempt, and so is a change that other shards have passed
    /// ahead of one of the cohort's shards.
    pub(crate) fn check_turn(
        &self,
        cohort: &Cohort<'_>,
        waiting: &BTreeSet<&Shard>,
    ) -> Result<(), CohortObstacle> {
        let summary = cohort.summary();
        let is_released =
            cohort.waiters().any(|it| self.release_for(&summary, &it.ticket.shard).is_some());
        if cohort.ddl().is_switch() || cohort.is_repetition() || is_released {
            return Ok(());
        }
        let Some(shard) = self.on_their_way(cohort, waiting).next() else { return Ok(()) };

        let reason =
            format!("The DDL waits until all other shards have come to it, and {shard} has not.");
        Err(CohortObstacle { reason, cause: WaitCause::Turn })
    }

    /// Records that the cohort's shards have passed this change. Their table definitions are not
    /// enough to show that, because a later DDL may undo it.
    pub(crate) fn release(&mut self, cohort: &Cohort<'_>) {
        if cohort.ddl().is_switch() || cohort.ddl().changes.is_empty() {
            return;
        }

        let summary = cohort.summary();
        for shard in cohort.shards() {
            match self.release_for(&summary, &shard) {
                Some(at) => self.record.history.released[at].1.extend([shard]),
                None => {
                    self.record.history.released.push((summary.clone(), BTreeSet::from([shard])))
                }
            }
        }
    }

    /// The shards that have yet to reach the cohort's DDL: those that lack its change and are not
    /// in `waiting`, and those whose definition is unknown. Empty if the DDL changes no column or
    /// index.
    pub(super) fn on_their_way(
        &self,
        cohort: &Cohort<'_>,
        waiting: &BTreeSet<&Shard>,
    ) -> impl Iterator<Item = &'a Shard> {
        let mut is_behind = BTreeMap::new();
        let known = self.writers.iter().filter_map(move |(&shard, &(id, table))| {
            let lacks_it =
                || cohort.ddl().changes.iter().any(|it| !it.element.of(table).is_same(&it.after));
            (!waiting.contains(shard) && *is_behind.entry(id).or_insert_with(lacks_it))
                .then_some(shard)
        });
        let is_change = !cohort.ddl().changes.is_empty();
        known.chain(self.undefined.iter().copied().filter(move |_| is_change))
    }

    /// The index in `released` of the first occurrence of a change that other shards have passed
    /// and `shard` has not. `summary` describes the change regardless of how its DDL is spelled.
    fn release_for(&self, summary: &str, shard: &Shard) -> Option<usize> {
        self.record
            .history
            .released
            .iter()
            .position(|(it, shards)| it == summary && !shards.contains(shard))
    }
}
