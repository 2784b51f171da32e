//! A task's Statements tab: the last result of `dmctl check-statements`.
//!
//! `findings` are the groups that the target handles differently, and `gaps` those that DM could
//! not check.

use dm_model::human::plural;
use dm_proto::{
    pb,
    statements::{StatementCheckState, StatementEffect},
};
use maud::{Html, html};

use crate::{
    action::{Action, verbs},
    format,
    frame::Frame,
    ui::{self, Tone},
};

pub(super) fn render(frame: &Frame, task: &str, check: Option<&pb::StatementCheck>) -> Html {
    html! {
        (verdict(frame, task, check))
        @if let Some(check) = check {
            @if check.state() == Some(StatementCheckState::Failed) { (ui::failure(&check.summary)) }
            (groups("findings", "Findings", &check.findings))
            (groups("gaps", "Not checked", &check.gaps))
        }
    }
}

fn verdict(frame: &Frame, task: &str, check: Option<&pb::StatementCheck>) -> Html {
    let summary = check.map_or("", |it| it.summary.as_str());
    let has_evidence = check.and_then(|it| it.checked).is_some_and(|it| it.kinds > 0);
    let (tone, state, title, text) = match check.and_then(pb::StatementCheck::state) {
        None => (
            Tone::Neutral,
            "Not checked",
            "Will the application's statements work on the target?",
            "DM tries them on both servers, and reports those that the target refuses, \
             answers differently or runs without an index. It writes nothing.",
        ),
        Some(StatementCheckState::Running) => {
            (Tone::Busy, "Checking", "DM is trying the statements on both servers", summary)
        }
        Some(StatementCheckState::Failed) => (Tone::Bad, "Failed", "The check has no result", ""),
        Some(StatementCheckState::Ok) => {
            (Tone::Good, "OK", "The recorded statements work on the target", summary)
        }
        Some(StatementCheckState::Findings) => {
            (Tone::Bad, "Findings", "Some statements behave differently on the target", summary)
        }
        Some(StatementCheckState::NotChecked) if has_evidence => {
            (Tone::Neutral, "Partly checked", "The check is incomplete", summary)
        }
        Some(StatementCheckState::NotChecked) => {
            (Tone::Neutral, "Not checked", "DM could not check any statement", summary)
        }
    };

    let action = Action::on_task(&verbs::CHECK_STATEMENTS, task);
    let with_log =
        action.command_line().replacen("check-statements", "check-statements --log general.log", 1);
    html! {
        section.card.hero.(tone) id="statements" data-statements=(state)
            aria-labelledby="verdict"
        {
            div.pad.lead {
                div.stack {
                    div { (ui::badge(tone, state)) }
                    h2 id="verdict" { (title) }
                    p.muted {
                        @if tone == Tone::Busy && !text.is_empty() {
                            "Waiting for " (text)
                        } @else {
                            (ui::prose(text))
                        }
                    }
                    @if let Some(check) = check {
                        p.muted { "Started " (frame.age(check.began_at)) " ago." }
                    }
                }
                div.buttons { @if tone != Tone::Busy { (ui::main_button(frame, &action)) } }
            }
            div.pad.terminal { span.muted { "With a log of the source" } (ui::command(&with_log)) }
        }
    }
}

pub(super) fn groups(id: &str, title: &str, groups: &[pb::StatementGroup]) -> Html {
    let list = html! { ul.checklist.causes { @for it in groups { (group(it)) } } };
    html! { @if !groups.is_empty() { (ui::card(id, title, "", list)) } }
}

fn group(group: &pb::StatementGroup) -> Html {
    let tone = match group.effect() {
        Some(StatementEffect::NotChecked) => Tone::Neutral,
        Some(StatementEffect::FullScan | StatementEffect::Restart | StatementEffect::Slower) => {
            Tone::Warn
        }
        Some(
            StatementEffect::Refused | StatementEffect::DifferentAnswer | StatementEffect::Schema,
        )
        | None => Tone::Bad,
    };

    let pb::StatementCount { kinds, calls } = group.count.unwrap_or_default();

    // The ranking of a mirror shows these statements.
    let is_ranked = group.effect() == Some(StatementEffect::Slower);
    let (open, folded) = group.statements.split_at(group.statements.len().min(1));
    html! {
        li data-effect=(group.effect) {
            div { (ui::badge(tone, &format::sentence(&group.effect))) }
            div.muted { @if calls > 0 { (plural(calls, "call")) } }
            div.stack {
                p.message { (ui::prose(&group.msg)) }
                @for it in open { (statement(tone, it)) }
                @if open.is_empty() && kinds > 0 && tone != Tone::Neutral && !is_ranked {
                    p.muted { "Only operators and admins can see the statements." }
                }
                @if !folded.is_empty() {
                    details {
                        summary { (plural(folded.len(), "more example")) }
                        div.stack { @for it in folded { (statement(tone, it)) } }
                    }
                }
                @if !group.fix.is_empty() {
                    p data-workaround { strong { "Fix: " } (ui::prose(&group.fix)) }
                }
                @if !group.command.is_empty() { (ui::code(&group.command)) }
            }
        }
    }
}

fn statement(tone: Tone, it: &pb::StatementKind) -> Html {
    let sql = if it.example.is_empty() { &it.text } else { &it.example };
    html! { div.found.(tone) { (ui::code(sql)) p.muted { (ui::prose(&it.observation)) } } }
}
