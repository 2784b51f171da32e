//! The sweep: finishes pending [departures](dm_fence::departure) by deleting the departed shards'
//! rows from their merged tables.
//!
//! It runs beside replication, whatever the mode of validation is, and learns everything from the
//! meta tables. Each iteration advances every `traversal` by the step that [`dm_merge::sweep`]
//! chooses: `marked` deletes by the shard column, and `proof` executes the rule of
//! [`dm_validation::sweep`]. A failure only delays the departures, and is stored with them. A new
//! owner begins each traversal again.
//!
//! For a shard without a mark, the sweep must prove that no present shard has a row's key
//! (internals/validation.md, "The sweep").

mod deletion;
mod extra_rows;
mod marked;
mod permits;
mod proof;
mod routes;
mod run;
mod survey;
mod target_window;
mod traversal;
mod window;

use std::{sync::Arc, time::Duration};

use dm_fence::departure::State;
use dm_merge::sweep::{Method, Swept};
use dm_model::{ExponentialBackoff, error::Chain};
use dm_store::fence::FenceTarget;
use tokio::time::sleep;
use tracing::warn;

use self::{run::Run, traversal::Traversal};
use crate::{error::Result, job::catch_panic, session::standby, subtask::Subtask};

const BACKOFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(250), Duration::from_secs(2));

/// Sweeps until the future is dropped. `fence` is that of the subtask's current ownership.
/// `announce` gets each sweep that has deleted all its rows.
pub async fn sweep(
    subtask: Subtask,
    fence: Arc<FenceTarget>,
    announce: impl Fn(Swept) + Send + Sync,
) -> ! {
    let subtask = Arc::new(subtask);
    let mut backoff = BACKOFF;

    loop {
        if standby::wait_for_departures(&subtask.config).await {
            match catch_panic(Box::pin(sweep_pending(&subtask, &fence, &announce))).await {
                Ok(()) => backoff.reset(),
                Err(error) => warn!(error = %Chain(&error), "the sweep failed and will be retried"),
            }
        }
        sleep(backoff.after_failure()).await;
    }
}

/// Returns when the task has no pending departure. The traversals last only as long as the
/// connection to the meta tables, because another target server may lack their deletions.
async fn sweep_pending(
    subtask: &Arc<Subtask>,
    fence: &FenceTarget,
    announce: &(dyn Fn(Swept) + Send + Sync),
) -> Result<()> {
    let mut run = Box::pin(Run::connect(subtask, fence, announce)).await?;
    let mut traversals: Vec<Traversal> = Vec::new();
    let mut backoff = BACKOFF;

    loop {
        let records = run.store.roster().await?;
        if records.departures.iter().all(|stored| stored.departure.state != State::Pending) {
            return Ok(());
        }

        run.is_urgent = run.store.is_urgent().await?;
        traversal::assign(&mut traversals, &run.routes, &records, run.ignores_case);
        Box::pin(permits::obtain(&mut run, &mut traversals)).await?;

        let (by_mark, by_proof): (Vec<&mut Traversal>, Vec<&mut Traversal>) = traversals
            .iter_mut()
            .filter(|it| it.is_due())
            .partition(|it| it.sweep.method == Method::Mark);
        for traversal in by_mark {
            let outcome = Box::pin(marked::advance(&mut run, traversal)).await;
            traversal.outcome = Some(run.note(outcome));
        }
        Box::pin(proof::advance(&mut run, by_proof)).await;

        let mut has_advanced = false;
        for traversal in &mut traversals {
            has_advanced |= Box::pin(run.conclude(traversal)).await?;
        }

        run.disconnect();
        if has_advanced {
            backoff.reset();
        } else {
            sleep(backoff.after_failure()).await;
        }
    }
}
