//! Transfers the leadership to another master. What could go wrong is checked before, because a
//! transfer cannot be taken back and nobody leads until it is over.

use std::{collections::BTreeSet, time::Duration};

use dm_model::error::{Class, Code, Coded, Level, Scope};
use dm_proto::raft as pb;
use openraft::{Instant as _, ServerState, async_runtime::watch::WatchReceiver as _};
use tokio::time::Instant;

use super::Node;
use crate::{
    network::Traffic,
    types::{TypeConfig, Vote},
};

/// So many entries the next leader may be behind.
const MAX_LAG: u64 = 16;
/// If the target has not taken over within an election timeout, openraft lets this node stand
/// again. A target that was only slow gets a second chance.
const N_ATTEMPTS: u32 = 2;
/// How many leases an attempt waits for anybody to be elected.
const N_LEASES: u32 = 4;

/// What to do when the disk of the next leader is slow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SlowDisk {
    /// No transfer: the next leader must write its vote to disk, and nobody would lead until then.
    Refuse,
    /// For an operator who knows it, and for a leader that stops in any case.
    Accept,
}

/// How a transfer ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Transfer {
    /// Who leads now: the requested master, or another one that was elected.
    pub leader: u64,
    /// From the request until this node heard of the new leader.
    pub gap: Duration,
}

#[derive(Debug, thiserror::Error)]
pub enum TransferError {
    #[error("this dm-master is not the leader")]
    NotLeader,
    #[error("node {0} is the leader already")]
    AlreadyLeader(u64),
    #[error("node {0} is not a voter")]
    NotAVoter(u64),
    #[error("node {node} has not answered for {silence:?}")]
    Silent { node: u64, silence: Duration },
    #[error("node {node} lags {lag} entries behind")]
    Lagging { node: u64, lag: u64 },
    #[error("node {node} cannot be reached: {reason}")]
    Unreachable { node: u64, reason: String },
    #[error("disk of node {node} is slow: a synced write takes {p99:?}, more than {limit:?}")]
    SlowDisk { node: u64, p99: Duration, limit: Duration },
    #[error("node {0} has not taken over, and this dm-master is the leader again")]
    NotTakenOver(u64),
    #[error("nobody leads after {waited:?}; an election is under way")]
    NobodyLeads { waited: Duration },
    #[error("this dm-master has stopped: {0}")]
    Fatal(String),
}

impl Coded for TransferError {
    fn code(&self) -> Code {
        let (number, workaround) = match self {
            Self::NotLeader => (60120, "Repeat the request at the leader."),
            Self::AlreadyLeader(_) => (60121, ""),
            Self::NotAVoter(_) => (60122, "Please use `list-member --master` to see the masters."),
            Self::Silent { .. }
            | Self::Lagging { .. }
            | Self::Unreachable { .. }
            | Self::NotTakenOver(_) => {
                (60123, "Choose another master, or wait until this one has caught up.")
            }
            Self::SlowDisk { .. } => (60124, "Choose another master, or look what loads its disk."),
            Self::NobodyLeads { .. } => {
                (60125, "Check that a majority of the dm-masters is running and reachable.")
            }
            Self::Fatal(_) => (60106, "See the log of this master for the cause."),
        };

        Code::new(number, Class::DmMaster, Scope::Internal, Level::Medium, workaround)
    }
}

impl Node {
    /// Transfers the leadership to `to`. Refused, without any effect, when `to` would probably not
    /// take it at once.
    pub async fn transfer_leader(
        &self,
        to: u64,
        slow_disk: SlowDisk,
    ) -> Result<Transfer, TransferError> {
        self.check_target(to, slow_disk).await?;
        let started = Instant::now();
        let me = self.node_id();
        let stopped = |error: openraft::errors::Fatal<_>| TransferError::Fatal(error.to_string());

        for _ in 0..N_ATTEMPTS {
            let before = self.shared.raft.metrics().borrow_watched().vote;
            self.shared.raft.trigger().transfer_leader(to).await.map_err(stopped)?;

            match self.wait_for_leader_after(before).await {
                None => return Err(TransferError::NobodyLeads { waited: started.elapsed() }),
                Some(leader) if leader != me => {
                    return Ok(Transfer { leader, gap: started.elapsed() });
                }
                Some(_) => tracing::warn!(
                    to,
                    "leadership transfer failed, and this master was elected again"
                ),
            }
        }

        Err(TransferError::NotTakenOver(to))
    }

    /// The best voter to transfer the leadership to: it answers, is not in `left_out`, and has the
    /// longest log. `None` when there is none.
    pub fn best_successor(&self, left_out: &BTreeSet<u64>) -> Option<u64> {
        let stats = self.stats();
        let limit = self.shared.profile.election_max();
        let voters: Vec<u64> = self
            .members()
            .into_iter()
            .filter(|member| member.voter)
            .map(|member| member.node)
            .collect();

        stats
            .replicated
            .iter()
            .filter(|(node, _)| {
                **node != self.node_id() && voters.contains(node) && !left_out.contains(node)
            })
            .filter(|(node, _)| {
                stats.heard.get(node).copied().flatten().is_some_and(|ago| ago < limit)
            })
            .max_by_key(|(_, index)| **index)
            .map(|(node, _)| *node)
    }

    async fn check_target(&self, to: u64, slow_disk: SlowDisk) -> Result<(), TransferError> {
        let metrics = self.shared.raft.metrics().borrow_watched().clone();
        if metrics.state != ServerState::Leader {
            return Err(TransferError::NotLeader);
        }

        if to == self.node_id() {
            return Err(TransferError::AlreadyLeader(to));
        }
        if !metrics.committed_membership_config.voter_ids().any(|voter| voter == to) {
            return Err(TransferError::NotAVoter(to));
        }

        // This can only be as new as the last heartbeat.
        let limit = self.shared.profile.heartbeat() * 3;
        let heard =
            metrics.heartbeat.as_ref().and_then(|heard| heard.get(&to)).and_then(|at| at.as_ref());
        let silence = heard.map_or(Duration::MAX, |at| at.into_inner().elapsed());
        if silence > limit {
            return Err(TransferError::Silent { node: to, silence });
        }

        let matched = metrics.replication.as_ref().and_then(|all| all.get(&to)).copied().flatten();
        let lag =
            metrics.last_log_index.unwrap_or(0).saturating_sub(matched.map_or(0, |id| id.index));
        if lag > MAX_LAG {
            return Err(TransferError::Lagging { node: to, lag });
        }

        let unreachable = |reason: String| TransferError::Unreachable { node: to, reason };
        let addr = metrics
            .membership_config
            .get_node(&to)
            .map(|node| node.raft_addr.clone())
            .unwrap_or_default();
        let mut client = self
            .shared
            .peers
            .client(&addr, Traffic::Control)
            .map_err(|error| unreachable(error.to_string()))?;

        let ping = client.ping(pb::PingRequest { header: Some(self.shared.peers.header(to)) });
        let reply = tokio::time::timeout(self.shared.profile.election_max() * 2, ping)
            .await
            .map_err(|_| unreachable("no answer".to_owned()))?
            .map_err(|status| unreachable(status.to_string()))?;

        let p99 = Duration::from_micros(reply.into_inner().write_p99_micros);
        let limit = self.shared.profile.election_max() / 6;
        if p99 > limit && slow_disk == SlowDisk::Refuse {
            return Err(TransferError::SlowDisk { node: to, p99, limit });
        }

        Ok(())
    }

    /// Waits until another node leads, or this one under a later vote than `before`.
    async fn wait_for_leader_after(&self, before: Vote) -> Option<u64> {
        let limit = self.shared.profile.election_max() * N_LEASES;
        let is_elected = |metrics: &openraft::RaftMetrics<TypeConfig>| {
            metrics.vote.committed
                && (metrics.vote != before || metrics.vote.leader_id.node_id != metrics.id)
        };
        let metrics =
            self.shared.raft.wait(Some(limit)).metrics(is_elected, "a new leader").await.ok()?;

        Some(metrics.vote.leader_id.node_id)
    }
}
