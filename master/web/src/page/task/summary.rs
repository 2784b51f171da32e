//! The first tab of a task: problems, stages, statistics, pipeline, charts and the latest events.
//!
//! As in the API, -1 stands for an unknown number, and `dm_model::human` prints a placeholder for
//! it.

use dm_model::human::{self, bytes, count, plural};
use dm_proto::insight::EventKind;
use maud::{Html, html};

use super::{Setup, TaskHistory, pipeline, stages, timeline};
use crate::{
    frame::Frame,
    status::{Appearance, State, Subtask, Task, problem::TaskProblem},
    ui,
    url::Url,
};

/// Further problems are folded, because all sources of a task often have the same one.
const N_OPEN_PROBLEMS: usize = 3;
const MAX_PROBLEMS: usize = 100;
const MAX_EVENTS: usize = 6;

pub(super) fn render(frame: &Frame, task: &Task, setup: &Setup, history: &TaskHistory) -> Html {
    let problems = TaskProblem::all(task);
    let events = timeline::events(history);
    let (open, folded) = problems.split_at(problems.len().min(N_OPEN_PROBLEMS));
    let all_events = html! { a href=(Url::task(task.name, "timeline")) { "All events" } };
    html! {
        div.stack id="problems" {
            @for it in open { (problem(frame, it, history)) }
            @if !folded.is_empty() {
                details {
                    summary { (plural(folded.len(), "more problem")) }
                    div.stack {
                        @for it in folded.iter().take(MAX_PROBLEMS) {
                            (problem(frame, it, history))
                        }
                    }
                }
            }
        }
        section.card id="stages" aria-label="Stages" {
            div.pad { (stages::render(frame, task, setup, history)) }
            dl.stats {
                @if task.is_copying() || !setup.replicates {
                    (copy_statistics(task))
                } @else {
                    (statistics(frame, task, history))
                }
            }
        }
        (index_builds(task))
        (pipeline::render(frame, task, setup, history))
        (timeline::charts(frame, history, &events))
        (ui::card(
            "events",
            "Latest events",
            all_events,
            timeline::list(frame, &events[..events.len().min(MAX_EVENTS)]),
        ))
    }
}

fn problem(frame: &Frame, problem: &TaskProblem, history: &TaskHistory) -> Html {
    let (tone, state) = problem.state.appearance();
    let main = problem.main_action();
    let began = history
        .timeline
        .events
        .iter()
        .rfind(|it| it.kind() == Some(EventKind::Error) && it.source == problem.source);
    let retrying_since = if problem.retry_seconds == 0 { None } else { began };

    html! {
        div.card.problem.(tone) data-problem=(state) {
            header {
                h2 { (state) @if !problem.source.is_empty() { " on " (problem.source) } }
                div.tools {
                    @if let Some(began) = retrying_since {
                        span data-since { "Began " (frame.age(began.time_ms)) " ago" }
                    }
                    @if problem.retry_seconds > 0 {
                        span { "Next attempt in " (human::seconds(problem.retry_seconds)) }
                    }
                    @if let Some((text, url)) = &problem.link {
                        a.button.primary[main.is_none()] href=(url) { (text) }
                    }
                }
            }
            div.pad.stack {
                (ui::error(&problem.error))
                div.fixes {
                    @if let Some(it) = main { (ui::fix(ui::main_button(frame, it), it)) }
                    @for it in problem.actions.iter().skip(usize::from(main.is_some())) {
                        (ui::fix(ui::button(frame, it), it))
                    }
                }
            }
        }
    }
}

fn copy_statistics(task: &Task) -> Html {
    // A new leader has no report of a finished copy.
    let sum = |field| {
        if task.subtasks.iter().any(|subtask| subtask.load().is_some()) {
            task.copied(field)
        } else {
            -1
        }
    };
    if task.state() == State::CheckingDump {
        let checked = sum(|it| it.dump_check.unwrap_or_default().checked_bytes);
        let total = sum(|it| it.dump_check.unwrap_or_default().total_bytes);
        return html! {
            (ui::stat("Checked", bytes(checked), ui::progress(checked, total)))
            (ui::stat("Dump size", bytes(total), "loaded after the check"))
        };
    }

    html! {
        (ui::stat(
            "Copied",
            bytes(sum(|it| it.finished_bytes)),
            html! { @if task.is_copying() { (task.copy_progress()) } },
        ))
        (ui::stat(
            "Rows",
            count(sum(|it| it.finished_rows)),
            format!("of about {}", count(sum(|it| it.estimate_total_rows))),
        ))
        (ui::stat(
            "Time left",
            human::seconds(task.time_left()),
            format!("at {}/s", bytes(sum(|it| it.bps))),
        ))
        @if task.lag() >= 0 {
            (ui::stat("Lag", human::seconds(task.lag()), "of the rows that are already copied"))
        } @else {
            (ui::stat(
                "Tables",
                count(sum(|it| it.completed_tables)),
                format!("of {}", count(sum(|it| it.total_tables))),
            ))
        }
    }
}

fn index_builds(task: &Task) -> Html {
    let all = || task.subtasks.iter().filter_map(Subtask::indexes);
    let n_done: i64 = all().map(|it| it.completed_tables).sum();
    let n_tables: i64 = all().map(|it| it.total_tables).sum();
    let running: Vec<_> = all().flat_map(|it| &it.running).collect();
    let table = html! {
        table {
            thead { tr { th { "Target table" } th { "Progress" } th.num { "Elapsed" } } }
            tbody {
                @for build in &running {
                    tr data-key=(build.table) {
                        th scope="row" {
                            (crate::format::table(&build.table))
                            small { (build.indexes.join(", ")) }
                        }
                        td.wide data-label="Progress" {
                            @if build.percent >= 0 { (ui::progress(build.percent, 100)) }
                            small { (build.state) }
                        }
                        td.num data-label="Elapsed" { (human::seconds(build.elapsed_seconds)) }
                    }
                }
            }
        }
    };

    let done = html! { span { (count(n_done)) " of " (plural(n_tables, "table")) " done" } };
    html! { @if !running.is_empty() { (ui::card("indexes", "Building indexes", done, table)) } }
}

fn statistics(frame: &Frame, task: &Task, history: &TaskHistory) -> Html {
    let syncs = || task.subtasks.iter().map(Subtask::sync);
    let backlog: Option<i64> =
        syncs().map(|sync| Some(sync?.remaining_bytes).filter(|n_bytes| *n_bytes >= 0)).sum();

    let last_known = history
        .timeline
        .series
        .iter()
        .filter_map(|series| series.samples.iter().rfind(|sample| sample.lag_seconds >= 0));
    let lag_note = match last_known.min_by_key(|it| it.time_ms) {
        Some(last) if task.lag() < 0 => {
            format!("was {}, {} ago", human::seconds(last.lag_seconds), frame.age(last.time_ms))
        }
        _ if task.subtasks.iter().any(|it| it.status.lagging_source().is_some()) => {
            "behind the source's primary".to_owned()
        }
        _ => "behind the source".to_owned(),
    };

    let lacks_source = task.subtasks.iter().any(|subtask| {
        subtask.source.result.as_ref().is_some_and(|result| !result.errors.is_empty())
    });
    let backlog_note = match task.time_left() {
        _ if lacks_source => "when the source last answered".to_owned(),
        ..0 => "of binlog to apply".to_owned(),
        seconds => format!("applied in about {}", human::seconds(seconds)),
    };

    html! {
        (ui::stat("Lag", human::seconds(task.lag()), lag_note))
        (ui::stat("Replication", count(task.rate()), "rows per second"))
        (ui::stat("Backlog", bytes(backlog.unwrap_or(-1)), backlog_note))
        @if task.compared(|it| it.total_tables) == 0 {
            (ui::stat("Differences", count(-1), "nothing compared yet"))
        } @else {
            (ui::stat(
                "Differences",
                count(task.n_differences()),
                format!("{} compared", stages::compared_tables(task)),
            ))
        }
    }
}
