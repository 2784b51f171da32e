//! Schedules the deferred secondary indexes of the full copy (ADR 54): which tables lose them, and when they are built.
//!
//! One *builder*, a task with its own applier, builds the indexes of completed tables while others are still loaded.
//! More join when all rows are copied. The copy is complete only after the last build, so replication, validation and
//! cutover never see a table without its indexes.

mod pending;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use dm_model::{
    TableName,
    error::{Report, Retry},
};
use dm_rules::reachability::Reachability;
use dm_subtask::{
    end::{EarlyEnd, UnitEnd},
    target::writer::{ROWS_REFUSED, Writer},
};
use futures::future::join_all;
use mysql_async::Conn;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

pub(super) use self::pending::PendingIndexes;
use crate::{SnapshotRun, copy::locked, error::Error, options, plan::RoutedTable, target};

/// How often an idle builder looks for a completed table.
const POLL: Duration = Duration::from_millis(200);

/// The running builders. Dropping them leaves their ALTERs running in the target, where the next owner finds them.
#[derive(Default)]
pub(super) struct IndexBuilders {
    tasks: JoinSet<(Writer, Result<(), EarlyEnd>)>,
    /// Ends the builder that runs beside the round, after its current table.
    round_end: CancellationToken,
}

impl SnapshotRun<'_> {
    /// Reads the deferred indexes of earlier runs.
    pub(super) async fn load_deferred_indexes(&self, conn: &mut Conn) -> Result<(), Error> {
        let takeover = &self.ownership.takeover;
        if takeover.facts.is_tidb || !takeover.taken.resume.location.is_empty() {
            return Ok(());
        }
        self.indexes.load(conn, &takeover.taken.intents).await?;
        for target in self.shards_by_target()?.keys() {
            self.indexes.claim(target);
        }
        Ok(())
    }

    /// The target tables to pass to [`defer_indexes`](Self::defer_indexes) once they exist. Call it between planning
    /// and creating the tables.
    pub(super) async fn tables_to_defer(
        &mut self,
        tables: &BTreeMap<TableName, RoutedTable>,
        to: &mut Conn,
    ) -> Result<Vec<TableName>, EarlyEnd> {
        let mut new = Vec::new();
        // TiDB's LSM trees have no random writes to save.
        if self.ownership.takeover.facts.is_tidb {
            return Ok(new);
        }
        for (target, shards) in self.shards_by_target()? {
            let n_bytes = shards.iter().filter_map(|shard| tables.get(shard)).map(|it| it.entry.data_bytes).sum();
            // Another source could be replicating rows and DDL into the table while this one still copies.
            let is_wanted = options::defers_indexes(&self.ownership.config, n_bytes)
                && self.ownership.others.way_to(&target) == Reachability::None;
            let is_pending = self.indexes.claim(&target);
            if !(is_wanted || is_pending) || target::table_def(to, &target).await?.is_some() {
                continue;
            }
            if is_pending {
                // The table was dropped. This deletes its row, so that its successor does not get its indexes.
                let mut writer = self.writer(0)?;
                let removed = Box::pin(self.indexes.build(&target, &mut writer)).await;
                self.park(writer).await;
                removed?;
            }
            new.extend(is_wanted.then_some(target));
        }
        Ok(new)
    }

    /// Drops the secondary indexes of `new` tables, and starts the builder that runs beside this round.
    pub(super) async fn defer_indexes(&mut self, new: Vec<TableName>) -> Result<(), EarlyEnd> {
        let n_writers = self.options.n_pairs.min(new.len());
        let mut writers = (0..n_writers).map(|index| self.writer(index)).collect::<Result<Vec<_>, _>>()?;
        let (queue, indexes) = (Mutex::new(new), &self.indexes);
        let next = || locked(&queue).pop();
        let all = join_all(writers.iter_mut().map(|writer| async move {
            while let Some(table) = next() {
                indexes.defer(&table, writer).await?;
            }
            Ok(())
        }));
        let results: Vec<Result<(), EarlyEnd>> = tokio::select! {
            biased;
            () = self.stop.requested() => return Err(EarlyEnd::End(UnitEnd::Drained)),
            results = all => results,
        };
        for writer in writers {
            self.park(writer).await;
        }
        results.into_iter().collect::<Result<(), _>>()?;
        self.start_early_builder()
    }

    fn start_early_builder(&mut self) -> Result<(), EarlyEnd> {
        if self.indexes.n_waiting() == 0 || self.rows.len() <= self.options.n_pairs {
            return Ok(());
        }
        let mut writer = self.writer(self.rows.len() - 1)?;
        let (indexes, ledger, shards) = (Arc::clone(&self.indexes), Arc::clone(&self.ledger), self.shards_by_target()?);
        let is_loaded =
            move |target: &TableName| shards.get(target).into_iter().flatten().all(|it| locked(&ledger).is_done(it));
        let round_end = self.builders.round_end.clone();
        self.builders.tasks.spawn(async move {
            let mut built = Ok(());
            while built.is_ok() && round_end.run_until_cancelled(tokio::time::sleep(POLL)).await.is_some() {
                match indexes.take(&is_loaded) {
                    Some(table) => built = Box::pin(indexes.build(&table, &mut writer)).await,
                    None => writer.ping().await,
                }
            }
            (writer, built)
        });
        Ok(())
    }

    /// Builds all remaining indexes. All rows must be copied.
    pub(super) async fn build_indexes(&mut self) -> Result<(), EarlyEnd> {
        for index in 0..self.options.n_pairs.min(self.indexes.n_waiting()) {
            let (indexes, mut writer) = (Arc::clone(&self.indexes), self.writer(index)?);
            self.builders.tasks.spawn(async move {
                let mut built = Ok(());
                while built.is_ok()
                    && let Some(table) = indexes.take(|_| true)
                {
                    built = Box::pin(indexes.build(&table, &mut writer)).await;
                }
                (writer, built)
            });
        }
        self.join_builders().await
    }

    /// Waits for the builds in progress. The next round must not start earlier, because it may empty or drop a table.
    pub(super) async fn join_builders(&mut self) -> Result<(), EarlyEnd> {
        let IndexBuilders { mut tasks, round_end } = std::mem::take(&mut self.builders);
        round_end.cancel();
        loop {
            let ended = tokio::select! {
                biased;
                ended = tasks.join_next() => ended,
                () = self.stop.requested() => return Err(EarlyEnd::End(UnitEnd::Drained)),
            };
            let Some(ended) = ended else { return Ok(()) };
            let (writer, built) = ended.map_err(|error| {
                Report::new(ROWS_REFUSED, Retry::Backoff, "an index builder failed").with_cause(error.to_string())
            })?;
            self.park(writer).await;
            built?;
        }
    }
}
