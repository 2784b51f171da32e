//! The items of a checklist, each finding with its fix.

use dm_cutover_machine::checklist::Topic;
use dm_model::human::plural;
use dm_proto::{
    cutover::{FindingSeverity, ItemState},
    pb,
};
use maud::{Html, html};

use crate::{
    action::{Action, verbs::cutover::CUTOVER},
    format,
    frame::Frame,
    status::problem::suggested,
    ui::{self, Tone, form},
};

/// Further findings of an item are folded.
const N_OPEN_FINDINGS: usize = 3;
/// The codes of a write block that would also stop other clients, or events outside the migration.
const NEED_CONSENT: [u32; 2] = [61501, 61506];

/// `options`: the cutover that the surrounding form plans. Without it, the items have no controls.
pub(super) fn items(
    frame: &Frame,
    task: &str,
    list: &pb::CutoverChecklist,
    options: Option<&Action>,
) -> Html {
    html! { ul.checklist { @for it in &list.items { (item(frame, task, it, options)) } } }
}

/// Whether a fix of the item is `--stop-others`.
pub(super) fn needs_consent(item: &pb::CutoverItem) -> bool {
    item.findings.iter().any(|it| NEED_CONSENT.contains(&it.code))
}

/// A finding's text and fix. A command gets a button if the console can execute it.
pub(super) fn finding(frame: &Frame, finding: &pb::CutoverFinding) -> Html {
    let actions: Option<Vec<Action>> = finding.command.lines().map(Action::parse).collect();
    html! {
        p.message {
            (ui::prose(&finding.msg)) " " span.tag data-error=(finding.code) { (finding.code) }
        }
        p.muted data-workaround { (ui::prose(&finding.fix)) }
        @if let Some(actions) = actions {
            (ui::fixes(frame, &actions))
        } @else {
            (ui::code(&finding.command))
        }
    }
}

pub(super) fn finding_tone(finding: &pb::CutoverFinding) -> Tone {
    match finding.severity() {
        Some(FindingSeverity::Blocks) => Tone::Bad,
        Some(FindingSeverity::Warning | FindingSeverity::Accepted) => Tone::Warn,
        Some(FindingSeverity::NotChecked) | None => Tone::Neutral,
    }
}

fn badge(item: &pb::CutoverItem) -> Html {
    let state = format::sentence(&item.state);
    match item.state() {
        Some(ItemState::Ok) => ui::badge(Tone::Good, "OK"),
        Some(ItemState::Blocks) => ui::badge(Tone::Bad, &state),
        Some(ItemState::Warning | ItemState::Partial | ItemState::Accepted) => {
            ui::badge(Tone::Warn, &state)
        }
        Some(ItemState::NotChecked) | None => ui::badge(Tone::Neutral, &state),
    }
}

fn item(frame: &Frame, task: &str, item: &pb::CutoverItem, options: Option<&Action>) -> Html {
    // The item's checkbox accepts its blocking findings at once, so none that can be accepted may
    // be folded. Only a finding with an id can be accepted.
    let last_acceptable = item.findings.iter().rposition(|it| it.blocks() && !it.id.is_empty());
    let n_open = last_acceptable.map_or(0, |idx| idx + 1).max(N_OPEN_FINDINGS);
    let (open, folded) = item.findings.split_at(item.findings.len().min(n_open));
    let shown = |found: &pb::CutoverFinding| {
        let tone = finding_tone(found);

        // Commands in the text of a fix get buttons only in the item Data, because only there do
        // they apply to this task. `suggested` reads them from the workaround of an error.
        let workaround = if item.name == Topic::Data.name() && found.command.is_empty() {
            found.fix.clone()
        } else {
            String::new()
        };

        let actions = suggested(
            &pb::ProcessError { workaround, ..Default::default() },
            &[("task", task)],
            None,
        );
        html! {
            div.found.(tone) {
                (finding(frame, found))
                (ui::fixes(frame, &actions))
                (acceptance(found, options))
            }
        }
    };

    html! {
        li data-key=(item.name) data-item=(item.name) data-state=(item.state) {
            h3 { (item.title) }
            div { (badge(item)) }
            div.stack {
                p { (ui::prose(&item.summary)) }
                @for it in open { (shown(it)) }
                @if !folded.is_empty() {
                    details {
                        summary { (plural(folded.len(), "more finding")) }
                        div.stack { @for it in folded { (shown(it)) } }
                    }
                }
                @if item.omitted_findings > 0 {
                    p.muted { "Not listed: " (plural(item.omitted_findings, "finding")) "." }
                }
                @if let Some(options) = options { (decisions(item, options)) }
            }
        }
    }
}

/// The checkbox that accepts a finding, or revokes that. Either takes effect with the form's next
/// request.
fn acceptance(finding: &pb::CutoverFinding, options: Option<&Action>) -> Html {
    let is_accepted = finding.severity() == Some(FindingSeverity::Accepted);
    html! {
        @if is_accepted { div { (ui::badge(Tone::Warn, "Accepted")) } }
        @if options.is_some() && !finding.id.is_empty() {
            @let (name, label) = if is_accepted {
                ("revoke", "Revoke the acceptance, so that this finding blocks again.")
            } else if finding.loses_rows {
                ("accept", "Accept that this data is lost. Only this checkbox does that.")
            } else {
                ("accept", "Accept this, although the application may break.")
            };
            label.check data-key=(format!("{name}-{}", finding.id)) {
                input type="checkbox" name=(name) value=(finding.id);
                span { (label) small { "--" (name) " " (finding.id) } }
            }
        }
    }
}

/// The checkboxes for a whole item: `--stop-others`, and the acceptance of all listed findings that
/// lose no rows.
fn decisions(item: &pb::CutoverItem, options: &Action) -> Html {
    let consent =
        CUTOVER.switches.iter().filter(|(name, _)| *name == "stop-others" && needs_consent(item));
    let ids = item.open_ids();
    html! {
        @for (name, label) in consent {
            (form::checkbox(name, options.has(name), html! { (label) small { "--" (name) } }))
        }
        @if ids.len() > 1 {
            label.check data-key="accept-listed" {
                input type="checkbox" name="accept" value=(ids.join(","));
                span {
                    "Accept the " (plural(ids.len(), "listed finding"))
                    ", although the application may break."
                }
            }
        }
    }
}
