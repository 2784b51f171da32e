//! Answers as tables and text for people. Scripts get JSON, so the layout here may change at any
//! time.

pub(crate) mod access;
pub(crate) mod binlog;
pub(crate) mod cutover;
pub(crate) mod error;
pub(crate) mod explain;
pub(crate) mod layout;
pub(crate) mod locks;
pub(crate) mod members;
pub(crate) mod outcome;
pub(crate) mod precheck;
pub(crate) mod refused_rows;
pub(crate) mod report;
pub(crate) mod statements;
pub(crate) mod status;
pub(crate) mod throttle;
pub(crate) mod validation;

/// Ends a page with the link to the console, if there is one.
pub(crate) fn with_console(text: String, link: Option<String>) -> String {
    layout::page([text, link.map(|link| format!("Console: {link}")).unwrap_or_default()])
}
