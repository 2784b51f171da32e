//! Runs a subtask: takes the target over, then runs its units, the full copy and replication.
//!
//! The [`Ownership`] that the takeover begins also carries what replication needs from the full
//! copy.
//!
//! Units return how they ended, and the supervisor decides on a restart. The exception is a target
//! that has lost commits: all in-memory state is dropped and the takeover repeats, a few times at
//! most (exactly-once.md rule 4).

pub(crate) mod addresses;
pub(crate) mod dump_watch;
mod gap_watch;
pub mod paused;
pub mod retention;
mod source_delay;
mod stored_rules;
mod throttle;
mod validation;

use std::{sync::Arc, time::Duration};

use dm_config::task::TaskMode;
use dm_model::{
    Stage,
    error::{Class, Code, Level, Report, Retry, Scope},
};
use dm_mysql::{Connector, Purpose, liveness::Heartbeat};
use dm_subtask::{
    config::ResolvedSubtask,
    context::UnitContext,
    end::{EarlyEnd, Failure, Stop, UnitEnd},
    ownership::Ownership,
};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::warn;

/// How many target ownerships in a row may be lost before the subtask pauses with the error.
const MAX_LOST: u32 = 5;
/// If an ownership lived longer than this, its end has nothing to do with the end of the one
/// before.
const STEADY: Duration = Duration::from_secs(60);

const TARGET_SILENT: Code = Code::new(
    60810,
    Class::Database,
    Scope::Downstream,
    Level::High,
    "The task reconnects automatically. If the error persists, check the target and any proxy or \
     load balancer in front of it. If the target has a new address, change the task file, and run \
     `dmctl config task update FILE`.",
);

/// Runs the units of a subtask one after the other.
pub async fn run(context: UnitContext, stop: Stop) -> UnitEnd {
    let resolved = match ResolvedSubtask::of(&context.assignment, &context.secret_key) {
        Ok(resolved) => resolved,
        Err(report) => return UnitEnd::Failed(Failure::new(report)),
    };

    // Polled first, so that no row is read before the limits are set.
    let limits =
        Box::pin(throttle::follow(context.desired.clone(), &resolved.config, &context.cell));
    tokio::select! {
        biased;
        never = limits => match never {},
        end = Box::pin(addresses::run(&context, &resolved, &stop)) => end,
    }
}

/// Repeats the takeover and the units while the target ownership is lost. `addresses::run` calls it
/// once it has chosen the servers.
async fn run_resolved(context: &UnitContext, resolved: &ResolvedSubtask, stop: &Stop) -> UnitEnd {
    if resolved.config.mode == TaskMode::Dump {
        return dm_copy::dump::run(context, resolved, stop).await;
    }

    let mut n_lost = 0;
    loop {
        let begun = Instant::now();
        let ended = run_ownership(context, resolved, stop).await;
        // The worker limits concurrent starts. Free the slot, even if this start has failed.
        context.start_slot.end();

        match ended {
            Ok(end) | Err(EarlyEnd::End(end)) => return end,
            Err(EarlyEnd::TakeOverAgain(report)) => {
                n_lost = lost_in_a_row(n_lost, begun.elapsed());
                if n_lost >= MAX_LOST {
                    return UnitEnd::Failed(Failure::new(report));
                }
                warn!(error = %report, n_lost, "taking the target over again");
            }
        }

        if stop.is_requested() {
            return UnitEnd::Drained;
        }
    }
}

/// How many target ownerships were lost in a row, including the last one, which lived for `lived`.
/// So a target that is restarted every month never uses up the tries.
fn lost_in_a_row(n_before: u32, lived: Duration) -> u32 {
    if lived >= STEADY { 1 } else { n_before + 1 }
}

/// Takes the target over and runs the units once. A separate heartbeat watches the target, and
/// interrupts the work if it stops answering.
async fn run_ownership(
    context: &UnitContext,
    resolved: &ResolvedSubtask,
    stop: &Stop,
) -> Result<UnitEnd, EarlyEnd> {
    let db = &resolved.config.target;
    let begun = Instant::now();
    let connector = Connector::new(db, Purpose::Applier);
    let has_heartbeat = CancellationToken::new();

    let stop = &Stop { drain: stop.drain.clone(), kill: stop.kill.child_token() };
    let mut silence = Box::pin(async {
        let heartbeat = match Heartbeat::start(&connector).await {
            Ok(heartbeat) => heartbeat,
            Err(refusal) => return refusal.into(),
        };
        has_heartbeat.cancel();

        let seconds = heartbeat.silence().await.as_secs();
        stop.kill.cancel();
        let message =
            format!("the target {}:{} has not answered for {seconds} s", db.host, db.port);
        EarlyEnd::from(Report::new(TARGET_SILENT, Retry::Backoff, message))
    });

    let (validator, inbox) = dm_validator::Handle::new();
    let begin = Box::pin(async {
        let is_watched = has_heartbeat.cancelled();
        let mut ownership = Ownership::begin(context, resolved, validator, is_watched).await?;
        stored_rules::reconcile(&mut ownership, resolved).await.map(|()| ownership)
    });
    let ownership = tokio::select! {
        biased;
        () = stop.requested() => return Ok(UnitEnd::Drained),
        ownership = begin => ownership?,
        end = &mut silence => return Err(end),
    };

    dm_subtask::fail_point::pass("taken-over");
    context.cell.owner_watch().on_takeover(&ownership.target);
    context.cell.announce(|view| {
        view.stage = Stage::Running;
        // the takeover has ended all earlier connections of this subtask
        view.ownership.unsettled = false;
    });

    let target = Arc::clone(&ownership.target);
    let delay = Box::pin(source_delay::follow(ownership.source.clone(), resolved, &context.cell));
    let ended = tokio::select! {
        biased;
        never = delay => match never {},
        ended = run_units(ownership, inbox, resolved, begun, stop) => ended,
        end = silence => Err(end),
    };

    // a statement that was interrupted may still reach the target
    if stop.kill.is_cancelled() || !target.is_settled() {
        warn!("the target has not answered all that was sent: it may still take effect");
        context.cell.announce(|view| view.ownership.unsettled = true);
    }

    ended
}

async fn run_units(
    mut ownership: Ownership,
    inbox: dm_validator::Inbox,
    resolved: &ResolvedSubtask,
    begun: Instant,
    stop: &Stop,
) -> Result<UnitEnd, EarlyEnd> {
    let mut copier = dm_copy::Copier::new(&ownership);
    // A task that only copies can use rounds too, but only if the source logs all changes (its
    // binlog has no *gap*), because the binlog is applied between rounds.
    copier.may_use_binlog = ownership.config.mode == TaskMode::Full
        && Box::pin(gap_watch::logs_everything(resolved)).await;

    if ownership.config.mode.has_load() {
        copier.begin(&mut ownership, stop).await?;
        dm_subtask::fail_point::pass("unit-change");
    }

    let ownership = Arc::new(ownership);
    // An unfinished copy needs replication even in a task that only copies, for its later rounds.
    if ownership.config.mode.has_sync()
        || ownership.copy.as_ref().is_some_and(|copy| copy.is_running)
    {
        let source = ownership.source.connector.clone();
        let ownership = Arc::clone(&ownership);
        let _sweeper = validation::spawn_sweeper(Arc::clone(&ownership));
        let mut validator = None;
        let validate =
            |ownership: &Ownership| validator = Some(validation::spawn(ownership, inbox));
        let replicate = |stop| {
            Box::pin(
                async move { Box::pin(dm_syncer::run(ownership, copier, &stop, validate)).await },
            )
        };

        let end = gap_watch::guard(resolved, &source, begun, stop, replicate).await?;
        if !matches!(end, UnitEnd::Finished) {
            return Ok(end);
        }
    }

    ownership.end_start();
    Box::pin(dm_subtask::ownership::tool_tables::check_copy(&ownership)).await?;

    Ok(Box::pin(validation::compare_copy(&ownership, stop)).await)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_losses_in_quick_succession_use_the_tries_up() {
        let after = |lives: &[u64]| {
            lives.iter().fold(0, |n, secs| lost_in_a_row(n, Duration::from_secs(*secs)))
        };
        assert_eq!(after(&[1; 5]), MAX_LOST);
        assert_eq!(after(&[86_400; 100]), 1);
        assert_eq!(after(&[1, 1, 1, 86_400, 1]), 2);
    }
}
