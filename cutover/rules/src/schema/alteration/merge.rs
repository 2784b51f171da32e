//! Computes the definition that a table of the former source is to have: a three-way merge, by
//! attribute, of both sides' definitions at the cutover and the target's present one.
//!
//! - What the target has changed since the cutover is taken from it, without DM's substitutes.
//! - What it has not changed stays as the former source had it.
//!
//! The former source's present definition can be a fourth one. It keeps what is already right. It
//! also keeps what an operator has adapted to the target, but not what an interrupted rollback has
//! relaxed.
//!
//! A table has these definitions: `original` and `migrated` are the source's and the target's at
//! the cutover; `former` and `current` are the former source's and the target's now; `translation`
//! is `current` in the former source's dialect; and `wanted` is the result.

mod columns;
mod elements;
mod options;

use dm_model::TableName;

use super::{definition::Definition, report::Report, substitutes::Substitutes};

/// The definitions of a table that has changed, or is new.
#[derive(Debug)]
pub struct Versions {
    /// The source's at the cutover. Empty for a new table.
    pub original: Definition,
    /// The target's at the cutover. Empty for a new table.
    pub migrated: Definition,
    /// The target's now.
    pub current: Definition,
    /// `current` as dm-translate would create it in the former source.
    pub translation: Definition,
    /// The former source's columns that the task ignores.
    pub ignored_columns: Vec<String>,
}

struct Merge<'a> {
    table: &'a TableName,
    former: &'a Definition,
    versions: &'a Versions,
    substitutes: &'a Substitutes,
    wanted: Definition,
    report: &'a mut Report,
}

/// `former` is the former source's present definition of `table`, if it has one.
pub(super) fn wanted(
    table: &TableName,
    former: Option<&Definition>,
    versions: &Versions,
    substitutes: &Substitutes,
    report: &mut Report,
) -> Definition {
    let former = former.unwrap_or(&versions.original);
    let wanted = Definition::default();
    let mut merge = Merge { table, former, versions, substitutes, wanted, report };

    merge.options();
    merge.partitioning();
    merge.columns();
    merge.elements();
    merge.wanted
}
