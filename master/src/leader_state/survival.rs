//! What the cluster can survive: the one report behind `list-member`, the console and the metrics.
//!
//! It combines evidence that is already in memory, so it never waits for a disk or a database.
//! Its cost depends on the number of members and sources, and not on that of tasks.
//!
//! The evidence is each master's disk health, the member links, and the members' probes of the
//! databases.

use std::collections::BTreeMap;

use dm_model::{
    SourceId, WorkerName,
    human::{inflected, plural, short_list},
};
use dm_proto::cluster::Health;
use dm_raft::node::RaftMember;
use dm_state::{
    State, links, master_health,
    record::DesiredStage,
    scheduler::reach::{Fitness, Standby},
};

use super::{LeaderState, credentials::Member, routes::RouteHealth};
use crate::cluster::Cluster;

const NO_LEADER: Condition = Condition::NotChecked("no leader has answered");
const NO_LOGIN: Condition = Condition::NotChecked("no proof yet that it reaches the databases");

/// Whether a member can do its work, and the reason if that is not proven.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Condition {
    Healthy,
    NotChecked(&'static str),
    /// The member answers, so a check of its process would not find the fault.
    Unhealthy(String),
    Unreachable,
}

impl Condition {
    /// Makes a member with an expired certificate unhealthy. Open connections outlive a
    /// certificate, so the member may still seem to work.
    fn with_certificates(self, leading: Option<&LeaderState>, member: &Member) -> Self {
        match (leading.and_then(|leading| leading.credentials.fault(member)), self) {
            (Some(fault), Self::Healthy | Self::NotChecked(_)) => Self::Unhealthy(fault),
            (_, condition) => condition,
        }
    }

    /// Replaces [`NO_LOGIN`] by the result of [`why_no_probes`].
    fn with_cause(self, cause: Option<&'static str>) -> Self {
        if self == NO_LOGIN { cause.map_or(self, Self::NotChecked) } else { self }
    }

    pub(crate) fn health(&self) -> Health {
        match self {
            Self::Healthy => Health::Healthy,
            Self::NotChecked(_) => Health::NotChecked,
            Self::Unhealthy(_) | Self::Unreachable => Health::Unhealthy,
        }
    }

    /// Adds `links`, the description of the member's broken links. It also replaces `Unreachable`,
    /// because a member that reports on its links runs, even if the leader does not hear it.
    fn with_broken_links(self, links: Option<String>) -> Self {
        match (self, links) {
            (condition, None) => condition,
            (Self::Unhealthy(reason), Some(links)) => Self::Unhealthy(format!("{reason}; {links}")),
            (Self::Healthy | Self::NotChecked(_) | Self::Unreachable, Some(links)) => {
                Self::Unhealthy(links)
            }
        }
    }

    pub(crate) fn reason(&self) -> &str {
        match self {
            Self::Healthy => "",
            Self::NotChecked(reason) => reason,
            Self::Unhealthy(reason) => reason,
            Self::Unreachable => "does not answer",
        }
    }
}

/// The report on the masters.
#[derive(Debug)]
pub(crate) struct Masters {
    pub(crate) all: Vec<Master>,
    /// How many more voters may fail; `None` without a leader, or while a voter is not checked.
    pub(crate) failure_tolerance: Option<usize>,
}

/// One member of the Raft group.
#[derive(Debug)]
pub(crate) struct Master {
    pub(crate) member: RaftMember,
    /// Whether it answers Raft's heartbeats.
    pub(crate) is_alive: bool,
    pub(crate) condition: Condition,
}

impl Masters {
    /// Without `leading`, the report has the faults that this master knows, but calls no master
    /// healthy.
    pub(crate) fn assess(cluster: &Cluster, leading: Option<&LeaderState>) -> Self {
        let node = cluster.node();
        let stats = node.stats();
        let topology = cluster.links.topology();
        let cause = leading.and_then(why_no_probes);
        let mut all = Vec::new();

        for member in node.members() {
            let is_alive = member.node == stats.node
                || Some(member.node) == stats.leader
                || node.silence_of(member.node) < node.timeout() / 2;

            let health = cluster.links.health_of(member.node);
            let links = topology.fault_of(&links::Member::Master(member.master.name.clone()));
            let routes = leading.map(|leading| leading.routes.of(&member.master.name));
            let condition = if stats.agreement.differing.contains(&member.node) {
                Condition::Unhealthy("state differs from that of the other masters".to_owned())
            } else {
                master_condition(health, routes).with_cause(cause).with_broken_links(links)
            };

            let condition =
                condition.with_certificates(leading, &Member::Master(member.master.name.clone()));
            all.push(Master { member, is_alive, condition });
        }

        Self { all, failure_tolerance: leading.and_then(|_| topology.failure_tolerance()) }
    }

    /// The failure tolerance as a sentence.
    pub(crate) fn summary(&self) -> String {
        match self.failure_tolerance {
            None => "How many masters may fail is not checked.".to_owned(),
            Some(_) if self.all.len() == 1 => "The cluster has a single master.".to_owned(),
            Some(0) => "No more masters may fail: commands and failover would stop.".to_owned(),
            Some(n_masters) => format!("{} may fail.", plural(n_masters, "more master")),
        }
    }
}

/// Why members do not probe some databases, if the leader knows a reason.
fn why_no_probes(leading: &LeaderState) -> Option<&'static str> {
    if !leading.credentials.refused_accounts().is_empty() {
        return Some("its probes of a database have stopped, because a password was refused");
    }

    let state = leading.cluster.local();
    let is_paused = leading.logins.findings().standbys.is_empty()
        && state.subtasks().any(|subtask| subtask.desired_stage == DesiredStage::Paused);
    is_paused.then_some("the databases of paused tasks are not probed")
}

/// Combines a master's own health with whether it reaches the databases. `routes` is `None` without
/// a leader. A known fault takes precedence over missing evidence.
fn master_condition(health: master_health::Health, routes: Option<RouteHealth>) -> Condition {
    match routes {
        _ if health == master_health::Health::Unreachable => Condition::Unreachable,
        Some(RouteHealth::Missing { reason }) if health.is_unhealthy() => {
            Condition::Unhealthy(format!("{health}; {reason}"))
        }
        Some(RouteHealth::Missing { reason }) => Condition::Unhealthy(reason),
        _ if health.is_unhealthy() => Condition::Unhealthy(health.to_string()),
        None => NO_LEADER,
        _ if !health.is_healthy() => {
            Condition::NotChecked("no proof yet that it stores log entries")
        }
        Some(RouteHealth::NotChecked) => NO_LOGIN,
        Some(RouteHealth::Complete) => Condition::Healthy,
    }
}

/// The report on the workers. A source without work needs no standby.
#[derive(Debug, Default)]
pub(crate) struct Workers {
    pub(crate) conditions: BTreeMap<WorkerName, Condition>,
    pub(crate) sources_without_standby: Vec<SourceId>,
    pub(crate) sources_not_checked: Vec<SourceId>,
    n_sources_with_standby: usize,
}

impl Workers {
    /// Has a condition for every worker of `state`. Without `leading`, nothing is checked.
    pub(crate) fn assess(state: &State, leading: Option<&LeaderState>) -> Self {
        let mut report = Self::default();
        let Some(leading) = leading else {
            report
                .conditions
                .extend(state.workers().map(|worker| (worker.name.clone(), NO_LEADER)));
            report.sources_not_checked.extend(state.sources().map(|source| source.id.clone()));
            return report;
        };

        let findings = leading.logins.findings();
        let cause = why_no_probes(leading);
        let topology = leading.cluster.links.topology();
        for worker in state.workers() {
            let condition = match findings.worker(&worker.name) {
                _ if worker.session.is_none() => Condition::Unreachable,
                Fitness::Healthy => Condition::Healthy,
                Fitness::Unhealthy(reason) => Condition::Unhealthy(reason),
                Fitness::NotChecked => NO_LOGIN.with_cause(cause),
            };
            let links = topology.fault_of(&links::Member::Worker(worker.name.to_string()));
            let condition = condition.with_broken_links(links);
            let condition =
                condition.with_certificates(Some(leading), &Member::Worker(worker.name.clone()));
            report.conditions.insert(worker.name.clone(), condition);
        }

        for (source, standby) in &findings.standbys {
            match standby {
                Standby::Usable => report.n_sources_with_standby += 1,
                Standby::Missing => report.sources_without_standby.push(source.clone()),
                Standby::NotChecked => report.sources_not_checked.push(source.clone()),
            }
        }

        report
    }

    /// The standbys as sentences; empty if there is nothing to say.
    pub(crate) fn summary(&self) -> String {
        if self.conditions.len() == 1 {
            return "The cluster has a single worker, and so no standby.".to_owned();
        }

        let groups = [
            (&self.sources_without_standby, "no usable standby"),
            (&self.sources_not_checked, "standbys that are not checked"),
        ];
        let mut sentences = Vec::new();
        for (sources, finding) in groups.into_iter().filter(|(sources, _)| !sources.is_empty()) {
            let subject = inflected(sources.len(), "source has", "sources have");
            sentences.push(format!("{subject} {finding}: {}.", short_list(sources)));
        }

        if sentences.is_empty() && self.n_sources_with_standby > 0 {
            return "Every source in use has a usable standby.".to_owned();
        }

        sentences.join(" ")
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use master_health::Health::{Healthy, NotChecked, Slow};

    use super::*;

    #[test]
    fn a_master_is_healthy_only_on_evidence_of_its_disk_and_its_routes() {
        let missing = RouteHealth::Missing { reason: "cannot reach db".to_owned() };
        for (disk, routes, health) in [
            (Healthy, Some(RouteHealth::Complete), Health::Healthy),
            (Healthy, Some(RouteHealth::NotChecked), Health::NotChecked),
            (Healthy, None, Health::NotChecked),
            (NotChecked, Some(RouteHealth::Complete), Health::NotChecked),
            (NotChecked, Some(missing), Health::Unhealthy),
            (Slow { write: Duration::from_secs(1) }, None, Health::Unhealthy),
        ] {
            assert_eq!(master_condition(disk, routes).health(), health, "{disk}");
        }
    }
}
