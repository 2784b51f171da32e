//! The validator: compares a subtask's source tables with their target tables while both are being
//! written to.
//!
//! # The problem
//!
//! Before an application moves to the target, its owner wants evidence that the target has the same
//! rows as the source. Replication is designed to guarantee that, but it may have a bug, the target
//! may convert a value, and somebody else may write to the target. The evidence must therefore come
//! from the rows themselves.
//!
//! Comparing two tables is easy if neither changes. But the source is in production, and the target
//! is always some way behind it. Any two reads, one on each side, see different moments, so a row
//! that differs may be damaged or merely late. A validator that confuses the two is useless in
//! either direction: operators learn to ignore false reports, and a missed difference is lost data.
//!
//! # Simple solutions that fail
//!
//! *Stop the application, and then compare.* This is correct, but the outage lasts as long as it
//! takes to read every row, which may be hours.
//!
//! *Compare two snapshots at the same binlog position.* MySQL cannot report the position of a
//! snapshot without a lock that stops all writers. Replication would also have to wait at that
//! position, so validation would cause lag.
//!
//! *Compare again later, and report the rows that still differ.* The original DM does this for 30
//! minutes. A row that changes every second differs at almost every attempt, whether it is damaged
//! or not, so it is never judged. And a cutover cannot wait that long for its answer.
//!
//! *Read the source, wait until replication has caught up, and read the target.* Now the target
//! cannot be too old. But replication does not stop there, so the target may be too new.
//!
//! # The solution
//!
//! The last attempt lacks only one thing. If the target's row is correct but newer, the source has
//! had that row at some time after the first read, and its binlog says so. The validator therefore
//! does not ask whether two rows are equal. It asks whether the target's row is *one of the
//! versions* that the source has had during the comparison:
//!
//! 1. Note where the source's binlog ends.
//! 2. Read the row from the source.
//! 3. Wait until replication has applied everything that the source has logged by now.
//! 4. Read the row from the target. If it is the same, the row is correct.
//! 5. Otherwise read the binlog from the position of step 1 to its present end, the window. If a
//!    change in it gives the row the target's values, the target was merely newer. If none does,
//!    the row is a difference.
//!
//! No step takes a lock or pauses replication, and a row that changes all the time is judged like
//! any other.
//!
//! Two kinds of change escape the window. A transaction is written to the binlog before other
//! sessions can see it, for seconds under semi-synchronous replication. It may precede the window,
//! be missing in step 2, and yet reach the target. So step 2 also reads with READ UNCOMMITTED, and
//! a target row that matches that read is compared again later. And most servers do not log the
//! rows that a foreign key's cascade changes. So the children of such a key are read a second time,
//! and the window is also searched for changes of their parents.
//!
//! [`dm_validation::rule`] has these steps as data. A model beside it explores their interleavings
//! with transactions and replication. It also shows that the rule raises false alarms without the
//! uncommitted read, the wait, the second read or the window.
//!
//! # From one row to all rows
//!
//! The steps are too expensive for every row, so they are applied only to suspects. A scan reads a
//! table in chunks and compares sums of row hashes, which yields the keys that differ at first
//! sight.
//!
//! A scan is outdated as soon as it ends. So the follower reads the source's binlog, compares each
//! row that changes, and stores the location that it has reached. If every table has been scanned
//! and no difference is open, the subtask is valid up to that location. A cutover then waits only
//! for the follower to compare the last few changes.
//!
//! The follower has its own binlog stream, although replication decodes the same events. If it took
//! its keys from replication, a change that replication loses would never be compared. For the same
//! reason the validator has its own connections. Through the [`Handle`] it learns how far
//! replication has come, and none of its failures stops replication. It does not see a write that
//! bypasses the source's binlog until the next scan of that table.
//!
//! # Where to read on
//!
//! `session` is the main loop, which stores the results and starts the jobs: a `scan` for each
//! table, and the `follower`. Both pass their suspects to `compare`, which executes the steps.
//! `context` keeps the jobs within their budget. A `repair` has replication write a correct row
//! during a `hold`, and `target_watch` notices other writers in the target's binlog.
//! docs/internals/validation.md covers merged tables, tables without a key and the remaining
//! limits, and ADR 43 records the decision. A rollback by comparison uses the same scan and
//! statements in [`reconcile`], and [`sweep()`] deletes the rows of departed shards.

mod binlog;
mod catalog;
mod compare;
mod context;
mod error;
mod follower;
mod handle;
mod hold;
mod job;
mod pace;
mod repair;
mod scan;
mod servers;
mod session;
mod subtask;
mod sweep;
mod target_watch;

use std::{sync::Arc, time::Duration};

use dm_config::SubtaskConfig;
use dm_model::{ExponentialBackoff, error::Report};
use dm_store::validation::ValidationStore;
use dm_validation::record::Settings;
use tokio::time::{Instant, sleep};
use tracing::warn;

use self::{
    error::Error,
    session::{Session, standby},
};
pub use self::{
    handle::{Applied, Handle, Inbox},
    hold::{HoldRequest, RepairFailure, RepairTarget, RepairWrite},
    repair::{blocker::Blocker, reconcile::reconcile},
    session::standby::wait_for_departures,
    subtask::{Replication, Subtask},
    sweep::sweep,
};

const LONGEST_PAUSE: Duration = Duration::from_secs(10);
const BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(250), LONGEST_PAUSE);
/// The pauses start over after a session that has lasted this long. A login that times out must not
/// count as one.
const STEADY: Duration = Duration::from_secs(60);
/// A comparison without replication gives up after so many failures.
const MAX_ATTEMPTS: u32 = 5;

/// Validates beside replication until the future is dropped. Every failure is shown in the status
/// and retried.
pub async fn run(subtask: Subtask, inbox: &mut Inbox) -> ! {
    let subtask = Arc::new(subtask);
    let mut backoff = BACKOFF;
    loop {
        let began = Instant::now();
        if let Ok(settings) = attempt(&subtask, inbox).await {
            Box::pin(standby::wait(&subtask.config, &settings, inbox)).await;
            backoff.reset();
            continue;
        }

        if began.elapsed() > STEADY {
            backoff.reset();
        }
        sleep(backoff.after_failure()).await;
    }
}

/// Completes the current pass of a subtask that is not replicating, and stores the results.
///
/// # Errors
/// A server has failed repeatedly.
pub async fn finish_pass(subtask: Subtask) -> Result<(), Report> {
    let subtask = Arc::new(subtask);
    let (_handle, mut inbox) = Handle::new();
    let mut backoff = BACKOFF;
    for _ in 1..MAX_ATTEMPTS {
        if attempt(&subtask, &mut inbox).await.is_ok() {
            return Ok(());
        }
        sleep(backoff.after_failure()).await;
    }

    attempt(&subtask, &mut inbox).await.map(drop)
}

/// Compares all rows of a paused or finished subtask, without a budget, and stores the results. Its
/// source must take no writes. An unfinished pass is completed instead, so an interrupted call
/// loses no work. `peers` are the task's other subtasks.
///
/// # Errors
/// The subtask has never run, or a server has failed repeatedly.
pub async fn compare_idle(
    config: SubtaskConfig,
    peers: Vec<Arc<SubtaskConfig>>,
) -> Result<(), Report> {
    let prepare = async {
        let mut store = ValidationStore::connect(&config).await?;
        let epoch = store.owner().await?.ok_or(Error::NeverRun)?;
        let status = store.status().await?;
        if status.finished_pass >= status.pass {
            store.request_pass().await?;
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
        applies_cascades: false,
        relay: dm_relay::Relay::default(),
        limiter,
        headroom,
        row_permits: Default::default(),
    };

    Box::pin(finish_pass(subtask)).await
}

/// Runs a session until it has no more work, and returns its last settings.
async fn attempt(subtask: &Arc<Subtask>, inbox: &mut Inbox) -> Result<Settings, Report> {
    let session = Box::pin(async { Session::open(Arc::clone(subtask), inbox).await?.run().await });
    let error = match job::catch_panic(session).await {
        Ok(settings) => return Ok(settings),
        Err(error) => error,
    };
    inbox.lacks_connections |= error.is_connection_limit();

    let report = error.to_report();
    inbox.status.send_modify(|status| {
        if status.error.replace(report.clone()).as_ref() != Some(&report) {
            warn!(error = %report, "validation failed and will be retried");
        }
    });

    Err(report)
}
