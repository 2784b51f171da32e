//! The evidence that a cutover leaves: its write blocks, its commit point, its scripts and its
//! validation report.

use dm_model::human::{count, plural};
use dm_proto::{
    cutover::Direction,
    pb::{self, CutoverOp},
    validation::{ReportedState, ShownVerdict},
};
use maud::{Html, html};

use crate::{
    action::{
        Action,
        verbs::cutover::{CUTOVER_ID, DRY_RUN},
    },
    format,
    frame::Frame,
    layout::{self, Kind},
    page::repair_plan,
    status::cutover::Cutover,
    ui::{self, Tone, listing::Listing},
    url::Url,
};

/// The page with the result of each table at the commit point.
pub fn validation(frame: &Frame, task: &str, report: &pb::ValidationReportResponse) -> String {
    let listing = Listing::new(&frame.url);
    let verdict_tone = match report.verdict() {
        Some(ShownVerdict::Valid) => Tone::Good,
        Some(ShownVerdict::Different) => Tone::Bad,
        Some(ShownVerdict::Stale | ShownVerdict::Incomplete) | None => Tone::Warn,
    };

    let table_tone = |table: &pb::ReportedTable| match table.state() {
        Some(ReportedState::Equal) => Tone::Good,
        Some(ReportedState::Different) => Tone::Bad,
        Some(ReportedState::Accepted | ReportedState::Pending | ReportedState::NotCompared)
        | None => Tone::Warn,
    };

    let tables = html! {
        table {
            thead { tr { th { "Source table" } th { "Result" } th.num { "Rows" } } }
            tbody { @for table in listing.page(&report.tables) {
                tr data-table=(table.src_table) {
                    @let is_gone = table.src_table.is_empty();
                    @let name = if is_gone { &table.dst_table } else { &table.src_table };
                    th scope="row" { (format::table(name)) small { (table.source) } }
                    td data-label="Result" {
                        (ui::badge(table_tone(table), &format::sentence(&table.state)))
                        @for note in &table.notes { small { (ui::prose(note)) } }
                    }
                    td.num data-label="Rows" { (count(table.rows)) }
                }
            } }
        }
        (listing.pager(report.tables.len()))
    };

    let body = html! {
        (layout::heading(
            html! {
                "Validation report " (ui::badge(verdict_tone, &format::sentence(&report.verdict)))
            },
            html! { bdi { (task) } " at its commit point, " (report.created_at) },
            html! { a.button href=(Url::task(task, "cutover")) { "Back" } },
        ))
        (ui::card("results", &plural(report.tables.len(), "table"), "", tables))
        @if !report.caveats.is_empty() {
            (ui::card("caveats", "What the verdict does not cover", "", html! {
                div.pad { ul.lines { @for it in &report.caveats { li { (ui::prose(it)) } } } }
            }))
        }
    };

    layout::document(frame, Kind::Form, "Validation report", body)
}

pub(super) fn card(frame: &Frame, cutover: Cutover) -> Html {
    let forget =
        if cutover.0.needs_decision { None } else { cutover.offered(CutoverOp::ForgetCutover) };
    let tools = html! { @if let Some(action) = forget { (ui::button(frame, &action)) } };
    ui::card("report", "Report", tools, html! { div.pad { (evidence(frame, cutover)) } })
}

/// The servers with their positions at the commit point, and the downloads.
pub(super) fn evidence(frame: &Frame, cutover: Cutover) -> Html {
    let status = cutover.0;
    let task = cutover.0.task.as_str();

    // The record of a rollback has its sides swapped.
    let (from, to) = match status.state().direction() {
        Direction::Forward => ("Source", "Target"),
        Direction::Rollback => ("From", "To"),
    };
    let url = |path| Url::new(path).with(CUTOVER_ID, &status.id.to_string());
    html! {
        div.stack {
            dl.facts {
                @for source in &status.sources {
                    dt { (from) }
                    dd {
                        (source.side)
                        @if !source.binlog.is_empty() {
                            small.mono { (source.binlog) " " (source.binlog_gtid) }
                        }
                        @if !source.restrictions.is_empty() {
                            small { "Write block: " (source.restrictions.join("; ")) }
                        }
                    }
                }
                dt { (to) }
                dd {
                    (status.target_side)
                    @if !status.target_position.is_empty() {
                        small.mono { (status.target_position) }
                    }
                }
                @if !status.position_before_repair.is_empty() {
                    dt { "Before the repair" }
                    dd.mono { (status.position_before_repair) }
                }
            }
            @if let Some(plan) = &status.repair_plan { (repair_plan::changes(plan)) }
            div.buttons {
                @if status.has_validation_report && may_download(frame) {
                    a.button href=(url("cutover/validation").with("task", task)) data-report {
                        "Validation report"
                    }
                }
                (scripts(
                    frame,
                    &url("cutover/script"),
                    task,
                    status.scripts.iter().map(String::as_str),
                ))
            }
        }
    }
}

/// Download links, with the file names that the fixes use.
pub(super) fn scripts<'a>(
    frame: &Frame,
    url: &Url,
    task: &str,
    names: impl Iterator<Item = &'a str>,
) -> Html {
    if !may_download(frame) {
        return html! {};
    }

    html! {
        @for name in names {
            a.button href=(url.with("task", task).with("script", name))
                download={ (task) "-" (name) ".sql" } data-script=(name)
            {
                "↓ " (name) ".sql"
            }
        }
    }
}

/// Scripts contain password hashes, so they need the role of a dry run, which returns them.
fn may_download(frame: &Frame) -> bool {
    frame.offers(&Action::new(&DRY_RUN))
}
