//! Checks an application's statements against the target of a task, while the application writes.
//!
//! `dm-statement` decides what may be sent to a server, and what the answers mean. [`check`] only
//! asks the servers. It writes nothing, and neither logs a statement nor puts one into an error.
//!
//! The leader keeps each task's last [`Job`], for `dmctl check-statements` and the checklist's item
//! Statements. Logs and reports have values of the application, so they exist only in the leader's
//! memory. A new leader has none.
//!
//! The workload comes from an uploaded log, or else from the task's proxies, or else from each
//! source's `performance_schema`.

mod catalog;
mod digests;
mod item;
mod job;
mod message;
pub mod mirror;
mod run;
mod session;
mod trial;

use std::{collections::BTreeMap, time::Duration};

use dm_config::task::throttle::Throttle;
use dm_cutover::{Inventory, Migration, Result, proof::TaskStatus};
use dm_model::{SourceId, human};
use dm_statement::verdict::{Report, ReportBuilder, Unchecked};
use dm_workload::Workload;
use tokio::time::Instant;

use self::run::{Clients, Run};
pub use self::{
    catalog::mirror_catalog,
    item::{checklist_item, recorded},
    job::{Job, Jobs, Throttles, decode_log, decode_proxied},
    message::Detail,
};

const MAX_TIME_LIMIT: Duration = Duration::from_secs(24 * 3600);
/// A proxy that has recorded for so long has seen the daily jobs again, so its restart no longer
/// matters.
const RESTART_MATTERS_FOR: Duration = Duration::from_secs(24 * 3600);

/// What to check, and within which limits.
pub struct Request<'a> {
    /// From a log. It is checked against each source that has its tables.
    pub workload: Option<&'a Workload>,
    /// Used without a log. If they have no statement on the task's tables, each source's
    /// `performance_schema` is read.
    pub proxied: Proxied,
    /// The kinds with the most calls come first, and what remains at the limit is a gap. At most a
    /// day.
    pub time_limit: Duration,
    /// The check reads at the rates of validation, and backs off like the copy. A missing source
    /// has the defaults.
    pub throttles: BTreeMap<SourceId, Throttle>,
}

/// What the task's proxies have recorded.
#[derive(Debug, Default)]
pub struct Proxied {
    pub workload: Workload,
    /// The names of those that have contributed to it.
    pub names: Vec<String>,
    /// The shortest time for which one of them has recorded.
    pub period: Option<Duration>,
    /// The names of those that have not answered.
    pub silent: Vec<String>,
    /// The names of those that have lost statements in a restart, and how long ago that was.
    pub restarted: Vec<(String, Duration)>,
}

/// Reports its progress through [`Migration::say`]. Dropping the future kills the statement that is
/// running.
///
/// # Errors
/// A server cannot be reached. A missing privilege is a gap of the report.
pub async fn check(
    migration: &Migration,
    inventory: &Inventory,
    cluster: &impl TaskStatus,
    request: Request<'_>,
) -> Result<Report> {
    let Proxied { workload, names, period, .. } = &request.proxied;
    if request.workload.is_none()
        && let Some(period) = *period
    {
        let origin = format!("dm-proxy {} (last {})", names.join(", "), human::duration(period));
        let proxied = Some((workload, origin));
        let (report, uses_task) =
            check_workload(migration, inventory, cluster, &request, proxied).await?;
        if uses_task {
            return Ok(report);
        }
    }

    let log = request.workload.map(|it| (it, "the last --log file".to_owned()));
    Ok(check_workload(migration, inventory, cluster, &request, log).await?.0)
}

/// `given` is a workload and its origin; `None` stands for `performance_schema`. Also returns
/// whether it uses the task's tables.
async fn check_workload(
    migration: &Migration,
    inventory: &Inventory,
    cluster: &impl TaskStatus,
    request: &Request<'_>,
    given: Option<(&Workload, String)>,
) -> Result<(Report, bool)> {
    let began = Instant::now();
    let mut builder = ReportBuilder::default();
    let mut origins = Vec::new();
    let mut uses_task = false;
    let is_proxied = given.is_some() && request.workload.is_none();
    // DM never connects through a proxy, but a log and `performance_schema` also have its own
    // statements.
    let clients = if is_proxied { Clients::Application } else { Clients::All };

    if request.workload.is_none() {
        for name in &request.proxied.silent {
            builder.add_coverage_gap(Unchecked::SilentProxy { name: name.clone() }, 0);
        }

        for (name, ago) in &request.proxied.restarted {
            if *ago < RESTART_MATTERS_FOR {
                builder.add_coverage_gap(
                    Unchecked::RestartedProxy { name: name.clone(), ago: human::duration(*ago) },
                    0,
                );
            }
        }
    }

    if let Some((workload, origin)) = &given {
        origins.push(origin.clone());
        add_omitted(workload, &mut builder);
    }

    for (source_idx, source) in migration.sources.iter().enumerate() {
        // Each source gets an equal share of the time, plus what the earlier ones have not used.
        let share = (source_idx + 1) as f64 / migration.sources.len() as f64;
        let deadline = began + request.time_limit.min(MAX_TIME_LIMIT).mul_f64(share);
        let mut server = source.connect().await?;
        let recorded;
        let workload = if let Some((workload, _)) = given {
            workload
        } else {
            origins.push(format!("the performance_schema of {}", source.side()));
            recorded = digests::read(source, &mut server, &mut builder).await?;
            add_omitted(&recorded, &mut builder);
            &recorded
        };

        let settings = request.throttles.get(source.id()).cloned().unwrap_or_default();
        // The check uses the limiter of the copy, with the rates that are set for validation.
        let settings = Throttle { copy: settings.validation, ..settings };
        let throttle = dm_throttle::Throttle::default();
        let run = Run { migration, source_idx, server, cluster, clients, deadline };
        tokio::select! {
            biased;
            never = Box::pin(throttle.enforce(
                &settings,
                Some(&source.config.from),
                &migration.target,
                drop,
            )) => match never {},
            result = Box::pin(run.check(inventory, workload, &throttle.copy, &mut builder)) => {
                uses_task |= result?
            }
        }
    }

    Ok((builder.into_report(origins), uses_task))
}

fn add_omitted(workload: &Workload, builder: &mut ReportBuilder) {
    if workload.n_omitted_calls() > 0 {
        builder.add_coverage_gap(Unchecked::TooManyKinds, workload.n_omitted_calls());
    }
}
