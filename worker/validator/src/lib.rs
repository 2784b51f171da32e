//! The validator: compares a subtask's source tables with their target tables while both are written to.
//!
//! It is the I/O layer around [`dm_validation`], and docs/internals/validation.md explains its rule. It has its own
//! connections and binlog stream, and writes only its meta tables. No failure here reaches replication.
//!
//! A `session` owns the results and starts jobs: a `scan` per table, and the `follower` of changed rows. Both pass keys
//! to `compare`. A `repair` has replication write its rows during a `hold`. The `target_watch` notices other writers.
//!
//! A mismatch counts as a difference only if neither replication lag nor a concurrent change explains it.

mod binlog;
mod catalog;
mod compare;
mod context;
mod error;
mod follower;
mod handle;
mod headroom;
mod hold;
mod job;
mod pace;
mod repair;
mod scan;
mod servers;
mod session;
mod subtask;
mod target_watch;

use std::{convert::Infallible, sync::Arc, time::Duration};

use dm_config::SubtaskConfig;
use dm_model::{Pauses, error::Report};
use dm_store::validation::ValidationStore;
use tokio::time::{Instant, sleep};
use tracing::warn;

use self::{error::Error, session::Session};
pub use self::{
    handle::{Applied, Handle, Inbox},
    hold::{HoldRequest, RepairTarget, RepairWrite},
    repair::blocker::Blocker,
    subtask::{Replication, Subtask},
};

const LONGEST_PAUSE: Duration = Duration::from_secs(10);
const PAUSES: Pauses = Pauses::new(Duration::from_millis(250), LONGEST_PAUSE);
/// A comparison without replication gives up after so many failures.
const MAX_ATTEMPTS: u32 = 5;

/// Validates beside replication until the future is dropped. Every failure is shown in the status and retried.
pub async fn run(subtask: Subtask, inbox: &mut Inbox) -> Infallible {
    let (subtask, mut pauses) = (Arc::new(subtask), PAUSES);
    loop {
        let began = Instant::now();
        let _shown = attempt(&subtask, inbox).await;
        if began.elapsed() > LONGEST_PAUSE {
            pauses.reset();
        }
        sleep(pauses.after_failure()).await;
    }
}

/// Completes the current round of a subtask that is not replicating, and stores the results.
///
/// # Errors
/// A server has failed repeatedly.
pub async fn finish_round(subtask: Subtask) -> Result<(), Report> {
    let (subtask, (_handle, mut inbox), mut pauses) = (Arc::new(subtask), Handle::new(), PAUSES);
    for _ in 1..MAX_ATTEMPTS {
        if attempt(&subtask, &mut inbox).await.is_ok() {
            return Ok(());
        }
        sleep(pauses.after_failure()).await;
    }
    attempt(&subtask, &mut inbox).await
}

/// Compares all rows of a paused or finished subtask, without a budget, and stores the results. Its source must
/// take no writes. An unfinished round is completed instead, so an interrupted call loses no work. `peers` are the task's other subtasks.
///
/// # Errors
/// The subtask has never run, or a server has failed repeatedly.
pub async fn compare_idle(config: SubtaskConfig, peers: Vec<SubtaskConfig>) -> Result<(), Report> {
    let prepare = async {
        let mut store = ValidationStore::connect(&config).await?;
        let epoch = store.owner().await?.ok_or(Error::NeverRun)?;
        let status = store.status().await?;
        if status.finished_round >= status.round {
            store.request_round().await?;
        }
        Ok::<_, Error>(epoch)
    };
    let epoch = Box::pin(prepare).await.map_err(|error| error.to_report())?;
    let (others, limiter, headroom) = Default::default();
    let subtask = Subtask {
        config,
        peers,
        others,
        epoch,
        replication: Replication::Idle,
        relay: dm_relay::Relay::default(),
        limiter,
        headroom,
    };
    Box::pin(finish_round(subtask)).await
}

async fn attempt(subtask: &Arc<Subtask>, inbox: &mut Inbox) -> Result<(), Report> {
    let session = Box::pin(async { Session::open(Arc::clone(subtask), inbox).await?.run().await });
    let Err(error) = job::catch_panic(session).await else { return Ok(()) };
    inbox.lacks_connections |= error.is_connection_limit();
    let report = error.to_report();
    inbox.status.send_modify(|status| {
        if status.error.replace(report.clone()).as_ref() != Some(&report) {
            warn!(error = %report, "validation failed and will be retried");
        }
    });
    Err(report)
}
