//! Predicts how long a source keeps the oldest binlog file that a subtask needs (ADR 59).
//!
//! [`Settings`] is what the server is configured to purge, and [`Tracker`] follows what it really
//! purges. The *age* of a file is the time since the server rotated to the next one. Timestamps are
//! seconds of the source's clock.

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
