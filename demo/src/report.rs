//! The demo's verdict, in plain words.

use std::{fmt, time::Duration};

use dm_tests::{binlog_text::ProofResult, rows::Differences};
use indicatif::HumanCount;

use super::{faults::Outages, writer::Counts};

/// The outcome of a demo that ran to its end.
#[derive(Debug, Default)]
pub struct Report {
    /// What the application wrote during the migration.
    pub written: Counts,
    pub outages: Outages,
    pub found: Differences,
    /// `None` without `--proof`.
    pub proof: Option<ProofResult>,
}

impl Report {
    /// Whether rows were compared, all were equal, and the proof, if any, holds.
    pub fn is_success(&self) -> bool {
        self.failure().is_none()
    }

    fn failure(&self) -> Option<&'static str> {
        if !self.found.is_equal() {
            Some("the target differs from the sources")
        } else if self.found.n_sources == 0 {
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
        let [n_changed, n_rows, n_missing, n_doubled, n_different] =
            [written.n_rows, found.n_sources, found.n_missing, found.n_doubled, found.n_different].map(HumanCount);
        let [leader, worker] = [&outages.leader, &outages.worker].map(Duration::as_secs_f64);
        writeln!(f, "DM merged 8 shards while the application made {n_changed} row changes and 3 schema changes.")?;
        writeln!(f, "It replaced a killed leader in {leader:.2} s and a killed worker in {worker:.2} s.")?;
        writeln!(f, "Of {n_rows} rows, {n_missing} are missing, {n_doubled} duplicated and {n_different} different.")?;
        for sample in &found.samples {
            writeln!(f, "  {}", sample.replace('\n', "\n  "))?;
        }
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
        let equal = Differences { n_sources: 5, n_target: 5, ..Differences::default() };
        for (found, proof, verdict) in [
            (equal.clone(), None, "PASSED"),
            (equal.clone(), Some(ProofResult { n_fenced: 1, ..ProofResult::default() }), "PASSED"),
            (equal.clone(), Some(ProofResult::default()), "FAILED"),
            (Differences::default(), None, "FAILED"),
            (Differences { n_missing: 1, ..equal.clone() }, None, "FAILED"),
            (Differences { n_different: 1, ..equal.clone() }, None, "FAILED"),
            (Differences { n_doubled: 1, ..equal }, None, "FAILED"),
        ] {
            let report = Report { found, proof, ..Report::default() };
            assert_eq!(report.is_success(), verdict == "PASSED", "{report}");
            assert!(report.to_string().lines().last().unwrap().starts_with(verdict), "{report}");
        }
    }
}
