//! A chunk of the full copy as the target remembers it, written in the transaction of the chunk's
//! rows.
//!
//! Its stored state lets an interrupted copy continue.

use std::collections::BTreeMap;

use dm_model::{Location, TableName};

/// How far a chunk is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ChunkState {
    Planned,
    Copying,
    Done,
}

impl ChunkState {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Planned => "planned",
            Self::Copying => "copying",
            Self::Done => "done",
        }
    }

    pub fn parse(text: &str) -> Option<Self> {
        [Self::Planned, Self::Copying, Self::Done].into_iter().find(|state| state.as_str() == text)
    }
}

/// A chunk: a key range of a source table whose rows are copied together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChunkRow {
    pub table: TableName,
    pub chunk: u32,
    /// Keys above this one; `None` from the start of the table.
    pub lower_key: Option<Vec<u8>>,
    /// Keys up to this one; `None` to the end of the table.
    pub upper_key: Option<Vec<u8>>,
    /// The last key that is in the target.
    pub last_key: Option<Vec<u8>>,
    pub state: ChunkState,
    pub n_rows: u64,
    pub n_bytes: u64,
    /// Rows that were replaced or ignored because of a duplicate key.
    pub n_duplicates: u64,
    /// The copy has stopped at a duplicate key in this chunk.
    pub has_collided: bool,
    /// The target already has the keys of this range, and replication maintains them. The copy
    /// overwrites the rows.
    pub is_replicated: bool,
    /// If set, the target has the rows of this range except in these partitions, and the copy reads
    /// only them.
    pub partitions: Option<Vec<String>>,
    /// The position of the view the chunk was read at; `None` while planned.
    pub snapshot: Option<Location>,
    /// Identity of the server that the position belongs to; empty while planned.
    pub server: String,
}

/// What the target holds of a table whose copy begins again. Replication skips all its row changes
/// in either case.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Restart {
    Empty,
    /// Rows that the copy must delete first.
    Stale,
}

impl ChunkRow {
    /// The number of a row that is no chunk, but a marker: its `partitions` were exchanged, and
    /// have stale rows in the target. A release that does not know it takes it for a
    /// [stale](Restart::Stale) table.
    pub const EXCHANGED: u32 = i32::MAX.cast_unsigned();

    /// The only chunk of a table that has yet to be split. Stale rows are stored like an
    /// interrupted chunk without a key at which to resume.
    pub fn unplanned(table: TableName, restart: Restart) -> Self {
        Self {
            table,
            chunk: 0,
            lower_key: None,
            upper_key: None,
            last_key: None,
            state: if restart == Restart::Stale {
                ChunkState::Copying
            } else {
                ChunkState::Planned
            },
            n_rows: 0,
            n_bytes: 0,
            n_duplicates: 0,
            has_collided: false,
            is_replicated: false,
            partitions: None,
            snapshot: None,
            server: String::new(),
        }
    }

    /// Sums [`n_duplicates`](Self::n_duplicates) for each source table that has any.
    pub fn duplicates<'a>(chunks: impl IntoIterator<Item = &'a Self>) -> BTreeMap<TableName, u64> {
        let mut sums = BTreeMap::new();
        for chunk in chunks.into_iter().filter(|chunk| chunk.n_duplicates > 0) {
            *sums.entry(chunk.table.clone()).or_default() += chunk.n_duplicates;
        }
        sums
    }
}
