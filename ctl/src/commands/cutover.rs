//! `cutover` and `rollback`: starts one on the leader and follows it, or operates on an existing
//! one.
//!
//! Progress goes to standard error and the report to standard output. The exit code is 0 only if
//! what was asked for has happened, so a script can continue with `&&`. `result` in the JSON says
//! the same.
//!
//! The leader runs the cutover; dmctl polls its status. dmctl writes the cutover's files into
//! `--script-dir`.

mod committed;
mod follow;
mod link;
pub(super) mod prepare;
mod progress;
mod proxy_passwords;
mod rollback;
mod rollback_consent;
mod scripts;
mod traffic;

use std::{
    io::{self, IsTerminal},
    path::Path,
    time::Duration,
};

use anyhow::{Context, Result, anyhow, ensure};
use dm_fence::primary::OUTDATED;
use dm_proto::{
    cutover::{CutoverState, StepState, UndoCause},
    pb::{
        self, CheckCutoverRequest, CutoverOp, CutoverOptions, CutoverResponse, CutoverStage,
        CutoverStatus, OperateCutoverRequest, StartCutoverRequest,
    },
};
use dm_traffic::Commands;
use tokio::time::sleep;

use self::{
    committed::Interest,
    link::{Link, Refused},
    progress::say,
};
pub(super) use self::{link::list, progress::activity};
use super::{CommandOutput, Reported};
use crate::{
    app::Globals,
    args::cutover::{CutoverArgs, RollbackArgs, Subject, Verb},
    files, out,
    signals::Interrupts,
    view::{self, cutover::Page},
};

/// Between the requests of a dry run that compares the tables. The master waits, too.
const COMPARE_PAUSE: Duration = Duration::from_millis(200);
/// The interval for polling what a dry run waits for. A wait is printed if two polls report it.
const WAIT_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// This process's part in the cutover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    /// It has started the cutover, which is undone if it disappears or is interrupted.
    Attendant,
    /// It only follows a cutover, which continues if this process ends.
    Observer,
}

/// How much a report for people says. JSON always has everything.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Detail {
    /// A few lines, if the state allows that.
    Brief,
    Full,
    /// Also the last committed cutover, if this one is a later attempt.
    Migration,
}

pub(super) async fn run(globals: &Globals, mut args: Box<CutoverArgs>) -> Result<CommandOutput> {
    let commands = args.traffic_mut().to_commands();
    let invocation =
        Invocation::connect(globals, args.subject().context("name the task")?, commands).await?;
    with_refusal(globals, Box::pin(invocation.run(&args)).await)
}

pub(super) async fn roll_back(globals: &Globals, args: &RollbackArgs) -> Result<CommandOutput> {
    let invocation =
        Invocation::connect(globals, &args.subject, args.traffic.to_commands()).await?;
    with_refusal(globals, Box::pin(invocation.roll_back(args)).await)
}

/// Prints a refusal as JSON, too, if that is the output format.
fn with_refusal(globals: &Globals, outcome: Result<CommandOutput>) -> Result<CommandOutput> {
    if let Err(error) = &outcome
        && error.is::<Refused>()
        && !globals.output.is_table()
    {
        let response = CutoverResponse { msg: error.to_string(), ..Default::default() };
        out::line(&CommandOutput::json(&response, "pb.CutoverResponse", false)?.text);
    }
    outcome
}

/// Prints the long waits of a dry run whose request is under way. `shown` is the last wait that was
/// printed.
async fn name_waits(mut link: Link<'_>, shown: &mut String) -> ! {
    let mut previous = String::new();
    loop {
        sleep(WAIT_POLL_INTERVAL).await;
        let wait = link.dry_run_waiting_for().await;
        let subject = progress::subject(&wait);
        if !wait.is_empty() && subject == previous && subject != progress::subject(shown) {
            say(&format!("Waiting for {wait}"));
            *shown = wait;
        }
        previous = subject;
    }
}

struct Invocation<'a> {
    globals: &'a Globals,
    script_dir: &'a Path,
    link: Link<'a>,
    commands: Commands,
}

impl<'a> Invocation<'a> {
    async fn connect(
        globals: &'a Globals,
        subject: &'a Subject,
        commands: Commands,
    ) -> Result<Self> {
        ensure!(
            globals.sources.is_empty(),
            "cutover and rollback take no -s: all sources of a task move together"
        );
        let link = Link::connect(globals, files::task_name(&subject.task)?).await?;
        Ok(Self { globals, script_dir: &subject.script_dir, link, commands })
    }

    async fn run(mut self, args: &CutoverArgs) -> Result<CommandOutput> {
        let op = match &args.verb {
            None if args.dry_run => return self.dry_run(args.options.to_options(), None).await,
            None => return self.start(args.options.to_options()).await,
            Some(Verb::Rehearse { options, .. }) => {
                return self.start(CutoverOptions { rehearse: true, ..options.to_options() }).await;
            }
            Some(Verb::Status(_)) => {
                let last = self.existing().await?;
                let is_healthy = |status: &CutoverStatus| {
                    accepts_writes(status)
                        && status.findings.iter().all(|finding| finding.code != OUTDATED.number)
                        && !has_lasting_finding(status)
                        && !status.is_reverse_broken()
                };
                return self.report_with(last, is_healthy, Detail::Migration).await;
            }
            Some(Verb::Abort(_)) => CutoverOp::AbortCutover,
            Some(Verb::Continue(_)) => CutoverOp::ContinueCutover,
            Some(Verb::Forget { primary: Some(primary), .. }) => {
                let response = self.link.name_primary(primary).await?;
                let json = CommandOutput::json(&response, "pb.CutoverResponse", true)?;
                return Ok(json.or_view(self.globals, || response.msg));
            }
            Some(Verb::Forget { primary: None, .. }) => CutoverOp::ForgetCutover,
            Some(Verb::Done { .. }) => CutoverOp::CommandSucceeded,
            Some(Verb::Reverse(_)) => CutoverOp::AddReverse,
        };

        let last = self.existing().await?;
        let command =
            if let Some(Verb::Done { command, .. }) = &args.verb { command.as_str() } else { "" };
        self.operate(op, command, last).await
    }

    /// The task's last cutover, which the verb needs.
    async fn existing(&mut self) -> Result<CutoverStatus> {
        if let Some(last) = self.link.last().await? {
            return Ok(last);
        }

        self.link.check_servers().await?;
        Err(Refused(format!("task {} has no cutover", self.link.task)).into())
    }

    /// `rollback`: the method, if it is a rollback that is checked.
    async fn dry_run(
        mut self,
        options: CutoverOptions,
        rollback: Option<&str>,
    ) -> Result<CommandOutput> {
        let response = self.check(options, rollback).await?;
        self.report_check(response)
    }

    /// Has the leader evaluate the checklist, and prints its long waits.
    async fn check(
        &mut self,
        mut options: CutoverOptions,
        rollback: Option<&str>,
    ) -> Result<pb::CheckCutoverResponse> {
        let mut shown = String::new();
        let task = self.link.task.clone();
        let compare = options.recompare;
        loop {
            let request =
                CheckCutoverRequest { task: task.clone(), options: Some(options.clone()), compare };
            let observer = self.link.clone();
            let response = tokio::select! {
                biased;
                response = Box::pin(self.link.check(request, rollback)) => response?,
                never = Box::pin(name_waits(observer, &mut shown)) => match never {},
            };

            if response.waiting_for.is_empty() {
                return Ok(response);
            }

            if response.waiting_for != shown {
                say(&format!("Waiting for {}", response.waiting_for));
            }

            // Only the first request may discard the results of validation. The later ones wait for
            // the new results.
            (options.recompare, shown) = (false, response.waiting_for);
            sleep(COMPARE_PAUSE).await;
        }
    }

    fn report_check(&self, mut response: pb::CheckCutoverResponse) -> Result<CommandOutput> {
        let task = self.link.task.clone();
        let paths = scripts::write(self.script_dir, &task, &mut response.scripts, None)?;
        scripts::locate(self.script_dir, &task, response.checklist.as_mut());
        let checklist = response.checklist.clone().unwrap_or_default();
        (response.result, response.msg) = (checklist.ready, checklist.verdict);

        let json = CommandOutput::json(&response, "pb.CheckCutoverResponse", response.result)?;
        let output = json.or_view(self.globals, || {
            Page::new(self.globals.dmctl(), &task).dry_run(&response, &paths)
        });

        self.conclude(output, &response.msg, &paths)
    }

    async fn start(mut self, mut options: CutoverOptions) -> Result<CommandOutput> {
        let mut ended = Box::pin(self.attend(options.clone())).await?;
        // If only the cost of a later rollback has stopped the cutover, the operator may accept
        // that finding here, and a second cutover starts.
        if let Some(id) = rollback_consent::ask(&ended).await? {
            options.revoke.retain(|revoked| *revoked != id);
            options.accept.push(id);
            ended = Box::pin(self.attend(options)).await?;
        }

        self.report(ended, has_succeeded).await
    }

    /// Starts a cutover, and returns its last status.
    async fn attend(&mut self, options: CutoverOptions) -> Result<CutoverStatus> {
        let previous = self.link.last().await?.map_or(0, |last| last.id);
        let request = StartCutoverRequest {
            task: self.link.task.clone(),
            options: Some(options),
            attended: true,
            commands: self.command_texts(),
        };

        // A Ctrl-C while the request is on its way must abort the cutover that it starts.
        let interrupts = Interrupts::listen()?;
        let started = self.link.start(request, previous).await?;
        follow::run(&self.link, started, Role::Attendant, &self.commands, interrupts).await
    }

    fn command_texts(&self) -> Vec<pb::TrafficCommand> {
        let texts = self.commands.commands.iter();
        texts
            .map(|(command, text)| pb::TrafficCommand {
                name: command.as_str().into(),
                text: text.clone(),
            })
            .collect()
    }

    /// `command`: the traffic command that `op` is about, if any.
    async fn operate(
        mut self,
        op: CutoverOp,
        command: &str,
        mut status: CutoverStatus,
    ) -> Result<CommandOutput> {
        let request = OperateCutoverRequest {
            task: self.link.task.clone(),
            op: op.into(),
            id: status.id,
            command: command.to_owned(),
            ..Default::default()
        };

        // A cutover that needs no decision continues by itself.
        if op != CutoverOp::ContinueCutover || status.needs_decision {
            status = self.link.operate(request).await?.unwrap_or(status);
        }

        let is_success: fn(&CutoverStatus) -> bool = match op {
            CutoverOp::ForgetCutover => {
                let msg = format!(
                    "The cutover of task {} is forgotten. No server was changed.",
                    self.link.task
                );
                let response = CutoverResponse { result: true, msg, ..Default::default() };
                let json = CommandOutput::json(&response, "pb.CutoverResponse", true)?;
                return Ok(json.or_view(self.globals, || response.msg));
            }
            CutoverOp::CommandSucceeded
            | CutoverOp::CommandFailed
            | CutoverOp::InvalidCutoverOp => {
                return self.report(status, |_| true).await;
            }
            // A discard undoes the record of the committed cutover, so `Undone` is its success.
            CutoverOp::ContinueCutover if status.state().is_discard() => is_undone,
            CutoverOp::ContinueCutover => has_succeeded,
            CutoverOp::AddReverse => |it| is_finished(it) && !it.reverse_task.is_empty(),
            CutoverOp::AbortCutover => is_undone,
        };

        let ended =
            follow::run(&self.link, status, Role::Observer, &self.commands, Interrupts::listen()?)
                .await?;
        self.report(ended, is_success).await
    }

    async fn report(
        self,
        status: CutoverStatus,
        is_success: fn(&CutoverStatus) -> bool,
    ) -> Result<CommandOutput> {
        let detail = if is_success(&status) { Detail::Brief } else { Detail::Full };
        self.report_with(status, is_success, detail).await
    }

    /// Fetches and writes the cutover's files, and prints its report. The outcome is known, so a
    /// failure to get or write the files is only a warning.
    async fn report_with(
        mut self,
        status: CutoverStatus,
        is_success: fn(&CutoverStatus) -> bool,
        detail: Detail,
    ) -> Result<CommandOutput> {
        let mut response = match self.link.with_files(0).await {
            Ok(response) if response.cutover.as_ref().is_some_and(|it| it.id == status.id) => {
                response
            }
            other => {
                let reason = other.map_or_else(
                    |error| view::error::render(&error.to_string()),
                    |_| "the task has a newer cutover".into(),
                );
                say(&format!(
                    "Warning: the scripts and the text of commands are left out: {reason}"
                ));

                CutoverResponse::default()
            }
        };

        let mut status = response.cutover.take().unwrap_or(status);
        scripts::locate(self.script_dir, &status.task, status.checklist.as_mut());

        let directory = self.script_dir;
        let validation = response.validation.as_ref();
        let paths = scripts::write(directory, &status.task, &mut response.scripts, validation)
            .unwrap_or_else(|error| {
                say(&format!(
                    "Warning: cannot {error:#}. `{}` writes the files again.",
                    self.link.command("status")
                ));
                Vec::new()
            });

        let page = Page::new(self.globals.dmctl(), &status.task);
        let brief = if detail == Detail::Brief { page.brief(&status, &paths) } else { None };
        let mut page = brief.unwrap_or_else(|| page.report(&status, &response.commands, &paths));
        (response.result, response.msg) = (is_success(&status), status.summary.clone());

        let interest =
            if detail == Detail::Migration { Interest::Migration } else { Interest::Attempt };
        match self.committed_before(&status, &response, interest).await {
            Ok(None) => {}
            Ok(Some(committed)) => {
                if interest == Interest::Migration && !is_success(&committed.status) {
                    (response.result, response.msg) = (false, committed.status.summary.clone());
                }
                page = view::layout::page([committed.text, page]);
                response.committed = Some(committed.status);
            }
            Err(error) if interest == Interest::Migration => return Err(error),
            Err(error) => say(&format!("Warning: cannot look for late writes: {error:#}")),
        }
        response.cutover = Some(status);

        let json = CommandOutput::json(&response, "pb.CutoverResponse", response.result)?;
        self.conclude(json.or_view(self.globals, || page), &response.msg, &paths)
    }

    /// Prints the output also if the command fails with `verdict`.
    fn conclude(
        &self,
        output: CommandOutput,
        verdict: &str,
        paths: &[String],
    ) -> Result<CommandOutput> {
        let is_table = self.globals.output.is_table();
        if !is_table {
            paths.iter().for_each(|path| say(&format!("Wrote {path}")));
        }

        if output.ok {
            return Ok(output);
        }

        out::line(&output.text);
        Err(if is_table && io::stdout().is_terminal() {
            Reported.into()
        } else {
            anyhow!(out::printable_line(verdict))
        })
    }
}

/// Whether the application has moved to the target, and is still there.
fn is_finished(status: &CutoverStatus) -> bool {
    matches!(status.state(), CutoverState::Done(_))
}

fn is_undone(status: &CutoverStatus) -> bool {
    status.stage() == CutoverStage::Undone
}

/// Whether the command has achieved its purpose. A successful rehearsal ends as `Undone`, with the
/// cause `Rehearsed`.
fn has_succeeded(status: &CutoverStatus) -> bool {
    if status.rehearsal {
        status.stage() == CutoverStage::Undone && status.cause() == Some(UndoCause::Rehearsed)
    } else {
        (is_finished(status) || follow::is_open(status))
            && accepts_writes(status)
            && !has_lasting_finding(status)
    }
}

/// Whether one of the sides is open for the application, as far as the leader knows.
fn accepts_writes(status: &CutoverStatus) -> bool {
    // The outage lasts while one of its steps runs, or has yet to run in an undo.
    let is_due = |step: &pb::CutoverStep| {
        step.state() == Some(StepState::Running)
            || (status.stage() == CutoverStage::Undoing && !step.has_begun())
    };
    !status.target_unreachable && !status.steps.iter().any(|step| step.in_outage && is_due(step))
}

/// Whether something has gone wrong after the commit point, such as a write to the former source.
fn has_lasting_finding(status: &CutoverStatus) -> bool {
    /// A discard adds this finding, so the later ones are about the tidb-servers that it names.
    const ABSENT_SERVERS: u32 = 63480;

    // `cause` is set once the cutover is undone or discarded. Its findings up to that point no
    // longer count.
    let is_obsolete =
        |it: &&pb::CutoverFinding| !status.cause.is_empty() && it.code != ABSENT_SERVERS;
    status.findings.iter().skip_while(is_obsolete).any(pb::CutoverFinding::blocks)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_clean_move_or_a_complete_rehearsal_is_a_success() {
        let at = |stage: CutoverStage| CutoverStatus { stage: stage.into(), ..Default::default() };
        let found = |severity: &str| CutoverStatus {
            findings: vec![pb::CutoverFinding { severity: severity.into(), ..Default::default() }],
            ..at(CutoverStage::Done)
        };

        let rehearsal = |stage, cause: &str| CutoverStatus {
            rehearsal: true,
            cause: cause.into(),
            ..at(stage)
        };

        for (status, is_success) in [
            (found("warning"), true),
            (found("blocks"), false),
            (CutoverStatus { superseded: true, ..at(CutoverStage::Done) }, false),
            (at(CutoverStage::Committed), true),
            (CutoverStatus { in_outage: true, ..at(CutoverStage::Committed) }, false),
            (CutoverStatus { target_unreachable: true, ..at(CutoverStage::Committed) }, false),
            (at(CutoverStage::Undone), false),
            (rehearsal(CutoverStage::Undone, "rehearsed"), true),
            (rehearsal(CutoverStage::Undoing, "rehearsed"), false),
            (rehearsal(CutoverStage::Undone, "timed-out"), false),
        ] {
            assert_eq!(has_succeeded(&status), is_success, "{status:?}");
        }
    }
}
