//! Turns strings from the code into Markdown that GitHub and mdBook render alike.

/// Escapes markup outside of code spans.
pub(crate) fn escape(text: &str) -> String {
    let parts = text.split('`').enumerate().map(|(idx, part)| match idx % 2 {
        0 => part.replace('<', "&lt;").replace('*', r"\*"),
        _ => part.to_owned(),
    });
    parts.collect::<Vec<_>>().join("`")
}

/// Adds a capital letter and a full stop, and drops the "Please" with which DM's workarounds begin.
pub(crate) fn sentence(text: &str) -> String {
    let mut text = text.trim_start_matches("Please ").trim_end_matches('.').to_owned();
    let is_name = text.split(' ').next().is_some_and(|word| word.contains(['-', '_']));
    if !is_name && let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    text + "."
}

/// One line of a table.
pub(crate) fn row(cells: [&str; 4]) -> String {
    format!("| {} |\n", cells.map(|cell| escape(cell).replace('|', r"\|")).join(" | "))
}

/// A heading, and the first two lines of its table.
pub(crate) fn table(heading: &str, columns: [&str; 4]) -> String {
    format!("\n## {heading}\n\n{}|---|---|---|---|\n", row(columns))
}
