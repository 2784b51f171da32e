//! Describes a migration with its sides swapped, as the files of a task.
//!
//! A rollback by comparison never starts that task. It learns from it which tables of the target to
//! block, and with which former source to compare their objects and accounts.
//!
//! The `Inverse` of a source's rules is the block-allow list and the routes that lead from the
//! target's tables back to that source's.

use std::sync::Arc;

use dm_config::SecretKey;
use dm_cutover_machine::{Cutover, plan::ReverseTask};
use dm_cutover_rules::inverse::{Catalog, Coverage, Inverse, invert, unite};
use dm_model::TableName;
use dm_mysql::inspector::Inspector;
use dm_rules::{block_allow::is_meta_schema, online_ddl::TableKind};

use crate::{
    Failure, Inventory, Migration, Result, Source,
    repair::{self, Destinations},
    reverse::{files, problem::ReverseProblem},
};

/// Why the task can never be rolled back by comparison. The item Rollback and the rollback itself
/// both ask this.
///
/// # Errors
/// A server does not answer.
pub async fn incomparability(
    migration: &Migration,
    inventory: &Inventory,
    key: Option<&SecretKey>,
) -> Result<Option<Failure>> {
    match repair::ineligibility(migration, inventory) {
        Some(finding) => Ok(Some(Failure(vec![finding]))),
        None => Ok(Box::pin(swap_sides(migration, None, key)).await?.err()),
    }
}

/// The files of a task with the sides of `migration` swapped. It covers the tables of all sources,
/// and has the first of them as its target. It also covers the tables that a rollback of `cutover`
/// will create. The inner error says why there is no such task.
///
/// # Errors
/// Several sources have the same table, or a server does not answer.
pub async fn swap_sides(
    migration: &Migration,
    cutover: Option<&Cutover>,
    key: Option<&SecretKey>,
) -> Result<Result<ReverseTask>> {
    let destinations = Box::pin(Destinations::read(migration, cutover)).await?;
    let inverses = Box::pin(inverses(migration, &destinations, cutover)).await?;

    let first = &migration.sources[0];
    let mut target = migration.connect_target().await?;
    let inverse = match inverses {
        Ok(several) if several.len() > 1 => {
            unite(&several, &catalog(&mut target, first).await?).map_err(ReverseProblem::from)
        }
        only => only.map(|mut only| only.remove(0)),
    };

    let task = inverse.and_then(|inverse| {
        let task = files::reverse_task(&first.config, &inverse, target.facts().has_gtid(), key);
        task.map_err(|reason| ReverseProblem::Precheck { reason })
    });

    Ok(task.map_err(Failure::from))
}

/// As [`Migration::per_target`] for `back`, which has the files of [`swap_sides`] for `forward` and
/// `cutover`. But each migration covers only what returns to its target, and routes it there.
///
/// # Errors
/// The rules of a source have no inverse, or a server does not answer.
pub async fn parts(
    back: &Migration,
    forward: &Migration,
    cutover: Option<&Cutover>,
) -> Result<Vec<Migration>> {
    let mut parts = back.per_target();
    if forward.sources.len() == 1 {
        return Ok(parts);
    }

    let destinations = Box::pin(Destinations::read(forward, cutover)).await?;
    let inverses = Box::pin(inverses(forward, &destinations, cutover)).await??;
    for (source_idx, (part, inverse)) in parts.iter_mut().zip(inverses).enumerate() {
        let Coverage { list, routes, case } = inverse.coverage;
        let source = &mut part.sources[0];
        source.config.block_allow_list = list;
        source.config.routes = routes;
        source.config.case = case;

        source.rules = source.config.rules()?;
        source.left_out = Arc::new(destinations.elsewhere(source_idx).cloned().collect());
    }

    Ok(parts)
}

/// One for each source. The inner error says why the rules of one have no inverse.
async fn inverses(
    migration: &Migration,
    destinations: &Destinations,
    cutover: Option<&Cutover>,
) -> Result<std::result::Result<Vec<Inverse>, ReverseProblem>> {
    let mut inverses = Vec::new();
    for part in destinations.split(migration) {
        let source = &part.sources[0];
        let created = match cutover {
            Some(cutover) => {
                let baseline = repair::stored_baseline(cutover, source);
                Box::pin(repair::created_tables(&part, baseline)).await?
            }
            None => Vec::new(),
        };

        let (mut server, mut target) = tokio::try_join!(source.connect(), part.connect_target())?;
        inverses.push(inverse_of(source, &created, &mut server, &mut target).await?);
    }

    Ok(inverses.into_iter().collect())
}

/// `server` is connected to `source`. `created` are the tables that a rollback will create there,
/// which count as existing. The inner error says why the task's rules have no inverse.
pub(super) async fn inverse_of(
    source: &Source,
    created: &[TableName],
    server: &mut Inspector,
    target: &mut Inspector,
) -> Result<std::result::Result<Inverse, ReverseProblem>> {
    source.recall_real_tables().await?;

    // The target is read first. Otherwise a table that is created and replicated meanwhile would
    // seem to exist only there, and be left out.
    let in_target = catalog(target, source).await?;
    let config = &source.config;
    let task = Coverage {
        list: config.block_allow_list.clone(),
        routes: config.routes.clone(),
        case: config.case,
    };

    let mut in_source = catalog(server, source).await?;
    in_source.databases.extend(created.iter().map(|table| table.schema.clone()));
    in_source.tables.extend(created.iter().cloned());

    Ok(invert(&task, &in_source, &in_target).map_err(ReverseProblem::from))
}

async fn catalog(server: &mut Inspector, source: &Source) -> Result<Catalog> {
    let is_data = |schema: &str| !is_meta_schema(schema, &source.config.meta_schema);
    let databases: Vec<String> =
        server.query("SELECT schema_name FROM information_schema.schemata").await?;
    let tables = server.tables().await?.into_iter().filter(|it| it.is_table()).map(|it| it.name);

    Ok(Catalog {
        databases: databases.into_iter().filter(|it| is_data(it)).collect(),
        tables: tables
            .filter(|it| is_data(&it.schema) && source.kind(it) == TableKind::Real)
            .collect(),
        lowers_names: server.facts().lower_case_table_names == 1,
    })
}
