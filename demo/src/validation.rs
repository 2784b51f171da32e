//! DM's validation report, which decides the demo's verdict.

use std::time::Duration;

use anyhow::{Context, Result};
use dm_tests::wait;
use serde_json::Value;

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
        let status = dmctl.ok(&["validation", "status", TASK]).await?;
        Ok(items(&status, "validators")?.iter().all(|it| it["stage"] == "Finished").then_some(()))
    })
    .await?;
    // The verdict is stale until the workers have reported that replication has caught up, and again while a source
    // moves back to the restarted worker.
    let (report, text) = wait::until_every(POLL_INTERVAL, "a current verdict", LIMIT, || async {
        let report = dmctl.json(&["validation", "report", TASK]).await?;
        let text = dmctl.run(&["validation", "report", TASK, "--output", "table"]).await?.stdout;
        Ok((report["verdict"] != "stale" && !text.contains("STALE:")).then_some((report, text)))
    })
    .await?;
    Ok(Validation {
        is_valid: report["verdict"] == "valid",
        n_rows: items(&report, "tables")?.iter().filter_map(|it| it["rows"].as_str()?.parse::<u64>().ok()).sum(),
        n_differences: items(&report, "differences")?.len(),
        text,
    })
}

fn items<'a>(answer: &'a Value, key: &str) -> Result<&'a Vec<Value>> {
    answer[key].as_array().with_context(|| format!("find `{key}` in {answer:#}"))
}
