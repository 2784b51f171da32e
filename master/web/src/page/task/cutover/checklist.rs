//! The items of a checklist, each finding with its fix.

use dm_cutover_machine::checklist::Topic;
use dm_model::human::plural;
use dm_proto::{
    cutover::{FindingSeverity, ItemState},
    pb,
};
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

pub(super) fn finding_tone(finding: &pb::CutoverFinding) -> Tone {
    match finding.severity() {
        Some(FindingSeverity::Blocks) => Tone::Bad,
        Some(FindingSeverity::Warning) => Tone::Warn,
        Some(FindingSeverity::NotChecked) | None => Tone::Neutral,
    }
}

fn badge(item: &pb::CutoverItem) -> Markup {
    match item.state() {
        Some(ItemState::Ok) => ui::badge(Tone::Good, "OK"),
        Some(ItemState::Blocks) => ui::badge(Tone::Bad, &item.state),
        Some(ItemState::Warning | ItemState::Accepted) => ui::badge(Tone::Warn, &item.state),
        Some(ItemState::NotChecked) | None => ui::badge(Tone::Neutral, &item.state),
    }
}

fn item(frame: &Frame, task: &str, item: &pb::CutoverItem, options: Option<&Action>) -> Markup {
    let (open, folded) = item.findings.split_at(item.findings.len().min(N_OPEN_FINDINGS));
    let shown = |it: &pb::CutoverFinding| {
        let tone = if item.state() == Some(ItemState::Accepted) { Tone::Warn } else { finding_tone(it) };
        // Only the fixes of Data are commands on this task.
        let workaround =
            if item.name == Topic::Data.name() && it.command.is_empty() { it.fix.clone() } else { String::new() };
        let actions = suggested(&pb::ProcessError { workaround, ..Default::default() }, &[("task", task)], None);
        html! { div.found.(tone) { (finding(frame, it)) (ui::fixes(frame, &actions)) } }
    };
    html! {
        li data-key=(item.name) data-item=(item.name) data-state=(item.state) {
            h3 { (item.title) }
            div { (badge(item)) }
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
