//! Warns of a target database that exists already, and has another default collation than the
//! source's. DM does not alter it, because other applications may use it.

use std::collections::{BTreeMap, BTreeSet};

use dm_config::{SubtaskConfig, db::DbConfig};
use dm_mysql::{Result, inspector::Inspector};
use dm_translate::{Collations, alter_default_collation};

use crate::{Finding, gather::GatheredServers};

pub(super) const NAME: &str = "database defaults check";

pub(super) async fn find(
    target: &DbConfig,
    subtasks: &[SubtaskConfig],
    seen: &[GatheredServers],
) -> Result<Vec<Finding>> {
    let existing = Inspector::connect(target).await?.database_collations().await?;

    // A database into which shards are merged may have the default of any of them.
    let mut wanted: BTreeMap<&String, BTreeSet<String>> = BTreeMap::new();
    for (subtask, both) in subtasks.iter().zip(seen) {
        let (Ok(source), Ok(target)) = (&both.source, &both.target) else { continue };
        let defaults = Inspector::connect(&subtask.from).await?.database_collations().await?;

        for table in &source.tables {
            if let (Ok(routed), Some(own)) = (&table.target, defaults.get(&table.name.schema)) {
                let nearest = target.capabilities.nearest_collation(own);
                wanted.entry(&routed.schema).or_default().extend(nearest);
            }
        }
    }

    let findings = wanted.into_iter().filter_map(|(database, collations)| {
        let found = existing.get(database).filter(|found| !collations.contains(*found))?;
        let collation = collations.first()?;
        let text = format!(
            "the target's database `{database}` has the default collation {found} instead of \
             {collation}, so tables and routines that the application creates will not match the \
             migrated columns (error 1267)"
        );

        let fix = alter_default_collation(database, collation);
        Some(Finding::warn(text).with_instruction(format!("On the target, run: {fix};")))
    });

    Ok(findings.collect())
}
