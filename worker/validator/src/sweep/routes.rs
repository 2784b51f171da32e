//! Lists the shards of merged tables by the task's routes.
//!
//! The sweep takes them from the roster, because a source's catalog is ahead of the target. The
//! case of target names is ignored, which can only add members, whose rows are then spared. A
//! source's index is 0 for the subtask's own source.

use std::collections::BTreeMap;

use dm_config::subtask::{Rules, copy_rules::CopyRules};
use dm_merge::{Merge, Shard, wait::Wait};
use dm_model::TableName;
use dm_rules::reachability::Reachability;
use dm_store::roster::Roster;

use crate::{catalog::fold, error::Result, handle::covers, subtask::Subtask};

type TableFilter = Box<dyn Fn(&TableName) -> bool + Send + Sync>;

/// The compiled rules of the task's sources, by their index in the subtask.
pub(super) struct Routes<'a> {
    pub(super) subtask: &'a Subtask,
    pub(super) rules: Vec<Rules>,
    /// Whether the task migrates a table of that source.
    filters: Vec<TableFilter>,
}

impl<'a> Routes<'a> {
    pub(super) fn new(subtask: &'a Subtask) -> Result<Self> {
        let mut routes = Self { subtask, rules: Vec::new(), filters: Vec::new() };
        for config in [&subtask.config].into_iter().chain(subtask.peers.iter().map(|peer| &**peer))
        {
            routes.rules.push(config.rules()?);
            routes.filters.push(Box::new(config.table_filter()?));
        }
        Ok(routes)
    }

    pub(super) fn id(&self, source_idx: usize) -> &str {
        self.subtask.source(source_idx).id.source.as_str()
    }

    pub(super) fn source_idx(&self, id: &str) -> Option<usize> {
        (0..self.rules.len()).find(|source_idx| self.id(*source_idx) == id)
    }

    /// A source table's target in lower case, and the table as a shard. `None` if the task leaves
    /// the table out.
    pub(super) fn route(&self, source_idx: usize, name: &TableName) -> Option<(TableName, Shard)> {
        if !self.filters[source_idx](name) {
            return None;
        }

        let route = self.rules[source_idx].router.route_table(name, self.id(source_idx)).ok()?;
        let shard = Shard { source_idx, name: name.clone(), extracted: route.extracted };
        Some((fold(&route.table), shard))
    }

    /// Lists the shards of each of `targets`, in their order.
    pub(super) fn merges(&self, records: &Roster, targets: &[TableName]) -> Vec<Merge> {
        let mut merges: BTreeMap<TableName, Merge> =
            targets.iter().map(|it| (fold(it), self.without_shards(records, it))).collect();

        for (id, source) in &records.sources {
            let Some(source_idx) = self.source_idx(id) else { continue };
            for (name, stored) in &source.tables {
                let Some((target, shard)) = self.route(source_idx, name) else { continue };
                let Some(merge) = merges.get_mut(&target) else { continue };
                let is_behind = source.behind.iter().any(|behind| covers(behind, name));
                merge.add(shard, stored.phase(), is_behind.then_some(id.as_str()));
            }
        }

        targets.iter().map(|it| Merge { target: it.clone(), ..merges[&fold(it)].clone() }).collect()
    }

    fn without_shards(&self, records: &Roster, target: &TableName) -> Merge {
        let folded = fold(target);
        let leads_there = |source_idx: &usize| {
            let rules = &self.rules[*source_idx];
            rules.router.reachability_of(target, &rules.block_allow) != Reachability::None
        };
        let departures =
            records.departures.iter().filter(|it| fold(&it.departure.target) == folded);

        Merge {
            target: target.clone(),
            members: Vec::new(),
            others: Vec::new(),
            candidates: Vec::new(),
            source_idxs: (0..self.rules.len()).filter(leads_there).collect(),
            has_kept_rows: records.with_kept_rows.iter().any(|it| fold(it) == folded),
            awaited: self.unknown_source(records, target).map(|source| Wait::TaskFile { source }),
            departure_ids: departures.map(|stored| stored.id).collect(),
        }
    }

    /// A source that may have members which this subtask's rules do not show: it is not started, or
    /// an update of the task has reached only one of the two.
    fn unknown_source(&self, records: &Roster, target: &TableName) -> Option<String> {
        let others = self.subtask.others.rules();
        let stopped = others.iter().find(|rules| {
            self.source_idx(rules.source.as_str()).is_none()
                && rules.reachability_of(target) != Reachability::None
        });

        let updated = records.sources.iter().find(|(id, source)| {
            source.selection.as_ref().is_some_and(|selection| match self.source_idx(id) {
                Some(idx) => selection.rules != CopyRules::of(self.subtask.source(idx)),
                None => {
                    selection.is_shard && others.iter().all(|rules| rules.source.as_str() != *id)
                }
            })
        });

        stopped.map(|rules| rules.source.to_string()).or(updated.map(|(id, _)| id.clone()))
    }
}
