//! This master's table of member links, combined with what Raft knows about the members.
//! [`dm_state::links`] has the rules.
//!
//! Each member reports the errors of its attempts (*pings*). The `Topology` derives from that how
//! many masters may fail, and which master should succeed the leader.

use std::{sync::Arc, time::Duration};

use dm_model::MasterName;
use dm_proto::pb::LinkReport;
use dm_raft::Node;
use dm_state::{
    links::{Master, Member, Report, Table, Topology},
    master_health::Health,
};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::client_address;

/// Cheap to clone; all clones are one table.
#[derive(Clone)]
pub(crate) struct Links {
    node: Node,
    table: Arc<Mutex<Table>>,
    /// The table has no clock: all its times are durations since this instant.
    origin: Instant,
}

impl Links {
    pub(super) fn new(node: Node) -> Self {
        Self { node, table: Arc::default(), origin: Instant::now() }
    }

    /// The ages of `reports` count back from `at`.
    pub(crate) fn on_reports(&self, reports: impl IntoIterator<Item = LinkReport>, at: Instant) {
        let masters = self.masters();
        let state = self.node.state();

        for report in reports {
            let kind = if report.is_master { Member::Master } else { Member::Worker };
            let report = Report {
                member: kind(report.member),
                errors: report.errors.into_iter().collect(),
                age: Duration::from_millis(report.age_ms),
            };

            if let Some(report) = report.sanitized(&masters, |name| state.worker(name).is_some()) {
                self.table.lock().on_report(report, at - self.origin);
            }
        }
    }

    pub(crate) fn on_tick(&self) {
        let masters = self.masters();
        self.table.lock().on_tick(&masters, self.origin.elapsed());
    }

    pub(crate) fn reports(&self) -> Vec<LinkReport> {
        let reports = self.table.lock().reports(self.origin.elapsed());
        let messages = reports.into_iter().map(|report| LinkReport {
            member: report.member.name().to_owned(),
            is_master: matches!(report.member, Member::Master(_)),
            errors: report.errors.into_iter().collect(),
            age_ms: u64::try_from(report.age.as_millis()).unwrap_or(u64::MAX),
        });

        messages.collect()
    }

    pub(crate) fn topology(&self) -> Topology {
        let masters = self.masters();
        let state = self.node.state();
        let online = state.sessions().map(|session| Member::Worker(session.worker.to_string()));

        self.table.lock().topology(masters, online.collect())
    }

    /// The health of `master`, in view of both its pings and Raft's heartbeats.
    pub(crate) fn health_of(&self, master: u64) -> Health {
        // The range excludes `Duration::MAX`, which means that the master has never answered this
        // node. That proves nothing: only a leader sends heartbeats, and a new one has had no
        // answer yet.
        let is_silent = master != self.node.node_id()
            && (self.node.timeout() / 2..Duration::MAX).contains(&self.node.silence_of(master));

        // A hanging disk explains the silence.
        match self.node.health_of(master) {
            hanging @ Health::Hanging { .. } => hanging,
            _ if is_silent => Health::Unreachable,
            reported => reported,
        }
    }

    fn masters(&self) -> Vec<Master> {
        let state = self.node.state();
        let masters = self.node.members().into_iter().map(|member| Master {
            node: member.node,
            addr: client_address(&state, &member),
            is_voter: member.voter,
            is_evicted: MasterName::parse(&member.master.name)
                .is_ok_and(|name| state.master(&name).is_some_and(|master| master.evicted)),
            health: self.health_of(member.node),
            member: Member::Master(member.master.name),
        });

        masters.collect()
    }
}
