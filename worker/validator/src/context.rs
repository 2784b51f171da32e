//! What the jobs of a session share: connections, the budget, the list of tables, and replication's progress.
//!
//! Jobs take a `Lane` for each piece of work. A `Pace` enforces the budget by handing out `Turn`s. `OWN` is the
//! validator's source, and *peers* are the task's other sources, whose replication progress is read from the target.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    time::Duration,
};

use dm_model::{Location, TableName};
use dm_store::validation::ValidationStore;
use futures::future::try_join_all;
use tokio::{
    sync::{Semaphore, SemaphorePermit, watch},
    time::{Instant, sleep, timeout},
};

use crate::{
    catalog::Catalog,
    error::{Error, Result},
    handle::{Inbox, Progress},
    pace::{Pace, Turn},
    servers::{IDLE_LIMIT, Servers, Sources},
    subtask::{OWN, Subtask},
};

/// With a budget, scans work for this long and then wait until replication has caught up.
const MAX_LAG: Duration = Duration::from_secs(2);
/// A peer may be paused, so other tables get their turn after this time.
const PEER_LIMIT: Duration = Duration::from_secs(15);
const POLL: Duration = Duration::from_millis(200);
/// The pause between two passes of a job while a cutover waits. It adds to the outage.
const URGENT_PAUSE: Duration = Duration::from_millis(10);

pub(crate) struct Context {
    pub(crate) subtask: Arc<Subtask>,
    pub(crate) progress: watch::Receiver<Progress>,
    is_urgent: watch::Receiver<bool>,
    pub(crate) scan_pace: Pace,
    pub(crate) change_pace: Pace,
    uuids: Arc<[OnceLock<String>]>,
    lanes: Semaphore,
    shared: Mutex<Shared>,
}

#[derive(Default)]
pub(crate) struct Shared {
    pub(crate) catalog: Arc<Catalog>,
    /// Tables that differ as a whole or cannot be compared. Their changes are skipped.
    pub(crate) given_up: BTreeSet<TableName>,
    idle: Vec<(Instant, Servers)>,
    /// When a wait for replication last ended.
    caught_up_at: Option<Instant>,
    /// When a job last found that it had waited for longer than `MAX_LAG`.
    stalled_at: Option<Instant>,
}

/// Connections with the permission to use them.
pub(crate) struct Lane<'a> {
    pub(crate) context: &'a Context,
    pub(crate) servers: Servers,
    turn: Turn,
    _permit: Option<SemaphorePermit<'a>>,
}

impl Context {
    pub(crate) fn new(subtask: Arc<Subtask>, inbox: &Inbox) -> Self {
        Self {
            progress: inbox.progress.clone(),
            is_urgent: inbox.is_urgent.subscribe(),
            scan_pace: Pace::new(),
            change_pace: Pace::new(),
            uuids: vec![OnceLock::new(); subtask.peers.len() + 1].into(),
            lanes: Semaphore::new(subtask.parallelism()),
            shared: Mutex::default(),
            subtask,
        }
    }

    pub(crate) fn shared(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn catalog(&self) -> Arc<Catalog> {
        Arc::clone(&self.shared().catalog)
    }

    /// New connections, which show whether a source has failed over.
    pub(crate) fn new_sources(&self) -> Sources {
        Sources::new(Arc::clone(&self.subtask), Arc::clone(&self.uuids))
    }

    /// Logs in to the target for all lanes at once, because a login takes a dozen round trips.
    pub(crate) async fn connect_ahead(&self) -> Result<()> {
        let all = try_join_all((0..self.subtask.parallelism()).map(|_| Servers::connect(self.new_sources()))).await?;
        all.into_iter().for_each(|servers| self.keep(servers));
        Ok(())
    }

    /// Idle connections, or new ones.
    pub(crate) async fn servers(&self) -> Result<Servers> {
        self.close_idle_connections();
        let idle = self.shared().idle.pop();
        match idle {
            Some((_, servers)) => Ok(servers),
            None => Servers::connect(self.new_sources()).await,
        }
    }

    /// Keeps connections for reuse.
    pub(crate) fn keep(&self, mut servers: Servers) {
        let _of_no_turn = servers.take_latency();
        self.shared().idle.push((Instant::now(), servers));
    }

    /// Waits until the budget and replication's lag allow another piece of a scan.
    pub(crate) async fn scan_lane(&self) -> Result<Lane<'_>> {
        let permit = self.lanes.acquire().await.ok();
        let mut lane = self.lane(&self.scan_pace, permit).await?;
        if self.scan_pace.has_budget() && self.shared().caught_up_at.is_none_or(|at| at.elapsed() > MAX_LAG) {
            lane.await_replication(OWN).await?;
        }
        Ok(lane)
    }

    pub(crate) async fn change_lane(&self) -> Result<Lane<'_>> {
        self.lane(&self.change_pace, None).await
    }

    /// Pauses for `usual`, but only briefly once a cutover waits.
    pub(crate) async fn rest(&self, usual: Duration) {
        let mut is_urgent = self.is_urgent.clone();
        if let Ok(true) = timeout(usual, async { is_urgent.wait_for(|it| *it).await.is_ok() }).await {
            sleep(URGENT_PAUSE).await;
        }
    }

    pub(crate) fn close_idle_connections(&self) {
        self.shared().idle.retain(|(since, _)| since.elapsed() < IDLE_LIMIT);
    }

    pub(crate) fn is_stalled(&self) -> bool {
        self.shared().stalled_at.is_some_and(|at| at.elapsed() < MAX_LAG)
    }

    async fn lane<'a>(&'a self, pace: &Pace, permit: Option<SemaphorePermit<'a>>) -> Result<Lane<'a>> {
        self.subtask.limiter.ready().await;
        let turn = pace.turn().await;
        let servers = self.servers().await?;
        Ok(Lane { context: self, servers, turn, _permit: permit })
    }

    /// Whether replication reaches the position of `end` within `POLL`. That of a peer is not looked at meanwhile.
    async fn reaches_position_soon(&self, source_idx: usize, end: &Location) -> bool {
        let mut progress = self.progress.clone();
        let has_reached = |it: &Progress| source_idx == OWN && it.applied.location.position.has_reached(&end.position);
        timeout(POLL, async { progress.wait_for(has_reached).await.is_ok() }).await.unwrap_or(false)
    }

    /// Waits until replication's location has reached `end`, and returns that location.
    async fn reach(&self, source_idx: usize, end: &Location) -> Result<Location> {
        let began = Instant::now();
        if source_idx == OWN {
            let mut progress = self.progress.clone();
            loop {
                let applied = progress.borrow_and_update().applied.location.clone();
                if applied.has_reached(end) {
                    return Ok(applied);
                }
                if let Ok(Err(_)) = timeout(POLL, progress.changed()).await {
                    return Err(Error::Waiting("replication to start".to_owned()));
                }
                if began.elapsed() > MAX_LAG {
                    self.shared().stalled_at = Some(Instant::now());
                    // Replication may have passed `end` unnoticed, so the caller must ask the source again.
                    if applied.position.try_cmp(&end.position).is_none() {
                        return Err(Error::Waiting("replication to reach the renamed binlog".to_owned()));
                    }
                }
            }
        }
        let peer = self.subtask.source(source_idx);
        let flavor = end.gtid.as_ref().map_or(dm_model::Flavor::MySql, dm_model::GtidSet::flavor);
        let mut store = Box::pin(ValidationStore::connect(peer)).await?;
        while began.elapsed() < PEER_LIMIT {
            let (applied, _) = store.applied(flavor).await?;
            if applied.has_reached(end) {
                return Ok(applied);
            }
            sleep(POLL).await;
        }
        Err(Error::Waiting(format!("source {} to catch up", peer.id.source)))
    }
}

impl Lane<'_> {
    /// Keeps the connections for reuse. A lane that is merely dropped closes them.
    pub(crate) fn release(mut self) {
        self.turn.discount(self.servers.take_latency());
        self.context.keep(self.servers);
    }

    pub(crate) async fn pause(&mut self) {
        sleep(POLL).await;
        self.turn.discount(POLL);
    }

    /// Waits until the target has all that a source has logged by now, except for detached tables. Returns that location.
    pub(crate) async fn await_replication(&mut self, source_idx: usize) -> Result<Location> {
        if !self.context.subtask.is_replicating() {
            return Ok(Location::default());
        }
        self.turn.discount(self.servers.take_latency());
        let (began, context) = (Instant::now(), self.context);
        let source = self.servers.sources.get(source_idx).await?;
        let waiting = async {
            let end = source.binlog_end().await?;
            // The GTIDs may lack the last transactions before the position. Replication need not reach the position
            // itself if only a rotation precedes it, so later GTIDs are awaited instead.
            if !context.reach(source_idx, &end).await?.position.has_reached(&end.position)
                && !context.reaches_position_soon(source_idx, &end).await
            {
                context.reach(source_idx, &source.binlog_end().await?).await?;
            }
            Ok(end)
        };
        let end = Box::pin(waiting).await;
        self.turn.discount(began.elapsed());
        let _included = self.servers.take_latency();
        if source_idx == OWN && end.is_ok() {
            context.shared().caught_up_at = Some(Instant::now());
        }
        end
    }
}
