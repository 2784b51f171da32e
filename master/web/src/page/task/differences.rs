//! The verdict of validation, and the rows that differ.

use dm_model::human::{count, plural};
use dm_proto::{
    pb,
    validation::{DifferenceKind, DifferenceState, Mode},
};
use maud::{Html, html};

use super::{Setup, stages::compared_tables};
use crate::{
    action::{Action, verbs},
    format,
    frame::{Fetched, Frame},
    status::Task,
    ui::{self, Tone, listing::Listing},
    url::Url,
};

/// A longer list of values is folded.
const MAX_OPEN_COLUMNS: usize = 6;

pub(super) fn render(
    frame: &Frame,
    task: &Task,
    setup: &Setup,
    rows: Option<&Fetched<pb::GetValidationErrorResponse>>,
) -> Html {
    let validators = || task.subtasks.iter().map(|subtask| subtask.status.validation.as_ref());
    let is_continuous = validators().all(|validator| {
        validator.is_some_and(|status| {
            status.mode() == Some(Mode::Full) && status.stage() != pb::Stage::Stopped
        })
    });
    let mode = validators().flatten().next().map_or("none", |it| it.mode.as_str());

    let verdict = match task.n_differences() {
        0 if task.is_valid() => "Valid",
        0 if task.has_stale_verdict() => "Stale",
        0 if validators().all(|validator| validator.is_none()) => "No result",
        0 => "Incomplete",
        _ => "Different",
    };

    let pass = task.pass_progress().unwrap_or_else(|| "in the latest pass".to_owned());
    let n_tables = task.compared(|it| it.different_tables + it.not_compared_tables);
    html! {
        dl.stats id="totals" {
            (ui::stat("Verdict", verdict, format!("validation mode: {mode}")))
            (ui::stat(
                "Rows that differ",
                count(task.compared(|it| it.open_differences)),
                format!("{} ignored", count(task.compared(|it| it.ignored_differences))),
            ))
            (ui::stat("Compared", compared_tables(task), "row by row"))
            (ui::stat("Rows read", count(task.compared(|it| it.rows)), pass))
        }
        @if n_tables > 0 {
            (ui::notice(
                Tone::Warn,
                html! {
                    p {
                        "Different as a whole, or not comparable: "
                        a href=(Url::task(task.name, "tables")) { (plural(n_tables, "table")) }
                    }
                },
            ))
        }
        @if let Some(rows) = rows {
            (ui::freshness(frame, "the differences", rows))
            @if rows.time_ms.is_some() { (list(frame, task, &rows.value)) }
        } @else {
            div.card {
                (ui::empty(
                    "Row values are hidden",
                    "Only operators and admins can see the rows that differ.",
                ))
            }
        }
        @if setup.replicates && !task.is_copying() {
            @let start = Action::on_task(&verbs::VALIDATE, task.name);
            div.card.pad.stack id="validate" {
                @if is_continuous {
                    p { "Changes are compared as they replicate. To compare all rows again now:" }
                    (ui::fixes(frame, &[start.with("again", "on")]))
                } @else {
                    p {
                        "This task is not validated continuously, so new differences can \
                         go unnoticed."
                    }
                    (ui::fixes(frame, &[start.with("mode", "full")]))
                }
            }
        }
    }
}

fn list(frame: &Frame, task: &Task, response: &pb::GetValidationErrorResponse) -> Html {
    if response.error.is_empty() {
        return html! {
            div.card {
                (ui::empty(
                    "No differing rows are recorded",
                    "Rows that are missing, extra or changed in the target appear here.",
                ))
            }
        };
    }

    let listing = Listing::new(&frame.url);
    let matches = |difference: &&pb::ValidationError| {
        listing.matches(
            [
                &difference.src_table,
                &difference.source,
                &difference.key,
                &difference.kind,
                &difference.state,
            ]
            .map(String::as_str),
        )
    };
    let mut shown: Vec<_> = response.error.iter().filter(matches).collect();
    shown.sort_by_key(|it| it.status);

    let tools = html! {
        (listing.search("Search differences"))
        @if response.error.iter().any(|it| it.state() == Some(DifferenceState::Open)) {
            (ui::button(frame, &Action::on_task(&verbs::REPAIR_ALL, task.name)))
        }
    };

    let table = html! {
        table.differences {
            thead {
                tr {
                    th { "Row" }
                    th { "Difference" }
                    th.state { "State" }
                    th.state { span.unseen { "Actions" } }
                }
            }
            tbody { @for it in listing.page(&shown) { (row(frame, task, it)) } }
        }
        (listing.pager(shown.len()))
        @if !response.msg.is_empty() { p.pad.muted { (response.msg) } }
    };

    ui::card("differences", "Rows", tools, table)
}

fn row(frame: &Frame, task: &Task, row: &pb::ValidationError) -> Html {
    let button = |verb| {
        ui::button(
            frame,
            &Action::on_task(verb, task.name).with("id", &row.id).with("source", &row.source),
        )
    };

    let tone = match row.state() {
        Some(DifferenceState::Open) => Tone::Bad,
        Some(DifferenceState::RepairRequested) => Tone::Busy,
        Some(DifferenceState::Ignored) => Tone::Neutral,
        Some(DifferenceState::Resolved | DifferenceState::Repaired) | None => Tone::Good,
    };
    html! {
        tr data-key=(row.id) data-difference=(row.id) data-state=(row.state) {
            th scope="row" {
                (format::table(&row.src_table))
                small.mono { (row.key) }
                small { (row.source) }
            }
            td.wide {
                p { (format::sentence(&row.kind)) " in the target" }
                (values(row))
            }
            td data-label="State" {
                (ui::badge(tone, &format::sentence(&row.state.replace('-', " "))))
                small { (row.message) }
            }
            td.actions {
                @if row.state() == Some(DifferenceState::Open) {
                    (button(&verbs::REPAIR))
                    (button(&verbs::IGNORE))
                } @else if row.state() == Some(DifferenceState::Ignored) {
                    (button(&verbs::STOP_IGNORING))
                }
            }
        }
    }
}

/// The columns that differ, or all columns of a missing or extra row.
fn values(row: &pb::ValidationError) -> Html {
    let sides = [&row.src_data, &row.dst_data]
        .map(|it| serde_json::from_str::<Vec<Option<String>>>(it).unwrap_or_default());

    let columns = row
        .data_columns
        .iter()
        .enumerate()
        .filter(|(_, it)| row.columns.is_empty() || row.columns.contains(it));
    let columns: Vec<_> = columns.into_iter().collect();
    let table = html! {
        div.values role="table" aria-label="Values" {
            div role="row" {
                @for title in ["Column", "Source", "Target"] {
                    small role="columnheader" { (title) }
                }
            }
            @for (idx, column) in &columns {
                div.mono role="row" data-column=(column) {
                    span role="rowheader" { (column) }
                    @for side in &sides {
                        span role="cell" {
                            @match side.get(*idx) {
                                None => { i.muted { "no row" } }
                                Some(None) => { i.muted { "NULL" } }
                                Some(Some(text)) if text.is_empty() => { i.muted { "empty" } }
                                // Its background shows trailing spaces.
                                Some(Some(text)) => { samp { (text) } }
                            }
                        }
                    }
                }
            }
        }
    };

    html! {
        @if columns.len() > MAX_OPEN_COLUMNS {
            details { summary { (plural(columns.len(), "column")) } (table) }
        } @else {
            (table)
        }
        @if row.src_data == row.dst_data && row.kind() == Some(DifferenceKind::Changed) {
            small { "Long values are shortened, and differ after the part that is shown." }
        } @else if row.src_data == row.dst_data {
            small { "Both tables have this row, but not equally often." }
        }
    }
}
