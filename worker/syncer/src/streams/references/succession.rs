//! Decides what becomes of the reference tables whose origin this source has lost. It only reads.
//!
//! An entry of `reference-tables` has one origin, so a successor must fit all its tables. The table
//! copy checks that again before it changes a row.
//!
//! An orphan is here a reference table without an origin, not a child row. The successor is the
//! database whose copies become the new origins (internals/table-copy.md, "Reference tables").

use std::collections::{BTreeMap, BTreeSet};

use dm_model::{TableName, human::plural};
use dm_mysql::{Result, inspector::Inspector};
use dm_replication::coordinator::{Origin, OriginState};
use dm_rules::reference::Role;
use dm_store::fence::kept_rows;
use dm_subtask::{ownership::Ownership, validation};
use dm_validation::copies::Deviation;
use dm_validator::Replication;

use super::listing::{Listed, list};
use crate::table_copy::reference::{SOURCE, TARGET, connect, obstacle};

/// A reference table that no origin supplies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Orphan {
    pub(super) target: TableName,
    pub(super) origin: TableName,
    pub(super) resolution: Resolution,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Resolution {
    /// No search has decided yet. During a search: the table needs a successor.
    Unknown,
    /// `entry` is an index into `reference-tables`.
    Successor { entry: u32, source: String, database: String },
    /// Why no shard can be the origin yet.
    Blocked(String),
    /// The origin exists again, perhaps without a logged CREATE.
    Returned,
    /// Every shard has dropped the table, so the target does, too.
    Dropped,
    /// No shard has the table, but the target keeps it.
    Unneeded,
}

/// The orphans that replication knows of.
pub(super) fn known_orphans(origins: &BTreeMap<TableName, Origin>) -> Vec<Orphan> {
    let lost = origins.iter().filter(|(_, origin)| origin.state != OriginState::Present);
    lost.map(|(target, origin)| Orphan::new(target, origin.table.clone())).collect()
}

/// Finds all orphans, and the resolution of each. Other sources are only read if there is one.
pub(super) async fn search(
    ownership: &Ownership,
    origins: &BTreeMap<TableName, Origin>,
) -> Result<Vec<Orphan>> {
    let servers = connect(ownership).await?;
    let mut search = SuccessorSearch { ownership, origins, servers, listed: Vec::new() };
    let mut orphans = search.orphans().await?;
    if orphans.is_empty() {
        return Ok(orphans);
    }

    for peer in validation::subtask(ownership, Replication::Running).peers {
        let server_idx = search.servers.len();
        search.servers.push(Box::pin(Inspector::connect(&peer.from)).await?);
        search.listed.extend(list(&peer, &mut search.servers, server_idx).await?);
    }

    let mut needed = BTreeSet::new();
    for orphan in &mut orphans {
        orphan.resolution = Box::pin(search.without_successor(orphan)).await?;
        if orphan.resolution == Resolution::Unknown {
            needed.insert(orphan.target.clone());
        }
    }

    let present = origins.iter().filter(|(_, origin)| origin.state == OriginState::Present);
    let present: Vec<&TableName> = present.map(|(target, _)| target).collect();
    for (entry, rule) in (0..).zip(&ownership.config.reference_tables) {
        let is_covered = |it: &&TableName| ownership.rules.router.reference_rule(it) == Some(rule);
        let mut targets: Vec<&TableName> = needed.iter().filter(is_covered).collect();
        if targets.is_empty() {
            continue;
        }

        targets.extend(present.iter().copied().filter(is_covered));
        let resolution = Box::pin(search.successor(entry, &targets)).await?;
        for orphan in orphans.iter_mut().filter(|orphan| targets.contains(&&orphan.target)) {
            orphan.resolution = resolution.clone();
        }
    }

    Ok(orphans)
}

impl Orphan {
    fn new(target: &TableName, origin: TableName) -> Self {
        Self { target: target.clone(), origin, resolution: Resolution::Unknown }
    }
}

struct SuccessorSearch<'a> {
    ownership: &'a Ownership,
    origins: &'a BTreeMap<TableName, Origin>,
    /// The target (`TARGET`), this source (`SOURCE`), and then the task's other sources.
    servers: Vec<Inspector>,
    /// The origins and copies of reference tables that these sources have.
    listed: Vec<Listed>,
}

impl SuccessorSearch<'_> {
    /// Includes the target tables whose origin was gone before this source could replicate it.
    async fn orphans(&mut self) -> Result<Vec<Orphan>> {
        let Ownership { config, rules, .. } = self.ownership;
        let mut orphans = known_orphans(self.origins);
        self.listed = list(config, &mut self.servers, SOURCE).await?;

        for entry in self.servers[TARGET].table_names().await? {
            let target = &entry.name;
            let Some(rule) = rules.router.reference_rule(target) else { continue };
            let is_known = self.origins.keys().any(|known| is_same(known, target))
                || self.find(target, Role::Origin).is_some();

            if entry.is_table() && rule.source_id == config.id.source.as_str() && !is_known {
                let origin = TableName::new(&rule.source_schema, &target.table);
                orphans.push(Orphan::new(target, origin));
            }
        }

        Ok(orphans)
    }

    /// Resolves an orphan whose origin has returned, or of which no shard has a copy. Returns
    /// [`Resolution::Unknown`] if the table needs a successor.
    async fn without_successor(&mut self, orphan: &Orphan) -> Result<Resolution> {
        let Orphan { target, origin, .. } = orphan;
        let state = self.origins.get(target).map(|origin| origin.state);
        let is_dropped = state == Some(OriginState::Dropped);
        let returned = self.find(target, Role::Origin).map(|listed| listed.table.clone());

        if is_dropped && returned.is_some() {
            return Ok(Resolution::Returned);
        }
        if self.find(target, Role::Copy).is_some() {
            return Ok(Resolution::Unknown);
        }
        if let Some(table) = returned {
            let why = obstacle(self.ownership, &mut self.servers, target, &table).await?;
            return Ok(why
                .map_or(Resolution::Returned, |it| Resolution::Blocked(format!("{origin} {it}"))));
        }

        // The target table stays if the origin's whole database is gone (`others` is empty),
        // because that database's rows may stay in the child tables. It also stays if the user has
        // kept it by skipping a DDL (`is_kept`).
        let others = self.servers[SOURCE].tables_of(|schema| schema == origin.schema).await?;
        let kept: Vec<(String, String)> =
            self.servers[TARGET].query(&kept_rows::query(&self.ownership.config)).await?;
        let is_kept =
            kept.into_iter().any(|(schema, table)| TableName { schema, table } == *target);

        let drops = is_dropped && !others.is_empty() && !is_kept;
        Ok(if drops { Resolution::Dropped } else { Resolution::Unneeded })
    }

    /// Judges the first database that has all `targets`. Any other would do as well, because all
    /// copies must agree.
    async fn successor(&mut self, entry: u32, targets: &[&TableName]) -> Result<Resolution> {
        if !self.ownership.config.allows_auto_copy() {
            let why = "the task copies no table automatically; name one with `table copy`";
            return Ok(Resolution::Blocked(why.to_owned()));
        }

        let mut shards: BTreeMap<(&String, &String), Vec<&Listed>> = BTreeMap::new();
        for copy in &self.listed {
            if copy.role == Role::Copy && targets.iter().any(|it| is_same(it, &copy.target)) {
                shards.entry((&copy.source, &copy.table.name.schema)).or_default().push(copy);
            }
        }

        let complete = shards.iter().find(|(_, copies)| copies.len() == targets.len());
        let Some((&(source, database), chosen)) = complete else {
            return Ok(Resolution::Blocked(
                "no other shard has all tables of its entry".to_owned(),
            ));
        };

        let servers = &mut self.servers;
        let all: Vec<&Listed> = shards.values().flatten().copied().collect();
        for one in chosen {
            if let Some(why) = obstacle(self.ownership, servers, &one.target, &one.table).await? {
                return Ok(Resolution::Blocked(format!("{} {why}", one.label())));
            }

            for other in &all {
                if other.target == one.target
                    && other.label() != one.label()
                    && let Some(why) = disagreement(servers, one, other).await?
                {
                    return Ok(Resolution::Blocked(why));
                }
            }
        }

        Ok(Resolution::Successor { entry, source: source.clone(), database: database.clone() })
    }

    fn find(&self, target: &TableName, role: Role) -> Option<&Listed> {
        self.listed.iter().find(|listed| listed.role == role && is_same(&listed.target, target))
    }
}

/// Describes how two copies differ, if they do. Rows that differ only in times (`retimed`) do not
/// count.
async fn disagreement(
    servers: &mut [Inspector],
    one: &Listed,
    other: &Listed,
) -> Result<Option<String>> {
    let what = match dm_copies::compare(servers, &one.table, &other.table).await? {
        None => "their columns".to_owned(),
        Some(Deviation { surplus, missing, reassigned, changed, retimed: _ }) => {
            match surplus.with(missing).with(reassigned).with(changed).n_rows {
                0 => return Ok(None),
                n_rows => plural(n_rows, "row"),
            }
        }
    };

    Ok(Some(format!("{} and {} differ in {what}", one.label(), other.label())))
}

/// The target may store names in lower case.
fn is_same(one: &TableName, other: &TableName) -> bool {
    one.schema.eq_ignore_ascii_case(&other.schema) && one.table.eq_ignore_ascii_case(&other.table)
}
