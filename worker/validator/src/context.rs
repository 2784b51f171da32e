//! The state that the jobs of one validation run share, and the limits under which they work.
//!
//! Table scans, the follower of changed rows and repairs run as concurrent jobs. They query servers
//! that also serve the application and replication, so no job queries them whenever it likes. A job
//! divides its work into pieces, such as one chunk of a table, and asks the [`Context`] for a
//! [`Checkout`] before each piece. The call returns when the limits allow more work, and the
//! checkout carries the connections for it.
//!
//! A context lives until the first failure of a server. The next run creates a new one, so neither
//! a connection nor an assumption about a server outlives an error.

mod checkout;
mod meter;
mod pool;
mod replication_wait;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use dm_model::{TableName, UnixMillis};
use dm_mysql::LargeRows;
use dm_validation::{
    record::Urgency,
    table_results::{CascadeTracker, TableResults},
};
use parking_lot::Mutex;
use tokio::{
    sync::{Semaphore, SemaphorePermit, watch},
    time::{sleep, timeout},
};

pub(crate) use self::{
    checkout::{Checkout, Cost},
    meter::ChunkCounter,
};
use self::{meter::PassMeter, pool::Pool, replication_wait::ReplicationWait};
use crate::{
    catalog::Catalog,
    error::Result,
    handle::{Inbox, Progress},
    pace::Pace,
    subtask::{OWN, Subtask},
};

/// The pause between two iterations of a job while a cutover waits. It is short because it adds to
/// the outage.
const CUTOVER_PAUSE: Duration = Duration::from_millis(10);
/// The same while only a checklist waits.
const CHECKLIST_PAUSE: Duration = Duration::from_millis(100);

pub(crate) struct Context {
    pub(crate) subtask: Arc<Subtask>,
    /// What the subtask's replication has reported last.
    pub(crate) progress: watch::Receiver<Progress>,
    pub(crate) pool: Pool,
    pub(crate) meter: PassMeter,
    /// Limits the memory of all scans together.
    pub(crate) large_rows: LargeRows,
    /// The budget of scans and repairs.
    pub(crate) scan_pace: Pace,
    /// The budget of the follower. It is separate, so that changed rows do not queue behind the
    /// chunks of a scan.
    pub(crate) change_pace: Pace,
    /// Tracks the tables that a cascade may have changed since their scan. Scans add the tables
    /// from which cascades can reach theirs, and the follower adds the changes of those tables.
    pub(crate) cascades: Mutex<CascadeTracker>,
    /// When the follower last read a row event of each table, since the session last took this.
    pub(crate) last_events: Mutex<BTreeMap<TableName, UnixMillis>>,
    /// One permit for each piece of a scan that may run at the same time (`worker-count`).
    scan_permits: Semaphore,
    replication: ReplicationWait,
    urgency: watch::Receiver<Urgency>,
    catalog: Mutex<Arc<Catalog>>,
    given_up: Mutex<BTreeSet<TableName>>,
    miscomputed: Mutex<BTreeMap<TableName, Vec<String>>>,
    /// The tables whose changes the follower only counts.
    pub(crate) postponed: Mutex<BTreeSet<TableName>>,
}

impl Context {
    pub(crate) fn new(subtask: Arc<Subtask>, inbox: &Inbox) -> Self {
        Self {
            progress: inbox.progress.clone(),
            pool: Pool::new(Arc::clone(&subtask)),
            meter: PassMeter::new(),
            large_rows: LargeRows::default(),
            scan_pace: Pace::new(),
            change_pace: Pace::new(),
            scan_permits: Semaphore::new(subtask.parallelism()),
            replication: ReplicationWait::new(Arc::clone(&subtask), inbox.progress.clone()),
            urgency: inbox.urgency.subscribe(),
            cascades: Mutex::default(),
            last_events: Mutex::default(),
            catalog: Mutex::default(),
            given_up: Mutex::default(),
            miscomputed: Mutex::default(),
            postponed: Mutex::default(),
            subtask,
        }
    }

    /// Waits until another piece of a scan or of a repair may begin. Its time is added to `cost`.
    ///
    /// The budget limits the validator's share of the time, but cannot tell whether the servers
    /// have that share to spare. A backlog of replication shows that they do not. So a scan that
    /// has a budget also lets replication catch up at short intervals.
    pub(crate) async fn check_out_for_scan(&self, cost: &Cost) -> Result<Checkout<'_>> {
        let permit = self.scan_permits.acquire().await.ok();
        let mut checkout = self.check_out(&self.scan_pace, permit).await?;
        checkout.cost = cost.clone();
        if self.scan_pace.has_budget() && !self.replication.has_caught_up_recently() {
            checkout.await_replication(OWN).await?;
        }
        Ok(checkout)
    }

    /// Waits until the follower may compare more changed rows. There is only one follower, so it
    /// needs no permit.
    pub(crate) async fn check_out_for_changes(&self) -> Result<Checkout<'_>> {
        self.check_out(&self.change_pace, None).await
    }

    /// Pauses a job between two iterations for the time `usual`. An urgency cuts the pause short,
    /// also if it begins during the pause.
    pub(crate) async fn rest(&self, usual: Duration) {
        let mut urgency = self.urgency.clone();
        let becomes_urgent = async { urgency.wait_for(|it| it.is_urgent()).await.map(|it| *it) };
        if let Ok(Ok(urgency)) = timeout(usual, becomes_urgent).await {
            sleep(if urgency == Urgency::Cutover { CUTOVER_PAUSE } else { CHECKLIST_PAUSE }).await;
        }
    }

    /// Whether a job is held up by the lag of replication. The status then explains why validation
    /// does not advance.
    pub(crate) fn is_stalled(&self) -> bool {
        self.replication.is_stalled()
    }

    /// The tables to compare, as they were last listed. A later listing does not change the
    /// returned catalog.
    pub(crate) fn catalog(&self) -> Arc<Catalog> {
        Arc::clone(&self.catalog.lock())
    }

    pub(crate) fn set_catalog(&self, catalog: Arc<Catalog>) {
        *self.catalog.lock() = catalog;
    }

    /// Whether the table differs as a whole or cannot be compared. The follower skips its changes,
    /// because no single row could alter that result.
    pub(crate) fn has_given_up(&self, table: &TableName) -> bool {
        self.given_up.lock().contains(table)
    }

    pub(crate) fn set_given_up(&self, tables: BTreeSet<TableName>) {
        *self.given_up.lock() = tables;
    }

    /// The table's virtual columns for which the target is known to compute other values.
    pub(crate) fn miscomputed(&self, table: &TableName) -> Vec<String> {
        self.miscomputed.lock().get(table).into_iter().flatten().cloned().collect()
    }

    pub(crate) fn set_miscomputed(&self, results: &TableResults) {
        let tables = results.tables().filter(|table| table.miscomputed().next().is_some());
        *self.miscomputed.lock() =
            tables.map(|it| (it.source.clone(), it.miscomputed().cloned().collect())).collect();
    }

    /// How many pieces of scans and repairs are running; at least one.
    fn n_pieces(&self) -> u32 {
        (self.subtask.parallelism() - self.scan_permits.available_permits()).max(1) as u32
    }

    /// The connections are taken last, because a server may close one that is idle during a long
    /// wait for the limits.
    async fn check_out<'a>(
        &'a self,
        pace: &Pace,
        permit: Option<SemaphorePermit<'a>>,
    ) -> Result<Checkout<'a>> {
        self.subtask.limiter.ready().await;
        let work_permit = pace.work_permit().await;
        let servers = self.pool.take().await?;
        Ok(Checkout::new(self, servers, work_permit, permit))
    }
}
