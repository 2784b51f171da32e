//! Attaches the departures that a DDL plans to the table definitions that it commits.
//!
//! For example, `DROP TABLE orders_1` is not executed, because other shards use the merged table.
//! The DDL's transaction stores a departure instead, and if that is `Pending`, a sweep deletes the
//! shard's rows later. The departure has the mark of these rows, which is empty without extracted
//! columns.

use std::collections::BTreeSet;

use dm_ddl::table::Table;
use dm_fence::{
    Existence, Restart,
    departure::{Cause, State},
};
use dm_model::TableName;
use dm_row::cascade::HeldRows;
use dm_schema::StoredTableDef;

use super::{DdlExecutor, restarts::Restarts};
use crate::{engine::ddl::plan::DdlPlan, name_case::Spelling};

/// Call it after the DDL is applied to the table definitions. `still_existing`: tables that an
/// online schema change only replaces.
pub(super) fn record(
    executor: &DdlExecutor<'_>,
    plan: &DdlPlan,
    still_existing: &[TableName],
    restarts: &mut Restarts,
    stored: &mut Vec<StoredTableDef>,
) {
    let mut unmarked = BTreeSet::new();

    for departure in plan.departures.values().flatten() {
        let shard = &departure.shard;
        let is_truncated = departure.cause == Cause::Truncate;
        let position = stored.iter().position(|entry| entry.table == *shard);

        // A dump has DROP TABLE IF EXISTS for each table, also in a new database.
        let never_existed = position.is_none() && !is_truncated && executor.config.merges.is_listed;
        if never_existed || still_existing.contains(shard) {
            continue;
        }

        let at = position.unwrap_or(stored.len());
        if position.is_none() {
            let entry = executor.schemas.table_defs.entry(shard, executor.cursor.number());
            let existence = if is_truncated { Existence::Exists } else { entry.existence };
            stored.push(StoredTableDef { existence, ..entry });
        }
        stored[at].departure = Some(Box::new(departure.clone()));

        if departure.state != State::Pending {
            stored[at].loses_rows = executor.unfinished.held(shard) != HeldRows::All;
            continue;
        }

        // The sweep also deletes the stale rows of an unfinished copy.
        if stored[at].existence.is_over() {
            restarts.entry(shard.clone()).and_modify(|restart| *restart = Restart::Empty);
        }
        if departure.mark.is_empty() {
            unmarked.insert(shard.clone());
        }
    }

    // A candidate has no rows in its target, whatever was copied under its former name.
    for candidate in &plan.candidates {
        if restarts.remove(candidate).is_some()
            && executor.unfinished.tables().contains_key(candidate)
        {
            restarts.insert(candidate.clone(), Restart::Empty);
        }
    }

    for entry in stored.iter_mut().filter(|entry| plan.first_shards.contains(&entry.table)) {
        entry.created_target = executor.schemas.target_name(&entry.table).map(Box::new);
    }

    // Until the sweep, a cascade may pass through a leftover row. After it, the children are
    // orphans, whose shard no parent row proves (internals/shard-merge.md). A comparison repairs
    // and records them.
    let mut children = descendants(executor, unmarked);
    children.retain(|child| {
        !plan.candidates.contains(child) && !executor.config.filters_rows_of(child)
    });
    executor.add_checks(children, stored);
}

/// The existing tables that replayed cascades reach from `parents`.
fn descendants(
    executor: &DdlExecutor<'_>,
    mut parents: BTreeSet<TableName>,
) -> BTreeSet<TableName> {
    let spelling = Spelling::new(executor.config);
    let mut found = BTreeSet::new();

    while executor.config.cascades && !parents.is_empty() {
        let is_reached = |(child, table_def): &(&TableName, &Table)| {
            let mut keys = table_def.foreign_keys.iter().filter(|key| key.changes_rows());
            keys.any(|key| parents.contains(&spelling.of_table(&key.parent(child))))
        };
        let reached = executor.schemas.table_defs.tables().filter(is_reached);

        parents = reached.map(|(child, _)| child.clone()).collect();
        parents.retain(|child| found.insert(child.clone()));
    }
    found
}
