//! Reads the chunks of a dump on several connections and stages their files. Each connection holds
//! one file in memory.
//!
//! A table with an integer key is split in advance; a large one with another key has a `Splitter`,
//! which cuts one chunk at a time. `Pages` yields the SELECTs that read a chunk.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use dm_config::task::FileOptions;
use dm_copy_plan::{
    Chunk,
    chunk_map::{Counts, TableCounts},
    dump::TableDump,
};
use dm_ddl::Condition;
use dm_dump::{
    directory::Attempt,
    files::{File, Inserts, data_name},
};
use dm_feed::read_view;
use dm_mysql::{Abortable, error_number};
use dm_subtask::status::StatusCell;
use dm_throttle::Limiter;
use mysql_async::{Conn, prelude::Queryable};
use parking_lot::{Mutex, MutexGuard};
use tokio::task::{JoinError, spawn_blocking};

use super::tables::SourceTable;
use crate::{
    error::Error,
    options::CopyOptions,
    pages::{AfterRow, Pages},
    source::{self, splitter::Splitter},
};

pub(super) struct ChunkQueue {
    attempt: Arc<Attempt>,
    files: FileOptions,
    filter: Option<Condition>,
    tables: Vec<QueuedTable>,
    /// Indexes into `tables`, in the order in which they are dumped.
    order: Vec<usize>,
    manifest: Mutex<BTreeMap<String, u64>>,
}

struct QueuedTable {
    source: SourceTable,
    dump: TableDump,
    splitter: Option<Splitter>,
    /// The ranges that no reader has taken, each with its number. A reader holds the lock while it
    /// cuts the first one.
    ranges: tokio::sync::Mutex<VecDeque<(usize, Chunk)>>,
    progress: Progress,
}

#[derive(Default)]
struct Progress {
    n_rows: AtomicU64,
    n_bytes: AtomicU64,
    n_chunks: AtomicU64,
    n_chunks_done: AtomicU64,
    /// The rows of finished chunks only, whereas `n_rows` counts every row that was read.
    n_rows_done: AtomicU64,
}

impl ChunkQueue {
    /// Plans the tables like the direct copy. Small tables come first, which shortens the time in
    /// which DDL on any of them would restart the dump.
    pub(super) async fn plan(
        reader: &mut Conn,
        sources: Vec<SourceTable>,
        options: &CopyOptions,
        files: FileOptions,
        attempt: Arc<Attempt>,
    ) -> Result<Self, Error> {
        let mut tables = Vec::new();
        for table in sources {
            let chunks =
                source::split(reader, &table.entry.name, &table.table_def, &table.entry, options)
                    .await?;
            read_view::release(reader).await.map_err(Error::Read)?;

            let dump = TableDump::new(table.entry.name.clone(), table.table_def.clone());
            let splitter =
                Splitter::new(&table.entry.name, &table.table_def, &table.entry, options);
            let progress =
                Progress { n_chunks: AtomicU64::new(chunks.len() as u64), ..Progress::default() };
            let ranges = tokio::sync::Mutex::new(chunks.into_iter().enumerate().collect());
            tables.push(QueuedTable { source: table, dump, splitter, ranges, progress });
        }

        let mut order: Vec<_> = (0..tables.len()).collect();
        order.sort_by_key(|table_idx| {
            let table: &QueuedTable = &tables[*table_idx];
            (table.splitter.is_some(), table.progress.n_chunks.load(Relaxed))
        });

        Ok(Self {
            attempt,
            files,
            filter: options.filter.clone(),
            tables,
            order,
            manifest: Mutex::default(),
        })
    }

    /// Dumps chunks until none is left.
    pub(super) async fn work(self: Arc<Self>, reader: Conn, cell: StatusCell) -> Result<(), Error> {
        let mut reader = Abortable::new(reader);
        let limiter = &cell.throttle().copy;
        for table_idx in &self.order {
            let table = &self.tables[*table_idx];
            while let Some((chunk_idx, chunk)) =
                Box::pin(table.next_chunk(&mut reader, limiter)).await?
            {
                if chunk_idx == 0 {
                    self.store(File::table(&table.source.entry.name, &table.source.create_sql))
                        .await?;
                }

                let pages = Pages::new(&table.dump, &chunk, self.filter.as_ref(), limiter);
                let n_rows =
                    Box::pin(self.dump_chunk(table, chunk_idx, pages, &mut reader)).await?;
                table.progress.n_rows_done.fetch_add(n_rows, Relaxed);
                table.progress.n_chunks_done.fetch_add(1, Relaxed);
            }
        }

        reader.close().await;

        Ok(())
    }

    /// Compresses and stages a file.
    pub(super) async fn store(&self, file: File) -> Result<(), Error> {
        self.manifest().insert(file.name.clone(), file.n_rows);
        let compression = self.files.compression;
        let file = joined(spawn_blocking(move || file.compress(compression)).await).await?;
        Ok(self.attempt.write(file).await?)
    }

    /// The row count of each staged file.
    pub(super) fn manifest(&self) -> MutexGuard<'_, BTreeMap<String, u64>> {
        self.manifest.lock()
    }

    pub(super) fn counts(&self) -> Counts {
        let tables: Vec<TableCounts> = self.tables.iter().map(QueuedTable::counts).collect();
        let sum = |field: fn(&TableCounts) -> u64| tables.iter().map(field).sum::<u64>();

        Counts {
            n_rows: sum(|table| table.n_rows),
            n_bytes: sum(|table| table.n_bytes),
            n_tables: tables.len() as u64,
            n_tables_done: sum(|table| u64::from(table.n_chunks_done == table.n_chunks)),
            n_chunks: sum(|table| table.n_chunks),
            n_chunks_done: sum(|table| table.n_chunks_done),
            tables,
        }
    }

    /// Returns the number of rows. An empty chunk has no file.
    async fn dump_chunk(
        &self,
        table: &QueuedTable,
        chunk_idx: usize,
        mut pages: Pages<'_>,
        reader: &mut Conn,
    ) -> Result<u64, Error> {
        let name = &table.source.entry.name;
        let head = table.dump.insert();
        let unreadable = |error: mysql_async::Error| match error_number::number(&error) {
            Some(number) if error_number::is_table_changed(number) => {
                Error::Altered { table: name.clone() }
            }
            Some(_) | None => Error::Read(error),
        };

        let mut inserts = Inserts::new(&head, self.files.statement_bytes);
        let mut n_rows = 0;
        let mut n_parts = 0;
        let mut text = Vec::new();
        let invalid = |error| Error::of_row(name, chunk_idx as u32, error);

        while let Some(select) = pages.next_select().await {
            let mut rows = reader.query_iter(select).await.map_err(unreadable)?;
            while let Some(row) = rows.next().await.map_err(unreadable)? {
                text.clear();
                let values = source::values(&row);
                table.dump.row(&values, &mut text).map_err(invalid)?;
                inserts.push(&text);
                n_rows += 1;
                table.progress.n_rows.fetch_add(1, Relaxed);
                table.progress.n_bytes.fetch_add(text.len() as u64, Relaxed);

                if inserts.size_bytes() >= self.files.file_bytes {
                    self.store(inserts.take(data_name(name, chunk_idx, n_parts))).await?;
                    n_parts += 1;
                }

                if pages.count(&values, text.len()).await.map_err(invalid)? == AfterRow::EndPage {
                    break;
                }
            }

            rows.drop_result().await.map_err(unreadable)?;
            table.source.release(reader).await?;
        }

        if inserts.size_bytes() > 0 {
            self.store(inserts.take(data_name(name, chunk_idx, n_parts))).await?;
        }

        Ok(n_rows)
    }
}

impl QueuedTable {
    /// Takes the next chunk and its number. A table with a splitter has at most one range, whose
    /// beginning is cut off.
    async fn next_chunk(
        &self,
        reader: &mut Conn,
        limiter: &Limiter,
    ) -> Result<Option<(usize, Chunk)>, Error> {
        let mut ranges = self.ranges.lock().await;
        let Some((chunk_idx, mut chunk)) = ranges.pop_front() else { return Ok(None) };
        if let Some(splitter) = &self.splitter
            && splitter.should_split(&chunk, limiter)
            && let Some(bound) =
                splitter.first_bound(reader, &chunk, limiter).await.map_err(Error::Read)?
        {
            let upper = chunk.upper.replace(bound.clone());
            ranges.push_front((chunk_idx + 1, Chunk { lower: Some(bound), upper }));
            self.progress.n_chunks.fetch_add(1, Relaxed);
        }

        Ok(Some((chunk_idx, chunk)))
    }

    fn counts(&self) -> TableCounts {
        TableCounts {
            table: self.source.entry.name.clone(),
            n_chunks: self.progress.n_chunks.load(Relaxed),
            is_split_lazily: self.splitter.is_some(),
            n_chunks_done: self.progress.n_chunks_done.load(Relaxed),
            n_rows_done: self.progress.n_rows_done.load(Relaxed),
            n_rows: self.progress.n_rows.load(Relaxed),
            n_bytes: self.progress.n_bytes.load(Relaxed),
        }
    }
}

/// The result of a task. Its panic is passed on to the supervisor.
pub(super) async fn joined<T>(result: Result<T, JoinError>) -> T {
    match result.map_err(JoinError::try_into_panic) {
        Ok(value) => value,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // Only a runtime that shuts down cancels these tasks, and it drops the caller, too.
        Err(Err(_)) => std::future::pending().await,
    }
}
