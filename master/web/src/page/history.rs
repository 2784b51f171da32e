//! The audit log.

use dm_model::human::plural;
use dm_proto::{cluster::AuditOutcome, pb};
use maud::{Markup, html};

use crate::{
    format,
    frame::Frame,
    layout::{self, Kind},
    ui::{self, Tone, listing::Listing},
    url::Url,
};

/// `audit` is the page of records that the address asks for.
pub fn render(frame: &Frame, audit: &pb::ListAuditResponse) -> String {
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
                tbody { @for record in &audit.records { (row(frame, record)) } }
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

fn row(frame: &Frame, record: &pb::AuditRecord) -> Markup {
    let tone = match record.outcome() {
        Some(AuditOutcome::Done) => Tone::Good,
        Some(AuditOutcome::Started) => Tone::Busy,
        Some(AuditOutcome::Denied | AuditOutcome::Refused | AuditOutcome::Undone) => Tone::Warn,
        Some(AuditOutcome::Failed) | None => Tone::Bad,
    };

    html! {
        tr data-audit=(record.outcome) {
            th.mono scope="row" { (ui::unbroken(&record.command)) }
            td data-label="Result" {
                (ui::badge(tone, &format::sentence(&record.outcome)))
                @if record.error_code != 0 { small { "Error " (record.error_code) } }
            }
            td data-label="Task" {
                @if !record.task.is_empty() {
                    a href=(Url::task(&record.task, "")) { (record.task) }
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
