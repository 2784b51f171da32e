//! Plans the DDL by which a shard's rows leave its merged table: DROP, TRUNCATE, and a RENAME to
//! another target or to none.
//!
//! Other shards use the target table, so the statement is omitted, and a [`Departure`] is committed
//! instead. The new name of a renamed shard becomes a candidate, which is copied. At an EXCHANGE
//! PARTITION the stream stops, because the shard may only leave if DM may delete its rows.

use dm_ddl::{EventKind, ParseContext, Piece};
use dm_fence::departure::{Cause, Departure, State};
use dm_model::TableName;
use dm_rules::online_ddl::TableKind;
use dm_schema::changed_tables::changed_tables;

use super::{DdlPlan, DdlPlanner};
use crate::{
    engine::{Error, read::Part},
    table_stream::AutoCopy,
    tables::departure::sweeps,
};

/// Adds the shard's departure from `target` to the plan.
pub(super) fn add(
    planner: &DdlPlanner<'_>,
    shard: &TableName,
    target: TableName,
    cause: Cause,
    plan: &mut DdlPlan,
) {
    let state = State::initial(planner.config.merges.deletes_departed);
    let verb = cause.as_str().to_uppercase();
    let action = if state == State::Pending { "are swept from" } else { "stay in" };
    plan.left_out
        .push(format!("{verb} of {shard}: its rows {action} {target}, which other tables share"));

    // A truncated shard continues to write rows with its mark, which a sweep by mark would delete
    // too. So its departure has no mark.
    let mark = match planner.own_mark(shard, &target) {
        Some(mark) if cause != Cause::Truncate => mark,
        Some(_) | None => Vec::new(),
    };
    let departure = Departure { shard: shard.clone(), target, cause, mark, state };

    // Earlier clauses of `ALTER TABLE t ADD c INT, RENAME TO u` no longer concern the merged table.
    plan.shards.remove(shard);
    plan.departures.insert(shard.clone(), Some(departure));
}

/// Plans a piece that renames a table into or out of a merged table, and returns what the target
/// executes. `None` for any other piece, and if the new name would need a copy that the task
/// does not allow. `sql` is the text for the event filter, and `named` are the statement's tables.
pub(super) fn rename(
    planner: &DdlPlanner<'_>,
    piece: &Piece,
    sql: &str,
    named: &[TableName],
    plan: &mut DdlPlan,
) -> Result<Option<Vec<Part>>, Error> {
    let config = planner.config;
    let Some((from, to)) = piece.target().zip(piece.renamed_to()) else { return Ok(None) };

    if super::origins::moves(planner, &from, &to, plan) {
        return Ok(Some(Vec::new()));
    }

    // Reference tables and the tables of online schema change tools have rules of their own.
    let is_special = |table: &TableName| {
        config.router.reference_role(table).is_some()
            || config
                .online_ddl
                .as_ref()
                .is_some_and(|patterns| patterns.kind_of(table) != TableKind::Real)
    };
    if is_special(&from) || is_special(&to) || planner.is_view(piece) {
        return Ok(None);
    }

    let old_target = planner.target_of(&from)?;
    let new_target = planner.target_of(&to)?;
    let may_copy = config.merges.is_reconciled && AutoCopy::obstacle_in_task(config, &to).is_none();

    // In `RENAME TABLE a TO tmp, b TO a, tmp TO b`, no target ever has the rows of `tmp`.
    let is_transient = plan.candidates.contains(&from);
    let needs_copy = is_transient || takes_departed_mark(planner, &to, plan);
    if new_target.is_some() && !may_copy {
        let why = "its new name needs a copy, which the task does not allow";
        return if needs_copy { Err(Error::ShardDdl { table: from, why }) } else { Ok(None) };
    }
    if old_target == new_target && !needs_copy {
        return Ok(None);
    }

    let is_shared = |table, target: Option<&TableName>| {
        target.map_or(Ok(false), |target| planner.is_shared(table, target, named))
    };
    let was_shard = is_shared(&from, old_target.as_ref())?;
    let concerns_merge = needs_copy || was_shard || is_shared(&to, new_target.as_ref())?;
    if !concerns_merge || planner.filtered(piece, sql)?.is_none() {
        return Ok(None);
    }

    let mut parts = Vec::new();
    match old_target {
        Some(_) if is_transient => {
            plan.candidates.retain(|candidate| *candidate != from);

            // An entry of `None` records that the name is gone and leaves no rows.
            plan.departures.entry(from).or_default();
        }
        Some(target) if was_shard => add(planner, &from, target, Cause::Rename, plan),
        // The table had a target of its own, and its rows are copied under the new name.
        Some(_) => parts = drop_own_target(planner, &from)?,
        None => {}
    }

    if new_target.is_some() {
        plan.candidates.push(to);
    }
    Ok(Some(parts))
}

/// Fails with [`Error::Exchanged`] if the piece exchanges a partition's rows with a shard, or those
/// of a shard's partition, in a task whose shards can join.
pub(super) fn check_exchange(planner: &DdlPlanner<'_>, piece: &Piece) -> Result<(), Error> {
    let config = planner.config;
    if !config.merges.is_reconciled || piece.event_kind(None) != Some(EventKind::ExchangePartition)
    {
        return Ok(());
    }

    let named = changed_tables(piece);
    for table in &named {
        if let Some(target) = planner.target_of(table)?
            && config.router.reference_role(table).is_none()
            && planner.is_shared(table, &target, &named)?
        {
            return Err(Error::Exchanged { table: table.clone(), target });
        }
    }

    Ok(())
}

/// Whether the sweep of this very statement would delete rows that get the mark of `table`.
fn takes_departed_mark(planner: &DdlPlanner<'_>, table: &TableName, plan: &DdlPlan) -> bool {
    let config = planner.config;
    let Ok(route) = config.router.route_table(table, config.source.as_str()) else { return false };

    plan.departures.values().flatten().any(|departure| sweeps(departure, &route))
}

/// The DROP TABLE for a table that had a target of its own before it became a shard.
fn drop_own_target(planner: &DdlPlanner<'_>, table: &TableName) -> Result<Vec<Part>, Error> {
    let sql = format!("DROP TABLE {table}");
    let mut parts = Vec::new();

    for drop in dm_ddl::pieces(&sql, &ParseContext::default(), &table.schema)? {
        if let Some(drop) = planner.kept(&drop, &sql)? {
            parts.push(planner.routed(&drop)?);
        }
    }
    Ok(parts)
}
