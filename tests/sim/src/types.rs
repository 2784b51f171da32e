//! Raft's types: production's in everything but the runtime, so entries, votes and snapshots are the same.

use bytes::Bytes;
use dm_raft::types::{Answer, MasterNode, Proposal};

use crate::{state_machine::Machine, runtime::SimRuntime};

openraft::declare_raft_types!(
    pub SimConfig:
        D = Proposal,
        R = Answer,
        NodeId = u64,
        Node = MasterNode,
        AsyncRuntime = SimRuntime,
);

pub type Raft = openraft::Raft<SimConfig, Machine>;
pub type Snapshot = openraft::alias::SnapshotOf<SimConfig, Bytes>;
