//! DM's validation report, which decides the demo's verdict.

use std::time::Duration;

use anyhow::{Error, Result};
use dm_proto::{
    json,
    pb::{Stage, ValidationReportResponse},
    validation::ShownVerdict,
};
use dm_tests::wait;

use super::environment::{Environment, TASK};

/// How long the comparison of all rows may take.
const LIMIT: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// The result of `dmctl validation report`.
#[derive(Debug, Default)]
pub struct Validation {
    pub is_valid: bool,
    pub n_rows: u64,
    /// Includes repaired and resolved ones: correct replication causes none.
    pub n_differences: usize,
    pub text: String,
}

/// Has DM compare all rows again, at full speed.
///
/// # Errors
/// A command fails, or the comparison does not finish in time.
pub async fn run(env: &Environment) -> Result<Validation> {
    let dmctl = env.dmctl()?;
    dmctl.ok(&["validation", "update", TASK, "--budget", "100%"]).await?;
    dmctl.ok(&["validation", "start", TASK, "--mode", "once", "--again"]).await?;
    wait::until_every(POLL_INTERVAL, "the comparison of all rows", LIMIT, || async {
        let status = dmctl.validation_status(TASK).await?;
        Ok(status
            .validators
            .iter()
            .all(|validator| validator.stage() == Stage::Finished)
            .then_some(()))
    })
    .await?;

    // The verdict is stale until the workers have reported that replication has caught up, and
    // again while a source moves back to the restarted worker.
    let (report, text) = wait::until_every(POLL_INTERVAL, "a current verdict", LIMIT, || async {
        let answer = dmctl.json(&["validation", "report", TASK]).await?;
        let report: ValidationReportResponse =
            json::read("pb.ValidationReportResponse", &answer).map_err(Error::msg)?;
        let table = dmctl.run(&["validation", "report", TASK, "--output", "table"]).await?;

        // The table comes from a second request, whose verdict may have turned stale. It succeeds
        // only if it is valid.
        let is_current = match report.verdict() {
            Some(ShownVerdict::Stale) => false,
            Some(ShownVerdict::Valid) => table.code == Some(0),
            Some(ShownVerdict::Different | ShownVerdict::Incomplete) | None => true,
        };

        Ok(is_current.then_some((report, table.stdout)))
    })
    .await?;

    Ok(Validation {
        is_valid: report.verdict() == Some(ShownVerdict::Valid),
        n_rows: report.tables.iter().map(|table| table.rows).sum(),
        n_differences: report.differences.len(),
        text,
    })
}
