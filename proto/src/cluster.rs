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
    }
}

impl pb::WorkerInfo {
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

    /// The workers in the answer.
    pub fn workers(&self) -> impl Iterator<Item = &pb::WorkerInfo> {
        self.members.iter().flat_map(|group| match &group.member {
            Some(Member::Worker(list)) => list.workers.as_slice(),
            _ => &[],
        })
    }
}
