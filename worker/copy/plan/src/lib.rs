//! The logic of the full copy: splits each table into [`Chunk`]s, builds the SQL that copies them, and determines which
//! binlog changes a partially copied table needs.
//!
//! The crate does no I/O: it returns statements and takes their results. A table's *plan*, its list of chunks, depends
//! only on its definition and these results, so it can be recomputed until it is stored.
//!
//! Chunks are `(lower, upper]`. The first has no lower bound, the last no upper one, so every possible key is in
//! exactly one chunk. The last one only contains rows that were added after planning.
//!
//! [`probe`] and [`ranges`] find the bounds, [`copy`] writes the SQL, and the [`ledger`] records finished
//! chunks. Replication applies only the changes within their [`coverage`]:
//!
//! ```
//! use dm_copy_plan::{bound::Bound, coverage::Coverage, from_bounds, ledger::{Ledger, planned}};
//! use dm_model::TableName;
//!
//! let (table, chunks) = (TableName::new("shop", "orders"), from_bounds(vec![Bound::of_integer(100)]));
//! let mut rows = planned(&table, &chunks);
//! rows[0].state = dm_fence::ChunkState::Done;
//! assert_eq!(Ledger::new(rows).coverage().unwrap()[&table], Coverage::Ranges(chunks[..1].to_vec()));
//! ```

pub mod bound;
pub mod copy;
pub mod coverage;
pub mod dump;
pub mod duplicates;
pub mod ledger;
pub mod order;
pub mod position;
pub mod probe;
pub mod ranges;
pub mod revision;
pub mod secondary_indexes;
mod select;
mod text_protocol;

use dm_ddl::table::{Column, DataType, IndexKind, Table};
use dm_row::mapping::{self, index_columns};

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

/// Whether DM can sort key values in the same order as the server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// One integer column: chunks can be computed from the server's estimates of ranges.
    Integer,
    /// Integers, dates and binary strings: DM can determine which chunk contains a key.
    Known,
    /// Only the server knows the order, for example of a collation: DM cannot determine which chunk contains a key.
    Server,
}

/// The key by which a table is split into chunks: the primary key, or else the first NOT NULL unique key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChunkKey {
    /// Indexes into the table definition's columns, in the key's order.
    pub columns: Vec<usize>,
    pub order: Order,
    /// The name of the index, as the server knows it.
    pub index: String,
    /// Whether the server finds the next few rows after a key cheaply. It scans the index from its start for a range of
    /// a leading ENUM or SET column, and sorts the whole range if the index mixes ASC and DESC.
    pub is_seekable: bool,
}

impl ChunkKey {
    /// `None` if the table has no suitable key; it is then read in one scan.
    pub fn of(table: &Table) -> Option<Self> {
        table.unique_keys().find_map(|index| {
            let whole = index.parts.iter().all(|part| part.prefix.is_none());
            let names = index_columns(index).filter(|names| whole && !names.is_empty())?;
            let columns: Vec<(usize, &Column)> = names.iter().map(|name| table.column(name)).collect::<Option<_>>()?;
            let not_null = columns.iter().all(|(_, column)| !column.nullable) || index.kind == IndexKind::Primary;
            let order = match columns.as_slice() {
                [(_, column)] if is_integer(&column.data_type) => Order::Integer,
                columns if columns.iter().all(|(_, column)| has_known_order(&column.data_type)) => Order::Known,
                _ => Order::Server,
            };
            let name = if index.kind == IndexKind::Primary { "PRIMARY".to_owned() } else { index.name.clone() };
            let is_seekable = !matches!(columns.first()?.1.data_type, DataType::Enum { .. } | DataType::Set { .. })
                && index.parts.iter().zip(index.parts.iter().skip(1)).all(|(a, b)| a.descending == b.descending);
            let columns = columns.iter().map(|(at, _)| *at).collect();
            not_null.then_some(Self { columns, order, index: name, is_seekable })
        })
    }
}

fn is_integer(data_type: &DataType) -> bool {
    matches!(data_type, DataType::TinyInt | DataType::SmallInt | DataType::MediumInt | DataType::Int | DataType::BigInt)
}

fn has_known_order(data_type: &DataType) -> bool {
    is_integer(data_type)
        || matches!(
            data_type,
            DataType::Year
                | DataType::Date
                | DataType::DateTime { .. }
                | DataType::Timestamp { .. }
                | DataType::Binary { .. }
                | DataType::VarBinary { .. }
        )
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
