//! Raft's messages over the simulated network. There is one call at a time to each peer;
//! production's pipelined stream of entries is not simulated.

#![allow(clippy::result_large_err, reason = "the error types of these answers are openraft's")]

use std::{future::Future, sync::Arc, time::Duration};

use bytes::Bytes;
use dm_raft::{
    node::Profile,
    pre_vote_delay::SYNCED_REPLY_TIMEOUT,
    types::{MasterNode, Vote},
};
use openraft::{
    OptionalSend, RPCTypes, RaftNetworkFactory,
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable},
    network::{RPCOption, RaftNetworkV2},
    raft::{
        AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};

use crate::{
    log_store::LogStore,
    master::Service,
    mutants::{self, Mutant},
    network::{self, Addr, CallError},
    runtime::{self, timeout},
    types::{SimConfig, Snapshot},
    world,
};

type Failure = RPCError<SimConfig>;

pub struct Factory {
    pub node: u64,
    pub log: LogStore,
}

impl RaftNetworkFactory<SimConfig> for Factory {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, _: &MasterNode) -> Peer {
        Peer { node: self.node, target, log: self.log.clone(), is_for_heartbeats: false }
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &MasterNode) -> Peer {
        Peer { is_for_heartbeats: true, ..self.new_client(target, node).await }
    }
}

pub struct Peer {
    node: u64,
    target: u64,
    log: LogStore,
    is_for_heartbeats: bool,
}

impl Peer {
    async fn send_large_packet(&self) -> Result<(), Failure> {
        if network::drops_large_packets(Addr::Master(self.target)) {
            runtime::sleep(Duration::from_secs(1)).await;
            return Err(RPCError::Network(NetworkError::from_string("keep-alive timed out")));
        }

        Ok(())
    }

    async fn call<T, F, Fut>(&self, action: RPCTypes, limit: Duration, act: F) -> Result<T, Failure>
    where
        T: Send + 'static,
        F: FnOnce(Arc<Service>) -> Fut + Send + 'static,
        Fut: Future<Output = Option<T>> + Send + 'static,
    {
        let call = network::call(Addr::Master(self.node), Addr::Master(self.target), act);
        match timeout(limit, call).await {
            Ok(Ok(Some(answer))) => Ok(answer),
            Ok(Ok(None)) => {
                Err(RPCError::Unreachable(Unreachable::from_string("the peer has stopped")))
            }
            Ok(Err(CallError::Refused)) => {
                Err(RPCError::Unreachable(Unreachable::from_string("connection refused")))
            }
            Ok(Err(CallError::Broken)) => {
                Err(RPCError::Network(NetworkError::from_string("connection broke")))
            }
            Err(_) => Err(RPCError::Timeout(Timeout {
                action,
                id: self.node,
                target: self.target,
                timeout: limit,
            })),
        }
    }
}

impl RaftNetworkV2<SimConfig> for Peer {
    type SnapshotData = Bytes;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<SimConfig>,
        _option: RPCOption,
    ) -> Result<AppendResult<SimConfig>, Failure> {
        // Production waits for SYNCED_REPLY_TIMEOUT while TCP repeats lost packets. Here only a
        // new call does that, so it follows as soon as the peer's disk cannot explain the silence.
        let mut limit = Profile::Lan.election_max();
        if !request.entries.is_empty()
            && let Some(disk) = world::master_disk(self.target)
        {
            limit = SYNCED_REPLY_TIMEOUT.min(limit + disk.max_latency() * 3);
        }

        if !request.entries.is_empty() {
            self.send_large_packet().await?;
        }

        let is_heartbeat = self.is_for_heartbeats;
        let act = move |service: Arc<Service>| async move {
            *service.heard_leader.lock() = Some(runtime::now());
            let reply = service.raft.append_entries(request).await.ok()?;

            if mutants::is(Mutant::IgnoresReversion) {
                Some(reply)
            } else if is_heartbeat {
                service.reversion.on_heartbeat(reply)
            } else {
                service.reversion.on_entries(reply)
            }
        };
        self.call(RPCTypes::AppendEntries, limit, act).await
    }

    async fn vote(
        &mut self,
        request: VoteRequest<SimConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<SimConfig>, Failure> {
        let limit = if mutants::is(Mutant::IgnoresSlowDisks) {
            option.hard_ttl()
        } else {
            SYNCED_REPLY_TIMEOUT
        };

        let act = |service: Arc<Service>| async move { service.raft.vote(request).await.ok() };
        self.call(RPCTypes::Vote, limit, act).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<SimConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<SimConfig>, Failure> {
        let act = |service: Arc<Service>| async move {
            let mut reply = service.raft.pre_vote(request).await.ok()?;
            reply.vote_granted &= service.log.allows_pre_vote();
            Some(reply)
        };

        let mut reply = self.call(RPCTypes::PreVote, SYNCED_REPLY_TIMEOUT, act).await?;
        reply.vote_granted &= self.log.allows_pre_vote();

        Ok(reply)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        _cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<SimConfig>, StreamingError<SimConfig>> {
        self.send_large_packet().await?;

        let act = move |service: Arc<Service>| async move {
            service.raft.install_full_snapshot(vote, snapshot).await.ok()
        };
        Ok(self.call(RPCTypes::InstallSnapshot, option.hard_ttl(), act).await?)
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<SimConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<SimConfig>, Failure> {
        let act = |service: Arc<Service>| async move {
            service.raft.handle_transfer_leader(request).await.ok()
        };
        self.call(RPCTypes::TransferLeader, option.hard_ttl(), act).await
    }
}
