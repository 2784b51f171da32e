//! Finds the end of a table's next chunk when a reader needs one, for keys other than one integer
//! (internals/table-copy.md, "Splitting").
//!
//! The query scans the rows of that chunk, so the source reads each row twice. Both reads count
//! against the rate limit.

use dm_copy_plan::{Chunk, Estimate, Order, bound::Bound, bound_queries::BoundQueries};
use dm_ddl::{Condition, table::Table};
use dm_feed::read_view;
use dm_model::TableName;
use dm_mysql::schema::TableEntry;
use dm_throttle::Limiter;
use mysql_async::{Conn, Row, prelude::Queryable};
use tracing::debug;

use super::{MAX_KEY_BYTES, is_large, values};
use crate::options::CopyOptions;

/// If the rate limit needs longer for one chunk, the table is not split. One reader reaches such a
/// limit alone, and the scan would delay its first row.
const MAX_SCAN_SECONDS: u64 = 4;

/// Splits one table.
#[derive(Debug)]
pub(crate) struct Splitter {
    queries: BoundQueries,
    filter: Option<Condition>,
    pub(crate) chunk_rows: u64,
    row_bytes: u64,
}

impl Splitter {
    /// `None` if the table is small, is split in advance, or has no key at which it can be split.
    pub(crate) fn new(
        name: &TableName,
        table_def: &Table,
        entry: &TableEntry,
        options: &CopyOptions,
    ) -> Option<Self> {
        if !is_large(entry, options) {
            return None;
        }

        let queries = BoundQueries::new(name, table_def)
            .filter(|queries| queries.key().order != Order::Integer)?;
        let estimate = Estimate { n_rows: entry.rows, n_bytes: entry.data_bytes };
        let chunk_rows = estimate.chunk_rows(options.chunk_bytes_of(estimate));

        Some(Self {
            queries,
            filter: options.filter.clone(),
            chunk_rows,
            row_bytes: estimate.row_bytes(),
        })
    }

    /// Whether `range` should be split now. Otherwise one reader copies it.
    pub(crate) fn should_split(&self, range: &Chunk, limiter: &Limiter) -> bool {
        let is_quick = |rate: u64| rate.saturating_mul(MAX_SCAN_SECONDS) >= self.chunk_rows;
        self.queries.is_seekable(range)
            && limiter.rows_per_second(self.row_bytes).is_none_or(is_quick)
    }

    /// Waits for the rate limit, and returns the key at which the first chunk of `range` ends.
    /// `None` if the range is not cut.
    ///
    /// # Errors
    /// The reader has lost its view.
    pub(crate) async fn first_bound(
        &self,
        reader: &mut Conn,
        range: &Chunk,
        limiter: &Limiter,
    ) -> mysql_async::Result<Option<Bound>> {
        let mut pacer = limiter.pacer();
        pacer.rest().await;

        // The query transfers no values.
        limiter.charge(self.chunk_rows, 0);
        find_bound(
            reader,
            &self.queries,
            range,
            self.queries.nth_key(range, self.filter.as_ref(), self.chunk_rows),
        )
        .await
    }
}

/// Executes a query of `queries` about `chunk` in the reader's view. Returns its key if the chunk
/// can be cut there.
///
/// # Errors
/// The reader has lost its view. Other errors, such as that of an altered table, are left to the
/// chunk's SELECT.
pub(crate) async fn find_bound(
    reader: &mut Conn,
    queries: &BoundQueries,
    chunk: &Chunk,
    sql: Vec<u8>,
) -> mysql_async::Result<Option<Bound>> {
    let row = match reader.query_first::<Row, _>(sql).await {
        // The server's message may quote a key.
        Err(mysql_async::Error::Server(error)) => {
            debug!(number = error.code, "the source has refused the query for a chunk bound");
            None
        }
        row => row?,
    };

    // This fails if the error above has ended the transaction.
    read_view::release(reader).await?;
    let bound = row.and_then(|row| queries.bound(&values(&row), chunk).ok());

    Ok(bound.filter(|bound| {
        chunk.upper.as_ref() != Some(bound) && bound.encode().len() <= MAX_KEY_BYTES
    }))
}
