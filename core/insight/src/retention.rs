//! Predicts how long a source keeps the oldest binlog file that a subtask needs.
//!
//! [`Settings`] is what the server is configured to purge, and [`Tracker`] follows what it really
//! purges. Timestamps are seconds of the source's clock.
//!
//! Servers purge a file by the time of its last write, which no SQL statement shows, so a file is
//! dated by the creation of the next one. Jobs and cloud providers also purge regardless of the
//! settings. The retention is not inferred from the age of the oldest file, because that would warn
//! about every recently restored server.
//!
//! The worker decides whether the remaining time is too short, because that depends on what the
//! subtask is doing. A fixed threshold in the alert would fire for every healthy task on a source
//! with a short retention.

mod forecast;
mod settings;
#[cfg(test)]
mod tests;
mod tracker;

use std::time::Duration;

pub use self::{
    forecast::{Activity, Forecast, Risk},
    settings::Settings,
    tracker::{Listing, Tracker},
};

const HOUR: Duration = Duration::from_secs(3_600);
const DAY: Duration = Duration::from_secs(86_400);
