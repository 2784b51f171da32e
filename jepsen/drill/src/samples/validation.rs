//! Samples what `dmctl validation` shows for all tasks.

use anyhow::{Context, Result};
use dm_proto::validation::ShownVerdict;
use serde_json::Value;

use super::Samples;
use crate::{check::validation::Progress, data::TASKS, environment::Environment};

/// Records the progress and the reports of all validators. Returns true if every verdict is
/// `valid`.
pub(crate) async fn sample(env: &Environment, samples: &Samples) -> Result<bool> {
    let mut is_valid = true;
    for (task, _) in TASKS {
        let answer = env.dmctl().validation_status(task).await?;
        for validator in &answer.validators {
            let name = format!("{task}/{}", validator.source);
            let comparison = validator.comparison.as_ref().context("find the comparison")?;
            let n_changes =
                validator.n_processed_changes().context("count the processed changes")?;
            let progress = Progress { n_passes: comparison.finished_round, n_changes };

            let mut reports = Vec::new();
            if validator.n_differences().context("count the differences")? > 0 {
                reports = differences(env, task).await?;
            }
            if comparison.different_tables > 0 {
                reports.push(format!("{name}: a whole table differs: {:?}", answer.table_statuses));
            }

            is_valid &= validator.verdict() == Some(ShownVerdict::Valid);
            samples.with(|seen| seen.validation.add(env.now_ms(), name, progress, reports));
        }
    }

    Ok(is_valid)
}

/// The stored differences of a task in any state, each as target table, kind and key.
pub(crate) async fn differences(env: &Environment, task: &str) -> Result<Vec<String>> {
    let answer = env.dmctl().ok(&["validation", "show-error", task, "--error", "all"]).await?;
    let describe = |error: &Value| {
        ["dstTable", "kind", "key"].map(|field| text(&error[field])).join(" ").replace('`', "")
    };
    Ok(answer["error"].as_array().context("read the differences")?.iter().map(describe).collect())
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
