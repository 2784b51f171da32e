//! Ensures that every error that pauses a subtask has a workaround. An error without one gets
//! advice by its code, or else by whether it is retried automatically (`Retry::Backoff`).

use dm_model::error::{Report, Retry};

/// Adds a workaround to a report that has none.
pub(super) fn complete(mut report: Report) -> Report {
    if report.workaround.is_empty() {
        report.workaround = of(report.code).unwrap_or_else(|| general(report.retry)).to_owned();
    }
    report
}

/// The workaround of a code whose error brings none.
pub(super) fn of(code: u32) -> Option<&'static str> {
    Some(match code {
        10005 | 10006 => {
            "Look at the cause for what the server said. Fix the privileges, \
             tables or server settings that it names; `resume-task` tries again."
        }
        32001 => {
            "Look at the message and the cause for the table and what the source said. \
             Fix it or leave the table out with `block-allow-list`; \
             `resume-task` goes on where the copy was. If the connection is closed repeatedly, \
             raise the idle timeout of any proxy in front of the source."
        }
        _ => return None,
    })
}

fn general(retry: Retry) -> &'static str {
    match retry {
        Retry::Backoff => {
            "It is retried automatically; if the error persists, look at the cause and at the \
             worker's log."
        }
        Retry::Never => {
            "Look at the message and the cause, fix what they name, then `resume-task`."
        }
    }
}

#[cfg(test)]
mod tests;
