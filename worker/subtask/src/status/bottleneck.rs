//! Explains a subtask's status, for heartbeats and metrics alike. Pure.
//!
//! It converts the status to the input of `explain`, which names what limits the subtask (`dmctl
//! explain`).

use std::time::Duration;

use dm_feed::read_view::Wait;
use dm_insight::explain::{
    Bottleneck, Cause, Copying, DetachedGroup, Measured, Replication, explain, with_source_delay,
};
use dm_model::{Stage, UnixMillis};

use super::view::{DetachedState, Pause, StatusView, SyncView};

pub fn of(view: &StatusView, now: UnixMillis) -> Bottleneck {
    with_source_delay(own(view, now), view.source_delay(now))
}

/// The bottleneck within DM, without the delay of a source that is itself a replica.
fn own(view: &StatusView, now: UnixMillis) -> Bottleneck {
    explain(&match (&view.pause, view.stage) {
        (Some(Pause::Error { report, resumes_at }), _) => {
            Measured::Failed { error: report, is_retried: resumes_at.is_some() }
        }
        (Some(Pause::Operator), _) | (None, Stage::Pausing | Stage::Paused) => Measured::Paused,
        (None, Stage::Finished) => Measured::Finished,
        (None, Stage::New | Stage::Resuming) => Measured::Starting,
        (None, Stage::Stopping | Stage::Stopped) => Measured::Ending,
        (None, Stage::Running) => {
            match (view.replication().map(|it| replication(view, it, now)), view.load()) {
                (None, _) => copy(view),
                (Some(replication), None) => Measured::Replicating(replication),
                (Some(replication), Some(load))
                    if view.is_in_round()
                        || load.is_indexing()
                        || view.copy_blocked_on.is_some() =>
                {
                    Measured::InRound(Box::new(copy(view)), replication)
                }
                (Some(replication), Some(_)) => Measured::BetweenRounds(replication),
            }
        }
    })
}

fn copy(view: &StatusView) -> Measured<'_> {
    match (&view.copy_blocked_on, view.load()) {
        (_, Some(load)) if load.dump_check.is_some() => Measured::CheckingDump,
        (_, Some(load)) if load.is_indexing() => Measured::Indexing {
            n_done: load.indexes.finished_tables,
            n_tables: load.indexes.total_tables,
            running: &load.indexes.running,
        },
        (Some(wait @ Wait::Replica { .. }), _) => Measured::CopyAwaitsReplica(wait.to_string()),
        (Some(wait @ (Wait::Sessions(_) | Wait::Snapshot { .. })), _) => {
            Measured::CopyBlocked(wait.to_string())
        }
        (None, Some(load)) => Measured::Copying(Copying {
            time_left: load.eta_seconds.map(Duration::from_secs),
            profile: load.profile,
            throttle: view.gauges(),
        }),
        (None, None) => Measured::Starting,
    }
}

fn replication<'a>(view: &'a StatusView, sync: &'a SyncView, now: UnixMillis) -> Replication<'a> {
    Replication {
        lag: view.main_stream_lag_ms(now).map(Duration::from_millis),
        profile: &sync.profile,
        sample_age: age(sync.sampled_at.unwrap_or(now), now),
        running_ddl: sync.running_ddls.first().map(String::as_str),
        cascade: sync.cascade.as_deref(),
        blocked_on: sync.blocked_on.as_deref(),
        source_error: view.source_error.as_ref().map(|error| error.message.as_str()),
        throttle: view.gauges(),
        lacks_change_buffering: sync.lacks_change_buffering,
        is_row_by_row: sync.is_row_by_row,
        detached: DetachedState::ALL
            .into_iter()
            .filter_map(|state| detached(view, state, now))
            .collect(),
    }
}

fn detached(view: &StatusView, state: DetachedState, now: UnixMillis) -> Option<DetachedGroup<'_>> {
    let oldest = view.detached(state).min_by_key(|table| table.since)?;
    Some(DetachedGroup {
        cause: match state {
            DetachedState::NeedsCopy | DetachedState::Suspended => Cause::SuspendedTables,
            DetachedState::WaitingForLock => Cause::ShardLock,
            DetachedState::WaitingForDdl => Cause::Ddl,
            DetachedState::Copying => Cause::Copy,
            DetachedState::CatchingUp => Cause::CatchingUp,
        },
        oldest: &oldest.table,
        age: age(oldest.since, now),
        n_others: view.detached(state).count() - 1,
    })
}

fn age(since: UnixMillis, now: UnixMillis) -> Duration {
    Duration::from_millis(u64::try_from(now.0 - since.0).unwrap_or(0))
}
