//! The items of a checklist, each finding with its fix.

use dm_model::human::plural;
use dm_proto::pb;
use maud::{Markup, html};

use crate::{
    action::{Action, verbs::cutover::CUTOVER},
    frame::Frame,
    status::problem::suggested,
    ui::{self, Tone, form},
};

/// Further findings of an item are folded.
const N_OPEN_FINDINGS: usize = 3;
/// The codes of a write block that would also stop other clients, or events outside the migration.
const NEED_CONSENT: [u32; 2] = [61501, 61506];

/// `options`: the cutover that the surrounding form plans. Without it, the items have no controls.
pub(super) fn items(frame: &Frame, task: &str, list: &pb::CutoverChecklist, options: Option<&Action>) -> Markup {
    html! { ul.checklist { @for it in &list.items { (item(frame, task, it, options)) } } }
}

/// Whether a fix of the item is `--stop-others`.
pub(super) fn needs_consent(item: &pb::CutoverItem) -> bool {
    item.findings.iter().any(|it| NEED_CONSENT.contains(&it.code))
}

/// A finding's text and fix. A command gets a button if the console can execute it.
pub(super) fn finding(frame: &Frame, finding: &pb::CutoverFinding) -> Markup {
    let actions: Option<Vec<Action>> = finding.command.lines().map(Action::parse).collect();
    html! {
        p.message { (ui::prose(&finding.msg)) " " span.tag data-error=(finding.code) { (finding.code) } }
        p.muted data-workaround { (ui::prose(&finding.fix)) }
        @if let Some(actions) = actions { (ui::fixes(frame, &actions)) } @else { (ui::code(&finding.command)) }
    }
}

/// For the state of an item, or the severity of a finding.
pub(super) fn tone(state: &str) -> Tone {
    match state {
        "ok" => Tone::Good,
        "blocks" => Tone::Bad,
        "warning" | "accepted" => Tone::Warn,
        _ => Tone::Neutral,
    }
}

fn item(frame: &Frame, task: &str, item: &pb::CutoverItem, options: Option<&Action>) -> Markup {
    let (open, folded) = item.findings.split_at(item.findings.len().min(N_OPEN_FINDINGS));
    let shown = |it: &pb::CutoverFinding| {
        let tone = if item.state == "accepted" { Tone::Warn } else { tone(&it.severity) };
        // Only the fixes of Data are commands on this task.
        let workaround = if item.name == "data" && it.command.is_empty() { it.fix.clone() } else { String::new() };
        let actions = suggested(&pb::ProcessError { workaround, ..Default::default() }, &[("task", task)], None);
        html! { div.found.(tone) { (finding(frame, it)) (ui::fixes(frame, &actions)) } }
    };
    html! {
        li data-key=(item.name) data-item=(item.name) data-state=(item.state) {
            h3 { (item.title) }
            div { (ui::badge(tone(&item.state), if item.state == "ok" { "OK" } else { &item.state })) }
            div.stack {
                p { (ui::prose(&item.summary)) }
                @for it in open { (shown(it)) }
                @if !folded.is_empty() {
                    details { summary { (plural(folded.len(), "more finding")) } div.stack { @for it in folded { (shown(it)) } } }
                }
                @if item.omitted_findings > 0 { p.muted { "Not listed: " (plural(item.omitted_findings, "finding")) "." } }
                @if let Some(options) = options { (decisions(item, options)) }
            }
        }
    }
}

fn decisions(item: &pb::CutoverItem, options: &Action) -> Markup {
    let is_accepted = options.get("accept").split(',').any(|name| name == item.name);
    let consent = CUTOVER.switches.iter().filter(|(name, _)| *name == "stop-others" && needs_consent(item));
    html! {
        @for (name, label) in consent { (form::checkbox(name, options.has(name), html! { (label) small { "--" (name) } })) }
        @if item.acceptable {
            label.check data-key="accept" {
                input type="checkbox" name="accept" value=(item.name) checked[is_accepted];
                span { "Accept this, although the application may break." small { "--accept " (item.name) } }
            }
        }
    }
}
