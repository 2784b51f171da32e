//! The demo's verdict, in plain words.

use std::{fmt, time::Duration};

use dm_tests::binlog_text::ProofResult;
use indicatif::HumanCount;

use super::{faults::Outages, validation::Validation, writer::Counts};

/// The outcome of a demo that ran to its end.
#[derive(Debug, Default)]
pub struct Report {
    /// What the application wrote during the migration.
    pub written: Counts,
    pub outages: Outages,
    pub found: Validation,
    /// `None` without `--proof`.
    pub proof: Option<ProofResult>,
}

impl Report {
    /// Whether rows were compared, all were equal, and the proof, if any, holds.
    pub fn is_success(&self) -> bool {
        self.failure().is_none()
    }

    fn failure(&self) -> Option<&'static str> {
        if self.found.n_differences > 0 {
            Some("validation has found rows that differ")
        } else if !self.found.is_valid {
            Some("validation has not proven the target equal to the sources")
        } else if self.found.n_rows == 0 {
            Some("there were no rows to compare")
        } else if self.proof.as_ref().is_some_and(|proof| !proof.is_proven()) {
            Some("the rows are equal, but the binlogs do not prove that every change was applied once")
        } else {
            None
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { written, outages, found, proof } = self;
        writeln!(f, "{}", found.text)?;
        let n_changed = HumanCount(written.n_rows);
        let [leader, worker] = [&outages.leader, &outages.worker].map(Duration::as_secs_f64);
        writeln!(f, "DM merged 8 shards while the application made {n_changed} row changes and 3 schema changes.")?;
        writeln!(f, "It replaced a killed leader in {leader:.2} s and a killed worker in {worker:.2} s.")?;
        match proof {
            Some(proof) if proof.is_proven() => {
                writeln!(f, "The binlogs prove that every change was applied once and in order.")?;
            }
            Some(proof) => writeln!(f, "The binlogs show: {proof}")?,
            None => {}
        }
        match self.failure() {
            None => write!(f, "\nPASSED: the target has exactly the same rows as the sources."),
            Some(reason) => write!(f, "\nFAILED: {reason}."),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_equal_comparison_of_something_passes() {
        let equal = || Validation { is_valid: true, n_rows: 5, ..Validation::default() };
        for (found, proof, verdict) in [
            (equal(), None, "PASSED"),
            (equal(), Some(ProofResult { n_fenced: 1, ..ProofResult::default() }), "PASSED"),
            (equal(), Some(ProofResult::default()), "FAILED"),
            (Validation { n_rows: 0, ..equal() }, None, "FAILED"),
            (Validation { is_valid: false, ..equal() }, None, "FAILED"),
            (Validation { n_differences: 1, ..equal() }, None, "FAILED"),
        ] {
            let report = Report { found, proof, ..Report::default() };
            assert_eq!(report.is_success(), verdict == "PASSED", "{report}");
            assert!(report.to_string().lines().last().unwrap().starts_with(verdict), "{report}");
        }
    }
}
