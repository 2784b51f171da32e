//! Which rows of an unfinished table the target holds: those whose chunk key lies in its *covered ranges*. Replication
//! applies a row image only if its key is covered, because the copy reads the other rows later (ADR 84).
//!
//! A [`Locator`] places the key of a binlog row in the ranges, with the same result as the SELECT of a chunk.

mod locator;

use std::collections::BTreeMap;

pub use dm_ddl::copy_order::chunk_key::can_locate;
use dm_ddl::table::{Column, DataType, Table, standard_name};
use dm_fence::Restart;
use dm_model::TableName;

pub use self::locator::{Locator, Placement};
use crate::{Chunk, ChunkKey};

/// What the target holds of a table whose copy is not finished.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Coverage {
    /// Nothing is covered.
    Restart(Restart),
    /// At least one range of the table's [`ChunkKey`]. They are disjoint.
    Ranges(Vec<Chunk>),
}

/// The source tables whose copy is not finished.
pub type Unfinished = BTreeMap<TableName, Coverage>;

/// Whether chunk bounds of `before` select the same rows in `after`, as when an INT becomes a BIGINT. True if neither
/// has a chunk key.
pub fn has_same_key(before: &Table, after: &Table) -> bool {
    let [old, new] = [before, after].map(|table| ChunkKey::of(table).map(|key| key.columns).unwrap_or_default());
    let order =
        |table: &Table, at| [table.column_charset(at), table.column_collation(at)].map(|it| it.map(standard_name));
    old.len() == new.len()
        && old.into_iter().zip(new).all(|(old, new)| {
            keeps_values(&before.columns[old], &after.columns[new]) && order(before, old) == order(after, new)
        })
}

/// Whether an ALTER from `old` to `new` keeps the column's name and all its values. Charsets are not compared.
pub fn keeps_values(old: &Column, new: &Column) -> bool {
    use DataType as T;
    let width =
        |of: &DataType| [T::TinyInt, T::SmallInt, T::MediumInt, T::Int, T::BigInt].iter().position(|it| it == of);
    let is_as_wide = match (&old.data_type, &new.data_type) {
        (T::VarChar { n_chars: old }, T::VarChar { n_chars: new })
        | (T::VarBinary { n_bytes: old }, T::VarBinary { n_bytes: new }) => old <= new,
        (T::Enum { members: old }, T::Enum { members: new }) => new.starts_with(old),
        (old, new) => old == new || (width(old).is_some() && width(old) < width(new)),
    };
    // A column that becomes AUTO_INCREMENT gets a number in place of 0.
    is_as_wide
        && old.name.eq_ignore_ascii_case(&new.name)
        && (old.unsigned || old.zerofill) == (new.unsigned || new.zerofill)
        && old.generated == new.generated
        && (old.auto_increment || !new.auto_increment)
}
