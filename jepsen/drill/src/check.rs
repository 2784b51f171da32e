//! The checkers: each examines the data of a run and decides whether a guarantee was kept.
//!
//! They do no I/O: histories, samples and texts are passed in, and the result is a [`Finding`]. A
//! checker without data does not pass.

pub mod append;
pub mod bank;
pub mod control;
pub mod coverage;
pub mod cutover;
pub mod log_scan;
pub mod memory;
pub mod register;
pub mod relay;
pub mod revision;
pub mod stability;
pub mod validation;
pub mod votes;

use serde::{Deserialize, Serialize};

/// What a checker found.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    pub checker: String,
    pub verdict: CheckOutcome,
    /// One line that says how much was examined.
    pub looked_at: String,
    /// The first violations.
    pub violations: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CheckOutcome {
    Pass,
    /// The product broke a guarantee.
    Fail,
    /// There was too little data, or no decision was possible. This does not count as passed.
    Unknown,
}

impl CheckOutcome {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Pass => "pass",
            Self::Fail => "FAIL",
            Self::Unknown => "UNKNOWN",
        }
    }
}

impl Finding {
    /// The largest number of violations that are kept as text.
    pub const MAX_TEXTS: usize = 20;

    /// The finding passes if there is no violation and some data was examined.
    pub fn new(
        checker: &str,
        n_seen: usize,
        looked_at: String,
        mut violations: Vec<String>,
    ) -> Self {
        let verdict = match (violations.is_empty(), n_seen) {
            (false, _) => CheckOutcome::Fail,
            (true, 0) => CheckOutcome::Unknown,
            (true, _) => CheckOutcome::Pass,
        };

        if violations.len() > Self::MAX_TEXTS {
            let n_more = violations.len() - Self::MAX_TEXTS;
            violations.truncate(Self::MAX_TEXTS);
            violations.push(format!("and {n_more} more"));
        }

        Self { checker: checker.to_owned(), verdict, looked_at, violations }
    }

    /// The finding of a checker that could not do its work.
    pub fn unknown(checker: &str, why: String) -> Self {
        Self {
            checker: checker.to_owned(),
            verdict: CheckOutcome::Unknown,
            looked_at: why,
            violations: Vec::new(),
        }
    }

    pub fn passed(&self) -> bool {
        self.verdict == CheckOutcome::Pass
    }
}
