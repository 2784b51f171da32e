//! Keeps the rows of an excluded table in the source when a RENAME gives it a name that the task
//! allows (internals/table-copy.md, "Refilled names").
//!
//! DM copies such rows automatically only into a name that it has replicated before, or into a
//! shard. Any other table is *withheld*: it is suspended before the statement, until an operator
//! copies or excludes it.
//!
//! This check precedes the assignment to a stream. Otherwise the table could wait for another table
//! of the statement, and be copied with it.

use std::collections::BTreeMap;

use dm_model::TableName;
use dm_rules::online_ddl::TableKind;

use super::{existing::ExistenceLookup, parse::DdlEvent};
use crate::{
    engine::{Error, interrupt::Interrupt},
    table_stream::AutoCopy,
};

/// Fails with the first table of this stream that the statement makes withheld.
pub(super) fn check(lookup: &ExistenceLookup<'_>, event: &DdlEvent<'_>) -> Result<(), Interrupt> {
    let ExistenceLookup { config, cursor, detached, schemas } = lookup;
    if event.instead.is_some() || cursor.numbering.was_committed(cursor.number()) {
        return Ok(());
    }

    // The name that each renamed table had before the statement.
    let mut origins: BTreeMap<TableName, TableName> = BTreeMap::new();
    let mut former_names = Vec::new();
    for (from, to) in event.ddl_pieces().iter().filter_map(|it| it.target().zip(it.renamed_to())) {
        if schemas.views.has_renamed(&from, &to) && schemas.table_defs.table(&from).is_none() {
            continue;
        }

        let origin = origins.remove(&from).unwrap_or(from);
        former_names.push(origin.clone());
        origins.insert(to, origin);
    }

    for (table, excluded) in origins {
        let Some(target) = schemas.target_name(&table) else { continue };

        // The swap of an online schema change brings no rows.
        let is_excluded = !config.block_allow.selects_table(&excluded)
            && config.online_ddl.as_ref().is_none_or(|it| it.kind_of(&excluded) == TableKind::Real);
        let was_replicated = former_names.contains(&table) || schemas.table_defs.has_had(&table);

        if is_excluded
            && !was_replicated
            && detached.applies(&table, cursor.number())
            && AutoCopy::obstacle_in_task(config, &table).is_none()
            && !is_shard(lookup, &table, &target)
        {
            let error = Error::Withheld { table: table.clone(), excluded };
            return Err(Interrupt::from(cursor.ddl_error(&error, &event.shown())).about([table]));
        }
    }

    Ok(())
}

/// Whether a route names the table's target, or other tables go there already.
fn is_shard(lookup: &ExistenceLookup<'_>, table: &TableName, target: &TableName) -> bool {
    let config = lookup.config;
    let existing = lookup.of_targets(&[target.clone()].into());

    target.table.to_lowercase() != table.table.to_lowercase()
        || config.merges.others.name_table(target)
        || config.router.reference_rule(target).is_some()
        || existing.stays_merged(target)
        || existing
            .of_target(target)
            .any(|(shard, _)| shard != table && lookup.schemas.may_exist(shard))
}
