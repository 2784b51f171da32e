//! Schedules the deferred secondary indexes of the full copy (internals/table-copy.md, "Deferred
//! indexes"): which tables lose them, and when they are built.
//!
//! A *builder* is a task with its own applier that executes the ALTER TABLE statements. While
//! rounds and replication run, only the first builder works on finished tables. The other builders
//! join it when all rows are copied, or when replication waits for a build. The copy is complete
//! only after the last build, so validation and cutover never see a table without its indexes.

mod pending;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use dm_copy_plan::chunk_map::ChunkMap;
use dm_fence::{ReadPoint, StreamId};
use dm_model::TableName;
use dm_rules::reachability::Reachability;
use dm_store::fence::stream;
use dm_subtask::{end::EarlyEnd, target::writer::Writer};
use futures::future::join_all;
use mysql_async::Conn;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tracing::Instrument;

pub use self::pending::PendingIndexes;
use crate::{
    N_WRITERS, Round, RoundKind,
    error::Error,
    options,
    planned_table::{PlannedTable, RoutedTable},
    target,
};

/// How often an idle builder looks for a completed table.
const POLL: Duration = Duration::from_millis(200);

impl Round<'_> {
    /// Reads the deferred indexes of earlier runs.
    pub(super) fn claim_deferred_indexes(&self) -> Result<(), Error> {
        if self.ownership.takeover.facts.is_tidb {
            return Ok(());
        }

        for (target, shards) in self.shards_by_target()? {
            self.copier.indexes.claim(&target, &shards);
        }

        Ok(())
    }

    /// The target tables to pass to [`defer_indexes`](Self::defer_indexes) once they exist. Call it
    /// between planning and creating the tables.
    pub(super) async fn tables_to_defer(
        &mut self,
        tables: &BTreeMap<TableName, RoutedTable>,
        to: &mut Conn,
    ) -> Result<Vec<(TableName, Vec<TableName>)>, EarlyEnd> {
        let mut new = Vec::new();

        // TiDB's LSM trees have no random writes to save.
        if self.ownership.takeover.facts.is_tidb || self.kind != RoundKind::First {
            return Ok(new);
        }

        for (target, shards) in self.shards_by_target()? {
            let n_bytes = shards
                .iter()
                .filter_map(|shard| tables.get(shard))
                .map(|it| it.entry.data_bytes)
                .sum();

            // Another source could be replicating rows and DDL into the table while this one still
            // copies.
            let is_wanted = options::defers_indexes(&self.ownership.config, n_bytes)
                && self.ownership.others.reachability_of(&target) == Reachability::None
                && !shards
                    .iter()
                    .any(|shard| may_lose_foreign_keys(tables.get(shard), self.known.get(shard)));
            let is_pending = self.copier.indexes.claim(&target, &shards);

            // Only a table that the copy is about to create loses its indexes.
            if !(is_wanted || is_pending) || target::table_def(to, &target).await?.is_some() {
                continue;
            }

            if is_pending {
                // The table was dropped while its indexes were deferred. For a missing table,
                // `build` only deletes the row in `dm_deferred_index`, so that the new table does
                // not get the indexes of the old one.
                let mut writer = self.writer(0)?;
                let removed = Box::pin(self.copier.indexes.build(&target, &mut writer)).await;
                self.close_writer(writer).await;
                removed?;
            }

            new.extend(is_wanted.then_some((target, shards)));
        }

        Ok(new)
    }

    /// Drops the secondary indexes of `new` tables, each given with its source tables, and starts
    /// the builders.
    pub(super) async fn defer_indexes(
        &mut self,
        new: Vec<(TableName, Vec<TableName>)>,
    ) -> Result<(), EarlyEnd> {
        let n_writers = self.options.n_readers.min(new.len()).min(self.rows.len());
        let mut writers =
            (0..n_writers).map(|index| self.writer(index)).collect::<Result<Vec<_>, _>>()?;

        let queue = Mutex::new(new);
        let indexes = &self.copier.indexes;
        let next = || queue.lock().pop();
        let all = join_all(writers.iter_mut().map(|writer| async move {
            while let Some((table, shards)) = next() {
                indexes.defer(&table, shards, writer).await?;
            }
            Ok(())
        }));
        let results: Vec<Result<(), EarlyEnd>> = self.unless_stopped(all).await?;

        for writer in writers {
            self.close_writer(writer).await;
        }

        results.into_iter().collect::<Result<(), _>>()?;
        self.start_builders().await
    }

    /// Starts the builders, unless they are running or not needed.
    pub(super) async fn start_builders(&mut self) -> Result<(), EarlyEnd> {
        let copier = self.copier;
        let target = &self.ownership.target;
        if copier.indexes.tables().is_empty() || !copier.builders.lock().is_empty() {
            return Ok(());
        }

        let slicing = self.ownership.takeover.taken.resume.slicing;
        self.write(&stream::reset(
            target,
            StreamId::INDEXES,
            N_WRITERS,
            slicing,
            &ReadPoint::default(),
        ))
        .await?;
        let rows = stream::rows(&mut self.target_conn().await?, target, StreamId::INDEXES).await?;

        // An empty fenced transaction proves that no other owner took over before the rows were
        // read.
        self.write(&[]).await?;
        for row in rows.into_iter().take(self.options.n_readers) {
            let builder = build(
                Arc::clone(&copier.indexes),
                Arc::clone(&copier.chunk_map),
                self.ownership.writer(row),
            );
            copier.builders.lock().spawn(builder.in_current_span());
        }

        Ok(())
    }

    /// Waits for the builds after the last row. Returns false after the length of a round, if
    /// replication can continue.
    pub(super) async fn wait_for_indexes(&self) -> Result<bool, EarlyEnd> {
        let indexes = &self.copier.indexes;
        let since = Instant::now();
        indexes.build_all();

        while !indexes.are_built()? {
            let config = &self.ownership.config;
            if self.follows_binlog
                && config.mode.has_sync()
                && since.elapsed() > config.dump.max_view_age
            {
                return Ok(false);
            }

            self.unless_stopped(sleep(POLL / 10)).await?;
        }

        Ok(true)
    }
}

impl crate::Copier {
    /// Whether replication has to wait for a build. Otherwise it would scan a table without a key
    /// for each changed row, or overflow the log of the online ALTER again.
    pub fn blocks_replication(&self) -> bool {
        self.indexes.has_exclusive(|table| self.chunk_map.lock().is_done(table))
    }
}

/// Whether the target may lack a foreign key of the shard. Nothing would then keep its index from
/// being deferred, and each cascade that replication applies would scan the table.
fn may_lose_foreign_keys(routed: Option<&RoutedTable>, known: Option<&PlannedTable>) -> bool {
    routed.is_some_and(|routed| !routed.is_alone || !routed.target.extracted.is_empty())
        && known.is_some_and(|known| !known.table_def.foreign_keys.is_empty())
}

/// One builder. It ends after an error, or when all rows are copied and no table is waiting.
async fn build(indexes: Arc<PendingIndexes>, chunk_map: Arc<Mutex<ChunkMap>>, mut writer: Writer) {
    let is_first = writer.row().applier == 0;
    loop {
        let has_all_rows = indexes.all_rows.is_cancelled();
        let takes_any = is_first || has_all_rows;
        match indexes.take(takes_any, |shard| has_all_rows || chunk_map.lock().is_done(shard)) {
            Some(table) => {
                if let Err(end) = Box::pin(indexes.build(&table, &mut writer)).await {
                    return indexes.fail(end);
                }
            }
            None if has_all_rows => break,
            None => {
                writer.ping().await;
                indexes.all_rows.run_until_cancelled(sleep(POLL)).await;
            }
        }
    }

    writer.close().await;
}
