//! Splits a table into chunks by querying every n-th key value, as in
//! `SELECT k FROM t WHERE k > 5 ORDER BY k LIMIT 1 OFFSET 999`.
//!
//! The caller executes one query at a time, because each result determines the next query.

use dm_ddl::{Condition, table::Table};
use dm_model::TableName;

use super::{
    Chunk, ChunkKey, Error, MAX_CHUNKS,
    bound::Bound,
    from_bounds, select,
    text_protocol::{TextColumn, key_bound, key_plans},
};

/// The queries for one table. Execute [`question`](Self::question) and give its only row (or none) to
/// [`answer`](Self::answer), until there is no question.
#[derive(Debug)]
pub struct Probes<'a> {
    name: &'a TableName,
    table: &'a Table,
    key: &'a ChunkKey,
    filter: Option<&'a Condition>,
    n_rows: u64,
    columns: Vec<TextColumn>,
    bounds: Vec<Bound>,
    next: NextProbe,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NextProbe {
    Probe,
    Last,
    Done,
}

impl<'a> Probes<'a> {
    /// `n_rows`: rows of a chunk, see [`Estimate::chunk_rows`](super::Estimate::chunk_rows).
    pub fn new(
        name: &'a TableName,
        table: &'a Table,
        key: &'a ChunkKey,
        filter: Option<&'a Condition>,
        n_rows: u64,
    ) -> Self {
        let columns = key_plans(table, key);
        Self { name, table, key, filter, n_rows: n_rows.max(1), columns, bounds: Vec::new(), next: NextProbe::Probe }
    }

    pub fn question(&self) -> Option<Vec<u8>> {
        match self.next {
            NextProbe::Probe => {
                Some(select::probe(self.name, self.table, self.key, self.filter, self.bounds.last(), self.n_rows))
            }
            NextProbe::Last => Some(select::last_key(self.name, self.table, self.key, self.filter)),
            NextProbe::Done => None,
        }
    }

    pub fn answer(&mut self, row: Option<&[Option<&[u8]>]>) -> Result<(), Error> {
        let bound = row.map(|row| key_bound(&self.columns, row)).transpose()?;
        let may_go_on = (self.bounds.len() as u64) < MAX_CHUNKS;
        self.next = match (self.next, bound) {
            (NextProbe::Probe, Some(bound)) => {
                self.bounds.push(bound);
                if may_go_on { NextProbe::Probe } else { NextProbe::Last }
            }
            (NextProbe::Probe, None) => NextProbe::Last,
            (NextProbe::Last, bound) => {
                // The last probe may have returned the last key.
                self.bounds.extend(bound.filter(|bound| self.bounds.last() != Some(bound)));
                NextProbe::Done
            }
            (NextProbe::Done, _) => NextProbe::Done,
        };
        Ok(())
    }

    /// The chunks. If called before all queries have run, it returns fewer and larger chunks.
    pub fn finish(self) -> Vec<Chunk> {
        from_bounds(self.bounds)
    }
}
