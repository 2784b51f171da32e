//! Starts the validator: beside replication, or once after a task that only copies. A validation
//! error never stops the subtask.
//!
//! The subtask's peers are needed to validate target tables that merge several sources. `Ownership`
//! holds the configuration of the current run, and `desired` the latest assignment from the
//! DM-master leader. The `Inbox` receives replication's progress.
//!
//! The sweeper is started here too, because it is part of the validator's crate and needs the same
//! peers.

use std::{collections::BTreeSet, sync::Arc};

use dm_model::SourceId;
use dm_mysql::connector::background;
use dm_runtime::Tasks;
use dm_subtask::{
    assignment::{Assignment, PeerFiles},
    end::{Stop, UnitEnd},
    ownership::Ownership,
    validation::subtask,
};
use dm_validator::{Inbox, Replication};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;

/// Validates beside replication until the handle is dropped. The validator restarts when the task's
/// sources change.
pub(super) fn spawn(ownership: &Ownership, mut inbox: Inbox) -> AbortOnDropHandle<()> {
    let mut subtask = subtask(ownership, Replication::Running);
    let mut desired = ownership.context.desired.clone();
    let others = other_sources(ownership);
    let key = ownership.context.secret_key.clone();
    let starts = ownership.context.start_slot.queue().clone();
    let validate = async move {
        starts.yield_to_starts().await;

        loop {
            let assignment = desired.borrow_and_update().clone();
            subtask.peers =
                assignment.peer_source_yamls.resolve(&assignment.task_yaml, &key, &subtask.config);

            let known = &assignment.peer_source_yamls;
            let changed = peers_changed(&mut desired, known, &others);
            tokio::select! {
                biased;
                true = changed => {}
                never = Box::pin(dm_validator::run(subtask.clone(), &mut inbox)) => match never {},
            }
        }
    };

    AbortOnDropHandle::new(Tasks::new().spawn("validator", background::run(validate)))
}

/// Deletes the rows of departed shards until the handle is dropped. Unlike validation, that begins
/// during the full copy.
pub(super) fn spawn_sweeper(ownership: Arc<Ownership>) -> AbortOnDropHandle<()> {
    let mut desired = ownership.context.desired.clone();
    let others = other_sources(&ownership);
    let sweep = async move {
        loop {
            let known = desired.borrow_and_update().peer_source_yamls.clone();
            let subtask = subtask(&ownership, Replication::Running);
            let fence = Arc::clone(&ownership.target);
            let announce = |swept| ownership.context.cell.recent_ddls().swept(swept);

            let changed = peers_changed(&mut desired, &known, &others);
            tokio::select! {
                biased;
                true = changed => {}
                never = Box::pin(dm_validator::sweep(subtask, fence, announce)) => match never {},
                never = Box::pin(dm_syncer::show_sweeps(&ownership)) => match never {},
            }
        }
    };

    AbortOnDropHandle::new(Tasks::new().spawn("sweeper", background::run(sweep)))
}

/// They are the same for as long as the ownership lasts.
fn other_sources(ownership: &Ownership) -> BTreeSet<SourceId> {
    ownership.others.rules().iter().map(|rules| rules.source.clone()).collect()
}

/// Waits until one of the task's `others` is started, stopped or updated. The worker's list also
/// has the sources of its other tasks, which are no reason to interrupt this one. Returns false if
/// the subtask ends.
async fn peers_changed(
    desired: &mut watch::Receiver<Assignment>,
    known: &PeerFiles,
    others: &BTreeSet<SourceId>,
) -> bool {
    let is_peer = |id: &SourceId| others.contains(id);
    desired.wait_for(|it| it.peer_source_yamls.has_changed_since(known, is_peer)).await.is_ok()
}

/// Compares the result of a task that only copies.
pub(super) async fn compare_copy(ownership: &Ownership, stop: &Stop) -> UnitEnd {
    if !ownership.config.mode.has_source() {
        return UnitEnd::Finished;
    }

    let location =
        ownership.context.cell.read().load().map(|load| load.location.clone()).unwrap_or_default();
    let subtask = subtask(ownership, Replication::CopyOnly(location));
    tokio::select! {
        biased;
        () = stop.requested() => UnitEnd::Drained,
        compared = background::run(dm_validator::finish_pass(subtask)) => {
            if let Err(error) = compared {
                warn!(%error, "the copy is complete, but could not be validated");
            }
            UnitEnd::Finished
        }
    }
}
