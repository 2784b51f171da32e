//! Waits until replication has applied what a source has logged. Before that, a row that differs
//! may merely be late.
//!
//! The subtask's own replication runs in this process, and reports its progress through a channel.
//! A merged table also gets rows from the peers. They may be replicated by other workers, so their
//! progress is polled from their progress rows in the target.

use std::{sync::Arc, time::Duration};

use dm_model::{Flavor, GtidSet, Location};
use dm_store::validation::ValidationStore;
use parking_lot::Mutex;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use crate::{
    error::{Error, Result},
    handle::Progress,
    servers::Connection,
    subtask::{OWN, Subtask},
};

/// The lag that counts as a backlog. Scans with a budget work for at most this long before they let
/// replication catch up, and a wait that takes longer is shown in the status.
const MAX_LAG: Duration = Duration::from_secs(2);
/// A peer may be paused indefinitely. The wait for it fails after this time, so that other tables
/// can run.
const PEER_LIMIT: Duration = Duration::from_secs(15);
const POLL: Duration = Duration::from_millis(200);

pub(super) struct ReplicationWait {
    subtask: Arc<Subtask>,
    progress: watch::Receiver<Progress>,
    /// When a wait for the subtask's own replication last succeeded.
    caught_up_at: Mutex<Option<Instant>>,
    /// When such a wait last noticed that it had exceeded [`MAX_LAG`]. It notices that again after
    /// every [`POLL`].
    stalled_at: Mutex<Option<Instant>>,
}

impl ReplicationWait {
    pub(super) fn new(subtask: Arc<Subtask>, progress: watch::Receiver<Progress>) -> Self {
        Self { subtask, progress, caught_up_at: Mutex::default(), stalled_at: Mutex::default() }
    }

    pub(super) fn has_caught_up_recently(&self) -> bool {
        self.caught_up_at.lock().is_some_and(|at| at.elapsed() <= MAX_LAG)
    }

    pub(super) fn is_stalled(&self) -> bool {
        self.stalled_at.lock().is_some_and(|at| at.elapsed() < MAX_LAG)
    }

    /// Asks `source` where its binlog ends, waits until replication has applied that, and returns
    /// that end.
    ///
    /// # Errors
    /// [`Error::Waiting`] if this wait cannot succeed but a later one may. Otherwise a server has
    /// failed.
    pub(super) async fn until_caught_up(
        &self,
        source_idx: usize,
        source: &mut Connection,
    ) -> Result<Location> {
        let end = source.binlog_end().await?;
        let applied = self.reach(source_idx, &end).await?;

        // Locations are compared by their GTIDs if they have any. But the GTIDs of `end` were read
        // before its position, so they may lack the last transactions before it. Waiting for the
        // position instead could take for ever: if only a rotation of the binlog precedes it,
        // replication need not report it. So if the position is not reached soon, the source is
        // asked again. Its new GTIDs include every transaction before the old position.
        if !applied.position.has_reached(&end.position)
            && !self.reaches_position_soon(source_idx, &end).await
        {
            let later_end = source.binlog_end().await?;
            self.reach(source_idx, &later_end).await?;
        }

        if source_idx == OWN {
            *self.caught_up_at.lock() = Some(Instant::now());
        }

        Ok(end)
    }

    /// Waits until the source's replication has reached `end`, and returns the location that it has
    /// applied by then.
    async fn reach(&self, source_idx: usize, end: &Location) -> Result<Location> {
        if source_idx == OWN {
            self.reach_own(end).await
        } else {
            self.reach_peer(source_idx, end).await
        }
    }

    /// This wait has no time limit, because no table could be compared instead.
    async fn reach_own(&self, end: &Location) -> Result<Location> {
        let began = Instant::now();
        let mut progress = self.progress.clone();
        loop {
            let applied = progress.borrow_and_update().applied.location.clone();
            if applied.has_reached(end) {
                return Ok(applied);
            }
            if let Ok(Err(_handle_dropped)) = timeout(POLL, progress.changed()).await {
                return Err(Error::Waiting("replication to start".to_owned()));
            }

            if began.elapsed() > MAX_LAG {
                *self.stalled_at.lock() = Some(Instant::now());
                // Positions in binlogs with different base names have no order. Replication may
                // have passed `end` without this loop noticing, so the caller must ask the source
                // for a new end.
                if applied.position.try_cmp(&end.position).is_none() {
                    return Err(Error::Waiting(
                        "replication to reach the renamed binlog".to_owned(),
                    ));
                }
            }
        }
    }

    async fn reach_peer(&self, source_idx: usize, end: &Location) -> Result<Location> {
        let began = Instant::now();
        let peer = self.subtask.source(source_idx);
        let flavor = end.gtid.as_ref().map_or(Flavor::MySql, GtidSet::flavor);
        let mut store = Box::pin(ValidationStore::connect(peer)).await?;
        while began.elapsed() < PEER_LIMIT {
            let (applied, _detached) = store.applied(flavor).await?;
            if applied.has_reached(end) {
                return Ok(applied);
            }
            sleep(POLL).await;
        }

        Err(Error::Waiting(format!("source {} to catch up", peer.id.source)))
    }

    /// Whether replication reaches the binlog position of `end` within one [`POLL`]. A peer gets
    /// the same time, but its progress is not read again, so the answer for it is always no.
    async fn reaches_position_soon(&self, source_idx: usize, end: &Location) -> bool {
        let mut progress = self.progress.clone();
        let has_reached = |progress: &Progress| {
            source_idx == OWN && progress.applied.location.position.has_reached(&end.position)
        };
        timeout(POLL, async { progress.wait_for(has_reached).await.is_ok() }).await.unwrap_or(false)
    }
}
