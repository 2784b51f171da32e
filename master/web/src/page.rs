//! One module for each screen. Each returns a whole HTML document.

pub mod action;
pub mod cluster;
pub mod history;
pub mod login;
pub mod overview;
mod proxies;
mod repair_plan;
pub mod task;

use maud::html;

use crate::{
    frame::Frame,
    layout::{self, Kind},
    ui,
    url::Url,
};

/// The page for a request that has failed. `error` is in DM's text form, or plain text.
pub fn failure(frame: &Frame, title: &str, error: &str) -> String {
    let body = html! {
        (layout::heading(title, "", ""))
        (ui::failure(error))
        div.buttons { a.button href=(Url::default()) { "All tasks" } }
    };
    layout::document(frame, Kind::Form, title, body)
}
