//! A cutover that has begun: its state with the downtime clock, what it needs from a person, and
//! its steps.

use dm_cutover_machine::options::{BlockKind, TrafficCommand};
use dm_model::human::{UNKNOWN, millis};
use dm_proto::{
    cutover::{Direction, LateWrites, Moves, StepState},
    pb::{self, CutoverOp, CutoverStage},
};
use maud::{Html, html};

use super::{checklist, report};
use crate::{
    format,
    frame::Frame,
    status::cutover::Cutover,
    ui::{self, Tone, form},
    url::Url,
};

/// The head of the page. `command`: the text of the outstanding traffic command, if it may be
/// shown.
pub(super) fn state(frame: &Frame, cutover: Cutover, command: &str) -> Html {
    let status = cutover.0;
    let (tone, state) = cutover.appearance();

    // The console has its own buttons for the advice with a command.
    let advice = status.next_steps.iter().filter(|it| it.command.is_empty());
    html! {
        section.card.hero.(tone) id="cutover" data-cutover=(state) aria-labelledby="outcome" {
            div.pad.lead {
                div.stack {
                    div.tools { (ui::badge(tone, state)) (began(frame, cutover)) }
                    h2 id="outcome" { (cutover.headline()) }
                    p.muted { (ui::prose(&status.summary)) }
                    @for it in advice { p.message { (ui::prose(&it.msg)) } }
                }
                div.buttons { (abort_button(frame, cutover)) }
            }
            dl.stats { (measurements(frame, cutover)) }
        }
        div.stack id="problems" {
            @if status.needs_decision {
                (decision(frame, cutover))
            } @else {
                (outstanding(frame, cutover, command))
            }
            @for it in status.all_findings() {
                div.card.pad.problem.(checklist::finding_tone(it)) data-finding=(it.code) {
                    (finding(frame, it))
                }
            }
        }
    }
}

/// One of `moves` that has ended, as one card.
pub(super) fn outcome(frame: &Frame, cutover: Cutover, moves: Moves) -> Html {
    let status = cutover.0;
    let (tone, state) = cutover.appearance();
    let body = html! {
        div.pad.stack data-cutover=(state) {
            p.message { (ui::prose(&status.summary)) }
            @for it in status.next_steps.iter().filter(|it| it.command.is_empty()) {
                p { (ui::prose(&it.msg)) }
            }
            @for it in &status.findings { div data-finding=(it.code) { (finding(frame, it)) } }
            details {
                summary { "Steps and report" }
                div.columns { (step_list(status)) (report::evidence(frame, cutover)) }
            }
        }
    };

    let title = if status.rehearsal {
        "Last rehearsal"
    } else if cutover.state().direction() == Direction::Rollback {
        "Last rollback"
    } else {
        "Last cutover"
    };

    let id = if status.decides_primary && moves.attempt.is_some() { "committed" } else { "last" };
    ui::card(id, title, html! { (began(frame, cutover)) (ui::badge(tone, state)) }, body)
}

pub(super) fn steps(cutover: Cutover) -> Html {
    let hint = html! {
        @if cutover.state().direction() == Direction::Rollback {
            span.muted { "In a rollback, source and target swap roles." }
        }
    };
    ui::card("steps", "Steps", hint, html! { div.pad { (step_list(cutover.0)) } })
}

fn began(frame: &Frame, cutover: Cutover) -> Html {
    let time_ms = cutover.began_at_ms();
    html! {
        span.muted title=(format::time(time_ms, "%F %T UTC")) {
            "Began " (frame.age(time_ms)) " ago"
        }
    }
}

/// It has no confirmation, because every second of an outage counts, and an abort loses nothing.
fn abort_button(frame: &Frame, cutover: Cutover) -> Html {
    html! {
        @if let Some(action)
            = cutover.offered(CutoverOp::AbortCutover).filter(|it| frame.offers(it))
        {
            form method="post" action=(Url::new("action")) {
                (form::hidden(action.url().params.iter()))
                button.button.primary.danger data-action=(action.verb.name)
                    title=(action.command_line())
                {
                    (action.verb.label)
                }
            }
        }
    }
}

fn measurements(frame: &Frame, cutover: Cutover) -> Html {
    let status = cutover.0;
    let (side, address) =
        cutover.primary().unwrap_or_else(|| ("None", "until the outcome is decided".to_owned()));
    let is_ticking = status.in_outage && frame.leaderless_since_ms.is_none();
    let clock = html! {
        @if status.outage_began_at == 0 {
            "None yet"
        } @else {
            span data-clock=[is_ticking.then_some(status.downtime_ms)] {
                (millis(status.downtime_ms))
            }
        }
    };

    let limit = html! {
        @if status.stage() == CutoverStage::Blocking {
            span.meter {
                progress max=(status.max_downtime_ms) value=(status.downtime_ms)
                    aria-label="Share of the limit" {}
                span { "of " (millis(status.max_downtime_ms)) }
            }
        } @else {
            "the limit is " (millis(status.max_downtime_ms))
        }
    };

    let (block, means) =
        match status.sources.first().and_then(|source| BlockKind::parse(&source.block)) {
            None => (UNKNOWN, "not planned yet"),
            _ if cutover.state().is_over() && cutover.is_on_target() => {
                ("Former source", "only the target is writable")
            }
            _ if cutover.state().is_over() => ("Lifted", "the source is writable"),
            _ if status.sources.windows(2).any(|pair| pair[0].block != pair[1].block) => {
                ("Mixed", "differs by source")
            }
            Some(BlockKind::Accounts) => ("Accounts", "locks the application's accounts"),
            Some(BlockKind::Server) => ("Server", "makes the source read-only"),
            Some(BlockKind::External) => ("External", "you stop the application"),
        };

    let (late, note) = match status.late_writes() {
        Some(LateWrites::Found) => ("Found", "on the former primary"),
        Some(LateWrites::Obsolete) => ("Found", "before the application moved back"),
        Some(LateWrites::Watching) => ("None so far", "DM watches the former primary"),
        Some(LateWrites::NoneSeen) => ("None seen", "DM no longer watches"),
        Some(LateWrites::Unknown) => (UNKNOWN, "DM could not watch to the end"),
        None => (UNKNOWN, "watched after the commit point"),
    };

    html! {
        (ui::stat("Downtime", clock, limit))
        (ui::stat("Primary", side, address))
        (ui::stat("Write block", block, means))
        (ui::stat("Late writes", late, note))
    }
}

/// The card for a cutover on which no leader acts until the operator continues or forgets it.
fn decision(frame: &Frame, cutover: Cutover) -> Html {
    let plan = if cutover.is_in_force() { "finish" } else { "undo" };
    let body = html! {
        p { "If nobody has changed the servers, let the leader " (plan) " the cutover." }
        (ui::fixes(frame, cutover.offered(CutoverOp::ContinueCutover).as_slice()))
        p { "If you have finished or undone it by hand, delete its record." }
        (ui::fixes(frame, cutover.offered(CutoverOp::ForgetCutover).as_slice()))
    };

    html! {
        div.card.problem.bad data-decision {
            header { h2 { "Check both servers first" } }
            div.pad.stack { (body) }
        }
    }
}

/// The card for the first traffic command that has not succeeded yet. `text` is its command line.
fn outstanding(frame: &Frame, cutover: Cutover, text: &str) -> Html {
    let Some(name) = cutover.0.outstanding_commands.first() else { return html! {} };

    html! {
        div.card.problem.warn data-outstanding=(name) {
            header { h2 { "The " (name) " command is outstanding" } }
            div.pad.stack {
                @if cutover.0.master_runs_commands {
                    p {
                        "The leader runs it from its configuration. If it cannot succeed, \
                         do its work yourself, and report that."
                    }
                } @else if TrafficCommand::parse(name) == Some(TrafficCommand::Pause) {
                    p {
                        "The dmctl that started the cutover runs it. If that dmctl is gone, \
                         the cutover undoes itself."
                    }
                } @else {
                    p {
                        "The dmctl that started the cutover runs it. If that dmctl is gone, \
                         run the command yourself, and report that."
                    }
                }
                @if !text.is_empty() { (ui::code(text)) }
                (ui::fixes(frame, cutover.offered(CutoverOp::CommandSucceeded).as_slice()))
            }
        }
    }
}

fn finding(frame: &Frame, finding: &pb::CutoverFinding) -> Html {
    html! {
        div.found.(checklist::finding_tone(finding)) {
            (checklist::finding(frame, finding))
            @if !finding.accept_command.is_empty() {
                p.muted { "To accept it for the next attempt:" }
                (ui::command(&finding.accept_command))
            }
        }
    }
}

/// Consecutive steps of the outage form one group.
fn step_list(status: &pb::CutoverStatus) -> Html {
    html! {
        div.phases { @for phase in status.steps.chunk_by(|a, b| a.in_outage == b.in_outage) {
            @let is_outage = phase.iter().any(|step| step.in_outage);
            div.outage[is_outage] {
                @if is_outage { small { "Outage" } }
                ol { @for step in phase { (step_row(status, step)) } }
            }
        } }
    }
}

fn step_row(status: &pb::CutoverStatus, step: &pb::CutoverStep) -> Html {
    let tone = match step.state() {
        Some(StepState::Done) => Tone::Good,
        Some(StepState::Running) => Tone::Busy,
        Some(StepState::Failed) => Tone::Bad,
        Some(StepState::Waiting) | None => Tone::Neutral,
    };

    html! {
        li.(tone) data-step=(step.name) data-state=(step.state) {
            div {
                (step.title)
                span.unseen { ", " (step.state) }
                @if step.state() == Some(StepState::Running) && !status.waiting_for.is_empty() {
                    small data-waiting { "Waits for " (status.waiting_for) }
                }
            }
            span.num.muted { @if step.has_begun() { (millis(step.duration_ms)) } }
        }
    }
}
