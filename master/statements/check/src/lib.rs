//! Checks an application's statements against the target of a task, while the application writes (ADR 78).
//!
//! `dm-statement` decides what may be sent to a server, and `dm-statement-verdict` what the answers mean. This crate
//! only asks the servers. It writes nothing, and neither logs a statement nor puts one into an error.

mod catalog;
mod digests;
mod run;
mod session;
mod trial;

use std::{collections::BTreeMap, time::Duration};

use dm_config::task::throttle::Throttle;
use dm_cutover_proof::TaskStatus;
use dm_inventory::{Inventory, Migration, Result};
use dm_model::SourceId;
use dm_statement_verdict::{Report, Tally, Unchecked};
use dm_workload::Workload;
use tokio::time::Instant;

use self::run::Run;

const MAX_TIME_LIMIT: Duration = Duration::from_secs(24 * 3600);

/// What to check, and within which limits.
pub struct Request<'a> {
    /// `None`: the `performance_schema` of each source. A workload is checked against each source that has its tables.
    pub workload: Option<&'a Workload>,
    /// The kinds with the most calls come first, and what remains at the limit is a gap. At most a day.
    pub time_limit: Duration,
    /// The check reads at the rates of validation, and backs off like the copy. A missing source has the defaults.
    pub throttles: BTreeMap<SourceId, Throttle>,
}

/// Reports its progress through [`Migration::say`]. Dropping the future kills the statement that is running.
///
/// # Errors
/// A server cannot be reached. A missing privilege is a gap of the report.
pub async fn check(
    migration: &Migration,
    inventory: &Inventory,
    cluster: &impl TaskStatus,
    request: Request<'_>,
) -> Result<Report> {
    let (began, mut tally, mut origins) = (Instant::now(), Tally::default(), Vec::new());
    if let Some(workload) = request.workload {
        origins.push("the last --log file".to_owned());
        add_omitted(workload, &mut tally);
    }
    for (source_idx, source) in migration.sources.iter().enumerate() {
        let share = (source_idx + 1) as f64 / migration.sources.len() as f64;
        let deadline = began + request.time_limit.min(MAX_TIME_LIMIT).mul_f64(share);
        let mut server = source.connect().await?;
        let recorded;
        let workload = if let Some(workload) = request.workload {
            workload
        } else {
            origins.push(format!("the performance_schema of source {}", source.id()));
            recorded = digests::read(source, &mut server, &mut tally).await?;
            add_omitted(&recorded, &mut tally);
            &recorded
        };
        let settings = request.throttles.get(source.id()).cloned().unwrap_or_default();
        let (settings, throttle) =
            (Throttle { copy: settings.validation, ..settings }, dm_throttle::Throttle::default());
        let run = Run { migration, source_idx, server, cluster, deadline };
        tokio::select! {
            biased;
            never = Box::pin(throttle.enforce(&settings, Some(&source.config.from), &migration.target, drop)) => match never {},
            result = Box::pin(run.check(inventory, workload, &throttle.copy, &mut tally)) => result?,
        }
    }
    Ok(tally.into_report(origins))
}

fn add_omitted(workload: &Workload, tally: &mut Tally) {
    if workload.n_omitted_calls() > 0 {
        tally.add_gap(Unchecked::TooManyKinds, workload.n_omitted_calls());
    }
}
