//! The connections for one piece of a job's work, and the account of the time that it takes.
//!
//! The time for which a job has a checkout is charged to the budget, and the next piece is delayed
//! in proportion. The budget is meant to limit the load on the servers, so the checkout deducts the
//! time that causes none: network latency, pauses, and waits for replication.

use std::{sync::Arc, time::Duration};

use dm_feed::row_permits::{Holder, Permit};
use dm_model::Location;
use parking_lot::Mutex;
use tokio::{
    sync::SemaphorePermit,
    time::{Instant, sleep},
};

use super::Context;
use crate::{error::Result, pace::WorkPermit, servers::Servers};

/// The time that a transaction gets to finish before its rows are compared again.
const PAUSE: Duration = Duration::from_millis(200);

/// Connections to the sources and the target, checked out of the pool for one piece of work.
///
/// A checkout that is dropped closes its connections, because an error or a cancellation may have
/// left a result half read. A job that has finished its piece calls [`release`](Self::release)
/// instead.
pub(crate) struct Checkout<'a> {
    pub(crate) context: &'a Context,
    pub(crate) servers: Servers,
    /// Measures the time that is charged to the budget.
    work_permit: WorkPermit,
    pub(super) cost: Cost,
    _permit: Option<SemaphorePermit<'a>>,
}

/// The time that a job would take without a budget. Pieces that run at once share their time, so
/// the costs of all scans add up to the duration of their pass.
#[derive(Clone, Default)]
pub(crate) struct Cost(Arc<Mutex<Duration>>);

impl Cost {
    /// The time since the last call.
    pub(crate) fn take(&self) -> Duration {
        std::mem::take(&mut self.0.lock())
    }
}

impl<'a> Checkout<'a> {
    pub(super) fn new(
        context: &'a Context,
        servers: Servers,
        work_permit: WorkPermit,
        permit: Option<SemaphorePermit<'a>>,
    ) -> Self {
        Self { context, servers, work_permit, cost: Cost::default(), _permit: permit }
    }

    /// Ends the piece of work, and keeps the connections for another one.
    pub(crate) fn release(mut self) {
        *self.cost.0.lock() += self.work_permit.elapsed() / self.context.n_pieces();
        self.work_permit.discount(self.servers.take_latency());
        self.context.pool.put_back(self.servers);
    }

    /// Waits until no binlog stream holds a large row. Drop the permit before a wait for
    /// replication.
    pub(crate) async fn row_permit(&mut self) -> Permit {
        let permit = self.context.subtask.row_permits.acquire(Holder::Lookup).await;
        self.discount_wait(&permit);
        permit
    }

    pub(crate) fn discount_wait(&mut self, permit: &Permit) {
        self.work_permit.discount(permit.waited);
    }

    /// Waits briefly, so that rows which are being changed can settle.
    pub(crate) async fn pause(&mut self) {
        sleep(PAUSE).await;
        self.work_permit.discount(PAUSE);
    }

    /// Waits until the target has every change that a source has logged by now, except those of
    /// detached tables.
    ///
    /// Returns the location at which the source's binlog ended. A subtask that does not replicate
    /// has nothing to wait for, and gets an empty location.
    pub(crate) async fn await_replication(&mut self, source_idx: usize) -> Result<Location> {
        if !self.context.subtask.is_replicating() {
            return Ok(Location::default());
        }

        self.work_permit.discount(self.servers.take_latency());
        let began = Instant::now();
        let source = self.servers.sources.get(source_idx).await?;
        let end = Box::pin(self.context.replication.until_caught_up(source_idx, source)).await;

        // The whole wait is deducted. That includes the latency of its queries, which must not be
        // deducted again.
        self.work_permit.discount(began.elapsed());
        let _deducted = self.servers.take_latency();
        end
    }
}
