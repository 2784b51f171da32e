//! Which changes of a source table are already in its copy, depending on the positions at which its chunks were read.
//!
//! This is a second implementation of exactly-once.md rules 11 and 13. If all rows were read at one position, the copy
//! contains all changes up to it. If there are several positions, each row contains the changes up to its own chunk's
//! position, unless a change may have moved a value between chunks. Then all changes between the positions are repeated
//! with REPLACE, and rows in between may have states that never existed.

use dm_model::TableName;

use crate::{
    log::LogPosition,
    subtask::{Bounds, Subtask},
    tables::TableId,
};

/// Which changes of a source table the copy contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Held<'a> {
    Nothing,
    UpTo(&'a LogPosition),
    /// For each key, the changes up to the position of its chunk.
    ByChunk {
        oldest: &'a LogPosition,
        newest: &'a LogPosition,
    },
    /// All changes up to the oldest position. Those from there to the newest position are repeated.
    Mixed {
        oldest: &'a LogPosition,
        newest: &'a LogPosition,
    },
}

/// What must happen to a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    /// The copy contains it, so it must not be repeated.
    Left,
    /// The chunk of its key is not known, so both are allowed.
    Either,
    /// It is repeated, whatever the row was before.
    Again,
    Made,
}

impl Held<'_> {
    /// `copied`: the position where the key's row was read, if this is known.
    pub(crate) fn fate(self, end: &LogPosition, copied: Option<&LogPosition>) -> Fate {
        let (oldest, newest) = match self {
            Self::Nothing => return Fate::Made,
            Self::UpTo(position) => (position, position),
            Self::ByChunk { oldest, newest } | Self::Mixed { oldest, newest } => (oldest, newest),
        };
        if end <= oldest {
            return Fate::Left;
        }
        if end > newest {
            return Fate::Made;
        }
        match (self, copied) {
            (Self::Mixed { .. }, _) => Fate::Again,
            (_, Some(copied)) if end <= copied => Fate::Left,
            (_, Some(_)) => Fate::Made,
            (_, None) => Fate::Either,
        }
    }
}

impl Subtask {
    /// Which changes of `table` the copy contains. They go to `target`, and `is_coupled` is a property of that table.
    pub(crate) fn held(&self, table: &TableName, target: TableId, is_coupled: bool) -> Held<'_> {
        let own = self.copied.get(table);
        // A table that was not copied had no rows when its shards were read.
        let shards = || self.shards(target);
        let oldest = shards().map(|shard| &shard.oldest).min().or(own.map(|own| &own.oldest));
        let newest = shards().map(|shard| &shard.newest).max().or(own.map(|own| &own.newest));
        let (Some(oldest), Some(newest)) = (oldest, newest) else { return Held::Nothing };
        if oldest == newest {
            Held::UpTo(newest)
        } else if is_coupled || shards().nth(1).is_some() {
            Held::Mixed { oldest, newest }
        } else {
            Held::ByChunk { oldest, newest }
        }
    }

    /// The target table has rows from several positions, which are corrected with REPLACE.
    pub(crate) fn is_mixed(&self, target: TableId, is_coupled: bool) -> bool {
        let mut tables = self.copied.iter().filter(|(_, bounds)| bounds.target == Some(target));
        tables.any(|(table, _)| matches!(self.held(table, target, is_coupled), Held::Mixed { .. }))
    }

    /// The position up to which the copy contains the rows of a table without a key. Such a table is read as a whole,
    /// at one position. If all shards were read at one position, this is also the position of a table that was not
    /// copied.
    pub(crate) fn held_whole(&self, table: &TableName, target: TableId) -> Option<&LogPosition> {
        if let Some(own) = self.copied.get(table) {
            return Some(&own.newest);
        }
        let newest = self.shards(target).map(|shard| &shard.newest).max()?;
        self.shards(target).all(|shard| shard.oldest == *newest).then_some(newest)
    }

    fn shards(&self, target: TableId) -> impl Iterator<Item = &Bounds> {
        self.copied.values().filter(move |other| other.target == Some(target))
    }
}
