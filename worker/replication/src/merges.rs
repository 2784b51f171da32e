//! Decides whether a target table is merged, as when a route sends `orders_1` and `orders_2` to
//! `orders`.
//!
//! Shards are created and dropped over time, and other sources have their own. So there are several
//! questions, which differ in the evidence that counts; each method says what depends on its
//! answer. For one particular DDL, the planner adds the tables that exist at that binlog position.
//!
//! Only tasks with a `shard-mode` have a shard-DDL lock.

pub mod ddl_refusal;

use std::collections::BTreeSet;

use dm_model::TableName;
use dm_rules::{OtherSources, reachability::Reachability};

/// Which target tables have several source tables. The definition of such a target must match all
/// of them, so a DDL on one shard needs the shard-DDL lock.
#[derive(Debug, Clone, Default)]
pub struct Merges {
    /// Target tables that were merged when the stream started.
    pub targets: BTreeSet<TableName>,
    /// Replicated tables that the source had when the subtask started, and that had no stored table
    /// definition. Spelled as in the binlog. Without `is_copied`, a table stays here until
    /// replication has read about it, even if the source has dropped it since.
    pub unseen: Vec<TableName>,
    /// The stored definitions name every replicated table
    /// ([`table_list`](crate::tables::table_list)). So a table of `unseen` that they do not name
    /// did not exist at the starting position; its CREATE TABLE comes later in the binlog.
    pub is_listed: bool,
    /// The task began with a full copy of the source, so the stored definitions name every table
    /// that it has had. `unseen` tables are then created later, as with `is_listed`.
    pub is_copied: bool,
    /// The target tables that the task's other sources can be routed to.
    pub others: OtherSources,
    /// The task has a `shard-mode`. Without one, a DDL on a shard stops the run.
    pub is_sharded: bool,
    /// New shards join, and rollouts converge, without an operator.
    pub is_reconciled: bool,
    /// Converging that has begun is finished, even if the task is no longer reconciled.
    pub can_converge: bool,
    /// No DROP TABLE, DROP DATABASE or TRUNCATE is executed, not even for a table that has its
    /// target to itself.
    pub omits_removals: bool,
    /// The task has `departed-shards: delete`.
    pub deletes_departed: bool,
}

impl Merges {
    /// Whether a table that neither the stored definitions nor the binlog have shown is certainly
    /// not the task's.
    pub(crate) fn knows_all_tables(&self) -> bool {
        self.is_listed || self.is_copied
    }

    /// Whether `target` was merged when the stream started. If so, it may still hold rows of a
    /// shard that was dropped since, which a cascade must not change.
    pub(crate) fn was_merged_at_start(&self, target: &TableName) -> bool {
        self.targets.contains(target)
    }

    /// Whether `target` is known to be merged: since the start, or because the shard-DDL lock has
    /// reported it. Such a table is not renamed with a shard, and a new copy of one shard must keep
    /// the rows of the others.
    pub(crate) fn is_known_merged(&self, target: &TableName, is_known_to_lock: bool) -> bool {
        is_known_to_lock || self.was_merged_at_start(target)
    }

    /// Whether another shard may have created `target`, which is then no evidence that a given
    /// source table exists. With a `shard-mode`, this is assumed of every target.
    pub(crate) fn may_be_merged(&self, target: &TableName) -> bool {
        self.is_sharded || self.was_merged_at_start(target)
    }

    /// The targets that DROP TABLE and TRUNCATE must spare even if only one shard is left.
    /// `recorded` are those that the shard-DDL lock has recorded as merged.
    ///
    /// The targets merged at the start count too, except in a task that has no lock and has listed
    /// its tables: that task knows exactly which shards exist at each DDL.
    pub(crate) fn permanently_merged(
        &self,
        recorded: impl Iterator<Item = TableName>,
    ) -> BTreeSet<TableName> {
        let mut merged =
            if self.is_sharded || !self.is_listed { self.targets.clone() } else { BTreeSet::new() };
        merged.extend(recorded);
        merged
    }

    /// The targets that several tables of this source feed now, or fed at the start. `routed` has
    /// the target of each existing source table. A stream that starts later in a task without a
    /// lock begins with this set.
    pub(crate) fn merged_within_source(&self, routed: &[TableName]) -> BTreeSet<TableName> {
        &repeated_targets(routed) | &self.targets
    }

    /// As [`merged_within_source`](Self::merged_within_source), plus the targets that a route of
    /// another source names or that the lock knows. With a `shard-mode`, DDL on their shards goes
    /// through the lock.
    pub(crate) fn merged_across_sources<'a>(
        &self,
        routed: &'a [TableName],
        known_to_lock: impl Iterator<Item = &'a TableName>,
    ) -> BTreeSet<TableName> {
        let shared = routed
            .iter()
            .filter(|target| self.others.reachability_of(target) == Reachability::Route);
        shared.chain(known_to_lock).cloned().chain(self.merged_within_source(routed)).collect()
    }
}

/// The names that occur more than once in `routed`, which has the target of each source table.
pub fn repeated_targets(routed: &[TableName]) -> BTreeSet<TableName> {
    let mut seen = BTreeSet::new();
    routed.iter().filter(|target| !seen.insert(*target)).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_listed_task_without_a_lock_forgets_the_merges_of_its_start() {
        let [at_start, copied] = ["at_start", "copied"].map(|table| TableName::new("shop", table));
        for (is_sharded, is_listed, stays) in
            [(false, false, true), (false, true, false), (true, false, true), (true, true, true)]
        {
            let merges = Merges {
                targets: [at_start.clone()].into(),
                is_sharded,
                is_listed,
                ..Merges::default()
            };
            let merged = merges.permanently_merged([copied.clone()].into_iter());
            assert_eq!((merged.contains(&at_start), merged.contains(&copied)), (stays, true));
        }
    }
}
