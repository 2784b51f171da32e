//! All tasks, those that need a person first.

mod cutovers;

use std::cmp::Reverse;

use dm_model::human::{self, UNKNOWN, bytes, count, plural};
use dm_proto::{error_text::Parts, pb};
use maud::{Html, html};

use crate::{
    format,
    frame::Frame,
    layout::{self, Kind},
    status::{Appearance, State, Task, problem::TaskProblem},
    ui::{self, listing::Listing},
    url::Url,
};

/// More problems would push the list of tasks off the screen.
const MAX_PROBLEMS: usize = 4;

type Filter = fn(&Task) -> bool;

const FILTERS: [(&str, Filter); 4] = [
    ("All", |_| true),
    ("Attention", |task| task.state().needs_attention()),
    ("Copying", |task| task.is_copying()),
    ("Paused", |task| task.is_paused() || task.state() == State::Stopped),
];

/// `status` and `cutovers` are the answers for all tasks.
pub fn render(
    frame: &Frame,
    status: &pb::QueryStatusListResponse,
    cutovers: &[pb::CutoverStatus],
) -> String {
    let tasks = Task::all(status);
    let urgent = &tasks[..tasks.partition_point(|task| task.state().needs_attention())];
    let cutovers = cutovers::select(cutovers, &tasks);
    let n_urgent_cutovers = cutovers.iter().filter(|it| it.needs_attention()).count();
    let n_urgent = urgent.len() + n_urgent_cutovers;

    let subtitle =
        format!("{} on {}", plural(tasks.len(), "task"), plural(status.sources.len(), "source"));
    let body = html! {
        (layout::heading("Tasks", subtitle, new_migration(frame)))
        @if tasks.is_empty() {
            @if cutovers.is_empty() {
                div.card { (first_steps(frame)) }
            } @else {
                (cutovers::render(frame, &cutovers))
            }
        } @else {
            (totals(&tasks, urgent.len(), n_urgent_cutovers))
            @if !urgent.is_empty() { (attention(frame, urgent)) }
            (cutovers::render(frame, &cutovers))
            (list(frame, &tasks))
        }
    };

    let title = if n_urgent == 0 { "Tasks".to_owned() } else { format!("({n_urgent}) Tasks") };
    layout::document(frame, Kind::Live, &title, body)
}

fn new_migration(frame: &Frame) -> Html {
    html! {
        @if frame.may_migrate && frame.leaderless_since_ms.is_none() {
            a.button.primary href=(Url::new("new")) data-new { "New migration" }
        }
    }
}

fn first_steps(frame: &Frame) -> Html {
    let hint = html! {
        p {
            "A task copies tables from MySQL or MariaDB, and keeps the target up to date until \
             you cut over."
        }
        (new_migration(frame))
        (ui::command("dmctl migrate mysql://dm@db1:3306/shop mysql://dm@db2:4000"))
    };
    ui::empty("No tasks yet", hint)
}

/// The statistics above the list. The first `n_urgent` of `tasks` need attention.
fn totals(tasks: &[Task], n_urgent: usize, n_urgent_cutovers: usize) -> Html {
    let urgent_note = match n_urgent_cutovers {
        0 => format!("of {}", plural(tasks.len(), "task")),
        _ => format!("including {}", plural(n_urgent_cutovers, "cutover")),
    };

    // The lag of a full copy rises in every round, and would hide that of the other tasks.
    let (lag, slowest) = tasks
        .iter()
        .filter(|task| !task.is_copying())
        .map(|task| (task.lag(), task.name))
        .max()
        .unwrap_or((-1, ""));
    let lag_note = match tasks[..n_urgent]
        .iter()
        .filter(|task| task.lag() < 0 && !task.is_copying())
        .count()
    {
        0 if lag > 0 => format!("in {slowest}"),
        0 => "behind the source".to_owned(),
        n_unknown => format!("unknown for {}", plural(n_unknown, "task")),
    };

    let rate: i64 = tasks.iter().map(|task| task.rate().max(0)).sum();
    let copy_rate = bytes(tasks.iter().map(|task| task.copied(|load| load.bps)).sum::<i64>());
    let n_copying = tasks.iter().filter(|task| task.is_copying()).count();
    html! {
        dl.stats id="totals" {
            (ui::stat("Need attention", count(n_urgent + n_urgent_cutovers), urgent_note))
            (ui::stat("Highest lag", human::seconds(lag), lag_note))
            (ui::stat("Replication", count(rate), "rows per second"))
            (ui::stat(
                "Full copies",
                count(n_copying),
                if n_copying > 0 { format!("at {copy_rate}/s") } else { "running".into() },
            ))
        }
    }
}

fn attention(frame: &Frame, urgent: &[Task]) -> Html {
    let more = html! {
        @if urgent.len() > MAX_PROBLEMS {
            a href={ (Url::default().with("show", "Attention")) "#tasks" } {
                "All " (count(urgent.len()))
            }
        }
    };

    let items = html! {
        @for task in urgent.iter().take(MAX_PROBLEMS) {
            @if let Some(problem) = TaskProblem::all(task).first() {
                @let parts = Parts::of(&problem.error);
                div.urgent data-key=(task.name) data-problem=(problem.state.appearance().1) {
                    div {
                        a.name href=(Url::task(task.name, "")) { (task.name) }
                        (problem.state.badge())
                    }
                    div {
                        p.message { (ui::prose(parts.message)) }
                        p.muted { (ui::prose(&problem.error.workaround)) }
                    }
                    div.fixes {
                        @if let Some(it) = problem.main_action() {
                            (ui::fix(ui::button(frame, it), it))
                        } @else {
                            @let (text, url) = problem
                                .link
                                .clone()
                                .unwrap_or(("Show what to do", Url::task(task.name, "")));
                            div { a.button href=(url) { (text) } }
                        }
                    }
                }
            }
        }
    };

    ui::card("attention", "Needs attention", more, items)
}

fn list(frame: &Frame, tasks: &[Task]) -> Html {
    let listing = Listing::new(&frame.url);
    let (current, filter) =
        FILTERS.into_iter().find(|(name, _)| *name == frame.param("show")).unwrap_or(FILTERS[0]);
    let matches = |task: &&Task| {
        let sources = task.subtasks.iter().map(|subtask| subtask.source.source.as_str());
        filter(task) && listing.matches(sources.chain([task.name, task.state().appearance().1]))
    };

    let mut shown: Vec<&Task> = tasks.iter().filter(matches).collect();
    match frame.param("sort") {
        "lag" => shown.sort_by_cached_key(|task| Reverse(task.lag())),
        "rate" => shown.sort_by_cached_key(|task| Reverse(task.rate())),
        "left" => shown.sort_by_cached_key(|task| Reverse(task.time_left())),
        _ => {}
    }

    let tools = html! {
        (ui::segments(
            "Filter",
            current,
            FILTERS.map(|(name, _)| (name, listing.link("show", name))),
        ))
        (listing.search("Search tasks"))
    };

    let table = html! {
        table.tasks {
            thead {
                tr {
                    th { "Task" }
                    th.state { "State" }
                    (listing.sort_header("Lag", "lag"))
                    (listing.sort_header("Rows/s", "rate"))
                    (listing.sort_header("Time left", "left"))
                    th { "Waits for" }
                    th.state { "Who must act" }
                }
            }
            tbody { @for task in listing.page(&shown) { (row(task)) } }
        }
        (listing.pager(shown.len()))
    };

    ui::card("tasks", "All tasks", tools, table)
}

fn row(task: &Task) -> Html {
    // The most urgent subtask represents the task.
    let first = &task.subtasks[0];
    let actor = first.status.actor();
    let waits_for = match (task.state(), &first.status.explanation) {
        (State::Error, _) => "a fix of the error",
        (State::Differences, _) => "a repair",
        (State::ColumnMissing, _) => "a column in the target",
        (State::ValidationFailing, _) => "validation",
        (State::Replicating | State::Finished | State::Unknown, _) | (_, None) => UNKNOWN,
        (_, Some(explanation)) => explanation.title.as_str(),
    };

    html! {
        tr data-key=(task.name) data-task=(task.name) data-state=(task.state().appearance().1) {
            th scope="row" {
                a.name href=(Url::task(task.name, "")) title=(task.name) { (task.name) }
                small {
                    @if task.subtasks.len() == 1 {
                        (first.source.source)
                    } @else {
                        (plural(task.subtasks.len(), "source"))
                    }
                }
            }
            td data-label="State" {
                (task.state().badge())
                @if let Some(seconds) = task.staleness() {
                    small data-stale { "Reported " (human::seconds(seconds)) " ago" }
                }
            }
            td.num data-label="Lag" { (human::seconds(task.lag())) }
            td.num data-label="Rows/s" { (count(task.rate())) }
            td.num data-label="Time left" { (human::seconds(task.time_left())) }
            td data-label="Waits for" {
                @if task.state() == State::Copying {
                    (task.copy_progress())
                } @else {
                    (ui::prose(waits_for))
                }
            }
            td data-label="Who must act" {
                @if actor.is_empty() { span.muted { "Nobody" } } @else { (format::sentence(actor)) }
            }
        }
    }
}
