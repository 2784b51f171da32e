//! Links into the manual.

use maud::{Html, html};

/// Opens a page in a new tab, so that a form keeps its entries.
pub(crate) fn link(path: &str, text: &str) -> Html {
    html! { a href={ "/dashboard/manual/" (path) } target="_blank" data-manual { (text) } }
}

/// An error's code, as a link to its description.
pub(crate) fn error_code(code: i32) -> Html {
    html! {
        span.tag data-error=(code) {
            (link(&format!("reference/error-codes.md#{code}"), &format!("Error {code}")))
        }
    }
}
