//! An error for people: the message, the server's own words, and the fix, each on its own line.

use dm_proto::pb::ProcessError;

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
    let (position, statement, message) = split_event(&error.message).unwrap_or(("", "", &error.message));
    // The full copy has the server's error in its message.
    let embedded = message.strip_suffix('\'').and_then(|it| it.split_once(": Server error: `"));
    let (message, cause) = embedded.unwrap_or((message, &error.raw_cause));
    let details = [
        ("Cause", cause),
        ("Source statement", statement),
        ("From binlog position", position),
        ("Fix", &error.workaround),
    ];
    let details = details.iter().filter(|(_, text)| !text.is_empty()).map(|(label, text)| format!("{label}: {text}"));
    let first = format!("{message} (error {})", error.err_code);
    [first].into_iter().chain(details).collect::<Vec<_>>().join("\n")
}

/// Splits an error of replication into the event's start position, its statement if it is a DDL, and the message.
fn split_event(text: &str) -> Option<(&str, &str, &str)> {
    let (event, message) = text.strip_prefix("startLocation: [position: ")?.split_once("]: ")?;
    let (_, statement) = event.split_once(", origin SQL: [").unwrap_or_default();
    Some((event.split_once(", gtid-set")?.0, statement, message))
}

fn parse(text: &str) -> Option<ProcessError> {
    let (context, rest) = text.split_once("[code=")?;
    let (code, rest) = rest.split_once("], Message: ")?;
    let (rest, workaround) = rest.rsplit_once(", Workaround: ").unwrap_or((rest, ""));
    // A master wraps the error of a worker in its own.
    if rest.starts_with("[code=") {
        return parse(rest);
    }
    let (message, cause) = rest.split_once(", RawCause: ").unwrap_or((rest, ""));
    Some(ProcessError {
        err_code: code.split(':').next()?.parse().ok()?,
        message: format!("{context}{message}"),
        raw_cause: cause.to_owned(),
        workaround: workaround.to_owned(),
        ..ProcessError::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_innermost_error_is_shown_without_terminal_escapes() {
        let inner =
            "[code=10006:class=database], Message: `t\x1b[2J` failed, RawCause: Error 1146, Workaround: Create it.";
        let wrapped = format!("[code=38045:class=dm-master], Message: {inner}, Workaround: See the status.");
        for text in [inner, &wrapped] {
            assert_eq!(render(text), "`t\\u{1b}[2J` failed (error 10006)\nCause: Error 1146\nFix: Create it.");
        }
        assert_eq!(render("no such task"), "no such task");
    }
}
