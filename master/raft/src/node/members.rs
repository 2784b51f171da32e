//! Lists and removes members of the group. A new member adds itself, see [`super::start`].

use openraft::{
    ChangeMembers,
    async_runtime::watch::WatchReceiver as _,
    errors::{ClientWriteError, RaftError},
};

use super::{Node, ProposeError};
use crate::types::MasterNode;

/// One master of the Raft group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RaftMember {
    pub node: u64,
    /// As the membership has it. Empty fields are filled with what the master has reported about
    /// itself.
    pub master: MasterNode,
    pub voter: bool,
}

impl Node {
    /// The members as this node knows them, by node id.
    pub fn members(&self) -> Vec<RaftMember> {
        let membership = self.shared.raft.metrics().borrow_watched().membership_config.clone();
        let voters: Vec<u64> = membership.voter_ids().collect();
        let peers = &self.shared.peers;

        membership
            .nodes()
            .map(|(node, master)| {
                let reported = if *node == self.node_id() {
                    Some(peers.me().clone())
                } else {
                    peers.known(*node)
                };

                let mut master = master.clone();
                if let Some(reported) = reported {
                    master.api_addr = reported.api_addr;
                    master.store_uuid = reported.store_uuid;
                    master.version = reported.version;
                }

                RaftMember { node: *node, master, voter: voters.contains(node) }
            })
            .collect()
    }

    /// The name of a member, for messages.
    pub fn name_of(&self, node: u64) -> String {
        self.hint(node).map_or_else(|| format!("with id {node}"), |member| member.name)
    }

    /// Removes a member; only on the leader. A leader that removes itself steps down afterwards.
    ///
    /// The id is never used again, and the member's store cannot be used any more.
    pub async fn remove_member(&self, node: u64) -> Result<(), ProposeError> {
        let membership = self.shared.raft.metrics().borrow_watched().membership_config.clone();
        if membership.get_node(&node).is_none() {
            return Ok(());
        }

        let voter = membership.voter_ids().any(|voter| voter == node);
        let change = if voter {
            ChangeMembers::RemoveVoters([node].into())
        } else {
            ChangeMembers::RemoveNodes([node].into())
        };

        let changed = self.shared.raft.change_membership(change, false);
        match tokio::time::timeout(self.shared.timeout * 2, changed).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward)))) => {
                Err(self.refused(forward))
            }
            Ok(Err(RaftError::Fatal(fatal))) => Err(ProposeError::Fatal(fatal.to_string())),
            Ok(Err(error)) => {
                Err(ProposeError::Unknown { reason: error.to_string(), leader: self.leader_hint() })
            }
            Err(_) => Err(ProposeError::Unknown {
                reason: "membership change did not end in time".to_owned(),
                leader: self.leader_hint(),
            }),
        }
    }
}
