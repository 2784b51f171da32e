//! Determines which cascades can reach the tables of a scan.
//!
//! The binlog does not name the rows of a cascade. So the follower watches the ancestors' changes
//! instead, and records that a scan which began before such a change does not cover its cascade
//! (internals/validation.md, "Cascades").

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use dm_ddl::table::ForeignKey;
use dm_model::TableName;
use dm_validation::record::Cascade;

use crate::{
    catalog::{Comparison, parse},
    context::Checkout,
    error::Result,
    job::{Event, Job},
    servers::Connection,
    subtask::OWN,
};

type ForeignKeys = BTreeMap<TableName, Vec<ForeignKey>>;

/// Must precede the scan's first read of rows. Each comparison is that of one source table.
pub(super) async fn watch(
    job: &Job,
    checkout: &mut Checkout<'_>,
    comparisons: &[Arc<Comparison>],
) -> Result<()> {
    if !job.context.subtask.is_replicating() {
        return Ok(());
    }

    let source = checkout.servers.sources.get(OWN).await?;
    let mut keys = ForeignKeys::new();
    // If the source logs the rows of cascades, the follower compares them like any others.
    if !source.facts().logs_cascades {
        for comparison in comparisons {
            let table_def = &comparison.plan.sources[0].side.table_def;
            keys.insert(comparison.name().clone(), table_def.foreign_keys.clone());
        }
        add_ancestors(source, &mut keys).await?;
    }

    let mut tables = Vec::new();
    for comparison in comparisons {
        let cascades = Cascade::reaching(comparison.name(), &keys);
        job.context.cascades.lock().watch(&cascades);
        tables.push((comparison.name().clone(), cascades));
    }
    job.send(Event::Ancestors(tables)).await;

    Ok(())
}

/// Takes one round trip for each generation of ancestors.
async fn add_ancestors(source: &mut Connection, keys: &mut ForeignKeys) -> Result<()> {
    loop {
        let mut parents = BTreeSet::new();
        for (child, of_child) in &*keys {
            let cascading = of_child.iter().filter(|key| key.changes_rows());
            parents.extend(cascading.map(|key| key.parent(child)));
        }

        let names: Vec<_> = parents.iter().filter(|name| !keys.contains_key(*name)).collect();
        if names.is_empty() {
            return Ok(());
        }

        let creates = readable_definitions(source, &names).await?;
        for (name, sql) in names.into_iter().zip(creates) {
            let table_def = sql.and_then(|sql| parse(name, &sql).ok());
            keys.insert(name.clone(), table_def.map_or_else(Vec::new, |it| it.foreign_keys));
        }
    }
}

/// DM needs no privilege on a parent that it does not migrate, so a refusal must not fail the scan.
async fn readable_definitions(
    source: &mut Connection,
    names: &[&TableName],
) -> Result<Vec<Option<String>>> {
    match source.create_tables(names).await {
        Err(error) if error.refusal().is_some() => {}
        creates => return creates,
    }

    let mut creates = Vec::new();
    for name in names {
        creates.push(match source.create_table(name).await {
            Err(error) if error.refusal().is_some() => None,
            create => create?,
        });
    }

    Ok(creates)
}
