//! Describes a subtask to the validator.

use dm_validator::{Replication, Subtask};

use crate::ownership::Ownership;

/// The validator's input, with the current peers.
pub fn subtask(ownership: &Ownership, replication: Replication) -> Subtask {
    let config = ownership.config.clone();
    let others = ownership.others.clone();
    let limiter = ownership.context.cell.throttle().validation.clone();
    // A clone, because the supervisor could not send a new assignment while peers are parsed.
    let desired = ownership.context.desired.borrow().clone();

    Subtask {
        config,
        peers: desired.peer_source_yamls.resolve(
            &desired.task_yaml,
            &ownership.context.secret_key,
            &ownership.config,
        ),
        others,
        epoch: ownership.context.assignment.epoch,
        replication,
        applies_cascades: ownership.applies_cascades(),
        relay: ownership.context.cell.relay().clone(),
        limiter,
        headroom: ownership.context.cell.throttle().headroom.clone(),
        row_permits: ownership.validator.row_permits(),
    }
}
