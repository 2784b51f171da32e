//! The progress of the full copy: an in-memory image of the target's `dm_snapshot_chunk`, which the caller reads and
//! writes.
//!
//! Each row describes a chunk. The ledger computes what is left to copy, splits partially copied chunks, and records
//! each chunk's snapshot position.

use std::collections::BTreeMap;

use dm_fence::{ChunkRow, ChunkState};
use dm_model::{Location, TableName};

use super::{
    Chunk,
    bound::Bound,
    timeline::{Rank, SnapshotPosition, Timeline, Unordered},
};

/// The stored chunks of a table do not form a valid plan: there is a gap, or a bound cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("dm_snapshot_chunk holds a plan of {table} that has no order")]
pub struct CorruptPlan {
    pub table: TableName,
}

/// All chunks of a subtask.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Ledger {
    tables: BTreeMap<TableName, BTreeMap<u32, ChunkRow>>,
}

/// A chunk to copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChunkJob {
    /// The row to store when a part of the chunk is in the target.
    pub row: ChunkRow,
    pub chunk: Chunk,
    /// The chunk from which this one was split off, to be stored in the same transaction as the first rows of `row`.
    pub split_from: Option<ChunkRow>,
}

/// Progress counters for the subtask's status.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Counts {
    pub n_rows: u64,
    pub n_bytes: u64,
    pub n_tables: u64,
    pub n_tables_done: u64,
    pub n_chunks: u64,
    pub n_chunks_done: u64,
    /// Sorted by table name.
    pub tables: Vec<TableCounts>,
}

/// Counts of one table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableCounts {
    pub table: TableName,
    pub n_rows: u64,
    pub n_bytes: u64,
    pub n_chunks: u64,
    pub n_chunks_done: u64,
    /// Rows in chunks that are done.
    pub n_rows_done: u64,
}

impl Ledger {
    pub fn new(rows: Vec<ChunkRow>) -> Self {
        let mut ledger = Self::default();
        rows.into_iter().for_each(|row| ledger.put(row));
        ledger
    }

    /// Records a chunk row as it is now stored in the target.
    pub fn put(&mut self, row: ChunkRow) {
        self.tables.entry(row.table.clone()).or_default().insert(row.chunk, row);
    }

    pub fn remove(&mut self, table: &TableName) {
        self.tables.remove(table);
    }

    pub fn tables(&self) -> impl Iterator<Item = &TableName> {
        self.tables.keys()
    }

    pub fn is_empty(&self) -> bool {
        self.tables.is_empty()
    }

    pub fn is_done(&self, table: &TableName) -> bool {
        self.chunks(table).all(|row| row.state == ChunkState::Done)
    }

    pub fn is_complete(&self) -> bool {
        self.tables.keys().all(|table| self.is_done(table))
    }

    /// Whether the target may contain copied rows of the table.
    pub fn is_partially_copied(&self, table: &TableName) -> bool {
        self.chunks(table).any(|row| row.state != ChunkState::Planned)
    }

    pub fn has_copied_rows(&self) -> bool {
        self.tables.keys().any(|table| self.is_partially_copied(table))
    }

    /// Whether the table must be copied again, because a partially copied chunk has no last key to resume from, or
    /// because only some [shares](is_extra_share) of its scan are done.
    pub fn must_begin_again(&self, table: &TableName) -> bool {
        self.chunks(table).any(|row| row.state == ChunkState::Copying && row.last_key.is_none())
            || (self.chunks(table).any(is_extra_share) && self.is_partially_copied(table) && !self.is_done(table))
    }

    /// A row to store so that the table [must begin again](Self::must_begin_again), whoever continues the copy.
    pub fn row_to_begin_again(&self, table: &TableName) -> Option<ChunkRow> {
        let copied = self.chunks(table).find(|row| row.state != ChunkState::Planned)?;
        Some(ChunkRow { state: ChunkState::Copying, last_key: None, ..copied.clone() })
    }

    /// The number of rows that were written for a table. The target contains at most this many of them, since others
    /// may have replaced some.
    pub fn n_written(&self, table: &TableName) -> u64 {
        self.chunks(table).map(|row| row.n_rows).sum()
    }

    /// Whether the copy of the table has ever stopped at a duplicate key.
    pub fn has_collided(&self, table: &TableName) -> bool {
        self.chunks(table).any(|row| row.has_collided)
    }

    /// The number of replaced or ignored rows of each source table that has any.
    pub fn duplicates(&self) -> BTreeMap<TableName, u64> {
        ChunkRow::duplicates(self.tables.values().flat_map(BTreeMap::values))
    }

    /// The chunks of a table that are left to copy. A partially copied chunk is split after its last written key.
    pub fn jobs(&self, table: &TableName) -> Result<Vec<ChunkJob>, CorruptPlan> {
        let mut next = self.chunks(table).map(|row| row.chunk + 1).max().unwrap_or(0);
        let mut jobs = Vec::new();
        for row in self.chunks(table) {
            match (row.state, &row.last_key) {
                (ChunkState::Done, _) => {}
                (ChunkState::Planned, _) | (ChunkState::Copying, None) => {
                    jobs.push(ChunkJob { row: row.clone(), chunk: bounds(row)?, split_from: None });
                }
                (ChunkState::Copying, Some(last)) => {
                    let done = ChunkRow { upper_key: Some(last.clone()), state: ChunkState::Done, ..row.clone() };
                    let left = ChunkRow {
                        chunk: next,
                        lower_key: Some(last.clone()),
                        last_key: None,
                        state: ChunkState::Planned,
                        n_rows: 0,
                        n_bytes: 0,
                        n_duplicates: 0,
                        snapshot: None,
                        server: String::new(),
                        ..row.clone()
                    };
                    next += 1;
                    jobs.push(ChunkJob { chunk: bounds(&left)?, row: left, split_from: Some(done) });
                }
            }
        }
        Ok(jobs)
    }

    /// The snapshot positions of what is in the target: changes after the oldest one have to be replicated.
    pub fn timeline(&self) -> Result<Timeline, Unordered> {
        self.timeline_of(|_| true)
    }

    /// As [`timeline`](Self::timeline), for some tables.
    pub(crate) fn timeline_of(&self, is_meant: impl Fn(&TableName) -> bool) -> Result<Timeline, Unordered> {
        let rows = self.tables.iter().filter(|(table, _)| is_meant(table)).flat_map(|(_, rows)| rows.values());
        let mut snapshot_positions: Vec<(&str, &Location)> = Vec::new();
        for row in rows.filter(|row| row.state != ChunkState::Planned) {
            let snapshot_position = row.snapshot.as_ref().map(|location| (row.server.as_str(), location));
            snapshot_positions
                .extend(snapshot_position.filter(|snapshot_position| !snapshot_positions.contains(snapshot_position)));
        }
        Timeline::new(snapshot_positions.into_iter().map(|(server, location)| snapshot_position(server, location)))
    }

    /// The chunks of a completely copied table in key order, each with its upper bound and the rank of its snapshot
    /// position in `timeline`.
    pub fn copied(&self, table: &TableName, timeline: &Timeline) -> Result<Vec<(Option<Bound>, Rank)>, CorruptPlan> {
        let corrupt = || CorruptPlan { table: table.clone() };
        // Skip empty ranges, which share their lower bound with the next chunk. One is left if a worker crashed after
        // writing a chunk's last row but before marking the chunk as done.
        let has_keys = |row: &&ChunkRow| row.lower_key.is_none() || row.lower_key != row.upper_key;
        let with_keys = || self.chunks(table).filter(has_keys).filter(|row| !is_extra_share(row));
        let by_lower: BTreeMap<Option<&[u8]>, &ChunkRow> =
            with_keys().map(|row| (row.lower_key.as_deref(), row)).collect();
        let mut chunks = Vec::with_capacity(by_lower.len());
        let mut lower: Option<&[u8]> = None;
        loop {
            if chunks.len() >= by_lower.len() {
                // The table has no chunks, or its last chunk has an upper bound.
                break;
            }
            let row = by_lower.get(&lower).ok_or_else(corrupt)?;
            let read =
                row.snapshot.as_ref().map(|location| snapshot_position(&row.server, location)).ok_or_else(corrupt)?;
            let rank = timeline.rank_of(&read).ok_or_else(corrupt)?;
            let upper = row.upper_key.as_deref();
            chunks.push((upper.map(Bound::decode).transpose().map_err(|_| corrupt())?, rank));
            if upper.is_none() {
                break;
            }
            lower = upper;
        }
        if chunks.len() != with_keys().count() {
            return Err(corrupt());
        }
        Ok(chunks)
    }

    pub fn counts(&self) -> Counts {
        let mut counts = Counts::default();
        for (table, rows) in &self.tables {
            let mut of_table = TableCounts {
                table: table.clone(),
                n_rows: 0,
                n_bytes: 0,
                n_chunks: 0,
                n_chunks_done: 0,
                n_rows_done: 0,
            };
            for row in rows.values() {
                // Both parts of a split chunk count as one, because the table's size is estimated from whole chunks.
                let is_split_off = row.state == ChunkState::Done && row.last_key.is_some();
                of_table.n_chunks += u64::from(!is_split_off);
                of_table.n_rows += row.n_rows;
                of_table.n_bytes += row.n_bytes;
                if row.state == ChunkState::Done {
                    of_table.n_chunks_done += u64::from(!is_split_off);
                    of_table.n_rows_done += row.n_rows;
                }
            }
            counts.n_tables += 1;
            counts.n_tables_done += u64::from(self.is_done(table));
            counts.n_chunks += of_table.n_chunks;
            counts.n_chunks_done += of_table.n_chunks_done;
            counts.n_rows += of_table.n_rows;
            counts.n_bytes += of_table.n_bytes;
            counts.tables.push(of_table);
        }
        counts
    }

    /// The chunks of a table, by number.
    pub fn chunks(&self, table: &TableName) -> impl Iterator<Item = &ChunkRow> {
        self.tables.get(table).into_iter().flat_map(BTreeMap::values)
    }
}

/// Whether the chunk is the second or a later *share* of a table without a key. Such a table is scanned once, at one
/// snapshot position, and each connection that writes a part of its rows counts them in an unbounded chunk of its own.
pub fn is_extra_share(row: &ChunkRow) -> bool {
    row.chunk > 0 && row.lower_key.is_none() && row.upper_key.is_none()
}

fn snapshot_position(server: &str, location: &Location) -> SnapshotPosition {
    SnapshotPosition { server: server.to_owned(), location: location.clone() }
}

/// The initial `dm_snapshot_chunk` rows for a table's chunks.
pub fn planned(table: &TableName, chunks: &[Chunk]) -> Vec<ChunkRow> {
    let rows = chunks.iter().zip(0..).map(|(chunk, number)| ChunkRow {
        table: table.clone(),
        chunk: number,
        lower_key: chunk.lower.as_ref().map(Bound::encode),
        upper_key: chunk.upper.as_ref().map(Bound::encode),
        last_key: None,
        state: ChunkState::Planned,
        n_rows: 0,
        n_bytes: 0,
        n_duplicates: 0,
        has_collided: false,
        snapshot: None,
        server: String::new(),
    });
    rows.collect()
}

fn bounds(row: &ChunkRow) -> Result<Chunk, CorruptPlan> {
    let bound = |key: &Option<Vec<u8>>| {
        key.as_deref().map(Bound::decode).transpose().map_err(|_| CorruptPlan { table: row.table.clone() })
    };
    Ok(Chunk { lower: bound(&row.lower_key)?, upper: bound(&row.upper_key)? })
}

#[cfg(test)]
mod tests;
