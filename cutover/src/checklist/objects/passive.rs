//! Compares the sources' views and routines (the passive objects) with the target's, to decide
//! which ones DM creates, replaces or drops.
//!
//! A `Creation` is one object of a source with its name and definition in the target; its `refusal`
//! says why DM cannot create it there.

use std::collections::{BTreeMap, BTreeSet};

use dm_cutover_rules::{
    Dialects,
    object::{
        Creation, Kind, Object,
        baseline::{Baseline, Entry, ObjectStatus, Version},
    },
};
use dm_model::TableName;
use dm_mysql::{Result, ServerFacts, inspector::Inspector};

use super::{Adoption, Existing, SHARDS_DIFFER, source::SourceObjects};
use crate::{
    Inventory,
    checklist::{definitions, dialects},
};

#[derive(Default)]
pub(super) struct Comparison {
    /// What the target lacks, or has in a version that DM may replace.
    pub(super) wanted: Vec<Creation>,
    /// What DM manages, and is up to date.
    pub(super) current: Vec<Creation>,
    /// What the target has, and DM leaves as it is.
    pub(super) unmanaged: Vec<Existing>,
    /// What DM manages in the target, and no source has any more.
    pub(super) obsolete: Vec<Object>,
    /// The entries for the objects that DM does not manage, as far as the baseline lacks them. A
    /// rollback needs them.
    pub(super) observed: Vec<Entry>,
}

impl Comparison {
    /// `stored` are the target's objects. The session must have no default database, which would
    /// change the output of SHOW CREATE. See `default_database_changes_view` in
    /// `tests/cases/servers/behaviour.txt`.
    pub(super) async fn read(
        target: &mut Inspector,
        stored: &[Object],
        sources: &[SourceObjects],
        inventory: &Inventory,
        baseline: &Baseline,
        adoption: Adoption,
    ) -> Result<Self> {
        let passive = stored.iter().filter(|found| found.kind.is_passive());
        let mut unmatched = in_migrated_databases(passive, sources, inventory);
        let mut this = Self::default();
        for (creation, dialects) in distinct(sources, target.facts()) {
            let kind = creation.object.kind;
            let source = Version::of(creation.object.name.clone(), &creation.original);

            let Some(found) = unmatched.remove(&(kind, inventory.key(&creation.name))) else {
                // An object that the former source already lacked at the cutover did not come from
                // there.
                if baseline.object_status(kind, &source, None) != ObjectStatus::Current {
                    this.wanted.push(creation);
                }
                continue;
            };

            // DM's user may not read the source's definition, so there is nothing to compare.
            if creation.original.sql.is_empty() && !creation.original.is_inconvertible {
                this.unmanaged.push(Existing { creation, found, differs: false });
                continue;
            }

            let definition = definitions::definition(target, &found).await?;
            let version = Version::of(found.name.clone(), &definition);
            match baseline.object_status(kind, &source, Some(&version)) {
                // If the shards differ, the object counts as wanted, so that its refusal is
                // reported.
                ObjectStatus::Current if creation.refusal.as_deref() != Some(SHARDS_DIFFER) => {
                    this.current.push(creation)
                }
                ObjectStatus::Current | ObjectStatus::Stale => this.wanted.push(creation),
                ObjectStatus::Unmanaged
                    if adoption == Adoption::Adopt && creation.refusal.is_none() =>
                {
                    this.wanted.push(creation);
                }
                ObjectStatus::Unmanaged => {
                    this.observed.push(Entry {
                        kind,
                        source: Some(source),
                        target: Some(version),
                        is_managed: false,
                    });

                    let differs = creation.differs_from(definition, dialects);
                    this.unmanaged.push(Existing { creation, found, differs });
                }
            }
        }

        for found in unmatched.into_values() {
            let version =
                Version::of(found.name.clone(), &definitions::definition(target, &found).await?);
            match baseline.origin(found.kind, &version) {
                Some(origin) if is_gone(sources, found.kind, origin) => this.obsolete.push(found),
                Some(_) => {}
                None => this.observed.push(Entry {
                    kind: found.kind,
                    source: None,
                    target: Some(version),
                    is_managed: false,
                }),
            }
        }

        this.observed.retain(|entry| !baseline.contains(entry));

        Ok(this)
    }
}

/// Those of the target's objects in the databases into which the task migrates, by kind and key.
pub(super) fn in_migrated_databases<'a>(
    stored: impl Iterator<Item = &'a Object>,
    sources: &[SourceObjects],
    inventory: &Inventory,
) -> BTreeMap<(Kind, TableName), Object> {
    let key = |database: &str| inventory.key(&TableName::new(database, "")).schema;
    let databases = sources.iter().flat_map(|source| source.routes.databases.values());
    let databases: BTreeSet<String> = databases.map(|database| key(database)).collect();
    let migrated = stored.filter(|found| databases.contains(&key(&found.name.schema)));

    migrated.map(|found| ((found.kind, inventory.key(&found.name)), found.clone())).collect()
}

/// One view or routine for each name in the target. Shards usually have the same ones.
fn distinct(sources: &[SourceObjects], target: &ServerFacts) -> Vec<(Creation, Dialects)> {
    let mut all: Vec<(Creation, Dialects)> = Vec::new();
    for source in sources {
        for new in source.creations.iter().filter(|creation| creation.object.kind.is_passive()) {
            match all
                .iter_mut()
                .find(|(known, _)| known.object.kind == new.object.kind && known.name == new.name)
            {
                Some((known, _)) if known.definition.sql == new.definition.sql => {}
                Some((known, _)) => known.refusal = Some(SHARDS_DIFFER.to_owned()),
                None => all.push((new.clone(), dialects(&source.facts, target))),
            }
        }
    }

    all
}

/// Whether the sources certainly lack the object. One that a filter or a missing privilege hides is
/// not gone.
pub(super) fn is_gone(sources: &[SourceObjects], kind: Kind, name: &TableName) -> bool {
    let may_have = |source: &SourceObjects| {
        source.hidden.is_some() || source.listed.contains(&(kind, name.clone()))
    };
    sources.iter().any(|source| source.routes.databases.contains_key(&name.schema))
        && !sources.iter().any(may_have)
}
