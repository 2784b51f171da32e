//! Compares the sources' triggers and events (the *active* objects) with the target's, to decide
//! which ones a cutover or rollback creates, replaces or drops (ADR 147). In a rollback, the target
//! is the former source.
//!
//! For triggers and events, only the entries that the cutover in the other direction has stored
//! allow a replacement or a drop. So DM changes nothing but what the application has changed since
//! that cutover.
//!
//! A `Creation` is one object of a source with its name and definition in the target; its `refusal`
//! says why DM cannot create it there.

use std::collections::{BTreeMap, BTreeSet};

use dm_cutover_machine::rollback::Method;
use dm_cutover_rules::{
    Dialects,
    object::{
        Creation, Kind, Object,
        baseline::{Baseline, Entry, ObjectStatus, Version},
        shards::merge_triggers,
    },
};
use dm_model::TableName;
use dm_mysql::{Result, inspector::Inspector};

use super::{
    Existing, InTarget, is_passive,
    passive::{in_migrated_databases, is_gone},
    source::SourceObjects,
};
use crate::{Inventory, Migration, checklist::definitions};

#[derive(Default)]
pub(super) struct Comparison {
    /// What the target lacks, or has in a version that DM may replace. Triggers are in firing
    /// order.
    pub(super) wanted: Vec<Creation>,
    /// What the target has, and DM leaves as it is.
    pub(super) existing: Vec<Existing>,
    /// The titles of the target's triggers and events whose counterparts were dropped.
    pub(super) retired: BTreeSet<(Kind, String)>,
    /// New entries of the baseline, for the triggers and events that the target has.
    pub(super) observed: Vec<Entry>,
}

impl Comparison {
    /// The session `target` must have no default database, which would change the output of SHOW
    /// CREATE. See `default_database_changes_view` in `tests/cases/servers/behaviour.txt`.
    pub(super) async fn read(
        migration: &Migration,
        target: &mut Inspector,
        in_target: &InTarget,
        sources: &[SourceObjects],
        inventory: &Inventory,
        baseline: &Baseline,
    ) -> Result<Self> {
        // DM replaces or drops only what is idle, that is, cannot run meanwhile: a disabled event,
        // or a trigger in a rollback by comparison. Only that rollback drops the triggers before it
        // writes, and so can leave one out for good.
        let compares = migration.options.rollback == Some(Method::Compare);
        let is_idle =
            |found: &Object| !found.is_active || (compares && found.kind == Kind::Trigger);

        let active = in_target.values().filter(|found| !found.kind.is_passive());
        let mut unmatched = in_migrated_databases(active, sources, inventory);
        let mut this = Self::default();
        // Each object of the sources. If the target keeps its own version, that follows, with
        // whether it differs.
        let mut all = Vec::new();

        for creation in of_sources(sources, inventory, in_target) {
            let kind = creation.object.kind;
            let key = (kind, inventory.key(&creation.name));
            let source = Version::of_active(creation.object.name.clone(), &creation.original);
            unmatched.remove(&key);

            let Some(found) = in_target.get(&key) else {
                // What the former source already lacked at the cutover did not come from there.
                if !compares || baseline.object_status(kind, &source, None) != ObjectStatus::Current
                {
                    all.push((creation, None));
                }
                continue;
            };

            let definition = definitions::definition(target, found).await?;
            let version = Version::of_active(found.name.clone(), &definition);
            let object_status = baseline.object_status(kind, &source, Some(&version));
            this.observed.push(entry(kind, Some(source), version));

            // Every server stores the body of a trigger or event as it was written.
            let differs = object_status != ObjectStatus::Current
                && creation.differs_from(definition, Dialects::Same);
            let is_replaced = differs && object_status == ObjectStatus::Stale && is_idle(found);
            all.push((creation, (!is_replaced).then_some((found, differs))));
        }

        // Triggers fire in the order of their creation, so a table gets all of them from one side.
        let changed = all.iter().filter(|(_, kept)| compares && kept.is_none());
        let changed: BTreeSet<_> =
            changed.filter_map(|(creation, _)| creation.object.table.clone()).collect();
        for (creation, kept) in all {
            let is_reordered =
                creation.object.table.as_ref().is_some_and(|table| changed.contains(table));
            match kept {
                Some((found, differs)) if differs || !is_reordered => {
                    this.existing.push(Existing { creation, found: found.clone(), differs });
                }
                Some(_) | None => this.wanted.push(creation),
            }
        }

        // The target's objects that no source has are dropped only if the baseline shows that they
        // had a counterpart.
        for found in unmatched.into_values() {
            let definition = definitions::definition(target, &found).await?;
            let version = Version::of_active(found.name.clone(), &definition);
            match baseline.origin(found.kind, &version) {
                Some(origin) if is_idle(&found) && is_gone(sources, found.kind, origin) => {
                    this.retire(found.kind, &found.name);
                }
                Some(_) => {}
                None => this.observed.push(entry(found.kind, None, version)),
            }
        }

        // An earlier attempt has dropped the triggers, and only the cutover's record has them.
        for (origin, name) in baseline.pairs(Kind::Trigger) {
            if compares && is_gone(sources, Kind::Trigger, origin) {
                this.retire(Kind::Trigger, name);
            }
        }

        Ok(this)
    }

    fn retire(&mut self, kind: Kind, name: &TableName) {
        self.retired.insert((kind, format!("{} {name}", kind.keyword())));
    }
}

/// The entry for a trigger or event that the target lacks. It is stored before the outage, so it
/// has the text that DM will send. If the object is not among the `creatable` ones, the entry only
/// invalidates that of an earlier cutover.
pub(super) fn announcement(creation: &Creation, creatable: &[Creation]) -> Entry {
    let name = creation.name.clone();
    let source = Version::of_active(creation.object.name.clone(), &creation.original);
    let target = match creatable.iter().any(|other| other.title() == creation.title()) {
        true => Version::of_active(name, &creation.definition),
        false => Version::changing(name),
    };

    entry(creation.object.kind, Some(source), target)
}

fn entry(kind: Kind, source: Option<Version>, target: Version) -> Entry {
    Entry { kind, source, target: Some(target), is_managed: false }
}

/// The sources' triggers and events. A merged table gets the triggers of only one shard.
fn of_sources(
    sources: &[SourceObjects],
    inventory: &Inventory,
    in_target: &InTarget,
) -> Vec<Creation> {
    let mut by_table: BTreeMap<(usize, &TableName), Vec<Creation>> = BTreeMap::new();
    let mut all = Vec::new();
    for (source_idx, source) in sources.iter().enumerate() {
        for creation in source.creations.iter().filter(|creation| !is_passive(creation)) {
            match &creation.object.table {
                Some(table) => {
                    by_table.entry((source_idx, table)).or_default().push(creation.clone())
                }
                None => all.push(creation.clone()),
            }
        }
    }

    let is_in_target =
        |trigger: &Creation| in_target.contains_key(&(Kind::Trigger, inventory.key(&trigger.name)));
    for table in inventory.tables.values() {
        let shards =
            table.shards.iter().map(|shard| by_table.remove(&(shard.source_idx, &shard.name)));
        all.extend(merge_triggers(shards.map(Option::unwrap_or_default).collect(), is_in_target));
    }

    // The triggers of tables that are newer than the inventory.
    all.extend(by_table.into_values().flatten());
    all
}
