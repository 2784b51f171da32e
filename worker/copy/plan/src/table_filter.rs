//! The overlap filter of one table: determines which parts of a row change the full copy already contains.
//!
//! A row image is applied only if the change is later than the position at which its chunk was read. So of
//! `UPDATE t SET id = 900 WHERE id = 1`, only the delete or only the insert may remain. The caller defines "later", by
//! binlog position or GTID set. If only the server knows the key order, or a value of another unique key may have moved
//! between chunks, all changes between the oldest and the newest position are applied in safe mode instead.

use std::cmp::Ordering;

use dm_binlog::Value;
use dm_ddl::table::Table;
use dm_row::{
    change::LiteralRow,
    literal::{Error, LiteralPlan},
};

use super::{ChunkKey, Order, bound::Bound, is_coupled};

/// The parts of a change that are applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Applies {
    /// The old row is removed (by a delete, or by an update).
    pub old: bool,
    /// The new row is written.
    pub new: bool,
    /// The change must be applied in safe mode.
    pub safe: bool,
}

/// The positions of a table's chunks. Drop it when the stream is past the newest one.
#[derive(Debug, Clone)]
pub enum TableFilter<P> {
    /// One position for the whole table.
    Single(P),
    /// Chunks ascending by their upper bound; the last has none.
    ByChunk { plans: Vec<(usize, LiteralPlan)>, chunks: Vec<(Option<Bound>, P)> },
    /// Filtering by chunk is impossible, so changes between these positions are applied in safe mode.
    Safe { oldest: P, newest: P },
}

impl<P: Clone + Ord> TableFilter<P> {
    /// `chunks` ascending, each with its upper bound and position. `coupled`: an enforced foreign key, or a unique key
    /// that only the target has, connects rows of different chunks ([`is_coupled`]). `None` when there are no chunks.
    pub fn new(table: &Table, coupled: bool, chunks: Vec<(Option<Bound>, P)>) -> Option<Self> {
        let oldest = chunks.iter().map(|(_, position)| position).min()?.clone();
        let newest = chunks.iter().map(|(_, position)| position).max()?.clone();
        if oldest == newest {
            return Some(Self::Single(oldest));
        }
        let key = ChunkKey::of(table).filter(|key| key.order != Order::Server);
        let coupled = coupled || is_coupled(table, table);
        Some(match key {
            Some(key) if !coupled => {
                let plan = |index: usize| {
                    let column = table.columns.get(index)?;
                    Some((index, LiteralPlan::of_source(table, column)))
                };
                let plans = key.columns.iter().filter_map(|index| plan(*index)).collect();
                Self::ByChunk { plans, chunks }
            }
            Some(_) | None => Self::Safe { oldest, newest },
        })
    }

    /// The parts of a change that are applied. `is_later(p)`: the change is later than `p`.
    pub fn applies(
        &self,
        is_later: impl Fn(&P) -> bool,
        before: Option<&[Value<'_>]>,
        after: Option<&[Value<'_>]>,
    ) -> Result<Applies, Error> {
        match self {
            Self::Single(position) => {
                let later = is_later(position);
                Ok(Applies { old: later && before.is_some(), new: later && after.is_some(), safe: false })
            }
            Self::Safe { oldest, newest } => {
                let later = is_later(oldest);
                Ok(Applies {
                    old: later && before.is_some(),
                    new: later && after.is_some(),
                    safe: later && !is_later(newest),
                })
            }
            Self::ByChunk { plans, chunks } => {
                let later = |row: Option<&[Value<'_>]>| -> Result<bool, Error> {
                    let Some(row) = row else { return Ok(false) };
                    let mut key = LiteralRow::with_capacity(plans.len(), 24);
                    for (column, plan) in plans {
                        key.push(|out| plan.write_sortable(row.get(*column).unwrap_or(&Value::Null), out))?;
                    }
                    let below = |upper: &Option<Bound>| {
                        upper.as_ref().is_some_and(|upper| upper.compare(&key) == Ordering::Less)
                    };
                    let at = chunks.partition_point(|(upper, _)| below(upper));
                    // A stored plan always ends with an unbounded chunk; `last()` is only a fallback.
                    let position = chunks.get(at).or(chunks.last()).map(|(_, position)| position);
                    Ok(position.is_none_or(&is_later))
                };
                Ok(Applies { old: later(before)?, new: later(after)?, safe: false })
            }
        }
    }

    /// The position after which every change is applied.
    pub fn newest(&self) -> Option<&P> {
        match self {
            Self::Single(position) | Self::Safe { newest: position, .. } => Some(position),
            Self::ByChunk { chunks, .. } => chunks.iter().map(|(_, position)| position).max(),
        }
    }
}
