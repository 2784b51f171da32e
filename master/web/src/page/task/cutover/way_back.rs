//! After the commit point: the ways to return to the former source, the lossless one first.

use dm_proto::pb::CutoverOp;
use maud::{Markup, html};

use crate::{
    action::{
        Action,
        verbs::{STOP, cutover::CUTOVER},
    },
    frame::Frame,
    status::cutover::Cutover,
    ui,
    url::Url,
};

const OPERATIONS: [(CutoverOp, &str); 3] = [
    (CutoverOp::AddReverse, "Keep the former source current. This works for as long as the target has its binlog."),
    (CutoverOp::AbandonCutover, "Return to the source, and discard what was written to the target."),
    (CutoverOp::FallBack, "If the target is dead, open the former source. DM first says what may be lost."),
];

pub(super) fn render(frame: &Frame, cutover: Cutover) -> Markup {
    let back = &cutover.0.reverse_task;
    let row = |text: &str, action: Action| html! { div.way { p { (text) } (ui::fixes(frame, &[action])) } };
    let body = html! {
        div.pad.ways {
            @if !back.is_empty() {
                div.way {
                    p {
                        "The task " a href=(Url::task(back, "")) { bdi { (back) } }
                        " replicates to the former source. Its cutover goes back without a loss."
                    }
                    div.fixes { div {
                        a.button href=(Url::task(back, "cutover")) data-way-back { "Go back" }
                        (ui::command(&Action::on_task(&CUTOVER, back).command_line()))
                    } }
                }
            }
            @for (op, text) in OPERATIONS { @if let Some(action) = cutover.offered(op) { (row(text, action)) } }
            @if !back.is_empty() { (row("When you no longer need the former source, stop the reverse task.", Action::on_task(&STOP, back))) }
        }
    };
    ui::card("way-back", "Way back", html! { @if back.is_empty() { span.muted { "No reverse task runs" } } }, body)
}
