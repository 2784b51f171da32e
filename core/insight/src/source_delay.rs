//! How far a source that is itself a replica is behind its primaries.
//!
//! DM's own lag ends at the source's binlog, so it is 0 while the source applies nothing. The
//! result here is only shown. A cutover reads the channels itself, and ignores none.

mod channel;
#[cfg(test)]
mod tests;

use std::{cmp::Reverse, sync::Arc};

use dm_model::{UnixMillis, human, server::Channels};

use self::channel::Tracked;

/// A busy source is never exactly in sync, so a lag up to this counts as caught up.
pub const CAUGHT_UP_SECONDS: i64 = 5;

/// An older reading says nothing about the present. Several polls fit into this time.
const MAX_AGE_SECONDS: u64 = 10;
/// The summary is part of every heartbeat, and MySQL allows 256 channels. See the MySQL manual,
/// "Replication Channels".
const MAX_DESCRIBED: usize = 3;

/// The state of a channel, the most urgent first. A source has that of its most urgent channel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ChannelState {
    /// A thread is stopped, has failed, or is not connected.
    Stopped,
    /// The source was a replica, and has not answered recently.
    Unknown,
    Behind,
    /// DM may not read the replica status, or the query has failed and no channel is known.
    NotChecked,
    Current,
    /// The channel is stopped, and listed in the source's `ignore-stopped-channels`.
    Ignored,
}

/// What the status shows about the channels of a source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceDelay {
    pub state: ChannelState,
    /// Of the channel that is furthest behind; `None` unless it is known for all of them.
    pub seconds: Option<u64>,
    /// Empty if the channels were not checked, and nothing suggests that there are any.
    pub summary: String,
    /// Empty if there is nothing to do. It contains no measurements.
    pub advice: String,
}

/// Follows the readings of one source. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tracker {
    read_at: Option<UnixMillis>,
    channels: Arc<[Tracked]>,
    /// What to show instead of the channels, while they cannot be read.
    not_checked: Option<Arc<SourceDelay>>,
}

impl ChannelState {
    /// The name in JSON and in metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Stopped => "stopped",
            Self::Unknown => "unknown",
            Self::Behind => "behind",
            Self::NotChecked => "not-checked",
            Self::Current => "current",
            Self::Ignored => "ignored",
        }
    }

    /// Whether it keeps a task from being caught up.
    pub fn is_lag(self) -> bool {
        self <= Self::Behind
    }
}

impl Tracker {
    /// Takes in a reading, or its failure as `None`. `ignored` is the source's
    /// `ignore-stopped-channels`. A repeated reading changes nothing.
    pub fn observe(&mut self, at: UnixMillis, reading: Option<&Channels>, ignored: &[String]) {
        let (summary, advice) = match reading {
            Some(Channels::Listed(channels)) => {
                let tracked =
                    channels.iter().map(|it| Tracked::new(it, at, &self.channels, ignored));
                *self = Self { read_at: Some(at), channels: tracked.collect(), not_checked: None };
                return;
            }
            // The last reading stays, and becomes too old.
            None if !self.channels.is_empty() => return,
            None => (
                "Not checked whether the source is a replica: the query has failed.",
                String::new(),
            ),
            Some(Channels::Hidden { may_be_replica: false, .. }) => ("", String::new()),
            Some(Channels::Hidden { may_be_replica: true, grant }) => (
                "Not checked whether the source is behind a primary: DM may not read its replica \
                 status.",
                format!("Run `{grant}`, on the primary if the source replicates its accounts."),
            ),
        };

        self.not_checked = Some(Arc::new(SourceDelay {
            state: ChannelState::NotChecked,
            seconds: None,
            summary: summary.to_owned(),
            advice,
        }));
    }

    /// `None` if the source is no replica, and before the first reading.
    pub fn delay(&self, now: UnixMillis) -> Option<SourceDelay> {
        if let Some(not_checked) = &self.not_checked {
            return Some(SourceDelay::clone(not_checked));
        }

        let mut channels: Vec<_> = self.channels.iter().collect();
        channels.sort_by_key(|it| (it.state(), Reverse(it.seconds(now))));
        let worst = channels.first()?;

        let age = seconds_between(self.read_at?, now);
        if age > MAX_AGE_SECONDS {
            return Some(SourceDelay {
                state: ChannelState::Unknown,
                seconds: None,
                summary: format!(
                    "The source is a replica, and DM could not read its status for {}.",
                    human::seconds(age)
                ),
                advice: "Check that the source answers SHOW REPLICA STATUS.".to_owned(),
            });
        }

        let mut sentences: Vec<_> =
            channels.iter().take(MAX_DESCRIBED).map(|it| it.summary()).collect();
        if channels.len() > MAX_DESCRIBED {
            sentences.push(format!("The source has {} channels.", channels.len()));
        }

        Some(SourceDelay {
            state: worst.state(),
            seconds: channels.iter().try_fold(0, |most, it| Some(it.seconds(now)?.max(most))),
            summary: sentences.join(" "),
            advice: worst.advice(),
        })
    }
}

/// A clock that was set back must not make an old reading look recent.
fn seconds_between(earlier: UnixMillis, later: UnixMillis) -> u64 {
    later.0.abs_diff(earlier.0) / 1_000
}
