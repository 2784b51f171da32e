//! Starts the validator: beside replication, or once after a task that only copies. A validation error never stops the
//! subtask.
//!
//! The subtask's peers are needed to validate target tables that merge several sources. `Ownership` holds the
//! configuration of the current run, and `desired` the latest assignment from the DM-master leader. The `Inbox`
//! receives replication's progress.

use dm_config::{SourceConfig, SubtaskConfig, TaskConfig};
use dm_runtime::Tasks;
use dm_subtask::{
    assignment::{Assignment, PasswordKey},
    end::{Stop, UnitEnd},
    ownership::Ownership,
};
use dm_validator::{Inbox, Replication, Subtask};
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;

/// Validates beside replication until the handle is dropped. The validator restarts when the task's sources change.
pub(super) fn spawn(ownership: &Ownership, mut inbox: Inbox) -> AbortOnDropHandle<()> {
    let mut subtask = subtask(ownership, Replication::Running);
    let (mut desired, key) = (ownership.context.desired.clone(), ownership.context.secret_key.clone());
    let validate = async move {
        loop {
            let assignment = desired.borrow_and_update().clone();
            subtask.peers = peers(&assignment, &key, &subtask.config);
            let changed =
                async { desired.wait_for(|it| it.peer_source_yamls != assignment.peer_source_yamls).await.is_ok() };
            tokio::select! {
                biased;
                true = changed => {}
                never = Box::pin(dm_validator::run(subtask.clone(), &mut inbox)) => match never {},
            }
        }
    };
    AbortOnDropHandle::new(Tasks::new().spawn("validator", Box::pin(validate)))
}

/// Compares the result of a task that only copies.
pub(super) async fn compare_copy(ownership: &Ownership, stop: &Stop) -> UnitEnd {
    if !ownership.config.mode.has_source() {
        return UnitEnd::Finished;
    }
    let location = ownership.copy.as_ref().map(|copy| copy.location.clone()).unwrap_or_default();
    let subtask = subtask(ownership, Replication::CopyOnly(location));
    tokio::select! {
        biased;
        () = stop.requested() => UnitEnd::Drained,
        compared = Box::pin(dm_validator::finish_round(subtask)) => {
            if let Err(error) = compared {
                warn!(%error, "the copy is complete, but could not be validated");
            }
            UnitEnd::Finished
        }
    }
}

/// The validator's input, with the current peers.
pub(super) fn subtask(ownership: &Ownership, replication: Replication) -> Subtask {
    let (config, others) = (ownership.config.clone(), ownership.others.clone());
    let limiter = ownership.context.cell.throttle().validation.clone();
    Subtask {
        config,
        peers: peers(&ownership.context.desired.borrow(), &ownership.context.secret_key, &ownership.config),
        others,
        epoch: ownership.context.assignment.epoch,
        replication,
        relay: ownership.source.relay.clone(),
        limiter,
    }
}

/// The task's other subtasks. Sources of other tasks do not resolve.
fn peers(assignment: &Assignment, key: &PasswordKey, own: &SubtaskConfig) -> Vec<SubtaskConfig> {
    let Ok((task, _)) = TaskConfig::parse(&assignment.task_yaml) else { return Vec::new() };
    let resolve = |yaml: &String| SubtaskConfig::resolve(&task, &SourceConfig::parse(yaml).ok()?.0, key.known()).ok();
    assignment.peer_source_yamls.iter().filter_map(resolve).filter(|peer| peer.id != own.id).collect()
}
