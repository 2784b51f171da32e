//! Decides when to reopen a broken binlog connection, and when to give up.
//!
//! After giving up, the run ends with the error, and the subtask is retried later or waits for an
//! operator. Receiving events does not count as progress, because every connection starts with
//! some: the binlog position must advance.
//!
//! A stream here is one binlog connection.

use std::time::Duration;

use dm_model::{ExponentialBackoff, Location, error::Retry};

/// Why a stream broke.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DisconnectCause {
    /// The connection, or the server.
    Connection,
    /// The contents of the log: transactions are missing, for example on a replica that is still
    /// catching up, or an event cannot be read.
    Contents,
}

/// What to do after a stream broke.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReconnectStep {
    OpenAfter(Duration),
    GiveUp,
}

/// The reconnect state of one run. Times are milliseconds of any monotonic clock.
#[derive(Debug)]
pub struct Reconnects {
    backoff: ExponentialBackoff,
    /// How often in a row streams broke at one position.
    n_broken: u32,
    broken_at: Location,
    opened_ms: u64,
}

impl Default for Reconnects {
    fn default() -> Self {
        let backoff = ExponentialBackoff::new(Duration::from_millis(200), Duration::from_secs(3));
        Self { backoff, n_broken: 0, broken_at: Location::default(), opened_ms: 0 }
    }
}

impl Reconnects {
    const MAX_BROKEN: u32 = 20;
    const MAX_BROKEN_BY_CONTENTS: u32 = 4;
    /// A connection that lasted longer than this resets the failure count: the event at its
    /// position was not the cause.
    const STEADY_MS: u64 = 60_000;

    /// A stream is opened.
    pub fn opened(&mut self, now_ms: u64) {
        self.opened_ms = now_ms;
    }

    /// The stream broke; `at` is where the next one would begin, and `retry` is the error's own
    /// classification. The failure count restarts if the position has advanced since the last
    /// break.
    pub fn broke(
        &mut self,
        now_ms: u64,
        at: &Location,
        cause: DisconnectCause,
        retry: Retry,
    ) -> ReconnectStep {
        if *at != self.broken_at || now_ms.saturating_sub(self.opened_ms) > Self::STEADY_MS {
            self.n_broken = 0;
            self.backoff.reset();
        }

        self.broken_at.clone_from(at);
        self.n_broken += 1;

        let max = match cause {
            DisconnectCause::Connection => Self::MAX_BROKEN,
            DisconnectCause::Contents => Self::MAX_BROKEN_BY_CONTENTS,
        };
        if retry == Retry::Never || self.n_broken > max {
            return ReconnectStep::GiveUp;
        }

        ReconnectStep::OpenAfter(self.backoff.after_failure())
    }
}

#[cfg(test)]
mod tests {
    use dm_model::BinlogPosition;

    use super::*;

    fn at(offset: u64) -> Location {
        Location::new(BinlogPosition::new("b.000001", offset), None)
    }

    /// How often a stream is opened again.
    fn n_opened(
        reconnects: &mut Reconnects,
        now_ms: u64,
        at: &Location,
        cause: DisconnectCause,
    ) -> usize {
        (0..100)
            .take_while(|_| {
                reconnects.broke(now_ms, at, cause, Retry::Backoff) != ReconnectStep::GiveUp
            })
            .count()
    }

    #[test]
    fn a_stream_that_breaks_at_one_position_is_given_up() {
        assert_eq!(
            n_opened(&mut Reconnects::default(), 0, &at(4), DisconnectCause::Connection),
            20
        );
        assert_eq!(n_opened(&mut Reconnects::default(), 0, &at(4), DisconnectCause::Contents), 4);
        assert_eq!(
            Reconnects::default().broke(0, &at(4), DisconnectCause::Connection, Retry::Never),
            ReconnectStep::GiveUp
        );
    }

    #[test]
    fn progress_or_a_long_life_begins_the_count_anew() {
        let mut reconnects = Reconnects::default();
        assert_eq!(n_opened(&mut reconnects, 0, &at(4), DisconnectCause::Contents), 4);
        assert_eq!(
            n_opened(&mut reconnects, 0, &at(5), DisconnectCause::Contents),
            4,
            "it is further on"
        );

        reconnects.opened(1_000);
        assert_eq!(
            reconnects.broke(61_000, &at(5), DisconnectCause::Contents, Retry::Backoff),
            ReconnectStep::GiveUp
        );

        let next = reconnects.broke(61_001, &at(5), DisconnectCause::Contents, Retry::Backoff);
        assert_eq!(
            next,
            ReconnectStep::OpenAfter(Duration::from_millis(200)),
            "it lived for more than a minute"
        );
    }
}
