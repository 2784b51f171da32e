//! Typed access to the cluster's members and its audit log.

use dm_model::WorkerStage;

use crate::{
    pb::{self, members::Member},
    words::words,
};

words! {
    /// What a dm-proxy does with its sessions, as far as the master knows.
    ProxyState {
        /// The proxy has no directive to obey yet.
        Waiting = "waiting",
        Forwarding = "forwarding",
        Holding = "holding",
        Held = "held",
        /// The masters were restored from a backup that may lack a cutover, so the proxy does not
        /// obey them.
        Contradicted = "contradicted",
        /// The proxy has no stream to the leader.
        Silent = "silent",
        /// The master that answers is not the leader.
        Unknown = "unknown",
    }
}

words! {
    /// How far an audited command has come.
    AuditOutcome {
        Started = "started",
        Done = "done",
        Failed = "failed",
        Denied = "denied",
        /// The checklist has blocked a cutover or rollback.
        Refused = "refused",
        /// A cutover or rollback has ended before its commit point.
        Undone = "undone",
    }
}

words! {
    /// Whether a master or a worker can do its work, as far as the leader has evidence.
    Health {
        Healthy = "healthy",
        Unhealthy = "unhealthy",
        NotChecked = "not checked",
    }
}

impl pb::MasterInfo {
    /// Whether the master can do its work. A leader of an earlier release does not check it.
    pub fn health(&self) -> Health {
        Health::parse(&self.health).unwrap_or(Health::NotChecked)
    }
}

impl pb::WorkerInfo {
    /// Whether the worker can do its work. A leader of an earlier release does not check it.
    pub fn health(&self) -> Health {
        Health::parse(&self.health).unwrap_or(Health::NotChecked)
    }

    /// Whether the worker has a session with the leader.
    pub fn is_online(&self) -> bool {
        self.stage != WorkerStage::Offline.as_str()
    }
}

impl pb::ProxyInfo {
    /// What the proxy does with its sessions.
    pub fn state(&self) -> Option<ProxyState> {
        ProxyState::parse(&self.state)
    }
}

impl pb::AuditRecord {
    /// How far the command has come.
    pub fn outcome(&self) -> Option<AuditOutcome> {
        AuditOutcome::parse(&self.outcome)
    }
}

impl pb::ListMemberResponse {
    /// The masters in the answer.
    pub fn masters(&self) -> impl Iterator<Item = &pb::MasterInfo> {
        self.members.iter().flat_map(|group| match &group.member {
            Some(Member::Master(list)) => list.masters.as_slice(),
            _ => &[],
        })
    }

    /// How many more masters may fail; `None` if no leader has answered.
    pub fn failure_tolerance(&self) -> Option<u32> {
        self.members.iter().find_map(|group| match &group.member {
            Some(Member::Master(list)) => list.failure_tolerance,
            _ => None,
        })
    }

    /// The sources that no other worker could take over.
    pub fn sources_without_standby(&self) -> impl Iterator<Item = &String> {
        self.members.iter().flat_map(|group| match &group.member {
            Some(Member::Worker(list)) => list.sources_without_standby.as_slice(),
            _ => &[],
        })
    }

    /// The workers in the answer.
    pub fn workers(&self) -> impl Iterator<Item = &pb::WorkerInfo> {
        self.members.iter().flat_map(|group| match &group.member {
            Some(Member::Worker(list)) => list.workers.as_slice(),
            _ => &[],
        })
    }
}
