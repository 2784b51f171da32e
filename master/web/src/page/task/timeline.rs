//! A task's events and the operators' commands in one sequence, as a list and as marks in the
//! charts.

use std::cmp::Reverse;

use dm_proto::insight::EventKind;
use maud::{Html, html};

use super::TaskHistory;
use crate::{
    format,
    frame::Frame,
    page,
    ui::{
        self, Tone,
        chart::{Chart, Event, Measure},
        listing::Listing,
    },
};

pub(super) fn render(frame: &Frame, history: &TaskHistory) -> Html {
    let listing = Listing::new(&frame.url);
    let mut events = events(history);
    events.retain(|it| listing.matches([&it.kind, &it.origin, &it.text].map(String::as_str)));

    let body = html! { (list(frame, listing.page(&events))) (listing.pager(events.len())) };
    html! {
        (charts(frame, history, &events))
        (ui::card("events", "Events", listing.search("Search events"), body))
    }
}

/// The newest first.
pub(super) fn events(history: &TaskHistory) -> Vec<Event> {
    let events = history.timeline.events.iter().rev().map(|event| {
        let tone = match event.kind() {
            Some(EventKind::Error | EventKind::Stopped | EventKind::Differences) => Tone::Bad,
            Some(EventKind::Failover | EventKind::Translation | EventKind::TableSuspended) => {
                Tone::Warn
            }
            Some(
                EventKind::Copied | EventKind::Resumed | EventKind::Finished | EventKind::InSync,
            ) => Tone::Good,
            Some(EventKind::Ddl | EventKind::ShardJoined | EventKind::ShardLeft) => Tone::Busy,
            Some(EventKind::Started | EventKind::Paused | EventKind::Removed) | None => {
                Tone::Neutral
            }
        };

        let is_ddl = event.kind() == Some(EventKind::Ddl);
        let kind =
            if is_ddl { "DDL".to_owned() } else { format::sentence(&event.kind.replace('-', " ")) };

        Event {
            time_ms: event.time_ms,
            tone,
            kind,
            is_ddl,
            origin: event.source.clone(),
            text: event.text.clone(),
        }
    });

    let commands = history.commands.iter().map(|record| Event {
        time_ms: record.time_ms,
        // Most commands succeed, so only the others get a colour.
        tone: match page::history::tone(record) {
            Tone::Good => Tone::Neutral,
            other => other,
        },
        kind: "Command".to_owned(),
        is_ddl: false,
        origin: record.caller.clone(),
        text: format!("`{}` {}", record.command.replace('`', ""), record.outcome),
    });
    let mut all: Vec<Event> = events.chain(commands).collect();
    all.sort_by_key(|event| Reverse(event.time_ms));

    all
}

/// Unless the address names a span, the charts cover the whole migration.
pub(super) fn charts(frame: &Frame, history: &TaskHistory, events: &[Event]) -> Html {
    let whole = ("All", Chart::whole_span_ms(&history.timeline, frame.now_ms));
    let spans = [("5m", 300_000), ("1h", 3_600_000), ("1d", 86_400_000), whole];
    let (span, span_ms) =
        spans.into_iter().find(|(it, _)| *it == frame.param("span")).unwrap_or(whole);
    let chart = |measure| Chart::new(measure, &history.timeline, frame.now_ms, span_ms);

    let links = spans.map(|(name, _)| (name, Listing::new(&frame.url).link("span", name)));
    let body = html! {
        div.charts {
            (chart(Measure::Lag).render("Lag", events))
            (chart(Measure::Rows).render("Rows/s", &[]))
        }
    };

    ui::card(
        "charts",
        "Lag and throughput",
        html! { span.muted { "UTC" } (ui::segments("Time span", span, links)) },
        body,
    )
}

pub(super) fn list(frame: &Frame, events: &[Event]) -> Html {
    html! {
        ol.events {
            @for event in events {
                li data-event=(event.kind) {
                    span.pulse.(event.tone) { (event.kind) }
                    p {
                        @if event.is_ddl {
                            span.mono { (event.text) }
                        } @else {
                            (ui::prose(&event.text))
                        }
                        @if !event.origin.is_empty() { " " span.tag { (event.origin) } }
                    }
                    span.muted title=(format::time(event.time_ms, "%F %T UTC")) {
                        (frame.age(event.time_ms)) " ago"
                    }
                }
            }
        }
    }
}
