//! Which rows of an unfinished table the target holds: those whose chunk key lies in its covered
//! ranges. Replication applies a row image only if its key is covered, because the copy reads the
//! other rows later (ADR 84).
//!
//! A [`Locator`] places the key of a binlog row in the ranges, with the same result as the SELECT
//! of a chunk.
//!
//! Replication asks [`keeps_coverage`] whether the ranges are still valid after an ALTER TABLE.

mod locator;

use std::collections::{BTreeMap, BTreeSet};

pub use dm_ddl::copy_order::chunk_key::can_locate;
use dm_ddl::table::{Column, DataType, Table, standard_name};
use dm_fence::Restart;
use dm_model::TableName;

pub use self::locator::{Locator, Placement};
use crate::{Chunk, ChunkKey, bound::Bound};

/// What the target holds of a table whose copy is not finished.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Coverage {
    /// Nothing is covered.
    Restart(Restart),
    /// At least one range of the table's [`ChunkKey`]. They are disjoint.
    Ranges(Vec<Chunk>),
    /// As `Ranges`, but rows of these exchanged partitions may be missing or stale until they are
    /// copied again. A binlog row does not show its partition, so all covered changes are applied
    /// in safe mode.
    ExceptPartitions { ranges: Vec<Chunk>, partitions: BTreeSet<String> },
}

impl Coverage {
    /// The coverage of a partitioned table after an EXCHANGE PARTITION of `partition`, if at least
    /// one of the statement's two tables is unfinished. `before` is the partitioned table's
    /// coverage until then, and `None` if it is finished.
    pub fn after_exchange(before: Option<&Self>, partition: &str) -> Self {
        let (ranges, mut partitions) = match before.cloned() {
            Some(Self::Restart(_)) => return Self::Restart(Restart::Stale),
            Some(Self::Ranges(ranges)) => (ranges, BTreeSet::new()),
            Some(Self::ExceptPartitions { ranges, partitions }) => (ranges, partitions),
            None => (vec![Chunk::ALL], BTreeSet::new()),
        };
        partitions.insert(partition.to_owned());
        Self::ExceptPartitions { ranges, partitions }
    }

    /// The covered ranges; `None` if nothing is covered.
    pub fn ranges(&self) -> Option<&[Chunk]> {
        match self {
            Self::Restart(_) => None,
            Self::Ranges(ranges) | Self::ExceptPartitions { ranges, .. } => Some(ranges),
        }
    }
}

/// The source tables whose copy is not finished.
pub type Unfinished = BTreeMap<TableName, Coverage>;

/// Whether chunk bounds of `before` select the same rows in `after`, as when an INT becomes a
/// BIGINT. True if neither has a chunk key.
pub fn has_same_key(before: &Table, after: &Table) -> bool {
    let [(old, old_prefixes), (new, new_prefixes)] = [before, after].map(|table| {
        ChunkKey::of(table).map(|key| (key.columns, key.prefixes)).unwrap_or_default()
    });
    let order = |table: &Table, at| {
        [table.column_charset(at), table.column_collation(at)].map(|name| name.map(standard_name))
    };

    old_prefixes == new_prefixes
        && old.into_iter().zip(new).all(|(old, new)| {
            keeps_values(&before.columns[old], &after.columns[new])
                && order(before, old) == order(after, new)
        })
}

/// Whether every row is inside `ranges` after an ALTER from `before` to `after` exactly if it was
/// before.
///
/// Beyond [`has_same_key`], an integer may become UNSIGNED. Such an ALTER fails at a negative
/// value, or turns it into 0 without a strict `sql_mode`. That moves no row across a positive
/// bound.
pub fn keeps_coverage(before: &Table, after: &Table, ranges: &[Chunk]) -> bool {
    let key = ChunkKey::of(before).map(|key| key.columns).unwrap_or_default();

    // Mark the columns as UNSIGNED for which that change is harmless, so that `has_same_key` sees
    // no difference in them.
    let mut widened = before.clone();
    for (column_idx, at) in key.iter().enumerate() {
        // The lowest value, 0 or 1, that a bound may have in this column. A bound belongs to the
        // range before it, so a key that changes from -5 to 0 stays before the bound 0. That does
        // not hold if a later column decides between equal values, or if the column descends.
        let lowest_safe_value = |bound: &Bound| {
            i128::from(column_idx + 1 < key.len() || bound.descending.contains(&column_idx))
        };

        let mut bounds = ranges.iter().flat_map(|range| range.lower.iter().chain(&range.upper));
        let column = &mut widened.columns[*at];
        column.unsigned |= column.data_type.integer_bytes().is_some()
            && after.column(&column.name).is_some_and(|(_, new)| new.unsigned)
            && bounds.all(|bound| {
                bound.integer_at(column_idx).is_some_and(|value| value >= lowest_safe_value(bound))
            });
    }

    has_same_key(&widened, after)
}

/// Whether an ALTER from `old` to `new` keeps the column's name and all its values. Charsets are
/// not compared.
pub fn keeps_values(old: &Column, new: &Column) -> bool {
    use DataType as T;

    let width = |of: &DataType| {
        [T::TinyInt, T::SmallInt, T::MediumInt, T::Int, T::BigInt]
            .iter()
            .position(|integer_type| integer_type == of)
    };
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
