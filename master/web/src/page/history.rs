//! The audit log.

use dm_model::human::plural;
use dm_proto::{cluster::AuditOutcome, pb};
use maud::{Html, html};

use crate::{
    format,
    frame::Frame,
    layout::{self, Kind},
    ui::{self, Tone, listing::Listing},
    url::Url,
};

/// `audit` is the page of records that the address asks for. Records outlive their tasks, so only a
/// task that `has_page` gets a link.
pub fn render(
    frame: &Frame,
    audit: &pb::ListAuditResponse,
    has_page: &dyn Fn(&str) -> bool,
) -> String {
    let listing = Listing::new(&frame.url);
    let records = html! {
        @if audit.total == 0 && frame.param("q").is_empty() {
            (ui::empty("No commands yet", "Commands appear here as soon as they start."))
        } @else {
            table {
                thead {
                    tr {
                        th { "Command" }
                        th { "Result" }
                        th { "Task" }
                        th { "Caller" }
                        th { "From" }
                        th.num { "Time (UTC)" }
                    }
                }
                tbody { @for record in &audit.records { (row(frame, record, has_page)) } }
            }
            (listing.pager(audit.total as usize))
        }
    };

    let body = html! {
        (layout::heading(
            "History",
            "Every change and every export of secrets, through any interface.",
            ui::command("dmctl audit"),
        ))
        (ui::card(
            "history",
            &plural(audit.total, "command"),
            listing.search("Search history"),
            records,
        ))
    };

    layout::document(frame, Kind::Live, "History", body)
}

/// The colour of a command's result.
pub(super) fn tone(record: &pb::AuditRecord) -> Tone {
    match record.outcome() {
        Some(AuditOutcome::Done) => Tone::Good,
        Some(AuditOutcome::Started) => Tone::Busy,
        Some(AuditOutcome::Denied | AuditOutcome::Refused | AuditOutcome::Undone) => Tone::Warn,
        Some(AuditOutcome::Failed) | None => Tone::Bad,
    }
}

fn row(frame: &Frame, record: &pb::AuditRecord, has_page: &dyn Fn(&str) -> bool) -> Html {
    html! {
        tr data-audit=(record.outcome) {
            th.mono scope="row" { (ui::unbroken(&record.command)) }
            td data-label="Result" {
                (ui::badge(tone(record), &format::sentence(&record.outcome)))
                @if record.error_code != 0 {
                    small { (ui::manual::error_code(record.error_code.cast_signed())) }
                }
            }
            td data-label="Task" {
                @if has_page(&record.task) {
                    a href=(Url::task(&record.task, "")) { (record.task) }
                } @else {
                    (record.task)
                }
            }
            td data-label="Caller" { (record.caller) small { (record.role) } }
            td data-label="From" { (record.interface) small { (record.address) } }
            td.num data-label="Time (UTC)" {
                (format::time(record.time_ms, "%b %-d, %H:%M:%S"))
                small { (frame.age(record.time_ms)) " ago" }
            }
        }
    }
}
