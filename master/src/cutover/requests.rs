//! The requests of `dmctl cutover` and of the console. They only read, or propose an event; the
//! cutover driver does the work.
//!
//! `outdated::check` refuses a request if the servers record a cutover or rollback that the masters
//! lack, as after a restore.

mod name_primary;
mod prepare;

use std::{sync::Arc, time::Duration};

use base64::{Engine, prelude::BASE64_STANDARD};
use dm_cutover::{
    Failure,
    proof::{self, Effort},
};
use dm_cutover_machine::{
    Cause, Event, EventRefusal, Options,
    checklist::Audience,
    options::{BlockKind, Reverse, Runner, Traffic, TrafficCommand},
    rollback::Method,
};
use dm_cutover_rules::rollback_plan::reverse_name;
use dm_model::TaskName;
use dm_proto::pb::{self, CutoverOp};
use dm_proxy_gate::Policy;
use dm_rules::{CaseSensitivity, pattern::Wildcard};
use dm_state::{
    Command, Rejection, State,
    command::{BeginCutover, ForgetCutover},
    record::{CutoverRecord, SubtaskFiles},
    standing::Standing,
};
use dm_validation::record::Urgency;
use prost::Message;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

pub(crate) use self::prepare::prepare;
use super::{
    acceptances,
    completion::VALIDATION,
    driver,
    evaluation::{LocalStatus, comparison::Comparison, data, evaluate, naming_blockers},
    outdated, primaries,
    problem::DriverProblem,
    revocable, run, status,
};
use crate::{
    api::{ApiError, StateView},
    context::{Context, admission, cutovers::RecordProblem},
    error::Error,
    leader::routes::Prober,
    leader_state::LeaderState,
};

/// How long a dry run waits for the comparison before it answers with its progress.
const COMPARE_WAIT: Duration = Duration::from_secs(15);
/// How long `follow` waits for a change, and how often it looks at the progress meanwhile.
const FOLLOW_WAIT: Duration = Duration::from_secs(1);
const FOLLOW_TICK: Duration = Duration::from_millis(200);

/// The task and the servers between which the application is moved. A rollback is a cutover with
/// the sides swapped.
pub(super) struct Move {
    /// In a rollback, the name of the reverse task.
    pub(super) task: TaskName,
    pub(super) subtasks: Vec<SubtaskFiles>,
    pub(super) rollback: Option<Method>,
}

impl Move {
    /// The move from the sources of an existing `task` to its target. A server with several
    /// addresses is pinned to that of its primary.
    pub(super) async fn along(
        context: &Context,
        state: &State,
        task: TaskName,
        rollback: Option<Method>,
    ) -> Result<Self, Error> {
        let subtasks = primaries::pin(context, run::files_of(context, state, &task)?).await?;
        Ok(Self { task, subtasks, rollback })
    }

    async fn of_cutover(context: &Context, state: &State, name: &str) -> Result<Self, ApiError> {
        let task = existing_task(state, name)?;
        let opposite = TaskName::parse(reverse_name(name)).ok();
        if let Some(forward) =
            opposite.filter(|opposite| state.revocable_cutover(opposite).is_some())
        {
            return Err(failed(
                DriverProblem::IsReverse { task: name.to_owned(), forward: forward.to_string() }
                    .into(),
            ));
        }

        Ok(Self::along(context, state, task, None).await?)
    }
}

pub(crate) async fn check(
    context: &Context,
    leading: &Arc<LeaderState>,
    request: pb::CheckCutoverRequest,
) -> Result<pb::CheckCutoverResponse, ApiError> {
    let state = leading.read().await?;
    outdated::check(context, leading, &request.task).await?;
    let subject = Move::of_cutover(context, &state, &request.task).await?;
    Box::pin(dry_run(context, leading, &state, subject, request)).await
}

pub(super) async fn dry_run(
    context: &Context,
    leading: &Arc<LeaderState>,
    state: &State,
    Move { task, subtasks, rollback }: Move,
    request: pb::CheckCutoverRequest,
) -> Result<pb::CheckCutoverResponse, ApiError> {
    let given = request.options.unwrap_or_default();
    let revoked = acceptances::parse(&given.revoke)?;
    let options = options(given, rollback)?;
    let progress = context.cutovers.begin_dry_run(&request.task);
    let mut migration = run::migration(context, &task, &subtasks, options, progress.clone())?;
    migration.options.accepted = acceptances::update(leading, state, &migration, &revoked).await?;

    let status = LocalStatus { context, leading, task: &task };
    if migration.options.recompares {
        proof::request_pass(&migration).await.map_err(failed)?;
    }

    let mut repair_plan = None;
    let data = if rollback == Some(Method::Compare) {
        let checked = Box::pin(Comparison::check(&status, &migration, progress.clone())).await;
        let (comparison, data) = checked.map_err(failed)?;
        repair_plan = Some(comparison.to_plan(&migration));
        Some(Ok(data))
    } else if request.compare || migration.options.recompares {
        // Validation may postpone comparing the changes of tables with slow lookups, or this dry
        // run would never end. A cutover that is under way decides that by itself.
        if state.cutover(&task).is_none_or(|record| record.cutover.step.is_none()) {
            Box::pin(proof::postpone_if_scanned(&migration)).await.map_err(failed)?;
        }

        // The last two futures never end: they keep the validators at full speed, and report the
        // transactions that block the wait.
        tokio::select! {
            biased;
            data = Box::pin(data(&status, &migration, Effort::Compare)) => Some(data),
            () = sleep(COMPARE_WAIT) => None,
            never = Box::pin(proof::keep_urgent(&migration, Urgency::Checklist)) => match never {},
            never = Box::pin(dm_cutover::name_blockers(&migration)) => match never {},
        }
    } else {
        Some(naming_blockers(&migration, Box::pin(data(&status, &migration, Effort::Stored))).await)
    };

    let revision = state.applied().0;
    let judged = pb::CheckCutoverResponse { result: true, revision, ..Default::default() };
    let Some(data) = data else {
        let waiting_for = Some(progress.borrow().clone()).filter(|it| !it.is_empty());
        let waiting_for = waiting_for.unwrap_or_else(|| "the comparison".to_owned());
        return Ok(pb::CheckCutoverResponse { waiting_for, ..judged });
    };

    let evaluation = Box::pin(evaluate(&status, &migration, data.map_err(failed)?));
    let evaluation = naming_blockers(&migration, evaluation).await.map_err(failed)?;
    let checklist = evaluation.checklist.abridged(Audience::Operator);

    Ok(pb::CheckCutoverResponse {
        checklist: Some(status::checklist(
            &checklist,
            &task,
            &acceptances::command(&task, &migration.options),
        )),
        tables: evaluation.tables,
        repair_plan,
        scripts: evaluation
            .scripts
            .into_iter()
            .map(|(name, text)| pb::CutoverScript { name, text })
            .collect(),
        ..judged
    })
}

pub(crate) async fn start(
    context: &Context,
    leading: &LeaderState,
    request: pb::StartCutoverRequest,
) -> Result<pb::CutoverResponse, ApiError> {
    let state = leading.read().await?;
    outdated::check(context, leading, &request.task).await?;
    let subject = Move::of_cutover(context, &state, &request.task).await?;
    begin(context, leading, &state, subject, request).await
}

/// `request` names the task that the operator has named.
pub(super) async fn begin(
    context: &Context,
    leading: &LeaderState,
    state: &State,
    Move { task, subtasks, rollback }: Move,
    request: pb::StartCutoverRequest,
) -> Result<pb::CutoverResponse, ApiError> {
    let revoked = acceptances::parse(
        request.options.as_ref().map_or(&[][..], |given| given.revoke.as_slice()),
    )?;

    let mut options = Options {
        is_attended: request.attended,
        traffic: traffic(context, &request)?,
        ..options(request.options.unwrap_or_default(), rollback)?
    };

    let opposite = reverse_name(task.as_str());
    let opposite =
        TaskName::parse(opposite.clone()).map_err(|_| bad("name of the reverse task", opposite))?;
    let migration =
        run::migration(context, &task, &subtasks, options.clone(), watch::Sender::default())?;
    options.accepted = acceptances::update(leading, state, &migration, &revoked).await?;

    let target = migration.target;
    let target_address =
        dm_mysql::addresses::locate(&target).await.map_err(crate::error::Error::from)?.address();
    let begin = BeginCutover {
        task,
        opposite,
        term: leading.token.term,
        options,
        subtasks,
        target_address,
    };
    leading.propose(Command::BeginCutover(begin)).await?;

    answer(context, leading, &request.task)
}

/// Returns the cutover's status once it differs from `after_version`, or after [`FOLLOW_WAIT`].
/// `with_files` adds its SQL scripts and its validation report.
pub(crate) async fn follow(
    context: &Context,
    leading: &LeaderState,
    request: pb::FollowCutoverRequest,
) -> Result<pb::CutoverResponse, ApiError> {
    let mut applied = leading.cluster.node().revision();
    let until = Instant::now() + FOLLOW_WAIT;

    // A deposed leader must not tell its client to run a command.
    let find = |state: &State| find_shown(state, &request.task, request.id);
    let found = find(&leading.read().await?);
    if request.with_files {
        // If there is a record, its status shows the conflict.
        let checked = outdated::check(context, leading, &request.task).await;
        if found.is_err() {
            checked?;
        }
    }

    let mut record = found?;
    if record.cutover.id.0 == request.attends {
        context.cutovers.attend(&record.cutover.task, record.cutover.id);
    }
    admission::release_slot();

    while Instant::now() < until && status::version(context, &record) == request.after_version {
        let _unchanged = timeout(FOLLOW_TICK, applied.changed()).await;
        record = find(&leading.cluster.local())?;
    }

    if request.with_files
        && let Some(forward) = leading.cluster.local().revocable_cutover(record.subject())
    {
        Box::pin(revocable::probe_target(context, &Prober::new(context), forward)).await;
    }

    let state = leading.cluster.local();
    let record = find(&state)?;
    let mut response = answer_about(context, leading, &state, &record);
    if request.with_files {
        let scripts = record
            .cutover
            .files
            .iter()
            .filter_map(|(name, text)| Some((name.strip_suffix(".sql")?, text)));
        response.scripts = scripts
            .map(|(name, text)| pb::CutoverScript { name: name.to_owned(), text: text.clone() })
            .collect();

        let report =
            record.cutover.files.get(VALIDATION).and_then(|text| BASE64_STANDARD.decode(text).ok());
        response.validation =
            report.and_then(|bytes| pb::ValidationReportResponse::decode(bytes.as_slice()).ok());
    }

    Ok(response)
}

pub(crate) fn list(
    context: &Context,
    view: &StateView,
    request: pb::ListCutoversRequest,
) -> Result<pb::ListCutoversResponse, ApiError> {
    let state = view.state();
    let term = view.leading().map_or(0, |leading| leading.token.term);
    let records = state
        .cutovers()
        .filter(|it| request.task.is_empty() || it.subject().as_str() == request.task);
    let mut records: Vec<_> = records.collect();
    records.sort_by(|a, b| (a.subject(), a.cutover.id).cmp(&(b.subject(), b.cutover.id)));

    let cutovers =
        records.into_iter().map(|record| status::of(context, state, record, term)).collect();
    let dry_run_waiting_for = context.cutovers.dry_run_waiting_for(&request.task);
    Ok(pb::ListCutoversResponse { result: true, msg: view.note(), cutovers, dry_run_waiting_for })
}

pub(crate) async fn operate(
    context: &Context,
    leading: &Arc<LeaderState>,
    request: pb::OperateCutoverRequest,
) -> Result<pb::CutoverResponse, ApiError> {
    let state = leading.read().await?;
    if request.op() == CutoverOp::ForgetCutover && !request.primary.is_empty() {
        return Box::pin(name_primary::name_primary(context, leading, request)).await;
    }
    if matches!(request.op(), CutoverOp::ContinueCutover | CutoverOp::AddReverse) {
        outdated::check(context, leading, &request.task).await?;
    }

    // Only a reverse task can be added to the committed cutover while a later attempt exists.
    let shown = find_shown(&state, &request.task, request.id)?;
    let last = find(&state, &request.task)?;
    if shown.cutover.id != last.cutover.id && request.op() != CutoverOp::AddReverse {
        return Err(superseded(&last));
    }

    // After a rollback that was undone, it is still the cutover that gets the reverse task.
    let adds_reverse = request.op() == CutoverOp::AddReverse;
    let in_force = if adds_reverse { state.revocable_cutover(last.subject()) } else { None };
    let record = in_force.unwrap_or(&last);
    let cutover = &record.cutover;
    let term = leading.token.term;
    let refused = |refusal| {
        ApiError::from(Rejection::CutoverRefuses { task: record.subject().clone(), refusal })
    };

    let command = || {
        TrafficCommand::parse(&request.command)
            .ok_or_else(|| bad("traffic command", request.command.clone()))
    };
    let event = match request.op() {
        CutoverOp::InvalidCutoverOp => return Err(bad("operation", request.op.to_string()).into()),
        CutoverOp::AbortCutover => Event::Undo(Cause::Cancelled),
        CutoverOp::ContinueCutover => {
            if matches!(
                context.cutovers.record_problem(cutover, term),
                Some(RecordProblem::Unconfirmed)
            ) {
                context.cutovers.note_record_problem(cutover, term, None);
            }
            Event::Continue
        }
        CutoverOp::AddReverse => {
            Box::pin(revocable::check_reverse(context, leading, record)).await.map_err(failed)?;
            Event::AddReverse
        }
        CutoverOp::CommandSucceeded => Event::CommandSucceeded(command()?),
        CutoverOp::CommandFailed => {
            driver::on_command_failed(
                context,
                leading,
                cutover,
                command()?,
                request.reason.clone(),
            )
            .await?;
            return answer(context, leading, &request.task);
        }
        CutoverOp::ForgetCutover => {
            if !cutover.is_settled() && !outdated::needs_decision(context, cutover, term) {
                return Err(refused(EventRefusal::Unsettled));
            }
            if cutover.is_settled() && status::is_reversing(&leading.cluster.local(), record) {
                return Err(refused(EventRefusal::ReverseTaskExists));
            }

            let forget = ForgetCutover { task: cutover.task.clone(), revision: record.revision };
            leading.propose(Command::ForgetCutover(forget)).await?;

            let msg = format!(
                "The cutover of {} is forgotten. The servers are unchanged.",
                record.subject()
            );

            return Ok(pb::CutoverResponse { result: true, msg, ..Default::default() });
        }
    };

    run::propose(leading, cutover, event).await?;
    answer(context, leading, &request.task)
}

pub(super) fn answer(
    context: &Context,
    leading: &LeaderState,
    task: &str,
) -> Result<pb::CutoverResponse, ApiError> {
    let state = leading.cluster.local();
    let record = find(&state, task)?;
    Ok(answer_about(context, leading, &state, &record))
}

fn answer_about(
    context: &Context,
    leading: &LeaderState,
    state: &State,
    record: &CutoverRecord,
) -> pb::CutoverResponse {
    let command = |command: &TrafficCommand| pb::TrafficCommand {
        name: command.as_str().to_owned(),
        text: record.cutover.options.traffic.commands.get(command).cloned().unwrap_or_default(),
    };

    pb::CutoverResponse {
        result: true,
        cutover: Some(status::of(context, state, record, leading.token.term)),
        commands: record.cutover.outstanding.iter().map(command).collect(),
        ..Default::default()
    }
}

fn find(state: &State, task: &str) -> Result<Arc<CutoverRecord>, ApiError> {
    let record = TaskName::parse(task).ok().and_then(|task| state.last_move(&task).cloned());
    Ok(record.ok_or_else(|| Error::NoCutover { task: task.to_owned() })?)
}

/// The cutover or rollback that the caller has seen, unless a later one is running or has passed
/// its commit point. An `id` of 0 stands for the task's last one.
pub(super) fn find_shown(
    state: &State,
    task: &str,
    id: u64,
) -> Result<Arc<CutoverRecord>, ApiError> {
    let last = find(state, task)?;
    if id == 0 || id == last.cutover.id.0 {
        return Ok(last);
    }

    match Standing::of(state, last.subject()).decided {
        Some(decided) if decided.cutover.id.0 == id && last.cutover.is_settled() => {
            Ok(Arc::clone(decided))
        }
        Some(_) | None => Err(superseded(&last)),
    }
}

fn superseded(last: &CutoverRecord) -> ApiError {
    let task = last.subject().clone();
    Rejection::CutoverRefuses { task, refusal: EventRefusal::Outdated }.into()
}

pub(super) fn existing_task(state: &State, name: &str) -> Result<TaskName, ApiError> {
    let task = TaskName::parse(name).map_err(|_| ApiError::task_not_found(name))?;
    if state.cutover_in_force(&task).is_some() {
        return Err(Rejection::CutOver { task }.into());
    }
    state.task(&task).map(|_| task.clone()).ok_or_else(|| ApiError::task_not_found(name))
}

/// The commands of the master's configuration, or else those that the caller will run.
pub(super) fn traffic(
    context: &Context,
    request: &pb::StartCutoverRequest,
) -> Result<Traffic, Error> {
    match (context.traffic.get(&request.task), request.commands.first()) {
        (Some(_), Some(_)) => Err(bad(
            "traffic command",
            "the master's configuration has commands for this task".to_owned(),
        )),
        (None, Some(_)) if !request.attended => {
            Err(bad("traffic command", "only an attending client can run one".to_owned()))
        }
        // The texts stay in the configuration file.
        (Some(own), None) => Ok(Traffic {
            runner: Runner::Master,
            commands: own.commands.keys().map(|it| (*it, String::new())).collect(),
        }),
        (None, _) => {
            let commands = request.commands.iter().map(|pb::TrafficCommand { name, text }| {
                Ok((
                    TrafficCommand::parse(name)
                        .ok_or_else(|| bad("traffic command", name.clone()))?,
                    text.clone(),
                ))
            });

            let commands: std::collections::BTreeMap<_, _> =
                commands.collect::<Result<_, Error>>()?;
            if commands.contains_key(&TrafficCommand::Pause)
                && !commands.contains_key(&TrafficCommand::Resume)
            {
                return Err(bad(
                    "traffic command",
                    "a pause command needs a resume command".to_owned(),
                ));
            }

            Ok(Traffic { runner: Runner::Client, commands })
        }
    }
}

fn options(given: pb::CutoverOptions, rollback: Option<Method>) -> Result<Options, Error> {
    let default = Options::default();
    let or_default = |ms: u64, default| if ms == 0 { default } else { ms };
    if let Some(pattern) =
        given.skip.iter().find(|it| Wildcard::compile(it, CaseSensitivity::Insensitive).is_err())
    {
        return Err(bad("--skip", pattern.clone()));
    }

    // A comparison reads all rows anyway, and leaves no task behind.
    let compares = rollback == Some(Method::Compare);
    if compares && given.reverse == Some(true) {
        return Err(bad("--reverse", "the method compare starts no replication".to_owned()));
    }

    if compares && !given.skip.is_empty() {
        return Err(bad(
            "--skip",
            "the method compare repairs every table that the cutover has not skipped".to_owned(),
        ));
    }

    if !compares && !given.lose.is_empty() {
        return Err(bad("--lose", "only the method compare of a rollback takes it".to_owned()));
    }
    if rollback.is_some() && given.rehearse {
        return Err(bad("option", "a rollback cannot be rehearsed".to_owned()));
    }

    let block = Some(given.block).filter(|it| !it.is_empty());

    Ok(Options {
        block: block
            .map(|kind| BlockKind::parse(&kind).ok_or_else(|| bad("--block", kind)))
            .transpose()?,
        accounts: given.accounts,
        stops_others: given.stop_others,
        accepted: acceptances::parse(&given.accept)?,
        skipped: given.skip,
        recompares: given.recompare && !compares,
        compares_unindexed: given.compare_unindexed,
        reverse: given
            .reverse
            .map_or(Reverse::IfPossible, |it| if it { Reverse::Required } else { Reverse::Never }),
        is_rehearsal: given.rehearse,
        rollback,
        losses: acceptances::parse(&given.lose)?,
        max_downtime_ms: or_default(given.max_downtime_ms, default.max_downtime_ms),
        quiet_ms: or_default(given.quiet_ms, default.quiet_ms),
        timeout_ms: or_default(given.timeout_ms, default.timeout_ms),
        watch_ms: or_default(given.watch_ms, default.watch_ms),
        proxies: Policy {
            max_hold_ms: or_default(given.max_hold_ms, default.proxies.max_hold_ms),
            closes_pinned: given.close_sessions,
            moves_idle_transactions: given.move_idle_transactions,
        },
        ..default
    })
}

pub(super) fn bad(what: &'static str, text: String) -> Error {
    Error::BadArgument { what, text }
}

pub(super) fn failed(failure: Failure) -> ApiError {
    ApiError::PrecheckFailed { report: failure.to_report().to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comparison_skips_no_table() {
        let given = pb::CutoverOptions { skip: vec!["shop.log".to_owned()], ..Default::default() };
        assert!(options(given.clone(), Some(Method::Reverse)).is_ok());
        assert!(options(given, Some(Method::Compare)).is_err());
    }

    #[test]
    fn only_a_comparison_takes_consent_to_a_loss_and_it_is_no_acceptance() {
        let given =
            pb::CutoverOptions { lose: vec!["62641-0123456789".to_owned()], ..Default::default() };
        assert!(
            [None, Some(Method::Reverse)]
                .into_iter()
                .all(|method| options(given.clone(), method).is_err())
        );

        let Options { losses, accepted, .. } = options(given, Some(Method::Compare)).unwrap();
        assert_eq!((losses.len(), accepted.len()), (1, 0));
    }
}
