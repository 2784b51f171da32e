//! Runs dmctl, and counts the commands that it had to repeat and those that failed.

use anyhow::{Result, ensure};
use dm_tests::cluster::Dmctl;

use super::report::Report;
use crate::ha::samples::Limit;

/// The beginning of what dmctl prints to standard error before it sends a request again.
const REPEATING: &str = "Repeating the request";
/// How many messages of each kind are printed.
const N_SHOWN: usize = 5;

#[derive(Debug, Default)]
pub(super) struct Commands {
    n_run: usize,
    repetitions: Vec<String>,
    failures: Vec<String>,
}

impl Commands {
    /// Returns whether the command has succeeded on every source.
    pub(super) async fn run(&mut self, dmctl: &Dmctl, args: &[&str]) -> bool {
        self.n_run += 1;
        let Err(error) = self.try_run(dmctl, args).await else { return true };
        self.failures.push(format!("failed: {} {}: {error:#}", args[0], args[1]));
        false
    }

    async fn try_run(&mut self, dmctl: &Dmctl, args: &[&str]) -> Result<()> {
        let output = dmctl.run(args).await?;
        if output.stderr.contains(REPEATING) {
            self.repetitions.push(format!(
                "repeated: {} {}: {}",
                args[0],
                args[1],
                output.stderr.trim()
            ));
        }

        let answer = output.answer()?;
        ensure!(answer["result"] == true, "{answer}");

        // In a status, the element of a source describes its worker and not the command.
        if args[0] != "query-status" {
            for source in answer["sources"].as_array().into_iter().flatten() {
                ensure!(source["result"] == true, "{source}");
            }
        }

        Ok(())
    }

    pub(super) fn merge(&mut self, other: Self) {
        self.n_run += other.n_run;
        self.repetitions.extend(other.repetitions);
        self.failures.extend(other.failures);
    }

    /// No command may have failed; `repetitions` is the gate for those that dmctl has repeated.
    pub(super) fn report(&self, step: &str, repetitions: Limit, report: &mut Report<'_>) {
        for message in
            self.repetitions.iter().take(N_SHOWN).chain(self.failures.iter().take(N_SHOWN))
        {
            report.note(message);
        }

        report.count(&format!("{step}: commands"), Limit::NONE, self.n_run);
        report.count(
            &format!("{step}: commands that dmctl repeated"),
            repetitions,
            self.repetitions.len(),
        );
        report.count(
            &format!("{step}: commands that failed"),
            Limit::max(0.0),
            self.failures.len(),
        );
    }
}
