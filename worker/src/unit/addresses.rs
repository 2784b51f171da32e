//! Keeps each run of a subtask on one server of the source and one of the target, and ends the run
//! when another of the configured addresses must be used (ADR 86). That closes all its connections,
//! also those to a server that hangs or that still answers after its demotion.
//!
//! `listed` is the configuration with all addresses, and `pinned` the one with the chosen servers.

use std::time::Duration;

use dm_config::{SubtaskConfig, db::DbConfig};
use dm_model::error::{Class, Code, Level, Report, Retry, Scope};
use dm_mysql::addresses::{locate, locate_target, moved};
use dm_subtask::{
    assignment::{Assignment, PasswordKey},
    config::ResolvedSubtask,
    context::UnitContext,
    end::{Stop, UnitEnd},
    status::{AddressesInUse, StatusCell},
};
use tokio::{task::spawn_blocking, time::timeout};
use tracing::info;

/// For the transactions in flight. A drain may also wait for the lost server, so it is short.
const DRAIN_LIMIT: Duration = Duration::from_secs(1);
/// Limits the rate of attempts if runs fail for a reason that a poll does not see.
const MIN_PAUSE: Duration = Duration::from_secs(1);

/// Ends a run that the supervisor repeats at once.
pub(crate) const MOVED: Code = Code::new(
    61865,
    Class::Database,
    Scope::NotSet,
    Level::Low,
    "None is needed: the task continues automatically.",
);

/// Runs the units with a configuration that has single addresses.
pub(super) async fn run(context: &UnitContext, listed: &ResolvedSubtask, stop: &Stop) -> UnitEnd {
    let config = &listed.config;
    let mut pinned = listed.clone();
    let source = async {
        if config.mode.has_source() { locate(&config.from).await } else { Ok(config.from.clone()) }
    };
    let (source, target) = tokio::select! {
        biased;
        located = async { tokio::join!(source, locate_target(&config.target)) } => located,
        () = stop.requested() => return UnitEnd::Drained,
    };

    // `None` if the configuration has a single address, or if no server could be chosen.
    let address = |list: &DbConfig, chosen: Option<&DbConfig>| {
        chosen.filter(|chosen| *chosen != list).map(DbConfig::address)
    };
    let in_use = AddressesInUse {
        source: address(&config.from, source.as_ref().ok()),
        target: address(&config.target, target.as_ref().ok()),
    };

    context.cell.update(|view| view.addresses = in_use.clone());
    (pinned.config.from, pinned.config.target) = match (source, target) {
        (Ok(source), Ok(target)) => (source, target),
        (Err(error), _) | (_, Err(error)) => return UnitEnd::Failed(error.into()),
    };

    if in_use != AddressesInUse::default() {
        info!(source_address = in_use.source, target_address = in_use.target, "servers chosen");
    }

    let stop = Stop { drain: stop.drain.child_token(), kill: stop.kill.child_token() };
    let mut units = Box::pin(super::run_resolved(context, &pinned, &stop));
    tokio::select! {
        biased;
        end = &mut units => return end,
        () = either_moved(config, &in_use) => stop.drain.cancel(),
    }

    match timeout(DRAIN_LIMIT, &mut units).await {
        Ok(end @ (UnitEnd::Finished | UnitEnd::Fenced)) => return end,
        Ok(UnitEnd::Drained | UnitEnd::Failed(_)) => {}
        Err(_) => {
            stop.kill.cancel();
            // An interrupted statement may still take effect in the target.
            context.cell.announce(|view| view.ownership.unsettled = true);
        }
    }

    UnitEnd::Failed(
        Report::new(MOVED, Retry::Backoff, "the source or the target has moved to another address")
            .into(),
    )
}

/// Returns when a subtask that an error has paused would get other servers than its last run.
pub(crate) async fn changed(assignment: Assignment, key: PasswordKey, cell: StatusCell) {
    // This compiles the rules, and a paused subtask has no threads of its own.
    let Ok(Ok(listed)) = spawn_blocking(move || ResolvedSubtask::of(&assignment, &key)).await
    else {
        return std::future::pending().await;
    };

    tokio::time::sleep(MIN_PAUSE).await;
    let in_use = cell.read().addresses;
    either_moved(&listed.config, &in_use).await;
}

async fn either_moved(config: &SubtaskConfig, in_use: &AddressesInUse) {
    tokio::select! {
        biased;
        () = moved(&config.from, in_use.source.as_deref()), if config.mode.has_source() => {}
        () = moved(&config.target, in_use.target.as_deref()) => {}
    }
}
