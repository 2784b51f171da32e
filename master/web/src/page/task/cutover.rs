//! A task's Cutover tab: the checklist with one main button, then the steps with the downtime
//! clock, then the rollback.

mod checklist;
mod plan;
mod progress;
pub mod report;
mod rollback;

use dm_model::human::first_of;
use dm_proto::{
    cutover::{CutoverState, Direction, Moves},
    pb,
};
use maud::{Html, html};

use super::{Setup, TaskHistory, proxy, stages};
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
    /// What `dry_run` has judged has changed since, so only its options still count.
    pub is_dry_run_outdated: bool,
    /// The text of the first outstanding traffic command, if the caller may see it.
    pub command: String,
}

pub(super) fn render(
    frame: &Frame,
    task: &Task,
    setup: &Setup,
    history: &TaskHistory,
    details: &Details,
) -> Html {
    let moves = history.moves();
    if let Some(current) = moves.current().map(Cutover).filter(|it| fills_tab(*it)) {
        return record(frame, current, moves, details);
    }

    // An outcome stands above the plan if it is the latest event, and belongs to this task.
    let dry_run = details.dry_run.as_deref();
    let is_latest = |cutover: &Cutover| {
        !matches!(cutover.state(), CutoverState::Superseded(_))
            && !cutover.0.task_restarted
            && dry_run.is_none_or(|run| run.time_ms < cutover.began_at_ms())
    };
    let mut ended = moves.attempt.into_iter().chain(moves.decided).map(Cutover).peekable();
    let latest = ended.next_if(is_latest);

    let plan = plan::Plan::new(task.name, history, details, latest);
    html! {
        @if let Some(latest) = latest { (progress::outcome(frame, latest, moves)) }
        (plan.render(frame, task.state()))
        (proxy::introduction(task.name, setup))
        @for earlier in ended { (progress::outcome(frame, earlier, moves)) }
    }
}

/// A cutover that runs, is in force or needs attention fills the tab. After any other, the tab
/// shows the form for the next one.
fn fills_tab(cutover: Cutover) -> bool {
    match cutover.state() {
        CutoverState::Preparing(_)
        | CutoverState::Blocking(_)
        | CutoverState::Committed(_)
        | CutoverState::Done(Direction::Forward)
        | CutoverState::Undoing(_)
        | CutoverState::Discarding(_) => true,
        CutoverState::Done(Direction::Rollback) => cutover.needs_attention(),
        CutoverState::Undone(_) | CutoverState::Superseded(_) | CutoverState::Discarded(_) => false,
    }
}

/// The whole page of a task that its cutover has stopped. `None` if there was no cutover.
pub(super) fn render_stopped(
    frame: &Frame,
    history: &TaskHistory,
    details: &Details,
) -> Option<String> {
    let moves = history.moves();
    let status = moves.current()?;
    let cutover = Cutover(status);
    let (tone, state) = cutover.appearance();
    let sources = status.sources.iter().map(|it| it.side.as_str());
    let body = html! {
        (layout::heading(
            html! { bdi data-task=(status.task) { (status.task) } " " (ui::badge(tone, state)) },
            html! { (first_of(1, sources)) " → " (status.target_side) },
            "",
        ))
        (stages::render_stopped(history, cutover))
        (record(frame, cutover, moves, details))
    };

    Some(layout::document(frame, layout::Kind::Live, &status.task, body))
}

/// The tab for a cutover that has begun: its state, steps, rollback, report and checklist. The
/// other one of `moves` stands above it: an attempt that has ended, or the late writes of the
/// cutover that a running attempt wants to take back.
fn record(frame: &Frame, cutover: Cutover, moves: Moves, details: &Details) -> Html {
    let is_other = |other: &Cutover| other.0.id != cutover.0.id;
    let attempt = moves.attempt.map(Cutover).filter(is_other);
    let decided = moves.decided.map(Cutover).filter(is_other);

    html! {
        @if let Some(attempt) = attempt {
            (progress::outcome(frame, attempt, moves))
            (rollback::checklist_form(frame, attempt))
        }
        @if let Some(decided) = decided.filter(|it| it.has_late_writes()) {
            (progress::outcome(frame, decided, moves))
        }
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
        @if let Some(list) = &cutover.0.checklist {
            (ui::card(
                "checklist",
                "Checklist",
                html! { span.muted { (list.verdict) } },
                checklist::items(frame, &cutover.0.task, list, None),
            ))
        }
    }
}
