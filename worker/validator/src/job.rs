//! A job is a Tokio task of the validator, such as the scan of one table. Jobs send their results
//! to the validator session as events, which arrive in order, and the session stores them.
//!
//! A scan sends `Scanned` after each key range and then `Finished`. The follower sends `Skipped`,
//! `Altered` and `Followed`. Both send the rows that differ as `Differences`.

use std::{collections::BTreeSet, panic::AssertUnwindSafe, sync::Arc, time::Duration};

use dm_model::{Location, TableName};
use dm_mysql::connector::background;
use dm_runtime::Tasks;
use dm_validation::record::{
    Cascade, ChangeCounts, ColumnChange, Difference, Postponed, RowKey, TableState, TargetPosition,
};
use futures::FutureExt;
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    binlog::Ddl,
    context::{Checkout, ChunkCounter, Context, Cost},
    error::{Error, Result},
    servers::{Connection, Sources},
};

pub(crate) type JobId = u64;

/// A job's access to its session.
#[derive(Clone)]
pub(crate) struct Job {
    pub(crate) id: JobId,
    pub(crate) began_at: Instant,
    /// It is a scan that replication has asked for.
    pub(crate) is_requested: bool,
    /// It is a scan that a cutover repeats.
    pub(crate) is_rescan: bool,
    pub(crate) cost: Cost,
    pub(crate) context: Arc<Context>,
    pub(crate) events: mpsc::Sender<(JobId, Event)>,
}

pub(crate) enum Event {
    Differences(TableName, Vec<Difference>),
    /// The values of these columns change in the target.
    Columns {
        table: TableName,
        columns: Vec<String>,
        change: ColumnChange,
    },
    /// The IDs of stored differences that no longer apply, and the reason.
    Resolved(Vec<u64>, &'static str),
    Scanned {
        table: TableName,
        /// Where the scan resumes: the index of its traversal of the table, and the last key that
        /// is done.
        cursor: (usize, Option<RowKey>),
        /// `None` if an earlier traversal has counted the rows.
        counter: Option<ChunkCounter>,
        n_leftovers: u64,
        /// The [`Cost`] since the last such event.
        cost: Duration,
    },
    Finished {
        table: TableName,
        state: TableState,
        notes: Vec<String>,
    },
    /// The tables of a bundle (small tables that are scanned together) in which no row differs.
    Equal(Vec<EqualTable>),
    /// Changes of these tables were not compared.
    Skipped(Vec<TableName>),
    /// The tables of a scan that begins or resumes, each with the cascades that can reach it.
    Ancestors(Vec<(TableName, Vec<Cascade>)>),
    /// The follower has read a DDL in the source's binlog.
    Altered(Ddl),
    /// Is answered once the catalog reflects all earlier `Altered` events.
    CatalogWanted(oneshot::Sender<()>),
    /// The follower has compared all changes before `validated`. `processed` counts the changes
    /// since the last such event, and `pending` those that are read but not decided.
    Followed {
        validated: Location,
        postponed: Option<Postponed>,
        processed: ChangeCounts,
        pending: ChangeCounts,
    },
    /// The target's binlog is read up to `until`. Other writers have made these changes since the
    /// last such event.
    Watched {
        until: TargetPosition,
        changes: BTreeSet<Ddl>,
    },
    Ended(Result<()>),
}

pub(crate) struct EqualTable {
    pub(crate) table: TableName,
    pub(crate) n_rows: u64,
    /// The table's share of the bundle's [`Cost`].
    pub(crate) cost: Duration,
    pub(crate) notes: Vec<String>,
}

impl Job {
    pub(crate) async fn send(&self, event: Event) {
        // A session that has ended aborts its jobs.
        let _ = self.events.send((self.id, event)).await;
    }

    /// Waits until the next piece of a scan or of a repair may begin.
    pub(crate) async fn check_out(&self) -> Result<Checkout<'_>> {
        self.context.check_out_for_scan(&self.cost).await
    }

    /// The connection from which this scan reads a source's rows. A rescan looks for unlogged
    /// writes, which a read replica lacks, so it reads the source itself.
    pub(crate) async fn scanned<'a>(
        &self,
        sources: &'a mut Sources,
        source_idx: usize,
    ) -> Result<&'a mut Connection> {
        if self.is_rescan {
            return sources.get(source_idx).await;
        }
        sources.scanned(source_idx, self.began_at).await
    }

    /// Runs `work` until the handle is dropped. Its last event is [`Event::Ended`].
    pub(crate) fn spawn<F>(self, work: impl FnOnce(Self) -> F) -> AbortOnDropHandle<()>
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        let work = Box::pin(work(self.clone()));
        spawn(async move { self.send(Event::Ended(catch_panic(work).await)).await })
    }
}

pub(crate) fn spawn<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> AbortOnDropHandle<T> {
    AbortOnDropHandle::new(Tasks::new().spawn("validation", background::inherit(work)))
}

pub(crate) async fn catch_panic<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    AssertUnwindSafe(work).catch_unwind().await.unwrap_or(Err(Error::Panic))
}
