//! Decides when a silent session is ended.
//!
//! Ending it too early is safe, because the fence stops the old owner, but costs a restart of its
//! subtasks. Ending it too late stalls the subtasks of a dead worker for that time. So the limit
//! depends on the evidence (step F in `internals/control-plane.md`).
//!
//! When the stream ends, the leader redials: it connects to the worker's address. A refused
//! connection shows within a moment that the process is dead. All times are those of the leader's
//! monotonic clock.

use std::fmt;

/// A time of a monotonic clock, or a duration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Millis(pub u64);

impl Millis {
    pub(super) fn plus(self, span: Self) -> Self {
        Self(self.0.saturating_add(span.0))
    }

    pub(super) fn since(self, earlier: Self) -> Self {
        Self(self.0.saturating_sub(earlier.0))
    }
}

/// How long a session may be silent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ttl {
    /// For a session whose stream still exists: `keepalive-ttl`.
    pub silent: Millis,
    /// After its stream has ended and the worker could not be reached.
    pub broken: Millis,
    /// After its stream has ended and its address refuses connections. A worker that is alive
    /// behind a firewall reconnects within this time.
    pub refused: Millis,
    /// How long workers may need to find a new leader. It is added to `silent` for sessions that
    /// this leader has not heard yet, and counts alone for those whose address refuses connections.
    pub grace: Millis,
}

impl Ttl {
    /// The durations for a `keepalive-ttl`. None of them is longer than it.
    pub fn of_keepalive(silent: Millis, grace: Millis) -> Self {
        Self { silent, broken: Millis(2_000).min(silent), refused: Millis(100).min(silent), grace }
    }

    /// Whether the leader itself stood still for so long that it may have missed heartbeats. Then
    /// all timers restart, as with a new leader.
    pub fn must_restart_timers(&self, own_gap: Millis) -> bool {
        own_gap > Millis(self.silent.0 / 2)
    }
}

/// A `keepalive-ttl` of 5 s, and a grace period of the same length.
impl Default for Ttl {
    fn default() -> Self {
        Self::of_keepalive(Millis(5_000), Millis(5_000))
    }
}

/// When this leader heard the session last.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Heard {
    /// Not since this time, at which its leadership began or its timers were restarted.
    NotSince(Millis),
    At(Millis),
}

/// What is known of a session's stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Silence {
    /// The stream exists.
    Quiet,
    Broken {
        at: Millis,
        redial: Redial,
    },
}

/// The result of connecting to the worker's address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Redial {
    Pending,
    Refused,
    NoAnswer,
    /// Somebody listens there, although the stream has ended.
    Answered,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expiry {
    Alive {
        /// When the session becomes `Suspect`, unless a heartbeat arrives first.
        look_again: Millis,
    },
    /// The worker gets no new sources.
    Suspect {
        expires_at: Millis,
    },
    Expired(ExpiryCause),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExpiryCause {
    Silent,
    StreamBroken,
    ConnectionRefused,
    /// The worker has not found the new leader.
    NotSeenByNewLeader,
}

impl fmt::Display for ExpiryCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Silent => "silent",
            Self::StreamBroken => "stream broken",
            Self::ConnectionRefused => "connection refused",
            Self::NotSeenByNewLeader => "not seen by the new leader",
        })
    }
}

/// Evaluates one session at `now`.
///
/// A session that this leader has not heard yet has `silent + grace` from the start of the timers,
/// because workers need time to find the new leader. If its process is known to be dead, because
/// its address refuses connections, it has only `grace`. The end of a stream counts only if nothing
/// was heard afterwards.
pub fn expire_decision(heard: Heard, silence: Silence, now: Millis, ttl: &Ttl) -> Expiry {
    let (expires_at, cause, is_broken) = match (heard, silence) {
        (Heard::NotSince(start), Silence::Broken { at, redial: Redial::Refused }) => (
            start.plus(ttl.grace.min(ttl.silent)).max(at.plus(ttl.refused)),
            ExpiryCause::ConnectionRefused,
            true,
        ),
        (Heard::NotSince(start), Silence::Quiet | Silence::Broken { .. }) => {
            (start.plus(ttl.silent).plus(ttl.grace), ExpiryCause::NotSeenByNewLeader, false)
        }
        (Heard::At(at), Silence::Quiet) => (at.plus(ttl.silent), ExpiryCause::Silent, false),
        (Heard::At(at), Silence::Broken { at: broke, redial: _ }) if at > broke => {
            (at.plus(ttl.silent), ExpiryCause::Silent, false)
        }
        (Heard::At(at), Silence::Broken { at: broke, redial }) => {
            let (span, cause) = match redial {
                Redial::Refused => (ttl.refused, ExpiryCause::ConnectionRefused),
                Redial::Pending | Redial::NoAnswer | Redial::Answered => {
                    (ttl.broken, ExpiryCause::StreamBroken)
                }
            };

            let by_break = broke.plus(span);
            let by_silence = at.plus(ttl.silent);
            if by_break <= by_silence {
                (by_break, cause, true)
            } else {
                (by_silence, ExpiryCause::Silent, true)
            }
        }
    };

    if now >= expires_at {
        return Expiry::Expired(cause);
    }

    let heard_at = match heard {
        Heard::NotSince(at) | Heard::At(at) => at,
    };
    let suspect_at = heard_at.plus(Millis(ttl.silent.0 / 2));
    if is_broken || now.since(heard_at) >= Millis(ttl.silent.0 / 2) {
        Expiry::Suspect { expires_at }
    } else {
        Expiry::Alive { look_again: suspect_at }
    }
}

#[cfg(test)]
mod tests;
