//! The connections of a sweeper while its task has pending departures, and the transactions that
//! both methods share.
//!
//! A *sweeper* is the sweep of one subtask. Its methods are deletion by the column that names each
//! row's shard, and deletion of the rows that no present shard has.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use dm_fence::departure::State;
use dm_merge::{
    Merge,
    sweep::{Method, OtherRows, Swept},
    wait::Wait,
};
use dm_model::{TableName, error::Chain};
use dm_store::{
    fence::{FenceTarget, departure::provenance::Gate},
    sweep::{Deleter, SweepStore},
};
use dm_validation::ComparisonSide;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::{
    routes::Routes,
    target_window::TargetWindow,
    traversal::{Progress, Traversal},
};
use crate::{
    catalog::definition,
    error::{Error, Result},
    servers::{Connection, IDLE_LIMIT, Sources},
    subtask::Subtask,
};

pub(super) struct Run<'a> {
    pub(super) routes: Routes<'a>,
    pub(super) store: SweepStore<'a>,
    pub(super) sources: Sources,
    /// Whether the target ignores the case of table names.
    pub(super) ignores_case: bool,
    /// A cutover is waiting.
    pub(super) is_urgent: bool,
    /// The [revision](Gate::revision) on which the permits of this iteration rest.
    pub(super) revision: Vec<String>,
    target_window: TargetWindow,
    subtask: &'a Arc<Subtask>,
    fence: &'a FenceTarget,
    announce: &'a (dyn Fn(Swept) + Send + Sync),
    target: Option<Connection>,
    /// The connection for deletions while it is between two transactions, and when the last one
    /// ended.
    deleter: Option<(Deleter<'a>, Instant)>,
}

impl<'a> Run<'a> {
    pub(super) async fn connect(
        subtask: &'a Arc<Subtask>,
        fence: &'a FenceTarget,
        announce: &'a (dyn Fn(Swept) + Send + Sync),
    ) -> Result<Self> {
        let target = Connection::to_target(subtask).await?;
        Ok(Self {
            routes: Routes::new(subtask)?,
            store: SweepStore::connect(&subtask.config).await?,
            sources: new_sources(subtask),
            ignores_case: target.facts().lower_case_table_names != 0,
            is_urgent: false,
            revision: Vec::new(),
            target_window: TargetWindow::default(),
            subtask,
            fence,
            announce,
            target: Some(target),
            deleter: None,
        })
    }

    /// Ends an iteration. The next may find other servers behind the sources' addresses.
    pub(super) fn disconnect(&mut self) {
        self.sources = new_sources(self.subtask);
        self.target = None;
        self.deleter = None;
        self.target_window.disconnect();
    }

    pub(super) fn gate(&self) -> Gate<'a> {
        Gate::new(self.fence, &self.subtask.config, &self.subtask.others)
    }

    /// Fails if a reason against the permits of this iteration may have appeared.
    pub(super) async fn confirm_permits(&mut self) -> Result<()> {
        let gate = self.gate();
        if self.store.revision(gate).await? == self.revision { Ok(()) } else { Err(Error::Stale) }
    }

    /// Looks at the changes of the traversal's table that its permit does not account for, up to
    /// now.
    pub(super) async fn other_rows(&mut self, traversal: &Traversal) -> OtherRows {
        let Some(watch) = &traversal.watch else { return OtherRows::Unknown };
        self.target_window
            .look(self.subtask, &mut self.target, watch, &traversal.sweep.merge.target)
            .await
    }

    /// Turns an error into a wait, and closes the connections that it may have left half read.
    pub(super) fn note<T>(&mut self, outcome: Result<T>) -> std::result::Result<T, Wait> {
        outcome.map_err(|error| {
            self.sources.close();
            self.target = None;

            Wait::Failure(match error {
                Error::Wait(wait) => return wait,
                Error::Waiting(what) => format!("it waits for {what}"),
                Error::Stale => "the table's shards or their definitions are changing".to_owned(),
                Error::Database { server, source } => {
                    format!("it cannot use the {server}: {}", Chain(&*source))
                }
                error => Chain(&error).to_string(),
            })
        })
    }

    /// The connection for queries in the target. Deletions have their own.
    pub(super) async fn target(&mut self) -> Result<&mut Connection> {
        let target = match self.target.take() {
            Some(target) => target,
            None => Box::pin(Connection::to_target(self.subtask)).await?,
        };
        Ok(self.target.insert(target))
    }

    /// `None` if the target has no such table.
    pub(super) async fn target_side(&mut self, name: &TableName) -> Result<Option<ComparisonSide>> {
        let target = self.target().await?;
        let Some(table_def) = definition(target, name).await? else { return Ok(None) };

        Ok(Some(ComparisonSide {
            name: name.clone(),
            table_def: table_def.map_err(|_| unparsed(name))?,
            extracted: Vec::new(),
            projection: Default::default(),
            is_tidb: target.facts().is_tidb,
        }))
    }

    /// Lists the shards of a table again.
    pub(super) async fn merge(&mut self, target: &TableName) -> Result<Merge> {
        let records = self.store.roster().await?;
        self.is_urgent = self.store.is_urgent().await?;
        self.routes.merges(&records, std::slice::from_ref(target)).pop().ok_or(Error::Stale)
    }

    /// Begins a transaction, and locks the departures of `traversal`. Dropping the result rolls it
    /// back.
    pub(super) async fn begin(&mut self, traversal: &Traversal) -> Result<Deleter<'a>> {
        let mut deleter = match self.deleter.take() {
            Some((deleter, used_at)) if used_at.elapsed() < IDLE_LIMIT => deleter,
            Some(_) | None => Box::pin(Deleter::connect(&self.subtask.config, self.fence)).await?,
        };

        if deleter.begin(&traversal.sweep.ids()).await? { Ok(deleter) } else { Err(Error::Stale) }
    }

    /// Commits under the fence. Fails if this worker no longer owns the subtask, or a cutover has
    /// committed.
    pub(super) async fn commit(&mut self, mut deleter: Deleter<'a>) -> Result<()> {
        if !deleter.commit().await? {
            return Err(Error::Waiting("a worker that may write to the target".to_owned()));
        }

        self.deleter = Some((deleter, Instant::now()));
        Ok(())
    }

    /// Leaves the target to replication for as long as a DELETE has taken, unless a cutover waits.
    pub(super) async fn rest(&mut self, busy: Duration) {
        if !self.is_urgent {
            sleep(busy).await;
        }
    }

    /// Stores the outcome of one iteration of a traversal, and returns whether it has advanced.
    pub(super) async fn conclude(&mut self, traversal: &mut Traversal) -> Result<bool> {
        let Some(mut outcome) = traversal.outcome.take() else { return Ok(false) };
        traversal.last_run_at = Instant::now();

        if let Ok(progress) = &outcome {
            let stored = self.store_progress(traversal, progress).await;
            outcome = self.note(stored).and(outcome);
        }

        let table = &traversal.sweep.merge.target;
        let delay = outcome.err().map(|wait| wait.to_delay(&self.subtask.config.id, table));
        if traversal.sweep.departures.iter().any(|stored| stored.delay != delay) {
            if let Some(delay) = &delay {
                info!(%table, reason = delay.reason, "sweep delayed");
            }
            self.store.set_delay(&traversal.sweep.ids(), delay.as_ref()).await?;
        }

        Ok(delay.is_none())
    }

    /// Commits a transaction for the traversal, which stores the departures' new state if the
    /// traversal is finished. Even an empty one raises the stored count of batches, which shows a
    /// cutover that the traversal advances.
    async fn store_progress(&mut self, traversal: &Traversal, progress: &Progress) -> Result<()> {
        let mut deleter = self.begin(traversal).await?;
        let Progress::Finished(state) = progress else { return self.commit(deleter).await };

        // Fails unless the server that has the deletions of this traversal still answers.
        self.store.ping().await?;
        let n_rows = deleter.finish(&self.subtask.config, state).await?;
        if (traversal.sweep.method, state) == (Method::Proof, &State::Swept)
            && traversal.sweep.departures.iter().any(|it| it.has_consent)
        {
            deleter.clear_table(traversal.permit()?).await?;
        }
        self.commit(deleter).await?;

        let table = &traversal.sweep.merge.target;
        if let State::Kept { reason } = state {
            warn!(%table, reason, "the rows of a departed shard stay in the target");
        } else {
            info!(%table, n_rows, "the rows of departed shards are deleted");
            (self.announce)(traversal.sweep.swept(n_rows));
        }

        Ok(())
    }
}

pub(super) fn unparsed(table: &TableName) -> Error {
    Error::Waiting(format!("a definition of {table} that DM can parse"))
}

fn new_sources(subtask: &Arc<Subtask>) -> Sources {
    Sources::new(Arc::clone(subtask), vec![OnceLock::new(); 1 + subtask.peers.len()].into())
}
