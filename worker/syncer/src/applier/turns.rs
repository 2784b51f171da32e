//! Lets a transaction that keeps failing on row locks run alone (ADR 158).
//!
//! Batches without a common key can still block each other, because InnoDB also locks gaps and the
//! neighbours of a unique value. If they run longer than the lock wait timeout, each retry may
//! roll back another batch, and none commits. Turns affect only speed, never the order of changes.

use std::{pin::pin, time::Duration};

use dm_mysql::error_number::{self, FailureKind};
use dm_store::fence::{Applier, ApplierOutcome};
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::{Instant, timeout},
};

/// More than a stream has appliers. An attempt takes one permit, or all to run alone.
const N_PERMITS: u32 = 1 << 16;
/// A transaction that hangs in the target holds up the other appliers at most this long.
const MAX_WAIT: Duration = Duration::from_secs(60);
/// The appliers' lock wait timeout. A deadlock between short transactions is cheaper to retry.
const FIRST_PATIENCE: Duration = Duration::from_secs(1);

/// Admits the attempts of one stream's appliers in the order of their arrival.
#[derive(Debug)]
pub(crate) struct Turns(Semaphore);

/// The attempts of one transaction.
#[derive(Debug)]
pub(super) struct Attempts<'a> {
    turns: &'a Turns,
    permits: Option<SemaphorePermit<'a>>,
    start: Instant,
    /// A conflict this long after `start` makes the next attempt run alone.
    patience: Duration,
    is_alone: bool,
}

impl Turns {
    pub(crate) fn new() -> Self {
        Self(Semaphore::new(N_PERMITS as usize))
    }

    pub(super) fn attempts(&self) -> Attempts<'_> {
        Attempts {
            turns: self,
            permits: None,
            start: Instant::now(),
            patience: FIRST_PATIENCE,
            is_alone: false,
        }
    }
}

impl Attempts<'_> {
    /// Waits until the next attempt may begin, and keeps the applier's connection alive meanwhile.
    pub(super) async fn begin(&mut self, applier: &mut Applier) {
        let n_permits = if self.is_alone { N_PERMITS } else { 1 };
        let mut turn = pin!(self.turns.0.acquire_many(n_permits));
        let since = Instant::now();

        while since.elapsed() < MAX_WAIT {
            if let Ok(permits) = timeout(Applier::PING_INTERVAL, &mut turn).await {
                self.permits = permits.ok();
                return;
            }
            applier.ping().await;
        }
    }

    /// Ends the attempt's turn, and decides whether a retry runs alone.
    pub(super) fn end(&mut self, outcome: &ApplierOutcome) {
        let had_turn = self.permits.take().is_some();
        let age = self.start.elapsed();

        // If it has failed alone, the lock belongs to another client. The other appliers then stop
        // for it less and less often.
        if had_turn && self.is_alone {
            self.patience = age * 4;
        }

        let is_conflict = matches!(
            outcome,
            ApplierOutcome::NotCommitted { error }
                if error.number().map(error_number::kind) == Some(FailureKind::Conflict)
        );
        self.is_alone = is_conflict && age >= self.patience;
    }
}
