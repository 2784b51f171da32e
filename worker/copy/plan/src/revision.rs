//! Revises the plan when an interrupted full copy resumes.
//!
//! The remaining rows are read at a later snapshot position. This module decides which tables resume, which are copied
//! again, and how their target tables are prepared. Rows that this copy may not have written are never deleted: the
//! result is then [`CopyDecision::Refused`].
//!
//! `may_go_on` checks that the target's keys allow rows from several snapshot positions to be reconciled.

use std::collections::{BTreeMap, BTreeSet};

use dm_ddl::table::{Column, Table};
use dm_model::TableName;

use super::{
    ledger::Ledger,
    snapshot_positions::{self, PartiallyCopied},
    timeline::Unordered,
};

/// Whether the source's table is the one for which the plan was made. A table that was emptied, or dropped and created
/// again, has the same name and may have the same columns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SameTable {
    Certain,
    /// Nothing indicates a different table, but the source does not provide enough metadata to be certain.
    Likely,
    No,
}

/// Whether all rows of the target table were written by this copy, so that they may be deleted and read again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OwnRows {
    Yes,
    No,
    /// The rows have to be counted, which takes time.
    NotCounted,
}

/// A table of the plan that is not copied completely, with its current table definitions in source and target.
#[derive(Debug, Clone, Copy)]
pub struct Unfinished<'a> {
    /// The source's definition when the table was planned.
    pub then: Option<&'a Table>,
    pub now: &'a Table,
    pub same_table: SameTable,
    /// The source reported that the table changed while it was read, or a chunk was interrupted that cannot be
    /// continued.
    pub is_invalidated: bool,
    /// The target table's definition; `None` when the table does not exist.
    pub target: Option<&'a Table>,
    /// Whether the target already has copied rows of this table (`own`), or of any of several shards (`of_shards`).
    pub copied: PartiallyCopied,
    pub own_rows: OwnRows,
    /// The target enforces foreign keys.
    pub checks_parents: bool,
}

/// What happens to an unfinished table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CopyDecision {
    /// The rest is read at the new snapshot position.
    GoesOn,
    /// The table's rows are deleted from the target, and its copy is planned again.
    BeginsAgain,
    /// The table cannot resume, and cannot be copied again because its target may contain rows of another origin.
    Refused,
    /// The caller must count the target's rows and repeat the call.
    Count,
}

/// Decides whether an unfinished table resumes or is copied again.
pub fn evaluate(table: &Unfinished<'_>) -> CopyDecision {
    let is_like_then = table.then.is_some_and(|then| same_rows(then, table.now));
    if !is_like_then || table.same_table == SameTable::No || table.is_invalidated {
        return if is_read_by_old_changes(table, is_like_then) { CopyDecision::Refused } else { begin_again(table) };
    }
    let may_go_on = |target| snapshot_positions::may_go_on(table.now, target, table.copied, table.checks_parents);
    match table.target.is_none_or(may_go_on) {
        // The table may have been emptied in the meantime: the rows are read again if possible, and kept otherwise.
        true if table.copied.own && table.same_table == SameTable::Likely => match table.own_rows {
            OwnRows::Yes => CopyDecision::BeginsAgain,
            OwnRows::No => CopyDecision::GoesOn,
            OwnRows::NotCounted => CopyDecision::Count,
        },
        true => CopyDecision::GoesOn,
        false if table.copied.own => begin_again(table),
        // Another shard would have to start again.
        false => CopyDecision::Refused,
    }
}

fn begin_again(table: &Unfinished<'_>) -> CopyDecision {
    match table.own_rows {
        _ if !table.copied.own => CopyDecision::BeginsAgain,
        OwnRows::Yes => CopyDecision::BeginsAgain,
        OwnRows::No => CopyDecision::Refused,
        OwnRows::NotCounted => CopyDecision::Count,
    }
}

/// True when the table's changes will be replayed together with those of its shards, and older changes have another
/// definition than the table has now.
fn is_read_by_old_changes(table: &Unfinished<'_>, is_like_then: bool) -> bool {
    let is_replayed = |target| snapshot_positions::are_replayed(table.now, target);
    !is_like_then && !table.copied.own && table.copied.of_shards && table.target.is_some_and(is_replayed)
}

/// What happens to a target table before its source table is planned again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Clearing {
    Nothing,
    /// Drop and re-create the table, because it was created from a source definition that has changed since.
    Drop,
    /// Delete the table's rows, which will be copied again.
    Delete,
}

/// A table that will be planned, and what an earlier plan may have left in the target.
#[derive(Debug, Clone, Copy)]
pub struct Leftover<'a> {
    /// The source's table definition when it was planned before; `None` when it never was.
    pub then: Option<&'a Table>,
    pub now: &'a Table,
    pub target: Option<&'a Table>,
    /// No other table of the task has this target table.
    pub is_alone: bool,
    /// Rows were copied, and [`evaluate`] has decided that they may be deleted.
    pub is_partially_copied: bool,
    /// The target table has no rows.
    pub is_empty: bool,
    /// A column in the task's `binary-columns` has another collation in the target table.
    pub needs_binary: bool,
}

/// Decides how a target table is prepared.
pub fn clear(left: &Leftover<'_>) -> Clearing {
    let Some(target) = left.target else { return Clearing::Nothing };
    // The target table matches the planned definition, but the source table was altered since.
    let was_made_from = left.then.is_some_and(|then| same_layout(then, target))
        && (left.needs_binary || !same_layout(left.now, target));
    match (left.is_partially_copied, left.is_empty) {
        (true, _) | (false, true) if was_made_from && left.is_alone => Clearing::Drop,
        (true, false) => Clearing::Delete,
        (true, true) | (false, _) => Clearing::Nothing,
    }
}

/// The source tables that have to be added to the plan. `verdicts`: the decisions about unfinished tables, `None` for
/// one that does not exist any more. `targets`: the target of each table of the source.
///
/// Replication creates tables that were added after the oldest snapshot position. It does not when that position
/// advances, or when a table got another one's rows by RENAME. Shards of a target are read together, because rows may
/// have moved between them.
///
/// # Errors
/// The snapshot positions belong to servers that cannot be compared.
pub fn missing<'a>(
    ledger: &Ledger,
    verdicts: &BTreeMap<TableName, Option<CopyDecision>>,
    targets: &'a BTreeMap<TableName, TableName>,
) -> Result<Vec<&'a TableName>, Unordered> {
    let is_gone_half_way = verdicts.values().any(Option::is_none);
    let is_kept = |name: &TableName| verdicts.get(name).is_none_or(|verdict| *verdict == Some(CopyDecision::GoesOn));
    // An unfinished table has vanished and may have been renamed, or replication will start later, because all tables
    // that were read at the oldest position are copied again.
    let is_forward = is_gone_half_way || ledger.timeline_of(is_kept)?.oldest() != ledger.timeline()?.oldest();
    let planned: BTreeSet<&TableName> = ledger.tables().collect();
    let unfinished = verdicts.iter().filter(|(_, verdict)| verdict.is_some());
    let shared: BTreeSet<&TableName> = unfinished.filter_map(|(name, _)| targets.get(name)).collect();
    let is_missing =
        |(name, target): &(&TableName, &TableName)| !planned.contains(name) && (is_forward || shared.contains(target));
    Ok(targets.iter().filter(is_missing).map(|(name, _)| name).collect())
}

/// True when rows that were read with one table definition have the same meaning with the other; options and counters
/// are ignored.
pub fn same_rows(a: &Table, b: &Table) -> bool {
    a.columns == b.columns && a.indexes == b.indexes && a.foreign_keys == b.foreign_keys && a.charset == b.charset
}

/// Whether both tables have the same columns (name, type, nullability) and indexes (kind, parts), in the same order.
pub fn same_layout(a: &Table, b: &Table) -> bool {
    let keys =
        |table: &Table| -> Vec<_> { table.indexes.iter().map(|index| (index.kind, index.parts.clone())).collect() };
    let is_like =
        |(a, b): (&Column, &Column)| a.name == b.name && a.nullable == b.nullable && a.data_type == b.data_type;
    a.columns.len() == b.columns.len() && a.columns.iter().zip(&b.columns).all(is_like) && keys(a) == keys(b)
}

#[cfg(test)]
mod tests;
