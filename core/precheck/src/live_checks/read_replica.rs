//! The precheck of the source's `read-replica`, from which the copy reads rows. Other prechecks
//! that run queries only warn if a query fails; this one fails the task. A `Pair` holds the
//! connections to the primary and to the replica.

use std::time::Duration;

use dm_config::SubtaskConfig;
use dm_model::{
    Flavor,
    error::Chain,
    privilege::{Databases, Duty},
};
use dm_mysql::{
    inspector::Inspector,
    read_replica::{Pair, ReplicaProblem, UnusableReplica},
};

use super::Findings;
use crate::{gather::GatheredSource, verdict::Finding};

/// A replica that lags by more is only a warning, because the copy waits longer.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(10);

pub(super) async fn find(subtask: &SubtaskConfig, source: &GatheredSource) -> Findings {
    let mut findings = Vec::new();
    if let Err(error) = check(subtask, source, &mut findings).await {
        let fail = |text| {
            Finding::fail(text)
                .with_instruction("Fix the replica, or change or remove `read-replica`.")
        };
        findings.push(match error.downcast_ref::<UnusableReplica>() {
            Some(UnusableReplica { problem: problem @ ReplicaProblem::Behind { .. }, .. }) => {
                Finding::warn(format!(
                    "the read replica lags, and its tables were not checked: {problem}"
                ))
            }
            Some(refusal) => fail(refusal.to_string()),
            None => fail(format!("cannot check the read replica: {}", Chain(&error))),
        });
    }

    Ok(findings)
}

async fn check(
    subtask: &SubtaskConfig,
    source: &GatheredSource,
    findings: &mut Vec<Finding>,
) -> dm_mysql::Result<()> {
    let from = &subtask.from;
    let config = subtask.copy_from();
    let facts = &source.facts;
    let mut primary = Inspector::connect(from).await?;
    let mut replica = Inspector::connect(config).await?;
    let mut pair = Pair { primary: &mut primary, replica: &mut replica, config };
    pair.check().await?;

    let names =
        [format!("{}:{}", from.host, from.port), format!("{}:{}", facts.hostname, facts.port)];
    if facts.flavor == Flavor::MariaDb
        && let Some(other) = pair
            .replica
            .replica_channels()
            .await?
            .iter()
            .flatten()
            .find(|it| !names.contains(&it.primary))
    {
        findings.push(Finding::warn(format!(
            "the read replica replicates from {}. Make sure that this is {} or a replica of it: \
             MariaDB's GTIDs do not distinguish servers with the same server_id",
            other.primary, names[0]
        )));
    }

    // The snapshot position of a read view on the replica is looked up in the primary's binlog,
    // even by a task that does not replicate. For the other tasks, another check covers these
    // privileges.
    if !subtask.mode.has_sync() {
        let missing = source.grants.missing(Duty::STREAM, &Databases::all()).names();
        findings.extend(
            missing
                .iter()
                .map(|it| Finding::fail(format!("lack of privileges: {it}, for `read-replica`"))),
        );
    }

    pair.catch_up(CATCH_UP_LIMIT, || ()).await?;
    pair.check_tables(&source.tables.iter().map(|it| it.name.clone()).collect::<Vec<_>>()).await
}
