//! Decides the state of a task on one source, and whether its validation verdict is current
//! (ADR 73). Pure.
//!
//! The state has a *phase*, which says what the subtask is doing; a condition, which is the phase
//! or a more urgent problem; and an *actor*, who must act, or empty if nobody has to. The verdict
//! is validation's result; `valid` becomes `stale` when it may not cover the source's latest
//! changes.

use dm_proto::{
    pb::{self, DetachedState, Stage, sub_task_status::Status},
    state::{CAUGHT_UP_SECONDS, SILENCE_MS, State},
    validation::SOURCE_BEHIND,
};

/// What the master knows besides the worker's report.
#[derive(Debug, Clone, Copy)]
pub(super) struct Facts {
    pub(super) is_leader: bool,
    pub(super) has_worker: bool,
    pub(super) is_source_failing: bool,
    /// The last reported lag plus the age of that report; -1 if it is not known.
    pub(super) lag_seconds: i64,
}

pub(super) fn decide(status: &pb::SubTaskStatus, facts: &Facts) -> pb::TaskState {
    let phase = phase(status, facts);
    // Who must act on the subtask's bottleneck; empty if nobody has to.
    let at_bottleneck = status.explanation.as_ref().map_or("", |it| it.actor.as_str());
    let validation = status.validation.as_ref();
    let comparison = validation.and_then(|it| it.comparison.as_ref());
    let differs = comparison
        .is_some_and(|it| it.open_differences + it.different_tables + it.leftover_rows > 0);

    let is_binlog_at_risk =
        status.binlog_retention.as_ref().is_some_and(|it| !it.advice.is_empty());
    let has_table = |state| {
        status
            .replication()
            .is_some_and(|sync| sync.detached_tables.iter().any(|table| table.state() == state))
    };

    // Each rule is `(applies, condition, actor)`. The first one that applies wins.
    let rules = [
        (phase == State::Finished && differs, State::Differences, "operator"),
        (phase == State::Finished, phase, ""),
        (phase.needs_attention(), phase, "operator"),
        (status.report_age_ms > SILENCE_MS, State::Silent, "operator"),
        (facts.is_source_failing, State::Retrying, "source's DBA"),
        (is_binlog_at_risk && phase != State::Stopped, State::BinlogAtRisk, "source's DBA"),
        (matches!(phase, State::Paused | State::Stopped), phase, "operator"),
        (differs, State::Differences, "operator"),
        (
            has_table(DetachedState::Suspended) || has_table(DetachedState::NeedsCopy),
            State::TableStopped,
            "operator",
        ),
        (!status.missing_columns().is_empty(), State::ColumnMissing, "operator"),
        (
            validation.is_some_and(|it| has_error(it.result.as_ref())),
            State::ValidationFailing,
            "operator",
        ),
        (status.lagging_source().is_some(), State::SourceBehind, "source's DBA"),
        (has_table(DetachedState::WaitingForLock), State::ShardDdl, "source's DBA"),
        (phase != State::Unknown && !at_bottleneck.is_empty(), State::Slow, at_bottleneck),
    ];

    let (_, condition, actor) =
        rules.into_iter().find(|(applies, ..)| *applies).unwrap_or((true, phase, ""));

    pb::TaskState {
        phase: phase.as_str().to_owned(),
        condition: condition.as_str().to_owned(),
        lag_seconds: lag_seconds(status, facts),
        caught_up: phase == State::Replicating && status.lagging_source().is_none(),
        actor: actor.to_owned(),
    }
}

/// Replaces `valid` by `stale` unless the comparison covers the source as it is now. `status` has
/// its state decided.
pub(crate) fn with_current_verdict(
    mut validation: pb::ValidationStatus,
    status: &pb::SubTaskStatus,
) -> pb::ValidationStatus {
    // The worker of a paused subtask keeps polling the end of the binlog.
    let is_at_end = |sync: &pb::SyncStatus| {
        has_all_tables(sync)
            && sync.source_position().is_some_and(|end| sync.applied_position() == Some(end))
    };
    let is_source_unchanged = status.phase() == State::Paused
        && status.report_age_ms <= SILENCE_MS
        && status.sync().is_some_and(is_at_end);

    if status.phase() == State::Finished {
        return validation;
    }

    if status.phase() != State::Replicating && !is_source_unchanged {
        validation.mark_stale(&format!(
            "replication has not caught up ({})",
            status.condition().as_str()
        ));
    } else if has_error(validation.result.as_ref()) {
        validation.mark_stale("validation is failing");
    } else if validation.stage() == Stage::Stopped {
        validation.mark_stale("validation is stopped");
    } else if status.lagging_source().is_some() {
        validation.mark_stale(SOURCE_BEHIND);
    }

    validation
}

/// Whether a lag is known, and small enough to count as caught up.
pub(super) fn is_negligible(lag_seconds: i64) -> bool {
    (0..=CAUGHT_UP_SECONDS).contains(&lag_seconds)
}

/// The higher of DM's lag and the source's delay. Their sum would count the delay twice, because a
/// replica logs a transaction with the timestamp of its primary.
fn lag_seconds(status: &pb::SubTaskStatus, facts: &Facts) -> i64 {
    match &status.source_delay {
        // The source is behind its primary by an unknown time, so the lag is unknown too.
        Some(delay) if delay.lagging && delay.seconds < 0 => -1,
        Some(delay) if facts.lag_seconds >= 0 => facts.lag_seconds.max(delay.seconds),
        Some(_) | None => facts.lag_seconds,
    }
}

fn phase(status: &pb::SubTaskStatus, facts: &Facts) -> State {
    let has_failed = has_error(status.result.as_ref());
    match (status.stage(), &status.status) {
        (Stage::Finished, _) => State::Finished,
        // A negative time means that the worker will not retry, and waits for an operator.
        _ if has_failed && status.resumes_in_seconds < 0 => State::Error,
        (Stage::Stopped, _) => State::Stopped,
        // Until the first report, a new leader does not know which error has paused the subtask.
        (Stage::Paused, Some(Status::Msg(_))) if status.result.is_none() => State::Unknown,
        (Stage::Paused | Stage::Pausing, _) if !has_failed => State::Paused,
        _ if !facts.has_worker => State::NoWorker,
        _ if !facts.is_leader => State::Unknown,
        _ if status.report_age_ms > SILENCE_MS => State::Silent,
        _ if has_failed => State::Retrying,
        (Stage::Running, Some(Status::Load(load))) => match &load.indexes {
            Some(indexes) if indexes.is_current_stage => State::Indexing,
            _ if load.dump_check.is_some() => State::CheckingDump,
            _ => State::Copying,
        },
        (Stage::Running, Some(Status::Sync(sync))) => {
            // Right after a short copy the lag is small even if nothing can be applied.
            let has_begun = sync.synced || sync.total_rows > 0 || sync.filtered_rows > 0;
            let is_caught_up =
                has_begun && has_all_tables(sync) && is_negligible(facts.lag_seconds);
            if is_caught_up { State::Replicating } else { State::CatchingUp }
        }
        _ => State::Starting,
    }
}

/// Whether the main stream applies every table, and no table command or sweep is pending.
fn has_all_tables(sync: &pb::SyncStatus) -> bool {
    sync.detached_table_count == 0
        && sync.pending_table_commands == 0
        && sync.pending_sweeps().next().is_none()
}

fn has_error(result: Option<&pb::ProcessResult>) -> bool {
    result.is_some_and(|result| !result.errors.is_empty())
}

#[cfg(test)]
mod tests {
    use dm_proto::validation::ShownVerdict;

    use super::*;

    /// Phase, condition, verdict and actor of a valid subtask on a busy source, after `change`.
    fn after(change: fn(&mut pb::SubTaskStatus, &mut pb::SyncStatus, &mut Facts)) -> String {
        let comparison = Some(pb::ValidationComparison {
            verdict: ShownVerdict::Valid.into(),
            ..Default::default()
        });
        let validation = Some(pb::ValidationStatus { comparison, ..Default::default() });
        let mut status =
            pb::SubTaskStatus { stage: Stage::Running.into(), validation, ..Default::default() };

        let mut sync = pb::SyncStatus {
            total_rows: 1,
            syncer_binlog: "(b.1, 4)".into(),
            ..Default::default()
        };
        let mut facts =
            Facts { is_leader: true, has_worker: true, is_source_failing: false, lag_seconds: 5 };
        change(&mut status, &mut sync, &mut facts);
        status.status = Some(Status::Sync(sync));
        status.state = Some(decide(&status, &facts));

        let verdict = with_current_verdict(status.validation.clone().unwrap(), &status)
            .comparison
            .unwrap()
            .verdict;

        [status.phase().as_str(), status.condition().as_str(), &verdict, status.actor()]
            .join(" ")
            .trim()
            .to_owned()
    }

    #[test]
    fn caught_up_needs_a_fresh_report_a_small_lag_and_every_table() {
        assert_eq!(after(|_, _, _| {}), "replicating replicating valid");
        assert_eq!(after(|_, _, facts| facts.lag_seconds = 6), "catching-up catching-up stale");
        assert_eq!(after(|_, _, facts| facts.lag_seconds = -1), "catching-up catching-up stale");
        assert_eq!(after(|_, sync, _| sync.total_rows = 0), "catching-up catching-up stale");
        assert_eq!(
            after(|_, sync, _| sync.pending_table_commands = 1),
            "catching-up catching-up stale"
        );

        assert_eq!(
            after(|_, sync, _| sync.sweeps.push(pb::Sweep::default())),
            "catching-up catching-up stale"
        );

        assert_eq!(after(|it, _, _| it.report_age_ms = 3_001), "silent silent stale operator");
        assert_eq!(
            after(|_, _, facts| facts.has_worker = false),
            "no-worker no-worker stale operator"
        );

        let at_ddl = after(|_, sync, _| {
            let table = pb::DetachedTable {
                state: DetachedState::WaitingForLock.into(),
                ..Default::default()
            };
            (sync.detached_tables, sync.detached_table_count) = (vec![table], 1);
        });
        assert_eq!(at_ddl, "catching-up shard-ddl stale source's DBA");
    }

    #[test]
    fn a_missing_column_needs_an_operator() {
        let state = after(|status, sync, _| {
            status.validation.as_mut().unwrap().set_stage(Stage::Stopped);
            sync.missing_columns.push(pb::ProcessError::default());
        });
        assert_eq!(state, "replicating column-missing stale operator");
    }

    #[test]
    fn a_source_behind_its_primary_makes_the_verdict_stale() {
        fn delay(lagging: bool) -> pb::SourceDelay {
            pb::SourceDelay { lagging, ..Default::default() }
        }

        let current = after(|it, _, _| it.source_delay = Some(delay(false)));
        assert_eq!(current, "replicating replicating valid");

        let behind = after(|it, _, _| it.source_delay = Some(delay(true)));
        assert_eq!(behind, "replicating source-behind stale source's DBA");

        let paused_at_end = after(|status, sync, _| {
            status.source_delay = Some(delay(true));
            status.set_stage(Stage::Paused);
            sync.master_binlog = "(b.1, 4)".into();
        });
        assert_eq!(paused_at_end, "paused paused stale operator");
    }

    #[test]
    fn a_copy_without_lag_has_not_caught_up_and_shows_its_stopped_tables() {
        let table =
            pb::DetachedTable { state: DetachedState::Suspended.into(), ..Default::default() };
        for (detached_tables, condition) in
            [(vec![], State::Copying), (vec![table], State::TableStopped)]
        {
            let replication =
                Some(pb::SyncStatus { total_rows: 1, detached_tables, ..Default::default() });
            let status = Some(Status::Load(pb::LoadStatus { replication, ..Default::default() }));
            let status =
                pb::SubTaskStatus { stage: Stage::Running.into(), status, ..Default::default() };

            let facts = Facts {
                is_leader: true,
                has_worker: true,
                is_source_failing: false,
                lag_seconds: 0,
            };
            let state = decide(&status, &facts);
            assert_eq!((state.condition.as_str(), state.caught_up), (condition.as_str(), false));
        }
    }

    #[test]
    fn a_verdict_is_stale_unless_it_covers_the_present_source() {
        let failed = after(|status, _, _| {
            status.result =
                Some(pb::ProcessResult { errors: vec![Default::default()], ..Default::default() });
            status.resumes_in_seconds = -1;
        });
        assert_eq!(failed, "error error stale operator");
        assert_eq!(after(|it, _, _| it.set_stage(Stage::Paused)), "paused paused stale operator");

        let at_end = after(|status, sync, _| {
            (status.stage, sync.master_binlog) = (Stage::Paused.into(), "(b.1, 4)".into())
        });
        assert_eq!(at_end, "paused paused valid operator");
        assert_eq!(after(|it, _, _| it.set_stage(Stage::Finished)), "finished finished valid");

        let stopped = after(|it, _, _| it.validation.as_mut().unwrap().set_stage(Stage::Stopped));
        assert_eq!(stopped, "replicating replicating stale");
    }
}
