//! An error for people: the message, the server's own words, and the fix, each on its own line.

use dm_proto::{
    error_text::{Parts, parse},
    pb::ProcessError,
};

use super::layout::{bad, page};

/// Renders DM's `[code=…], Message: …, RawCause: …, Workaround: …`. Any other text stays as it is.
pub(crate) fn render(text: &str) -> String {
    page([parse(text).map_or_else(|| text.trim().to_owned(), |error| of_parts(&error))])
}

/// As [`render`], after the word "Error".
pub(crate) fn failure(text: &str) -> String {
    // Scripts match DM's wording, so the master cannot change it.
    let text = match text.split_once(" has no source or not exist") {
        Some((task, _)) => format!("{task} does not exist. `dmctl query-status` lists the tasks."),
        None => text.to_owned(),
    };
    format!("{} {}", bad("Error:"), render(&text))
}

pub(crate) fn of_parts(error: &ProcessError) -> String {
    let Parts { message, cause, statement, position } = Parts::of(error);
    let details = [
        ("Cause", cause),
        ("Source statement", statement),
        ("From binlog position", position),
        ("Fix", &error.workaround),
    ];

    let details = details
        .iter()
        .filter(|(_, text)| !text.is_empty())
        .map(|(label, text)| format!("{label}: {text}"));
    let first = format!("{message} (error {})", error.err_code);
    [first].into_iter().chain(details).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_innermost_error_is_shown_without_terminal_escapes() {
        let inner = "[code=10006:class=database], Message: `t\x1b[2J` failed, \
                     RawCause: Error 1146, Workaround: Create it.";
        let wrapped =
            format!("[code=38045:class=dm-master], Message: {inner}, Workaround: See the status.");
        for text in [inner, &wrapped] {
            assert_eq!(
                render(text),
                "`t\\u{1b}[2J` failed (error 10006)\nCause: Error 1146\nFix: Create it."
            );
        }

        assert_eq!(render("no such task"), "no such task");
    }
}
