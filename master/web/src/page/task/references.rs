//! The task's reference tables, each with the shard from which it is migrated.

use maud::{Html, html};

use super::Setup;
use crate::ui;

pub(super) fn render(setup: &Setup) -> Html {
    if setup.reference_tables.is_empty() {
        return html! {};
    }

    let body = html! {
        table {
            thead { tr { th { "Table in the target" } th { "Source" } th { "Database" } } }
            tbody { @for reference in &setup.reference_tables {
                tr data-reference {
                    th scope="row" { (reference.target) }
                    td data-label="Source" { (reference.source) }
                    td data-label="Database" { (reference.database) }
                }
            } }
        }
    };
    let note = "Each is migrated from one shard. The cutover compares the other copies.";

    ui::card("reference-tables", "Reference tables", html! { span.muted { (note) } }, body)
}
