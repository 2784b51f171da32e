//! Logs the statements with which `prepare`, a cutover or a rollback changes a server (ADR 147).
//!
//! Each gets one line when its result is known, or when DM stops waiting for it. Of an error only
//! the number is logged, because a server's message may quote the statement or a row.

use std::time::Instant;

use mysql_async::Conn;

use crate::Result;

/// A statement that is under way. Dropping it writes the line, so a step that is cancelled logs
/// its statement, too: the server may still execute that.
#[derive(Debug)]
#[must_use]
pub struct Change {
    server: String,
    shown: String,
    began: Instant,
    outcome: Outcome,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Outcome {
    Unknown,
    Done,
    Refused(u16),
    /// An earlier statement of its packet has failed.
    Skipped,
}

impl Change {
    /// `shown` is the statement without passwords, hashes and row values.
    pub fn begin(conn: &Conn, shown: &str) -> Self {
        Self {
            server: format!("{}:{}", conn.opts().ip_or_hostname(), conn.opts().tcp_port()),
            shown: shown.to_owned(),
            began: Instant::now(),
            outcome: Outcome::Unknown,
        }
    }

    /// Logs the statement with its `result`, and returns that.
    ///
    /// # Errors
    /// That of `result`.
    pub fn end<T>(self, result: Result<T>) -> Result<T> {
        self.end_with(match &result {
            Ok(_) => Outcome::Done,
            Err(error) => error.number().map_or(Outcome::Unknown, Outcome::Refused),
        });
        result
    }

    /// Logs that the server has answered with the error `refusal`, or with none.
    pub fn answered(self, refusal: Option<u16>) {
        self.end_with(refusal.map_or(Outcome::Done, Outcome::Refused));
    }

    pub(crate) fn end_with(mut self, outcome: Outcome) {
        self.outcome = outcome;
    }
}

impl Drop for Change {
    fn drop(&mut self) {
        let result = match self.outcome {
            Outcome::Unknown => "unknown".to_owned(),
            Outcome::Done => "ok".to_owned(),
            Outcome::Refused(number) => format!("error {number}"),
            Outcome::Skipped => return,
        };

        let duration_ms = u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX);
        let Self { server, shown, .. } = self;
        tracing::info!(%server, sql = %shown, duration_ms, %result, "server change");
    }
}
