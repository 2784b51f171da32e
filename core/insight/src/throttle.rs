//! A limit of the task's `throttle` section beside its measurement, as status, `explain` and
//! metrics report it.

use std::{fmt, time::Duration};

use dm_model::human;

/// One limit that is turned on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Gauge {
    pub measure: Measure,
    /// In rows or bytes per second, threads, or seconds.
    pub limit: u64,
    /// In the same unit, or why it is unknown.
    pub value: Result<u64, String>,
    /// How long this limit has been slowing the work down; `None` if it is not.
    pub limiting_for: Option<Duration>,
}

/// What is measured.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Measure {
    Rows(Work),
    Bytes(Work),
    ThreadsRunning,
    /// With the replica's address.
    ReplicaLag(String),
}

/// What is slowed down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Work {
    Copy,
    Replication,
    Validation,
}

impl Measure {
    /// The key of the task file, which is also the flag of `dmctl throttle`.
    pub fn key(&self) -> String {
        match self {
            Self::Rows(work) => format!("{}-rows-per-second", work.as_str()),
            Self::Bytes(work) => format!("{}-bytes-per-second", work.as_str()),
            Self::ThreadsRunning => "max-threads-running".to_owned(),
            Self::ReplicaLag(_) => "max-replica-lag".to_owned(),
        }
    }

    /// The replica's address; empty for other measures.
    pub fn replica(&self) -> &str {
        if let Self::ReplicaLag(address) = self { address } else { "" }
    }

    pub(crate) fn work(&self) -> Work {
        match self {
            Self::Rows(work) | Self::Bytes(work) => *work,
            Self::ThreadsRunning | Self::ReplicaLag(_) => Work::Copy,
        }
    }

    fn format(&self, value: u64) -> String {
        match self {
            Self::Rows(_) => format!("{} rows/s", human::count(value)),
            Self::Bytes(_) => format!("{}/s", human::bytes(value)),
            Self::ThreadsRunning => value.to_string(),
            Self::ReplicaLag(_) => human::seconds(value),
        }
    }
}

impl Work {
    fn as_str(self) -> &'static str {
        match self {
            Self::Copy => "copy",
            Self::Replication => "replication",
            Self::Validation => "validation",
        }
    }
}

/// One sentence with the measurement and the limit.
impl fmt::Display for Gauge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { measure, limit, value, .. } = self;
        match measure {
            Measure::Rows(work) | Measure::Bytes(work) => write!(f, "The {} rate", work.as_str()),
            Measure::ThreadsRunning => f.write_str("The source's Threads_running"),
            Measure::ReplicaLag(address) => write!(f, "The lag of replica {address}"),
        }?;

        let value = value
            .as_ref()
            .map_or_else(|reason| format!("unknown ({reason})"), |it| measure.format(*it));
        write!(f, " is {value}, and `{}` is {}.", measure.key(), measure.format(*limit))
    }
}
