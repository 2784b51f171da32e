//! Decides whether the source is about to purge a binlog file that a subtask still needs, and says
//! so in a sentence for the status.

use std::time::Duration;

use dm_model::human;

use super::Settings;

/// How long before the purge an operator is warned about a subtask that stands still.
const NOTICE: Duration = Duration::from_secs(6 * 3_600);
/// A subtask that leaves each file this soon after its rotation keeps up, however short the
/// retention is.
const KEEPS_UP: Duration = Duration::from_secs(60);

/// What a subtask does, which determines how long it will need its oldest binlog file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Activity {
    Replicating,
    Copying {
        /// Until the copy closes its read view, and replication goes on.
        remaining: Option<Duration>,
    },
    /// The subtask or one of its tables waits for an operator.
    Paused,
}

impl Activity {
    /// A copy with `time_left` whose read view is `view_age` old. A view that is well past
    /// `max_view_age` belongs to a table that needs one view, so it may last as long as the copy.
    pub fn in_round(
        time_left: Option<Duration>,
        view_age: Duration,
        max_view_age: Duration,
    ) -> Self {
        let is_overdue = view_age > max_view_age.saturating_add(KEEPS_UP);
        let of_round = max_view_age.saturating_sub(view_age).max(Duration::from_secs(1));
        Self::Copying {
            remaining: time_left.map(|left| if is_overdue { left } else { left.min(of_round) }),
        }
    }
}

/// Whether the subtask is likely to lose the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Risk {
    Safe,
    /// The relay log has the events, so the source may purge them.
    Relayed,
    Expiring,
    Purged,
}

impl Risk {
    /// The inverse of [`as_str`](Self::as_str).
    pub fn parse(text: &str) -> Option<Self> {
        [Self::Safe, Self::Relayed, Self::Expiring, Self::Purged]
            .into_iter()
            .find(|value| value.as_str() == text)
    }

    /// Its name in `query-status`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Safe => "safe",
            Self::Relayed => "relayed",
            Self::Expiring => "expiring",
            Self::Purged => "purged",
        }
    }

    /// Whether an operator has to act.
    pub fn needs_action(self) -> bool {
        matches!(self, Self::Expiring | Self::Purged)
    }
}

/// How long the oldest binlog file that a subtask needs will last.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Forecast {
    pub file: String,
    pub risk: Risk,
    /// `None` if the settings purge nothing.
    pub by_settings: Option<Duration>,
    /// `None` if no purge was observed.
    pub by_purges: Option<Duration>,
    pub summary: String,
    /// Empty unless the risk needs action.
    pub advice: String,
}

/// What limits the remaining life of the needed file.
pub(super) struct Limits {
    /// The age of the needed file.
    pub(super) age: Duration,
    /// The time left until the source's age limit allows the purge.
    pub(super) by_age: Option<Duration>,
    /// The time left until the binlogs reach the source's size limit, at the recent write rate.
    pub(super) by_size: Option<Duration>,
    /// The age at which the server was seen to purge a file.
    pub(super) purge_age: Option<Duration>,
}

impl Forecast {
    /// For a subtask whose events from `file` on are in the relay log.
    pub fn relayed(file: &str) -> Self {
        Self::untimed(
            file,
            Risk::Relayed,
            format!("the relay log has the events from {file} on, so the source may purge them"),
        )
    }

    pub(super) fn purged(file: &str) -> Self {
        Self {
            by_purges: Some(Duration::ZERO),
            advice: "If a relay log has the file, run `start-relay`, or `transfer-source` \
                     to the worker that wrote it. If not, copy the data again: \
                     `table copy` if only a detached table needs the file, otherwise `stop-task`, \
                     drop the target tables, and `start-task --remove-meta`."
                .to_owned(),
            ..Self::untimed(
                file,
                Risk::Purged,
                format!("the source has purged {file}, which the task still needs"),
            )
        }
    }

    fn untimed(file: &str, risk: Risk, summary: String) -> Self {
        Self {
            file: file.to_owned(),
            risk,
            by_settings: None,
            by_purges: None,
            summary,
            advice: String::new(),
        }
    }

    pub(super) fn new(
        file: &str,
        limits: &Limits,
        settings: &Settings,
        activity: Activity,
    ) -> Self {
        let by_settings = shorter(limits.by_age, limits.by_size);
        let by_purges = limits.purge_age.map(|age| age.saturating_sub(limits.age));
        let needed = needed_for(activity, limits.age);
        let is_short = |left: Option<Duration>| left.is_some_and(|left| left < needed);
        let advice = if is_short(limits.by_age) {
            settings.raise_age(limits.age.saturating_add(needed))
        } else if is_short(limits.by_size) {
            settings.lift_size_limit()
        } else if is_short(by_purges) {
            settings.stop_early_purges()
        } else {
            String::new()
        };

        let risk = if advice.is_empty() { Risk::Safe } else { Risk::Expiring };
        let summary = summary(file, by_settings, by_purges, activity);
        Self { file: file.to_owned(), risk, by_settings, by_purges, summary, advice }
    }

    /// The shorter of the two predictions.
    #[cfg(test)]
    pub(crate) fn remaining(&self) -> Option<Duration> {
        shorter(self.by_settings, self.by_purges)
    }
}

/// How much longer the subtask will need a file of this `age`. A copy's own estimate gets a margin
/// of 50 %. Otherwise a subtask that has needed the file for a long time is assumed to need it for
/// as long again.
fn needed_for(activity: Activity, age: Duration) -> Duration {
    match activity {
        Activity::Paused => NOTICE.max(age),
        Activity::Copying { remaining: Some(remaining) } => remaining.saturating_add(remaining / 2),
        Activity::Copying { remaining: None } | Activity::Replicating => {
            age.saturating_sub(KEEPS_UP)
        }
    }
}

fn summary(
    file: &str,
    by_settings: Option<Duration>,
    by_purges: Option<Duration>,
    activity: Activity,
) -> String {
    let when = |left: Duration| {
        if left.is_zero() {
            "at any time".to_owned()
        } else {
            format!("in {}", human::duration(left))
        }
    };

    let verdict = match (by_settings.map(when), by_purges.map(when)) {
        (None, None) => "does not expire by the source's settings".to_owned(),
        (Some(set), None) => format!("may be purged {set} by the source's settings"),
        (None, Some(seen)) => format!("may be purged {seen}, judging by the source's last purge"),
        (Some(set), Some(seen)) => {
            format!(
                "may be purged {set} by the source's settings, or {seen} judging by its last purge"
            )
        }
    };

    let copy = match activity {
        Activity::Copying { remaining: Some(remaining) } => {
            format!("; the copy needs it for up to {}", human::duration(remaining))
        }
        Activity::Copying { remaining: None } | Activity::Replicating | Activity::Paused => {
            String::new()
        }
    };

    format!("the oldest needed binlog, {file}, {verdict}{copy}")
}

fn shorter(one: Option<Duration>, other: Option<Duration>) -> Option<Duration> {
    one.into_iter().chain(other).min()
}
