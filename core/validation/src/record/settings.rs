//! What operators and the cutover ask of a running validator.

use std::time::Duration;

use dm_model::Location;
use serde::{Deserialize, Serialize};

use super::Urgency;

/// What a validator compares. A *pass* is one comparison of all rows of all tables.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// Only tables that replication asks for.
    #[default]
    None,
    /// One pass.
    Once,
    /// Changed rows only.
    Fast,
    /// Changed rows, and one pass after another.
    Full,
}

impl Mode {
    pub fn parse(text: &str) -> Option<Self> {
        [Self::None, Self::Once, Self::Fast, Self::Full]
            .into_iter()
            .find(|mode| mode.as_str() == text)
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Once => "once",
            Self::Fast => "fast",
            Self::Full => "full",
        }
    }

    pub fn follows_changes(self) -> bool {
        matches!(self, Self::Fast | Self::Full)
    }

    pub fn has_passes(self) -> bool {
        matches!(self, Self::Once | Self::Full)
    }
}

/// The share of time during which a validator may work, in percent. At 100 it never rests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Budget(u8);

impl Budget {
    pub const UNLIMITED: Self = Self(100);
    /// The default for scans while rows are repaired, or replication waits for a comparison.
    pub const AWAITED: Self = Self(50);

    /// `None` unless `percent` is between 1 and 100.
    pub fn from_percent(percent: u32) -> Option<Self> {
        u8::try_from(percent).ok().filter(|percent| (1..=100).contains(percent)).map(Self)
    }

    pub fn percent(self) -> u32 {
        u32::from(self.0.clamp(1, 100))
    }

    /// The budget of each of two activities that share this one.
    #[must_use]
    pub fn half(self) -> Self {
        if self == Self::UNLIMITED { self } else { Self(self.0.div_ceil(2)) }
    }

    /// How long to rest after working for `busy`.
    pub fn rest_after(self, busy: Duration) -> Duration {
        busy * (100 - self.percent()) / self.percent()
    }
}

impl Default for Budget {
    fn default() -> Self {
        Self(10)
    }
}

/// Overrides of the task file. They last until the task's meta data is removed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Settings {
    pub mode: Option<Mode>,
    pub budget: Option<Budget>,
    /// Set by `validation stop`.
    pub is_stopped: bool,
    /// Results of passes with a lower number are discarded. Passes count from 1.
    pub min_pass: u64,
    pub urgency: Urgency,
    /// The location that `validation update --cutover-binlog-pos` or `--cutover-binlog-gtid` has
    /// given. The validator only shows it in its status; it is unrelated to `dmctl cutover`.
    pub cutover: Option<Location>,
    /// A cutover has completed. The target may be newer than the source, so nothing may be
    /// repaired.
    pub is_cut_over: bool,
}
