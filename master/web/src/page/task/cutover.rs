//! A task's Cutover tab: the checklist with one main button, then the steps with the downtime
//! clock, then the rollback.

mod checklist;
mod plan;
mod progress;
pub mod report;
mod rollback;

use dm_model::human::first_of;
use dm_proto::pb;
use maud::{Markup, html};

use super::{Past, Setup, proxy, stages};
use crate::{
    action::Action,
    frame::Frame,
    layout,
    page::proxies,
    status::{Task, cutover::Cutover},
    ui,
};

/// A dry run that was requested in this master's console.
#[derive(Clone)]
pub struct DryRun {
    /// With the options, which the next dry run and the cutover begin with.
    pub action: Action,
    pub time_ms: i64,
    /// Its scripts contain password hashes.
    pub response: pb::CheckCutoverResponse,
}

impl std::fmt::Debug for DryRun {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "DryRun({:?}, {})", self.action, self.time_ms)
    }
}

/// What the tab shows besides the record of the last cutover.
#[derive(Debug, Default)]
pub struct Details {
    pub dry_run: Option<std::sync::Arc<DryRun>>,
    /// The text of the first outstanding traffic command, if the caller may see it.
    pub command: String,
}

pub(super) fn render(
    frame: &Frame,
    task: &Task,
    setup: &Setup,
    past: &Past,
    details: &Details,
) -> Markup {
    let last = past.cutover.as_deref().map(Cutover);
    if let Some(cutover) = last.filter(|it| !it.is_over() && !it.is_rolled_back()) {
        return record(frame, cutover, details);
    }

    // A dry run says nothing about a task that has been stopped and created again since.
    let ended_task =
        last.filter(|it| it.0.superseded || it.0.is_taken_back() || it.0.is_rollback());
    let dry_run = details
        .dry_run
        .as_deref()
        .filter(|it| ended_task.is_none_or(|last| last.began_at_ms() < it.time_ms));

    let attempt = last
        .filter(|it| !it.0.superseded && dry_run.is_none_or(|run| run.time_ms < it.began_at_ms()));
    let plan = plan::Plan::new(task.name, past, dry_run, attempt);
    html! {
        @if let Some(attempt) = attempt { (progress::outcome(frame, attempt)) }
        (plan.render(frame, task.state()))
        (proxy::introduction(task.name, setup))
        @if let Some(earlier) = last.filter(|_| attempt.is_none()) {
            (progress::outcome(frame, earlier))
        }
    }
}

/// The whole page of a task that its cutover has stopped. `None` if there was no cutover.
pub(super) fn render_stopped(frame: &Frame, past: &Past, details: &Details) -> Option<String> {
    let status = past.cutover.as_deref()?;
    let cutover = Cutover(status);
    let (tone, state) = cutover.look();
    let sources = status.sources.iter().map(|it| it.side.as_str());
    let body = html! {
        (layout::heading(
            html! { bdi data-task=(status.task) { (status.task) } " " (ui::badge(tone, state)) },
            html! { (first_of(1, sources)) " → " (status.target_side) },
            "",
        ))
        (stages::render_stopped(past, cutover))
        (record(frame, cutover, details))
    };

    Some(layout::document(frame, layout::Kind::Live, &status.task, body))
}

fn record(frame: &Frame, cutover: Cutover, details: &Details) -> Markup {
    html! {
        (progress::state(frame, cutover, &details.command))
        (proxies::card(frame, &cutover.0.proxies))
        div.columns id="record" {
            (progress::steps(cutover))
            div {
                @if cutover.0.can_roll_back && !cutover.0.needs_decision {
                    (rollback::render(frame, cutover))
                }
                (report::card(frame, cutover))
            }
        }
        @if let Some(form) = rollback::checklist_form(frame, cutover) {
            (form)
        } @else if let Some(list) = &cutover.0.checklist {
            (ui::card(
                "checklist",
                "Checklist",
                html! { span.muted { (list.verdict) } },
                checklist::items(frame, &cutover.0.task, list, None),
            ))
        }
    }
}
