//! The logic of the full copy: splits each table into [`Chunk`]s, builds the SQL that copies them,
//! and determines which binlog changes a partially copied table needs.
//!
//! The crate does no I/O: it returns statements and takes their results. A table's plan is its list
//! of chunks, and its [`ChunkKey`] is the unique key whose ranges they are, usually the primary
//! key.
//!
//! Chunks are `(lower, upper]`. The first has no lower bound, the last no upper one, so every
//! possible key is in exactly one chunk. A chunk can be cut in two at any of its keys until its
//! copy begins.
//!
//! [`bound_queries`] and [`ranges`] find the bounds, [`copy`] writes the SQL, and the [`chunk_map`]
//! records finished chunks. Replication applies only the changes within their [`coverage`]:
//!
//! ```
//! use dm_copy_plan::{bound::Bound, coverage::Coverage, from_bounds};
//! use dm_copy_plan::chunk_map::{ChunkMap, planned};
//! use dm_model::TableName;
//!
//! let table = TableName::new("shop", "orders");
//! let chunks = from_bounds(vec![Bound::of_integer(100)]);
//! let mut rows = planned(&table, &chunks);
//! rows[0].state = dm_fence::ChunkState::Done;
//! assert_eq!(
//!     ChunkMap::new(rows).coverage().unwrap()[&table],
//!     Coverage::Ranges(chunks[..1].to_vec())
//! );
//! ```

pub mod bound;
pub mod bound_queries;
pub mod chunk_map;
pub mod copy;
pub mod coverage;
pub mod dump;
pub mod duplicates;
pub mod position;
pub mod ranges;
pub mod regions;
pub mod revision;
pub mod secondary_indexes;
mod select;
mod text_protocol;

pub use dm_ddl::copy_order::{
    self as order,
    chunk_key::{ChunkKey, Order},
};
use dm_row::mapping;

use self::bound::Bound;
pub use self::text_protocol::RAW_MARK;

/// A part of a table: keys above `lower` up to and including `upper`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Chunk {
    pub lower: Option<Bound>,
    pub upper: Option<Bound>,
}

impl Chunk {
    /// The whole table.
    pub const ALL: Self = Self { lower: None, upper: None };

    /// The descending columns of the order in which the chunk is read: those of its bounds, or else
    /// those of the key.
    fn descending<'a>(&'a self, key: &'a ChunkKey) -> &'a [usize] {
        self.lower
            .as_ref()
            .or(self.upper.as_ref())
            .map_or(&key.descending, |bound| &bound.descending)
    }
}

/// Why a chunk cannot be planned or a row not be copied.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the answer has {n_values} values where {n_columns} were asked for")]
    Answer { n_values: usize, n_columns: usize },
    /// The value itself belongs to a row and must not appear in messages.
    #[error("a value of {n_bytes} bytes is no {wanted}")]
    Text { n_bytes: usize, wanted: &'static str },
    #[error("a string has bytes that are invalid in its charset")]
    NoCharacter,
    #[error("a stored chunk bound is corrupt")]
    Bound,
    #[error(transparent)]
    Literal(#[from] dm_row::literal::Error),
    #[error(transparent)]
    Mapping(#[from] mapping::Error),
}

/// The server's estimate of a table's size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Estimate {
    pub n_rows: u64,
    pub n_bytes: u64,
}

/// The default chunk size in bytes (`chunk-filesize`).
pub const CHUNK_BYTES: u64 = 64 << 20;
/// A table gets at most this many chunks; they become larger instead.
pub const MAX_CHUNKS: u64 = 10_000;

/// The assumed row size in bytes if the server has no estimate.
const ROW_BYTES: u64 = 100;

impl Estimate {
    /// The number of rows in a chunk of about `chunk_bytes`, at least 1.
    pub fn chunk_rows(self, chunk_bytes: u64) -> u64 {
        (chunk_bytes / self.row_bytes()).max(self.n_rows.div_ceil(MAX_CHUNKS)).max(1)
    }

    /// The average row size in bytes, at least 1.
    pub fn row_bytes(self) -> u64 {
        self.n_bytes.checked_div(self.n_rows).map_or(ROW_BYTES, |bytes| bytes.max(1))
    }
}

/// The chunks between ascending bounds, plus a last one without an upper bound.
pub fn from_bounds(bounds: Vec<Bound>) -> Vec<Chunk> {
    let mut chunks = Vec::with_capacity(bounds.len() + 1);
    let mut lower = None;
    for bound in bounds {
        chunks.push(Chunk { lower: lower.replace(bound.clone()), upper: Some(bound) });
    }

    chunks.push(Chunk { lower, upper: None });
    chunks
}

#[cfg(test)]
mod tests;
