//! A cutover as dmctl and the console show it, with what the operator can do next. It contains no
//! secret.
//!
//! A rollback by `reverse` or `compare` is a cutover with the sides swapped, and has a record of
//! its own; its "source" is the original target. A discard has no record: it undoes the cutover,
//! with the cause `Abandoned` if the task replicates again, and otherwise `FellBack`. A committed
//! record is *superseded* once it is no longer in force.

mod rollback;

use std::hash::{DefaultHasher, Hash, Hasher};

use dm_cutover::write_block;
use dm_cutover_machine::{
    Cause, Cutover, LateWrites, Stage, Step,
    checklist::{Checklist, Finding, Item, Severity, Topic},
    options::{Runner, TrafficCommand},
    plan::Restriction,
};
use dm_cutover_rules::rollback_plan;
use dm_model::{Argument, TaskName, UnixMillis, command, human, task_word};
use dm_proto::{
    cutover::{self as shown, FindingSeverity, ItemState, StepState, UndoCause},
    pb::{self, CutoverOp},
};
use dm_runtime::clock;
use dm_state::{State, record::CutoverRecord, standing::Standing, verdicts::Currency};
use tokio::sync::watch;

use super::{acceptances, completion::VALIDATION, evaluation::comparison, outdated};
use crate::{
    context::{
        Context,
        cutovers::{RecordProblem, Sides},
    },
    leader_state::{proxies, reverse_tasks},
};

/// Changes whenever the status does, apart from its clocks.
pub(super) fn version(context: &Context, record: &CutoverRecord) -> String {
    let mut hasher = DefaultHasher::new();
    waiting_for(context, &record.cutover).hash(&mut hasher);
    format!("{}-{:x}", record.revision, hasher.finish())
}

/// The status of `record`. `term` is the Raft term of the leader that answers.
pub(super) fn of(
    context: &Context,
    state: &State,
    record: &CutoverRecord,
    term: u64,
) -> pb::CutoverStatus {
    let cutover = &record.cutover;
    let now = clock::wall();
    let began_at = cutover.outage_began_at();
    let point = cutover.commit_point.as_ref();
    let timestamp = point.and_then(|it| it.target_timestamp).map(|it| format!("TSO {it}"));

    let leading = context.leading.borrow().clone();
    let proxies = state
        .route(&cutover.task)
        .map(|route| proxies::list(route, leading.as_ref().map(|leader| &leader.proxies)));
    let accept = acceptances::command(&cutover.task, &cutover.options);

    let standing = Standing::of(state, record.subject());

    // A rollback that was undone leaves the cutover in force.
    let in_force = state
        .revocable_cutover(record.subject())
        .filter(|it| it.cutover.id == cutover.id || cutover.undo.is_some());
    // The record whose reverse task is shown.
    let replicating = in_force.map_or(record, |it| it.as_ref());

    let sides = context.cutovers.sides(&cutover.task, cutover.id, || sides(context, record));
    let health_problem = leading
        .as_ref()
        .and_then(|leading| reverse_tasks::health_problem(state, replicating, &leading.statuses));
    let mut status = pb::CutoverStatus {
        task: record.subject().to_string(),
        id: cutover.id.0,
        version: version(context, record),
        stage: stage(cutover.stage()).into(),
        needs_decision: outdated::needs_decision(context, cutover, term),
        rehearsal: cutover.options.is_rehearsal,
        cause: cutover.undo.as_ref().map(|cause| undo_cause(cause).into()).unwrap_or_default(),
        superseded: cutover.is_committed() && state.cutover_in_force(&cutover.task).is_none(),
        steps: steps(cutover, now),
        waiting_for: if cutover.step.is_none() && cutover.is_settled() {
            String::new()
        } else {
            waiting_for(context, cutover)
        },
        outage_began_at: began_at.map_or(0, |it| it.0),
        downtime_ms: cutover.paused_ms(now),
        in_outage: began_at.is_some() && cutover.outage_ended_at.is_none(),
        max_downtime_ms: cutover.options.max_downtime_ms,
        outstanding_commands: cutover.outstanding.iter().map(|it| it.as_str().to_owned()).collect(),
        master_runs_commands: cutover.options.traffic.runner == Runner::Master,
        checklist: (!cutover.checklist.items.is_empty())
            .then(|| checklist(&cutover.checklist, &cutover.task, &accept)),
        checklist_outdated: cutover.commit_point.is_none()
            && Currency::of(state, &cutover.task, cutover.id) != Currency::Current,
        findings: findings(record, &standing, &accept),
        decides_primary: standing.is_decided_by(record),
        late_writes: standing.late_writes(record).map(late_writes).unwrap_or_default(),
        sources: sources(record, &sides),
        source_side: human::short_list(&sides.sources),
        target_side: sides.target.clone(),
        target: record.target_address.clone(),
        proxies: proxies.unwrap_or_default(),
        holds: cutover.holds.map_or(0, |it| it.attempt),
        target_position: cutover
            .target_position()
            .map(ToString::to_string)
            .or(timestamp)
            .unwrap_or_default(),
        reverse_task: if is_reversing(state, replicating) {
            replicating.opposite.to_string()
        } else {
            String::new()
        },
        reverse_trouble: health_problem.map(|problem| finding(&problem.to_finding(), None)),
        rollback: cutover
            .options
            .rollback
            .map(|method| method.as_str().to_owned())
            .unwrap_or_default(),
        repair_plan: comparison::stored_plan(record),
        position_before_repair: comparison::stored_position(state, record).unwrap_or_default(),
        can_roll_back: in_force.is_some(),
        target_unreachable: in_force.is_some_and(|forward| {
            context.cutovers.is_target_unreachable(&forward.cutover.task, forward.cutover.id)
        }),
        task_restarted: cutover.is_settled() && super::run::is_task_restarted(state, record),
        scripts: cutover
            .files
            .keys()
            .filter_map(|name| name.strip_suffix(".sql"))
            .map(str::to_owned)
            .collect(),
        has_validation_report: cutover.files.contains_key(VALIDATION),
        ..Default::default()
    };

    status.summary =
        rollback::summary(record, &status).unwrap_or_else(|| summary(cutover, &status));
    if status.is_reverse_broken() && !status.target_unreachable {
        status.summary += " Reverse replication is broken.";
    }

    status.operations = operations(cutover, &status).into_iter().map(Into::into).collect();
    // `cutover forget` deletes the last record, which is the attempt's.
    if status.decides_primary && standing.attempt.is_some() {
        status.operations.retain(|op| *op != i32::from(CutoverOp::ForgetCutover));
    }
    status.next_steps = next_steps(record, &status);

    match context.cutovers.record_problem(cutover, term) {
        Some(record_problem) => with_record_problem(status, record_problem),
        None => status,
    }
}

/// Adapts the status of a record that the database servers contradict or cannot confirm, as after a
/// restore of the masters. It replaces the summary, which names a primary. For a contradicted
/// record it also removes everything that would act on it.
fn with_record_problem(
    status: pb::CutoverStatus,
    record_problem: RecordProblem,
) -> pb::CutoverStatus {
    match record_problem {
        RecordProblem::Outdated(report) => pb::CutoverStatus {
            summary: format!("This report is outdated, because {}.", report.message),
            findings: vec![finding(&outdated::finding(report), None)],
            needs_decision: true,
            can_roll_back: false,
            target_unreachable: false,
            reverse_trouble: None,
            operations: Vec::new(),
            next_steps: Vec::new(),
            ..status
        },
        RecordProblem::Unconfirmed => pb::CutoverStatus {
            summary: format!(
                "A decision is needed: the primary is unknown. The masters were restored, and {} \
                 does not answer, so it may have been opened since the backup.",
                status.target_side
            ),
            ..status
        },
    }
}

/// Whether the reverse task that this cutover has started still exists.
pub(super) fn is_reversing(state: &State, record: &CutoverRecord) -> bool {
    record.cutover.is_committed()
        && record.cutover.has_entered(Step::Reverse)
        && state.task(&record.opposite).is_some()
}

/// `task` is the one that replicates, which in a rollback is the reverse task. `accept`: the
/// command that accepts the ids which are appended to it.
pub(super) fn checklist(
    checklist: &Checklist,
    task: &TaskName,
    accept: &str,
) -> pb::CutoverChecklist {
    let mut items: Vec<_> = checklist.items.iter().map(|it| item(it, checklist, accept)).collect();
    let data = items.iter_mut().filter(|item| item.name == Topic::Data.name());
    for found in data.flat_map(|item| &mut item.findings) {
        for verb in ["show-error", "status", "repair"] {
            let command = format!("validation {verb} {}", task.quoted());
            found.fix = found.fix.replace(&format!("validation {verb} TASK"), &command);
        }
    }

    pb::CutoverChecklist {
        ready: checklist.is_ready(),
        may_start: checklist.may_start(),
        verdict: checklist.verdict(),
        items,
    }
}

fn item(item: &Item, checklist: &Checklist, accept: &str) -> pb::CutoverItem {
    let mut findings = Vec::new();
    for found in &item.findings {
        let mut shown = finding(found, Some(accept));
        if found.is_among(&checklist.accepted) {
            shown.severity = FindingSeverity::Accepted.into();
            shown.accept_command.clear();
        } else if found.severity == Severity::NotChecked && item.evidence.is_some() {
            // With `evidence`, a part of the item was checked, so the rest is only a warning.
            shown.severity = FindingSeverity::Warning.into();
        }

        findings.push(shown);
    }

    let state = match item.severity() {
        None => ItemState::Ok,
        Some(Severity::Warning) => ItemState::Warning,
        Some(Severity::NotChecked) if item.evidence.is_some() => ItemState::Partial,
        Some(Severity::NotChecked) => ItemState::NotChecked,
        Some(Severity::Blocks) if !findings.iter().any(pb::CutoverFinding::blocks) => {
            ItemState::Accepted
        }
        Some(Severity::Pending | Severity::Blocks | Severity::Fatal) => ItemState::Blocks,
    };

    let mut shown = pb::CutoverItem {
        name: item.topic.name(),
        title: item.topic.title().to_owned(),
        state: state.into(),
        summary: item.summary.clone(),
        findings,
        omitted_findings: item.n_omitted as u64,
        evidence: item.evidence.clone().unwrap_or_default(),
        accept_command: String::new(),
    };

    let ids = shown.open_ids().join(",");
    if !ids.is_empty() {
        shown.accept_command = format!("{accept}{ids}");
    }

    shown
}

/// `accept` is the command to which an operator appends a finding's id to accept it. Without it,
/// the finding is shown without an id, as one that cannot be accepted.
pub(super) fn finding(finding: &Finding, accept: Option<&str>) -> pb::CutoverFinding {
    let acceptable = finding.acceptable_id().zip(accept);
    let (id, accept_command) = acceptable
        .map(|(id, accept)| (id.to_string(), format!("{accept}{id}")))
        .unwrap_or_default();
    let Finding { severity, code, text, fix, command, id: _ } = finding.clone();

    pb::CutoverFinding {
        severity: shown_severity(severity).into(),
        code,
        msg: text,
        fix,
        command,
        id,
        accept_command,
        loses_rows: dm_cutover::proof::loses_rows(finding),
    }
}

/// What has made the cutover fail, and what was found after its commit point.
fn findings(record: &CutoverRecord, standing: &Standing, accept: &str) -> Vec<pb::CutoverFinding> {
    let cutover = &record.cutover;
    // Only the findings that have made a step fail can be accepted for the next attempt.
    let accept = matches!(cutover.undo, Some(Cause::Failed(_))).then_some(accept);
    let is_decisive = standing.is_decided_by(record);
    let n_obsolete = if is_decisive { cutover.n_obsolete_findings() } else { usize::MAX };

    let shown = cutover.findings.iter().enumerate().map(|(idx, found)| {
        if idx >= n_obsolete || !found.is_late_write() {
            return finding(found, accept);
        }

        pb::CutoverFinding {
            severity: FindingSeverity::Warning.into(),
            fix: "None is needed: the application has moved back to that server since.".to_owned(),
            ..finding(found, None)
        }
    });
    shown.collect()
}

fn late_writes(late_writes: LateWrites) -> String {
    let word = match late_writes {
        LateWrites::Watching => shown::LateWrites::Watching,
        LateWrites::NoneSeen => shown::LateWrites::NoneSeen,
        LateWrites::Unknown => shown::LateWrites::Unknown,
        LateWrites::Found => shown::LateWrites::Found,
        LateWrites::Obsolete => shown::LateWrites::Obsolete,
    };
    word.into()
}

fn shown_severity(severity: Severity) -> FindingSeverity {
    match severity {
        Severity::Warning => FindingSeverity::Warning,
        Severity::NotChecked => FindingSeverity::NotChecked,
        Severity::Pending | Severity::Blocks | Severity::Fatal => FindingSeverity::Blocks,
    }
}

fn waiting_for(context: &Context, cutover: &Cutover) -> String {
    context.cutovers.waiting_for(&cutover.task, cutover.id).borrow().clone()
}

fn stage(stage: Stage) -> pb::CutoverStage {
    match stage {
        Stage::Preparing => pb::CutoverStage::Preparing,
        Stage::Blocking => pb::CutoverStage::Blocking,
        Stage::Committed => pb::CutoverStage::Committed,
        Stage::Done => pb::CutoverStage::Done,
        Stage::Undoing => pb::CutoverStage::Undoing,
        Stage::Undone => pb::CutoverStage::Undone,
    }
}

fn undo_cause(cause: &Cause) -> UndoCause {
    match cause {
        Cause::NotReady => UndoCause::NotReady,
        Cause::Failed(_) => UndoCause::Failed,
        Cause::TimedOut { .. } => UndoCause::TimedOut,
        Cause::Cancelled => UndoCause::Cancelled,
        Cause::ClientGone => UndoCause::ClientGone,
        Cause::LeaderChanged => UndoCause::LeaderChanged,
        Cause::Rehearsed => UndoCause::Rehearsed,
        Cause::Abandoned => UndoCause::Abandoned,
        Cause::FellBack => UndoCause::FellBack,
    }
}

/// The steps that were entered, and those that follow if nothing fails.
fn steps(cutover: &Cutover, now: UnixMillis) -> Vec<pb::CutoverStep> {
    let shown = |step: Step, state: StepState| pb::CutoverStep {
        name: step.as_str().to_owned(),
        title: step.title().to_owned(),
        state: state.into(),
        in_outage: step.is_timed() || matches!(step, Step::Open | Step::Unblock),
        ..Default::default()
    };

    // If the cutover was undone before its commit point, other than as a rehearsal, the last step
    // that it entered before the undo is shown as failed.
    let has_failed = cutover.commit_point.is_none()
        && cutover.undo.as_ref().is_some_and(|it| *it != Cause::Rehearsed);
    let failed = cutover
        .history
        .iter()
        .map(|(step, _)| *step)
        .rfind(|step| has_failed && step.precedes_commit());
    let mut steps = Vec::new();

    for (idx, &(step, began_at)) in cutover.history.iter().enumerate() {
        let next = cutover.history.get(idx + 1).map(|(_, at)| *at);
        let (state, ended_at) = match next.or(cutover.step.is_none().then_some(cutover.advanced_at))
        {
            Some(ended_at) => {
                (if failed == Some(step) { StepState::Failed } else { StepState::Done }, ended_at)
            }
            None => (StepState::Running, now),
        };

        steps.push(pb::CutoverStep {
            began_at: began_at.0,
            duration_ms: elapsed_ms(began_at, ended_at),
            ..shown(step, state)
        });
    }

    steps.extend(cutover.expected_steps().into_iter().map(|step| shown(step, StepState::Waiting)));
    steps
}

/// The names of the sources and the target, for display. They are only addresses if this master
/// cannot read the task's configuration.
fn sides(context: &Context, record: &CutoverRecord) -> Sides {
    let Cutover { task, options, .. } = &record.cutover;
    match super::run::migration(
        context,
        task,
        &record.subtasks,
        options.clone(),
        watch::Sender::default(),
    ) {
        Ok(migration) => Sides {
            sources: migration.sources.iter().map(|source| source.side().to_string()).collect(),
            target: if migration.has_several_targets() {
                migration.target_side().to_string()
            } else {
                migration.target_side().at(&record.target_address).to_string()
            },
        },
        Err(_) => Sides {
            sources: record.subtasks.iter().map(|files| files.address.clone()).collect(),
            target: record.target_address.clone(),
        },
    }
}

fn sources(record: &CutoverRecord, sides: &Sides) -> Vec<pb::CutoverSource> {
    let cutover = &record.cutover;
    // The restrictions of the write block are listed once it was imposed. `super_read_only` is left
    // out once the reverse task has started, because that task must write to the server.
    let lasts = |restriction: &&Restriction| {
        cutover.has_entered(Step::Block)
            && (**restriction != Restriction::SuperReadOnly || !cutover.has_entered(Step::Reverse))
    };
    let sources = record.subtasks.iter().zip(&sides.sources).map(|(files, side)| {
        let block = cutover.plan.blocks.iter().find(|block| block.source == files.source);
        let end = cutover
            .commit_point
            .as_ref()
            .and_then(|point| point.sources.get(&files.source))
            .map(|(_, end)| end);

        pb::CutoverSource {
            source: files.source.to_string(),
            address: files.address.clone(),
            side: side.clone(),
            block: block.map(|block| block.kind.as_str()).unwrap_or_default().to_owned(),
            restrictions: block
                .iter()
                .flat_map(|block| &block.restrictions)
                .filter(lasts)
                .map(write_block::describe)
                .collect(),
            binlog: end.map(|end| end.position.to_string()).unwrap_or_default(),
            binlog_gtid: end
                .and_then(|end| end.gtid.as_ref())
                .map(ToString::to_string)
                .unwrap_or_default(),
        }
    });

    sources.collect()
}

/// The status in a few sentences: what has happened, and which server is the primary.
fn summary(cutover: &Cutover, status: &pb::CutoverStatus) -> String {
    let source = &status.source_side;
    let target = &status.target_side;
    let pause = human::millis(status.downtime_ms);
    let noun = if cutover.is_rollback() { "rollback" } else { "cutover" };
    let has_lost_writes = cutover.findings.iter().any(|it| it.severity == Severity::Fatal);
    let state = match (&cutover.undo, cutover.stage()) {
        (None, _) if status.superseded => {
            format!("The application was moved to {target}, and has moved back since.")
        }
        (None, Stage::Blocking) if cutover.step == Some(Step::Hold) => {
            format!("The proxies are trying to pause new transactions (attempt {}).", status.holds)
        }
        (None, Stage::Blocking) => {
            "Writes are blocked, and the outcome is open. Do not move the application yet."
                .to_owned()
        }
        (None, Stage::Committed | Stage::Done) if has_lost_writes => {
            format!("The primary is now {target}, but {source} has changed since the cutover.")
        }
        (None, Stage::Committed) => {
            format!("The {noun} is committed: the primary is now {target}.")
        }
        (None, Stage::Done) => {
            format!(
                "The {noun} is complete: the primary is now {target}. \
                 Writes were paused for {pause}."
            )
        }
        (None, Stage::Preparing | Stage::Undoing | Stage::Undone) => {
            format!("The application still writes to {source}.")
        }
        (Some(cause), stage) => {
            let reason = match cause {
                Cause::NotReady => format!("The checklist blocks the {noun}."),
                Cause::Failed(Step::Hold) => format!(
                    "The proxies could not pause all sessions in {}, which took {pause} in all.",
                    human::plural(status.holds as usize, "attempt")
                ),
                Cause::Failed(step) => {
                    format!("The {noun} has failed in the step \"{}\".", step.title())
                }
                Cause::TimedOut { step: Step::Hold, waiting_for } => format!(
                    "The proxies could not pause all sessions within {}; \
                     the last attempt waited for {waiting_for}.",
                    human::millis(status.max_downtime_ms)
                ),
                Cause::TimedOut { step, waiting_for } => format!(
                    "The outage reached its limit of {} in the step \"{}\", which waited for {}.",
                    human::millis(status.max_downtime_ms),
                    step.title(),
                    if waiting_for.is_empty() { "a server's answer" } else { waiting_for },
                ),
                Cause::Cancelled => format!("The {noun} was cancelled."),
                Cause::ClientGone => format!("The dmctl that started the {noun} has disappeared."),
                Cause::LeaderChanged => {
                    format!("The leader that ran the {noun} was lost before the commit point.")
                }
                Cause::Rehearsed => {
                    format!("The rehearsal has succeeded. Writes were paused for {pause}.")
                }
                Cause::Abandoned | Cause::FellBack => {
                    "A rollback has discarded the writes that only the target has.".to_owned()
                }
            };

            let side = match stage {
                Stage::Undone if cutover.has_entered(Step::Repair) => {
                    "The former source is repaired only in part"
                }
                Stage::Undone if !cutover.has_entered(Step::Prepare) => "Nothing was changed",
                Stage::Undone if cutover.is_rollback() => "The target is writable",
                Stage::Undone => "The source is writable",
                Stage::Preparing
                | Stage::Blocking
                | Stage::Committed
                | Stage::Done
                | Stage::Undoing => "It is being undone",
            };

            format!("{reason} {side}, and the primary is {source}.")
        }
    };

    if !status.needs_decision {
        return state;
    }

    let plan = if cutover.is_committed() { "finish" } else { "undo" };
    format!(
        "A decision is needed: the cutover has not advanced for more than ten minutes, \
         and somebody may have changed the servers by hand. The leader would {plan} it. \
         Its last state: {state}"
    )
}

/// The `dmctl cutover` subcommands that apply to the cutover now.
fn operations(cutover: &Cutover, status: &pb::CutoverStatus) -> Vec<CutoverOp> {
    let accepts = |cause| !status.superseded && cutover.check_undo(&cause).is_ok();
    let operations = [
        (CutoverOp::AbortCutover, accepts(Cause::Cancelled) && !status.needs_decision),
        (CutoverOp::ContinueCutover, status.needs_decision),
        (
            CutoverOp::ForgetCutover,
            status.needs_decision || (cutover.is_settled() && status.reverse_task.is_empty()),
        ),
        (CutoverOp::AddReverse, !status.superseded && cutover.check_reverse().is_ok()),
        (CutoverOp::CommandSucceeded, !cutover.outstanding.is_empty()),
    ];

    operations.into_iter().filter_map(|(op, applies)| applies.then_some(op)).collect()
}

/// What the operator should do next, each with its command if there is one.
fn next_steps(record: &CutoverRecord, status: &pb::CutoverStatus) -> Vec<pb::CutoverAdvice> {
    let cutover = &record.cutover;
    let mut steps = Vec::new();
    let task = task_word(record.subject().as_str());

    if status.target_unreachable {
        return rollback::next_steps(record, status);
    }

    let mut advise =
        |msg: &str, command: String| steps.push(pb::CutoverAdvice { msg: msg.to_owned(), command });
    let own = |flag: &str| {
        format!("{}{flag}", rollback_plan::command(cutover.task.as_str(), cutover.is_rollback()))
    };

    if status.needs_decision {
        let plan = if cutover.is_committed() { "finish" } else { "undo" };
        advise(
            &format!("If nobody has changed the servers, let the leader {plan} the cutover:"),
            command!("dmctl cutover continue {}", task).to_string(),
        );
        advise(
            "If you have finished or undone it by hand, delete its record:",
            command!("dmctl cutover forget {}", task).to_string(),
        );

        return steps;
    }

    if !status.master_runs_commands
        && let Some(command) = cutover.outstanding.first().map(|it| it.as_str())
    {
        let msg = format!(
            "The {command} command is outstanding. If its dmctl is gone, run it yourself, \
             and report that:"
        );
        advise(&msg, command!("dmctl cutover done {} {}", task, command).to_string());
    }

    match (&cutover.undo, cutover.stage()) {
        (None, Stage::Committed | Stage::Done) if !status.superseded => {
            if !status.proxies.is_empty() {
                advise(
                    &format!(
                        "Whenever convenient, connect the application to {} directly, \
                         and stop dm-proxy.",
                        status.target_side
                    ),
                    String::new(),
                );
            } else if !cutover.options.traffic.commands.contains_key(&TrafficCommand::Switch) {
                advise(
                    &format!("Connect the application to {}.", status.target_side),
                    String::new(),
                );
            }
        }
        (Some(Cause::Abandoned | Cause::FellBack), Stage::Undone) if status.proxies.is_empty() => {
            advise(&format!("Connect the application to {}.", status.source_side), String::new());
        }
        (Some(Cause::TimedOut { step: Step::Hold, .. }), Stage::Undone) => {
            advise(
                "End those sessions, give them longer with --max-hold, \
                 or let the proxies close them:",
                own(" --close-sessions"),
            );
        }
        (Some(Cause::TimedOut { .. }), Stage::Undone) if !cutover.is_rollback() => {
            advise(
                "Remove the cause or raise --max-downtime, and measure the pause:",
                command!("dmctl cutover rehearse {}", task).to_string(),
            );
        }
        (None | Some(_), _) => {}
    }

    steps.extend(rollback::next_steps(record, status));
    steps
}

fn elapsed_ms(from: UnixMillis, to: UnixMillis) -> u64 {
    u64::try_from(to.0.saturating_sub(from.0)).unwrap_or(0)
}
