//! Reads a chunk within the copy's rate limit: in pages, which are short while there is a limit.
//!
//! A SELECT holds a metadata lock. If it waited for the limit, a DDL in the source would wait too,
//! and the application behind it. So the caller releases the lock after each page, and waits come
//! between pages. Only a table without a [seekable](Copy::is_seekable) key keeps one statement for
//! the chunk, and waits between rows.
//!
//! A page is one SELECT. If the first page of the chunk `(100, 900]` ends at the key 150, the
//! second is `… WHERE id>150 AND id<=900 ORDER BY id LIMIT 50`. The caller alternates between
//! [`Pages::next_select`] and a call of [`Pages::count`] for each row.

use dm_copy_plan::{Chunk, Error, bound::Bound, copy::Copy, dump::TableDump};
use dm_ddl::Condition;
use dm_throttle::{Limiter, Pacer};

/// The assumed size of a row until one has been read.
const FIRST_ROW_BYTES: u64 = 64 << 10;

/// The size of a page without a rate limit. A round that ends discards at most this many rows.
const MAX_PAGE_ROWS: u64 = 50_000;

/// What the caller does after a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AfterRow {
    Continue,
    /// Passes its rows on, and continues.
    Flush,
    /// Discards the rest of the result, which the next page reads again.
    EndPage,
}

/// How a table is read, for the direct copy or for a dump.
pub(super) trait ChunkQuery: Sync {
    fn can_seek(&self, chunk: &Chunk) -> bool;
    fn ordered_select(&self, chunk: &Chunk, filter: Option<&Condition>) -> Vec<u8>;
    fn row_key(&self, values: &[Option<&[u8]>], chunk: &Chunk) -> Result<Option<Bound>, Error>;
}

impl ChunkQuery for Copy {
    fn can_seek(&self, chunk: &Chunk) -> bool {
        self.is_seekable(chunk)
    }

    fn ordered_select(&self, chunk: &Chunk, filter: Option<&Condition>) -> Vec<u8> {
        self.select(chunk, filter, true)
    }

    fn row_key(&self, values: &[Option<&[u8]>], chunk: &Chunk) -> Result<Option<Bound>, Error> {
        self.key_of(values, chunk)
    }
}

impl ChunkQuery for TableDump {
    fn can_seek(&self, chunk: &Chunk) -> bool {
        self.is_seekable(chunk)
    }

    fn ordered_select(&self, chunk: &Chunk, filter: Option<&Condition>) -> Vec<u8> {
        self.select(chunk, filter)
    }

    fn row_key(&self, values: &[Option<&[u8]>], chunk: &Chunk) -> Result<Option<Bound>, Error> {
        self.key_of(values, chunk)
    }
}

pub(super) struct Pages<'a> {
    query: &'a dyn ChunkQuery,
    filter: Option<&'a Condition>,
    limiter: &'a Limiter,
    pacer: Pacer<'a>,
    /// What the current or next SELECT covers.
    rest: Chunk,
    has_more: bool,
    /// Rows and bytes of the current page.
    n_rows: u64,
    n_bytes: u64,
    /// The LIMIT of the current SELECT.
    max_rows: u64,
    /// No LIMIT is higher.
    max_page_rows: u64,
}

impl<'a> Pages<'a> {
    pub(super) fn new(
        query: &'a dyn ChunkQuery,
        chunk: &Chunk,
        filter: Option<&'a Condition>,
        limiter: &'a Limiter,
    ) -> Self {
        let pacer = limiter.pacer();
        let rest = chunk.clone();
        let max_rows = u64::MAX;
        let max_page_rows = u64::MAX;

        Self {
            query,
            filter,
            limiter,
            pacer,
            rest,
            has_more: true,
            n_rows: 0,
            n_bytes: 0,
            max_rows,
            max_page_rows,
        }
    }

    /// Limits each further page to `n_rows`, if the key is seekable.
    pub(super) fn shorten_to(&mut self, n_rows: u64) {
        self.max_page_rows = n_rows;
    }

    /// Waits for the limit, and returns the SELECT of the next page.
    pub(super) async fn next_select(&mut self) -> Option<Vec<u8>> {
        if !std::mem::take(&mut self.has_more) {
            return None;
        }

        self.pacer.rest().await;
        let is_seekable = self.query.can_seek(&self.rest);
        let limit =
            is_seekable.then(|| self.page_rows().unwrap_or(MAX_PAGE_ROWS).min(self.max_page_rows));
        (self.n_rows, self.n_bytes, self.max_rows) = (0, 0, limit.unwrap_or(u64::MAX));

        let mut sql = self.query.ordered_select(&self.rest, self.filter);
        sql.extend(limit.map(|limit| format!(" LIMIT {limit}")).unwrap_or_default().bytes());
        Some(sql)
    }

    /// Accounts for a row that takes `n_bytes` in a statement. A limit that was set or lowered
    /// meanwhile ends the page.
    pub(super) async fn count(
        &mut self,
        values: &[Option<&[u8]>],
        n_bytes: usize,
    ) -> Result<AfterRow, Error> {
        self.n_rows += 1;
        self.n_bytes += n_bytes as u64;
        self.limiter.charge(1, n_bytes as u64);

        // The margin keeps rows that are slightly larger than expected from being read twice.
        if self.n_rows < self.max_rows
            && self.page_rows().is_none_or(|n_rows| self.n_rows < n_rows + n_rows / 2)
        {
            return Ok(AfterRow::Continue);
        }

        let key = self.key_of(values)?;
        let seek_key = if self.query.can_seek(&self.rest) { key } else { None };

        // The page is full. If no further SELECT can seek to this key, the current one continues
        // after a wait for the rate limit.
        let Some(key) = seek_key else {
            (self.n_rows, self.n_bytes) = (0, 0);
            self.limiter.ready().await;
            return Ok(AfterRow::Flush);
        };

        dm_subtask::fail_point::pass("page");
        (self.rest.lower, self.has_more) = (Some(key), true);

        Ok(AfterRow::EndPage)
    }

    /// The key of a row of the current page. `None` if the table has no key.
    pub(super) fn key_of(&self, values: &[Option<&[u8]>]) -> Result<Option<Bound>, Error> {
        self.query.row_key(values, &self.rest)
    }

    /// How many rows the rate limit allows for a page, at the average row size so far. `None`
    /// without a limit.
    fn page_rows(&self) -> Option<u64> {
        if !self.limiter.is_limited() {
            return None;
        }
        self.limiter.batch_rows(self.n_bytes.checked_div(self.n_rows).unwrap_or(FIRST_ROW_BYTES))
    }
}
