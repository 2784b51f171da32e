//! Whether a task is ready for cutover, and the progress and report of a cutover that the console has started.

use std::collections::{BTreeMap, VecDeque};

use dm_proto::pb;
use maud::{Markup, html};

use super::Past;
use crate::{
    action::{Action, verbs},
    format::{count, plural},
    frame::Frame,
    status::{Task, problem::suggested},
    ui::{self, Tone, form},
    url::Url,
};

/// The limit of the progress log, and of each list of the report.
const MAX_LINES: usize = 200;

/// A cutover or its dry run.
#[derive(Debug, Clone)]
pub struct Run {
    action: Action,
    /// Unix time.
    pub started_ms: i64,
    progress: VecDeque<String>,
    /// By name. They can contain password hashes.
    pub scripts: BTreeMap<String, String>,
    /// `None` while it runs. An error, in DM's text form, if it has ended without a report.
    pub end: Option<Result<pb::CutoverReport, String>>,
}

pub(super) fn render(frame: &Frame, task: &Task, past: &Past, run: Option<&Run>) -> Markup {
    let missing = &past.timeline.missing_for_cutover;
    let is_done = task.is_paused() && past.is_cut_over();
    let (tone, verdict) = match missing.as_slice() {
        _ if is_done => (Tone::Good, "Cut over"),
        _ if frame.leaderless_since_ms.is_some() || !past.timeline.result => (Tone::Neutral, "Unknown"),
        [] => (Tone::Good, "Ready"),
        _ => (Tone::Warn, "Not ready"),
    };
    let body = html! {
        div.pad.stack data-readiness=(verdict) {
            @if is_done {
                p { "The cutover is complete. Stop the task when the application uses the target." }
                (ui::fixes(frame, &[Action::on_task(&verbs::STOP, task.name)]))
            } @else {
                @if verdict == "Ready" { p.message {
                    "The target has caught up"
                    @if task.is_valid() { ", and validation has found no differences." } @else { ". The cutover will compare its rows first." }
                } }
                ul.lines { @for line in missing { li { (ui::prose(line)) } } }
                p.muted { "Begin with a dry run: it checks everything that can be checked while the application writes." }
                (ui::fixes(frame, &[Action::on_task(&verbs::REHEARSE, task.name), Action::on_task(&verbs::CUTOVER, task.name).with("edit", "on")]))
            }
        }
    };
    html! {
        @if run.is_none_or(|run| run.end.is_some()) { (ui::card("readiness", "Ready for cutover?", ui::badge(tone, verdict), body)) }
        @if let Some(run) = run { (run.render(frame)) }
    }
}

impl Run {
    /// A run without events.
    pub fn new(action: Action, started_ms: i64) -> Self {
        Self { action, started_ms, progress: VecDeque::new(), scripts: BTreeMap::new(), end: None }
    }

    /// Takes in the next event of the cutover's stream.
    pub fn push(&mut self, event: pb::CutoverEvent) {
        self.progress.extend(Some(event.progress).filter(|line| !line.is_empty()));
        if self.progress.len() > MAX_LINES {
            self.progress.pop_front();
        }
        self.scripts.extend(event.script.map(|script| (script.name, script.text)));
        self.end = self.end.take().or(event.report.map(Ok));
    }

    pub(super) fn render(&self, frame: &Frame) -> Markup {
        let task = self.action.get("task");
        let (tone, state) = match &self.end {
            None => (Tone::Busy, "Running"),
            Some(Ok(report)) if report.result => (Tone::Good, "Succeeded"),
            Some(_) => (Tone::Bad, "Failed"),
        };
        let body = html! {
            div.pad.stack data-cutover=(state) {
                (ui::command(&self.action.command_line()))
                @match &self.end {
                    Some(Ok(it)) => { (ui::notice(tone, html! { strong { (ui::prose(&it.msg)) } })) (report(frame, task, it)) }
                    Some(Err(error)) => { (ui::failure(error)) }
                    None => {
                        form.buttons method="post" action=(Url::new("cutover/cancel")) {
                            (form::hidden([("task", task)]))
                            button.button data-cancel { "Cancel and undo" }
                        }
                    }
                }
                @if !self.scripts.is_empty() {
                    h3 { "Scripts" }
                    p.muted { "Download them now: this master keeps them only in memory." }
                    div.buttons { @for name in self.scripts.keys() {
                        a.button href=(Url::new("cutover/script").with("task", task).with("script", name)) download={ (task) "-" (name) ".sql" } { (name) ".sql" }
                    } }
                }
                (lines("Progress", self.progress.iter().cloned().collect::<Vec<_>>().as_slice()))
            }
        };
        let title = if self.action.verb.name == verbs::REHEARSE.name { "Dry run" } else { "Cutover" };
        ui::card(
            "run",
            title,
            html! { span.muted { "Started " (frame.age(self.started_ms)) " ago" } (ui::badge(tone, state)) },
            body,
        )
    }
}

fn report(frame: &Frame, task: &str, report: &pb::CutoverReport) -> Markup {
    let plan = report.rollback_plan.clone().unwrap_or_default();
    let unequal = report.tables.iter().filter(|it| it.result() != pb::TableResult::Equal);
    let unequal: Vec<String> = unequal.map(|it| format!("{}: {}", it.table, it.msg)).collect();
    html! {
        @for it in report.obstacles.iter().take(MAX_LINES) {
            @let error = pb::ProcessError {
                err_code: it.code.cast_signed(),
                message: it.msg.clone(),
                workaround: it.workaround.clone(),
                ..Default::default()
            };
            (ui::error(&error))
            (ui::fixes(frame, &suggested(&error, &[("task", task)], None)))
        }
        dl.facts {
            @if !report.tables.is_empty() { dt { "Equal" } dd { (count(report.tables.len() - unequal.len())) " of " (plural(report.tables.len(), "table")) } }
            @if report.read_only_ms > 0 { dt { "Ready" } dd { (count(report.read_only_ms)) " ms after the source became read-only" } }
            @for it in &report.sources { dt { (it.source) } dd.mono { (it.binlog) " " (it.binlog_gtid) } }
            @if !plan.target_position.is_empty() { dt { "Target" } dd.mono { (plan.target_position) } }
            @if !plan.reverse_task.is_empty() { dt { "Way back" } dd { a href=(Url::task(&plan.reverse_task, "")) { (plan.reverse_task) } } }
        }
        (lines("Tables that are not proven equal", &unequal))
        (lines("Warnings", &report.warnings))
        (lines("Next steps", &report.next_steps))
        (lines("Missing objects", &report.missing_objects))
        (lines("Created objects", &report.created_objects))
        (lines(if report.dry_run { "Counters to raise" } else { "Counters raised" }, &report.counters))
        (lines("Rollback", &plan.steps))
        @if !plan.task_file.is_empty() { (ui::code(&plan.task_file)) }
    }
}

fn lines(title: &str, lines: &[String]) -> Markup {
    html! {
        @if !lines.is_empty() {
            h3 { (title) }
            ul.lines {
                @for line in lines.iter().take(MAX_LINES) { li { (ui::prose(line)) } }
                @if lines.len() > MAX_LINES { li { "… and " (count(lines.len() - MAX_LINES)) " more" } }
            }
        }
    }
}
