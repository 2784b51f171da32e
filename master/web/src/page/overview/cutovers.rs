//! The cutovers in the overview: those that need a person, those that run, and finished migrations.

use std::cmp::Reverse;

use dm_model::human::{UNKNOWN, millis, plural};
use dm_proto::{cutover::Moves, pb};
use maud::{Html, html};

use crate::{
    frame::Frame,
    status::{Task, cutover::Cutover},
    ui,
    url::Url,
};

/// Further cutovers are folded, so that the tasks stay on the screen.
const N_OPEN: usize = 5;

/// The current cutover of each task: the most urgent first, then the newest. One that was undone or
/// rolled back is omitted if its task still exists, because the task's page shows it.
pub(super) fn select<'a>(all: &'a [pb::CutoverStatus], tasks: &[Task]) -> Vec<Cutover<'a>> {
    let is_listed = |cutover: &Cutover| {
        cutover.needs_attention()
            || !cutover.state().is_over()
            || tasks.iter().all(|task| task.name != cutover.0.task)
    };
    let current = all.chunk_by(|a, b| a.task == b.task).filter_map(|it| Moves::of(it).current());
    let mut listed: Vec<_> = current.map(Cutover).filter(is_listed).collect();
    listed.sort_by_key(|it| Reverse((it.needs_attention(), it.is_running(), it.0.id)));
    listed
}

pub(super) fn render(frame: &Frame, cutovers: &[Cutover]) -> Html {
    let (open, folded) = cutovers.split_at(cutovers.len().min(N_OPEN));
    let body = html! {
        (table(frame, open))
        @if !folded.is_empty() {
            details {
                summary.pad { (plural(folded.len(), "more cutover")) }
                (table(frame, folded))
            }
        }
    };
    html! { @if !cutovers.is_empty() { (ui::card("cutovers", "Cutovers", "", body)) } }
}

fn table(frame: &Frame, cutovers: &[Cutover]) -> Html {
    html! {
        table.cutovers {
            thead {
                tr {
                    th { "Task" }
                    th.state { "State" }
                    th { "Outcome" }
                    th.num { "Downtime" }
                    th.num { "Began" }
                }
            }
            tbody {
                @for cutover in cutovers {
                    @let (status, (tone, state)) = (cutover.0, cutover.appearance());
                    tr data-key=(status.task) data-migration=(status.task) data-cutover=(state) {
                        th scope="row" {
                            a.name href=(Url::task(&status.task, "cutover")) { (status.task) }
                        }
                        td data-label="State" { (ui::badge(tone, state)) }
                        td.wide { (ui::prose(&status.summary)) }
                        td.num data-label="Downtime" {
                            @if status.outage_began_at == 0 {
                                (UNKNOWN)
                            } @else {
                                (millis(status.downtime_ms))
                            }
                        }
                        td.num data-label="Began" { (frame.age(cutover.began_at_ms())) " ago" }
                    }
                }
            }
        }
    }
}
