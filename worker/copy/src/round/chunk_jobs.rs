//! Lists the chunks that a round copies, so that the copy of a growing table ends
//! (internals/table-copy.md, "Splitting").
//!
//! An application appends rows after the table's last key, or after the last key of a group such as
//! `(kind, id)`. A copy that reads towards such an end may never reach it. So a round that resumes
//! a table first copies the *open end* after the end, which has at most one row in its view. The
//! open end is then covered, and replication inserts all further rows.
//!
//! For example, if the chunk `(500, ∞)` is left and the view's last key is 900, it is cut into
//! `(500, 900]` and the open end `(900, ∞)`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use dm_copy_plan::{
    bound::Bound,
    bound_queries::BoundQueries,
    chunk_map::{ChunkJob, is_extra_share},
};
use dm_model::TableName;
use dm_store::fence::chunk;
use dm_subtask::end::EarlyEnd;
use mysql_async::Conn;

use crate::{
    Round, View,
    copy::{LazySplit, TableCopy},
    error::Error,
    source::splitter::{Splitter, find_bound},
};

/// What a chunk was cut into.
#[derive(Default)]
struct Pieces {
    open_ends: Vec<ChunkJob>,
    others: Vec<ChunkJob>,
}

impl Round<'_> {
    /// The unfinished chunks of `tables`, in the order in which they are copied. Also prepares
    /// those of `copies` that are split during the round.
    pub(super) async fn chunk_jobs(
        &mut self,
        tables: &[TableName],
        copies: &mut BTreeMap<TableName, TableCopy>,
        view: &mut View,
    ) -> Result<VecDeque<ChunkJob>, EarlyEnd> {
        let mut all = VecDeque::new();
        for name in tables {
            let jobs = self.chunk_map().jobs(name).map_err(Error::from)?;
            let is_one_scan = jobs.iter().any(|job| is_extra_share(&job.row));
            let Some(copy) =
                copies.get_mut(name).filter(|copy| copy.one_view.is_none() && !is_one_scan)
            else {
                all.extend(jobs);
                continue;
            };

            let table_def = &view.table_defs[name].1;
            let splitter = Splitter::new(name, table_def, &view.tables[name].entry, &self.options);
            let is_resumed = self.follows_binlog && self.chunk_map().is_partially_copied(name);
            let queries = if is_resumed { BoundQueries::new(name, table_def) } else { None };

            let last_stored = self.chunk_map().chunks(name).map(|row| row.chunk).max();
            let mut last_number =
                jobs.iter().map(|job| job.row.chunk).chain(last_stored).max().unwrap_or(0);
            let mut ordered = Pieces::default();

            // The numbers of the chunks that `LazySplit` may cut during the round.
            let mut unscanned = BTreeSet::new();

            for job in jobs {
                // This chunk reads only exchanged partitions. It is not cut, because the query for
                // a bound would scan all partitions.
                if job.row.partitions.is_some() {
                    ordered.others.push(job);
                    continue;
                }

                // If each round scanned the rest of an interrupted chunk again, short rounds would
                // read the table many times. So that rest is split only after the chunk has proved
                // to be large.
                let is_large = |splitter: &Splitter| {
                    job.split_from.as_ref().is_none_or(|done| done.n_rows > splitter.chunk_rows)
                };
                let may_be_large = splitter.as_ref().is_some_and(is_large);

                let pieces = match queries.as_ref().filter(|queries| self.may_grow(queries, &job)) {
                    Some(queries) => {
                        self.cut_and_store(&mut view.readers[0], queries, job, &mut last_number)
                            .await?
                    }
                    None => Pieces { open_ends: Vec::new(), others: vec![job] },
                };
                if may_be_large {
                    unscanned.extend(pieces.others.iter().map(|job| job.row.chunk));
                }
                ordered.open_ends.extend(pieces.open_ends);
                ordered.others.extend(pieces.others);
            }

            all.extend(ordered.open_ends.into_iter().chain(ordered.others));
            copy.split = splitter.map(|splitter| LazySplit::new(splitter, unscanned, last_number));
        }

        Ok(all)
    }

    /// Whether to search the chunk for an end at which rows are appended. The table's last chunk
    /// always has one. The ends of groups are sought only where the copy is reading, so that the
    /// covered ranges stay few.
    fn may_grow(&self, queries: &BoundQueries, job: &ChunkJob) -> bool {
        job.chunk.upper.is_none()
            || (queries.key().columns.len() > 1 && self.chunk_map().has_reached(job))
    }

    async fn cut_and_store(
        &mut self,
        reader: &mut Conn,
        queries: &BoundQueries,
        job: ChunkJob,
        last_number: &mut u32,
    ) -> Result<Pieces, EarlyEnd> {
        let mut pieces =
            cut_at_ends(reader, queries, job, last_number).await.map_err(Error::Read)?;
        if pieces.open_ends.len() + pieces.others.len() > 1 {
            let rows: Vec<_> = pieces
                .open_ends
                .iter_mut()
                .chain(&mut pieces.others)
                .flat_map(ChunkJob::take_rows)
                .collect();
            let statements = chunk::put_all(&self.ownership.target, &rows);
            self.write(&statements).await?;
            rows.into_iter().for_each(|row| self.chunk_map().put(row));
        }

        Ok(pieces)
    }
}

/// Cuts the chunk at the end of each group in which it begins, from the narrowest group to the
/// whole table. For the key `(a, b, c)` those are the keys with the same `(a, b)` as its lower
/// bound, those with the same `a`, and all.
async fn cut_at_ends(
    reader: &mut Conn,
    queries: &BoundQueries,
    mut rest: ChunkJob,
    last_number: &mut u32,
) -> mysql_async::Result<Pieces> {
    let mut cut_off = |rest: &mut ChunkJob, bound: Bound| {
        *last_number += 1;
        let after = rest.split_off(bound, *last_number);
        std::mem::replace(rest, after)
    };

    let mut pieces = Pieces::default();
    let has_groups = rest.chunk.lower.is_some() && queries.is_seekable(&rest.chunk);
    let n_columns = if has_groups { queries.key().columns.len() } else { 1 };
    for n_equal in (1..n_columns).rev() {
        let sql = queries.last_key(&rest.chunk, n_equal);
        let Some(end) = find_bound(reader, queries, &rest.chunk, sql).await? else { continue };
        pieces.others.push(cut_off(&mut rest, end));

        // A bound is a key that exists, so the open end includes the first row of the next group.
        let sql = queries.nth_key(&rest.chunk, None, 1);
        let Some(next) = find_bound(reader, queries, &rest.chunk, sql).await? else {
            pieces.open_ends.push(rest);
            return Ok(pieces);
        };

        pieces.open_ends.push(cut_off(&mut rest, next));
    }

    if rest.chunk.upper.is_some() {
        pieces.others.push(rest);
        return Ok(pieces);
    }

    let sql = queries.last_key(&rest.chunk, 0);
    if let Some(end) = find_bound(reader, queries, &rest.chunk, sql).await? {
        pieces.others.push(cut_off(&mut rest, end));
    }
    pieces.open_ends.push(rest);

    Ok(pieces)
}
