//! A task's Mirror tab: the running or the last `dmctl mirror`, with a chart of the time that each
//! query takes.
//!
//! The *added time* of a digest is how much longer its calls took in the target than in the source.

use dm_model::human::{self, count, plural};
use dm_proto::{pb, statements::StatementCheckState};
use maud::{Html, html};

use super::{Setup, proxy, statements::groups};
use crate::{
    action::{Action, verbs},
    frame::Frame,
    ui::{self, Tone},
};

const MAX_BARS: usize = 10;

pub(super) fn render(
    frame: &Frame,
    task: &str,
    setup: &Setup,
    report: Option<&pb::MirrorReport>,
) -> Html {
    html! {
        (verdict(frame, task, setup, report))
        (proxy::introduction(task, setup))
        @if let Some(report) = report {
            @if report.state() == Some(StatementCheckState::Failed) {
                (ui::failure(&report.summary))
            }
            (groups("findings", "Findings", &report.findings))
            (chart(report))
            (ranking(report))
            (plans(report))
            (groups("gaps", "Not checked", &report.gaps))
        }
    }
}

/// The colour and the word of a mirror's state, and its headline.
pub(super) fn appearance(report: &pb::MirrorReport) -> (Tone, &'static str, &'static str) {
    match report.state() {
        Some(StatementCheckState::Running) => {
            (Tone::Busy, "Mirroring", "The live traffic is being tried in the target")
        }
        Some(StatementCheckState::Ok) => (Tone::Good, "OK", "The live traffic works in the target"),
        Some(StatementCheckState::Findings) if report.has_refusals() => {
            (Tone::Bad, "Findings", "The target refuses some of the live traffic")
        }
        Some(StatementCheckState::Findings) => {
            (Tone::Warn, "Slower", "Some queries are slower in the target")
        }
        Some(StatementCheckState::NotChecked) if report.tried_calls > 0 => {
            (Tone::Neutral, "Partly checked", "What was tried works in the target")
        }
        Some(StatementCheckState::NotChecked) => {
            (Tone::Neutral, "Not checked", "No statement was tried")
        }
        Some(StatementCheckState::Failed) | None => {
            (Tone::Bad, "Failed", "The mirror has no result")
        }
    }
}

fn verdict(frame: &Frame, task: &str, setup: &Setup, report: Option<&pb::MirrorReport>) -> Html {
    let (tone, state, title) = report.map_or(
        (Tone::Neutral, "Not checked", "Will the application work, and be fast enough?"),
        appearance,
    );

    let text = match report {
        None => {
            "dm-proxy tries the live traffic in the target for ten minutes, with the application's \
             own accounts. It changes nothing there, and no client waits for it."
        }
        Some(report) if report.state() == Some(StatementCheckState::Failed) => "",
        Some(report) => report.summary.as_str(),
    };

    let start = Action::on_task(&verbs::MIRROR, task);
    let action =
        if tone == Tone::Busy { start.with_verb(&verbs::STOP_MIRROR) } else { start.clone() };
    let longer = start.command_line().replacen("mirror", "mirror --for 1h --percent 10", 1);
    html! {
        section.card.hero.(tone) id="mirror" data-mirror=(state) aria-labelledby="verdict" {
            div.pad.lead {
                div.stack {
                    div { (ui::badge(tone, state)) }
                    h2 id="verdict" { (title) }
                    p.muted { (ui::prose(text)) }
                    @if let Some(report) = report {
                        p.muted { "Started " (frame.age(report.began_at)) " ago." }
                    }
                }
                div.buttons {
                    @if setup.n_proxies > 0 || tone == Tone::Busy {
                        (ui::main_button(frame, &action))
                    }
                }
            }
            div.pad.terminal {
                span.muted { "To mirror a tenth of the load for an hour" }
                (ui::command(&longer))
            }
        }
    }
}

/// Two bars for each query: the total time of the same calls in the source and in the target.
fn chart(report: &pb::MirrorReport) -> Html {
    let ranked = (1_usize..).zip(&report.digests);
    let timed = ranked.filter_map(|(rank, digest)| {
        Some((
            rank,
            digest,
            digest.source.as_ref()?.total_micros,
            digest.target.as_ref()?.total_micros,
        ))
    });

    let rows: Vec<_> = timed.take(MAX_BARS).collect();
    let Some(longest) = rows.iter().map(|(_, _, source, target)| *source.max(target)).max() else {
        return html! {};
    };

    let bar = |server: &str, tone: Tone, micros: u64| {
        let width = format!("{:.2}%", (micros as f64 * 100.0 / longest.max(1) as f64).max(0.2));
        html! {
            span.muted { (server) }
            svg.(tone) aria-hidden="true" { rect width=(width) height="100%" rx="2" {} }
            span.num { (human::micros(micros)) }
        }
    };

    let body = html! {
        ol.bars data-chart="Added time" {
            @for (rank, digest, source, target) in &rows {
                li {
                    code title=(digest.text) { "#" (rank) " " (name(digest)) }
                    (bar("Source", Tone::Neutral, *source))
                    (bar("Target", if digest.slower { Tone::Warn } else { Tone::Busy }, *target))
                }
            }
        }
    };

    ui::card("added-time", "Total time of the same calls", "", body)
}

fn ranking(report: &pb::MirrorReport) -> Html {
    let shown = report.notable_digests();
    let latency = |label: &str, side: &Option<pb::MirroredSide>| {
        html! {
            td.num data-label=(label) {
                @if let Some(side) = side {
                    (human::micros(side.p50_micros))
                    small { "p99 " (human::micros(side.p99_micros)) }
                } @else {
                    (human::UNKNOWN)
                }
            }
        }
    };

    let body = html! {
        table {
            thead { tr {
                th { "Digest" } th.num { "Added time" } th.num { "Calls" } th.num { "Errors" }
                th.num { "Source p50" } th.num { "Target p50" }
            } }
            tbody {
                @for (rank, digest) in &shown {
                    tr data-digest=(digest.id) {
                        th {
                            code { "#" (rank) " " (name(digest)) }
                            @if digest.slower { " " (ui::badge(Tone::Warn, "Slower")) }
                        }
                        td.num data-label="Added time" {
                            @if digest.target.is_some() {
                                (human::added_micros(digest.added_micros))
                            } @else {
                                (human::UNKNOWN)
                            }
                        }
                        td.num data-label="Calls" { (count(digest.calls)) }
                        td.num data-label="Errors" { (count(digest.errors)) }
                        (latency("Source p50", &digest.source))
                        (latency("Target p50", &digest.target))
                    }
                }
            }
        }
    };

    let share = format!("{} of {}", count(shown.len()), plural(report.digests.len(), "digest"));
    html! { @if !shown.is_empty() { (ui::card("digests", "Digests by added time", share, body)) } }
}

fn plans(report: &pb::MirrorReport) -> Html {
    let worst = report.worst_digests();
    let body = html! {
        div.pad.stack {
            @for (idx, (rank, digest)) in worst.iter().enumerate() {
                details open[idx == 0] {
                    summary { code { "#" (rank) " " (name(digest)) } }
                    div.stack {
                        @for (server, side) in
                            [("Source", &digest.source), ("Target", &digest.target)]
                        {
                            @if let Some(side) = side { h3 { (server) } (ui::code(&side.plan)) }
                        }
                    }
                }
            }
        }
    };
    html! { @if !worst.is_empty() { (ui::card("plans", "Plans", "", body)) } }
}

/// The digest's text, or its ID for a caller with the role viewer, to whom the API sends no text.
fn name(digest: &pb::MirroredDigest) -> &str {
    if digest.text.is_empty() { &digest.id } else { &digest.text }
}
