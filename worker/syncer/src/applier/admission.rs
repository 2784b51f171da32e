//! Makes the appliers of a stream wait while one of them runs alone.
//! [`dm_replication::apply::contention`] decides when that is.

use std::{pin::pin, time::Duration};

use dm_replication::apply::contention::Admission;
use dm_store::fence::Applier;
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::{Instant, timeout},
};

/// More than a stream has appliers. An attempt takes one permit, or all to run alone.
const N_PERMITS: u32 = 1 << 16;
/// A transaction that hangs in the target holds up the other appliers at most this long.
const MAX_WAIT: Duration = Duration::from_secs(60);

/// Admits the attempts of one stream's appliers in the order of their arrival.
#[derive(Debug)]
pub(crate) struct AdmissionQueue(Semaphore);

impl AdmissionQueue {
    pub(crate) fn new() -> Self {
        Self(Semaphore::new(N_PERMITS as usize))
    }

    /// Waits until an attempt may begin, and keeps the applier's connection alive meanwhile. `None`
    /// after [`MAX_WAIT`]; the attempt then runs beside the others.
    pub(super) async fn enter(
        &self,
        admission: Admission,
        applier: &mut Applier,
    ) -> Option<SemaphorePermit<'_>> {
        let n_permits = match admission {
            Admission::Concurrent => 1,
            Admission::Exclusive => N_PERMITS,
        };
        let mut acquire = pin!(self.0.acquire_many(n_permits));
        let since = Instant::now();

        while since.elapsed() < MAX_WAIT {
            if let Ok(permits) = timeout(Applier::PING_INTERVAL, &mut acquire).await {
                return Some(permits.expect("invariant: nothing closes the semaphore"));
            }
            applier.ping().await;
        }

        None
    }
}
