//! Raft's types: production's in everything but the runtime, so entries, votes and snapshots are
//! the same.

use bytes::Bytes;
use dm_raft::types::{ApplyResponse, MasterNode, Proposal};

use crate::{runtime::SimRuntime, state_machine::Machine};

openraft::declare_raft_types!(
    pub SimConfig:
        D = Proposal,
        R = ApplyResponse,
        NodeId = u64,
        Node = MasterNode,
        AsyncRuntime = SimRuntime,
);

pub type Raft = openraft::Raft<SimConfig, Machine>;
pub type Snapshot = openraft::alias::SnapshotOf<SimConfig, Bytes>;
