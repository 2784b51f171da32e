//! The web console's pages: pure functions from the responses of the master's API to HTML (ADR 51).
//!
//! Every value is escaped by the templates. Pages have no inline script or style, and load only
//! [`ASSETS`].
//!
//! ```
//! use dm_web::action::{Action, verbs::PAUSE};
//!
//! let action = Action::on_task(&PAUSE, "my shop");
//! assert_eq!(action.command_line(), "dmctl pause-task 'my shop'");
//! assert_eq!(action.url().to_string(), "/dashboard/action?do=pause-task&task=my+shop");
//! ```

pub mod action;
pub mod format;
pub mod frame;
pub mod layout;
pub mod manual;
pub mod page;
pub mod status;
#[cfg(test)]
mod tests;
pub mod ui;
pub mod url;
pub mod wizard;

/// The files below `/dashboard/assets/`: name, media type and contents.
pub const ASSETS: [(&str, &str, &str); 3] = [
    ("console.css", "text/css; charset=utf-8", include_str!("../assets/console.css")),
    ("console.js", "text/javascript; charset=utf-8", include_str!("../assets/console.js")),
    ("icon.svg", "image/svg+xml", include_str!("../assets/icon.svg")),
];

/// The Content-Security-Policy under which all pages work.
pub const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; style-src 'self'; \
    script-src 'self'; img-src 'self'; connect-src 'self'; form-action 'self'; base-uri 'none'; \
    frame-ancestors 'none'";
