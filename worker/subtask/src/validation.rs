//! Describes a subtask to the validator. Its *peers*, the task's other subtasks, are needed for
//! target tables that merge several sources.

use dm_config::{SourceConfig, SubtaskConfig, TaskConfig};
use dm_validator::{Replication, Subtask};

use crate::{assignment::PasswordKey, ownership::Ownership};

/// The validator's input, with the current peers.
pub fn subtask(ownership: &Ownership, replication: Replication) -> Subtask {
    let config = ownership.config.clone();
    let others = ownership.others.clone();
    let limiter = ownership.context.cell.throttle().validation.clone();
    let desired = ownership.context.desired.borrow();

    Subtask {
        config,
        peers: peers(
            &desired.task_yaml,
            &desired.peer_source_yamls,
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

/// The task's other subtasks. `source_yamls` may include sources of other tasks; these do not
/// resolve, and are left out.
pub fn peers(
    task_yaml: &str,
    source_yamls: &[String],
    key: &PasswordKey,
    own: &SubtaskConfig,
) -> Vec<SubtaskConfig> {
    let Ok((task, _)) = TaskConfig::parse(task_yaml) else { return Vec::new() };
    let resolve = |yaml: &String| {
        let mut peer =
            SubtaskConfig::resolve(&task, &SourceConfig::parse(yaml).ok()?.0, key.known()).ok()?;

        // A peer may not have chosen its real tables yet. Only those matter here that are shards
        // like ours, and they have the same name in some database.
        let names = own.real_tables.iter().map(|name| name.table.as_str());
        peer.real_tables = names.map(|name| dm_model::TableName::new("", name)).collect();
        Some(peer)
    };
    source_yamls.iter().filter_map(resolve).filter(|peer| peer.id != own.id).collect()
}
