//! Builds the queries that find a key at which a chunk can be cut, such as
//! `SELECT k FROM t WHERE k > 5 ORDER BY k LIMIT 1 OFFSET 999`.
//!
//! Each query returns a key within the chunk, or no row. Any such key is a valid bound, so a poor
//! answer loses no row.

use dm_ddl::{Condition, table::Table};
use dm_model::TableName;

use super::{
    Chunk, ChunkKey, Error,
    bound::Bound,
    select,
    text_protocol::{TextColumn, key_bound, key_plans},
};

/// The queries for one table.
#[derive(Debug)]
pub struct BoundQueries {
    name: TableName,
    table_def: Table,
    key: ChunkKey,
    columns: Vec<TextColumn>,
}

impl BoundQueries {
    /// `None` if the table has no chunk key, or one with a prefix, whose scan cannot end at an
    /// upper bound.
    pub fn new(name: &TableName, table_def: &Table) -> Option<Self> {
        let key = ChunkKey::of(table_def).filter(|key| !key.has_prefix())?;
        Some(Self {
            name: name.clone(),
            table_def: table_def.clone(),
            columns: key_plans(table_def, &key),
            key,
        })
    }

    /// The table's chunk key.
    pub fn key(&self) -> &ChunkKey {
        &self.key
    }

    /// Whether [`nth_key`](Self::nth_key) reads no more than `n` rows of the chunk, and none
    /// outside it.
    pub fn is_seekable(&self, chunk: &Chunk) -> bool {
        select::is_seekable(&self.table_def, &self.key, chunk)
    }

    /// The query for the key of the chunk's `n`-th row, counted from 1. `filter` is the task's
    /// `where`.
    pub fn nth_key(&self, chunk: &Chunk, filter: Option<&Condition>, n: u64) -> Vec<u8> {
        select::nth_key(&self.name, &self.table_def, &self.key, filter, chunk, n)
    }

    /// The query for the table's last key whose first `n_equal` columns are those of the chunk's
    /// lower bound, if that key is in the chunk. `n_equal` must be less than the number of columns,
    /// and 0 without a lower bound.
    pub fn last_key(&self, chunk: &Chunk, n_equal: usize) -> Vec<u8> {
        select::last_key(&self.name, &self.table_def, &self.key, chunk, n_equal)
    }

    /// The key in the result row of a query about `chunk`.
    ///
    /// # Errors
    /// The row does not match the key.
    pub fn bound(&self, row: &[Option<&[u8]>], chunk: &Chunk) -> Result<Bound, Error> {
        key_bound(&self.columns, row, chunk.descending(&self.key))
    }
}
