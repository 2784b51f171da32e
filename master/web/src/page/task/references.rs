//! The task's reference tables, each with the shard from which it is migrated.

use maud::{Markup, html};

use super::Setup;
use crate::ui;

pub(super) fn render(setup: &Setup) -> Markup {
    if setup.reference_tables.is_empty() {
        return html! {};
    }

    let body = html! {
        div.pad.stack {
            p.muted { "They are migrated from one shard. The cutover compares the other copies." }
            @for table in &setup.reference_tables { p data-reference { (table) } }
        }
    };
    ui::card("reference-tables", "Reference tables", "", body)
}
