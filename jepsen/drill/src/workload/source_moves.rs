//! W4: while clients write, sources are moved from worker to worker, unless a step of the plan
//! requires the cluster to move them itself.
//!
//! It counts the moves. If one is refused, because the other worker is unavailable or nobody leads,
//! the next one follows soon.

use std::{sync::Arc, time::Duration};

use anyhow::{Context, Result};
use dm_tests::wait;
use tokio::{sync::Mutex, task::JoinHandle};

use super::Record;
use crate::{
    data::{self, N_SOURCES},
    environment::Environment,
};

/// How often to check whether the clients have stopped.
const LOOK: Duration = Duration::from_millis(100);
/// The time limit of one move: to find the worker of the source, and to send the command.
const LIMIT: Duration = Duration::from_secs(12);
/// Between two questions whether the moved subtasks have started.
const START_PACE: Duration = Duration::from_secs(1);

/// Moves the sources in turn until the record is stopped. Returns the number of moves. A move is
/// left out while somebody else holds `placement`.
pub fn start(
    env: &Arc<Environment>,
    record: &Record,
    every: Duration,
    placement: Arc<Mutex<()>>,
) -> JoinHandle<u64> {
    let env = Arc::clone(env);
    let record = record.clone();

    tokio::spawn(async move {
        let mut n_moved = 0;
        for k in (1..=N_SOURCES).cycle() {
            let due = tokio::time::Instant::now() + every;
            while tokio::time::Instant::now() < due {
                if record.is_stopped() {
                    return n_moved;
                }
                tokio::time::sleep(LOOK).await;
            }

            let Ok(held) = placement.try_lock() else { continue };
            let sent = tokio::time::timeout(LIMIT, send_on(&env, k)).await;
            drop(held);

            if let Ok(Ok(())) = sent {
                n_moved += 1;

                // On a busy machine a start may take longer than `every`. Then no subtask would
                // ever replicate.
                let is_over =
                    || async { Ok((record.is_stopped() || env.replicates().await?).then_some(())) };
                let _late = wait::until_every(
                    record.pace(START_PACE),
                    "the moved subtasks",
                    LIMIT,
                    is_over,
                )
                .await;
            }
        }

        n_moved
    })
}

/// Moves a source to a worker that does not have it.
async fn send_on(env: &Environment, k: u64) -> Result<()> {
    let here = env.owner(k, LIMIT).await?;
    let there = env
        .nodes()
        .worker_names()
        .into_iter()
        .find(|name| *name != here)
        .context("find another worker")?;

    env.dmctl().ok(&["transfer-source", &data::source_id(k), &there]).await.map(|_| ())
}
