//! Opens a node: the identity of its store, bootstrapping or joining a cluster, and the tasks
//! beside Raft.
//!
//! Node id 0 marks a store that belongs to no cluster yet.
//!
//! All initial members derive the same cluster id, node ids and first membership from that list.
//! Any other master joins: the leader assigns its node id and adds it as a learner, and it then
//! asks to become a voter.

use std::{collections::BTreeMap, path::Path, sync::Arc, time::Duration};

use dm_proto::raft::{self as pb, raft_peer_server::RaftPeerServer};
use dm_runtime::{Shutdown, serve, tls::Tls};
use openraft::{
    async_runtime::watch::WatchReceiver as _,
    errors::{InitializeError, RaftError},
};
use parking_lot::Mutex;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::watch,
    time::Instant,
};
use tokio_util::sync::CancellationToken;
use tonic::service::{Routes, interceptor::InterceptedService};

use super::{
    InitialCluster, Leadership, Listen, Node, NodeOptions, NodeStart, Shared, Standing,
    candidacy::Candidacy, disk_watch, health, identity, leadership, log_compaction, options,
    propose::batch::Queue, register, removed as removal_watch, voters,
};
use crate::{
    disk::Disk,
    error::Error,
    log_store::{self, LogStore, StoreIdentity, writer},
    network::{
        self, MAX_MESSAGE_BYTES, Peers, Traffic, client::Factory, gate::Gate, server::PeerService,
    },
    snapshot_store::SnapshotStore,
    state_machine::{Machine, Raft},
    types::MasterNode,
    wire,
};

/// How long a peer may take to say who it is.
const HELLO_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a master keeps asking to join.
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause before a master asks again to join, or to become a voter.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// How long [`NodeStart::BootstrapOrJoin`] looks for a running cluster once all initial members
/// accept connections. An initial member with data answers some time after it starts to listen.
const DISCOVERY_TIME: Duration = Duration::from_secs(15);

/// What is left to do once Raft runs.
enum StartupAction {
    Nothing,
    /// Write the first membership, as every initial member does.
    Initialize(BTreeMap<u64, MasterNode>),
}

pub(super) async fn open(mut options: NodeOptions) -> Result<Node, Error> {
    let directory = options.data_dir.join("raft");
    let store = {
        let directory = directory.clone();
        let name = options.name.clone();
        let batch_writer =
            options.batch_writer.take().unwrap_or_else(|| Box::new(writer::RocksDbDisk));

        tokio::task::spawn_blocking(move || {
            let log = LogStore::open_on(&directory, batch_writer, options.log_bytes)?;
            if log.is_marked_reverted()? {
                return Err(Error::LogReverted { name });
            }

            let snapshots = SnapshotStore::open(&directory.join("snapshots"))?;
            snapshots.check_covers(log.purged())?;
            Ok::<_, Error>((log, snapshots))
        })
    };

    let (log, snapshots) = store.await.map_err(|error| Error::Fatal(error.to_string()))??;
    let listener = listen(&options.listen).await?;
    let peer_addr = listener.local_addr().map_err(Error::Listen)?;

    let mut me = MasterNode {
        name: options.name.clone(),
        raft_addr: options.peer_addr.clone(),
        api_addr: options.api_addr.clone(),
        store_uuid: String::new(),
        version: options.version.clone(),
        knows_version: options.knows_version,
    };
    me.store_uuid = store_uuid(&log).await?;

    let (identity, startup_action) = tokio::select! {
        identified = identify(&log, &options, &me) => identified?,
        never = close_connections(&listener),
            if matches!(options.start, NodeStart::BootstrapOrJoin(_)) => match never {},
    };

    let peers = Arc::new(Peers::new(identity.clone(), me, log.clone(), options.tls.clone()));
    let machine = Machine::new(Arc::new(snapshots));
    let applied = machine.applied();
    let hashes = machine.hashes();

    let config = options::config(options.profile, options.snapshots, &identity.cluster_id)?;
    let factory = Factory { peers: Arc::clone(&peers), lease: options.profile.election_max() };
    let raft = Raft::new(identity.node_id, Arc::new(config), factory, log, machine)
        .await
        .map_err(|fatal| applied.too_old().unwrap_or_else(|| Error::Fatal(fatal.to_string())))?;
    if let Err(error) = check_address(&raft, &peers).await {
        super::stop_raft(&raft).await;
        super::close_log(&peers).await;
        return Err(error);
    }

    let stop = CancellationToken::new();
    let (removal, standing) = watch::channel(Standing::Member);
    let (shown, leadership) = watch::channel(Leadership::NoLeader { since: Instant::now() });
    let disk = Arc::new(Disk::new(&directory, options.disk));
    let service = PeerService {
        raft: raft.clone(),
        peers: Arc::clone(&peers),
        applied: Arc::clone(&applied),
        hashes: Arc::clone(&hashes),
        disk: Arc::clone(&disk),
        handed_over: Arc::default(),
        stop: stop.clone(),
    };

    let health = Arc::new(health::GroupHealth::default());
    let (broken, why_broken) = watch::channel(None);
    let monitor = health::HealthMonitor {
        raft: raft.clone(),
        peers: Arc::clone(&peers),
        hashes,
        health: Arc::clone(&health),
        broken: broken.clone(),
    };

    let gate = Gate { applied: Arc::clone(&service.applied), settings: options.access };
    let candidacy = Candidacy::default();
    let (proposals, batches) = Queue::new();
    let tasks = vec![
        tokio::spawn(batches.submit(raft.clone(), applied.revision(), stop.clone())),
        tokio::spawn(candidacy.clone().watch_leader(raft.clone(), identity.node_id, stop.clone())),
        tokio::spawn(answer_peers(
            listener,
            service.clone(),
            gate,
            options.tls.clone(),
            stop.clone(),
        )),
        tokio::spawn(register::keep_registered(service.clone(), stop.clone())),
        tokio::spawn(removal_watch::watch_removal(
            raft.clone(),
            Arc::clone(&peers),
            options.profile.election_max(),
            removal,
            stop.clone(),
        )),
        tokio::spawn(leadership::watch_leadership(
            raft.clone(),
            Arc::clone(&peers),
            options.profile,
            shown,
            stop.clone(),
        )),
        tokio::spawn(identity::watch_reversion(Arc::clone(&peers), broken.clone(), stop.clone())),
        tokio::spawn(health::watch_health(monitor, stop.clone())),
        tokio::spawn(disk_watch::run(Arc::clone(&disk), peers.log().clone(), broken, stop.clone())),
        tokio::spawn(become_voter(raft.clone(), Arc::clone(&peers), stop.clone())),
        tokio::spawn(log_compaction::keep_compact(raft.clone(), Arc::clone(&peers), stop.clone())),
        tokio::spawn(voters::complete_changes(raft.clone(), stop.clone())),
    ];

    let node = Node {
        shared: Arc::new(Shared {
            raft,
            proposals,
            service,
            peers,
            applied,
            disk,
            health,
            candidacy,
            broken: why_broken,
            leadership,
            standing,
            profile: options.profile,
            timeout: options.timeout,
            peer_addr,
            stop,
            tasks: Mutex::new(tasks),
        }),
    };

    if let StartupAction::Initialize(members) = &startup_action
        && members.len() == 1
        && let Err(error) = identity::check_before_bootstrap(&node.shared.peers).await
    {
        node.shutdown().await;
        return Err(error);
    }

    match startup_action {
        StartupAction::Nothing => {}
        StartupAction::Initialize(members) => match node.shared.raft.initialize(members).await {
            // Another initial member was faster, and its entries are here already.
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
            Err(error) => {
                node.shutdown().await;
                return Err(Error::Fatal(error.to_string()));
            }
        },
    }

    Ok(node)
}

impl Node {
    /// Whether the store in `data_dir` belongs to a cluster. A store that has asked to join without
    /// success does not.
    ///
    /// # Errors
    /// The store cannot be read, or another process has it open.
    pub async fn has_joined(data_dir: &Path) -> Result<bool, Error> {
        let directory = data_dir.join("raft");
        let read = tokio::task::spawn_blocking(move || log_store::read_identity(&directory)).await;
        let identity = read.map_err(|error| Error::Fatal(error.to_string()))??;
        Ok(identity.is_some_and(|identity| identity.node_id != 0))
    }
}

async fn listen(listen: &Listen) -> Result<TcpListener, Error> {
    match listen {
        Listen::Address(addr) => TcpListener::bind(addr).await.map_err(Error::Listen),
        Listen::Bound(listener) => {
            let listener = listener.try_clone().map_err(Error::Listen)?;
            listener.set_nonblocking(true).map_err(Error::Listen)?;
            TcpListener::from_std(listener).map_err(Error::Listen)
        }
    }
}

/// Keeps the listen queue from filling up while initial members wait for each other, which would
/// make this one unreachable.
async fn close_connections(listener: &TcpListener) -> ! {
    loop {
        if listener.accept().await.is_err() {
            tokio::time::sleep(HELLO_TIMEOUT).await;
        }
    }
}

/// The id of the store. It is written before anybody hears of it, so that a crash cannot leave two.
async fn store_uuid(log: &LogStore) -> Result<String, Error> {
    if let Some(identity) = log.identity() {
        return Ok(identity.store_uuid);
    }

    let store_uuid = uuid::Uuid::new_v4().to_string();
    let identity =
        StoreIdentity { cluster_id: String::new(), node_id: 0, store_uuid: store_uuid.clone() };
    log.set_identity(identity).await?;

    Ok(store_uuid)
}

/// Finds out which node of which cluster this is.
async fn identify(
    log: &LogStore,
    options: &NodeOptions,
    me: &MasterNode,
) -> Result<(StoreIdentity, StartupAction), Error> {
    let tls = options.tls.as_ref();
    if let Some(identity) = log.identity().filter(|identity| identity.node_id != 0) {
        // An initial member with an identity but no log has stopped before it wrote the first
        // membership, so it resumes the bootstrap.
        let startup_action = match &options.start {
            NodeStart::Bootstrap(initial_cluster) | NodeStart::BootstrapOrJoin(initial_cluster)
                if !log.has_log()
                    && initial_cluster.cluster_id() == identity.cluster_id
                    && initial_cluster.node_id(&me.name) == Some(identity.node_id) =>
            {
                check_initial_member(initial_cluster, me, tls).await?
            }
            NodeStart::Bootstrap(_) | NodeStart::BootstrapOrJoin(_) | NodeStart::Join(_) => {
                StartupAction::Nothing
            }
        };

        return Ok((identity, startup_action));
    }

    let joined =
        |(cluster_id, node_id): (String, u64)| (cluster_id, node_id, StartupAction::Nothing);
    let (cluster_id, node_id, startup_action) = match &options.start {
        NodeStart::Bootstrap(initial_cluster) => bootstrap(initial_cluster, me, tls).await?,
        NodeStart::BootstrapOrJoin(initial_cluster) => {
            match bootstrap_after_discovery(initial_cluster, me, tls).await {
                Err(Error::NotInInitialCluster { .. } | Error::ClusterExists { .. }) => {
                    let others: Vec<_> = initial_cluster
                        .members
                        .values()
                        .filter(|addr| **addr != me.raft_addr)
                        .cloned()
                        .collect();
                    joined(join(&others, me, tls).await?)
                }
                outcome => outcome?,
            }
        }
        NodeStart::Join(peers) => joined(join(peers, me, tls).await?),
    };

    let identity = StoreIdentity { cluster_id, node_id, store_uuid: me.store_uuid.clone() };
    log.set_identity(identity.clone()).await?;

    Ok((identity, startup_action))
}

/// As [`bootstrap`], but does not start a new cluster while an initial member is unreachable. That
/// one may hold the data, as after a restore, and the empty initial members would form a majority
/// without it.
async fn bootstrap_after_discovery(
    initial_cluster: &InitialCluster,
    me: &MasterNode,
    tls: Option<&Tls>,
) -> Result<(String, u64, StartupAction), Error> {
    let mut until = Instant::now() + DISCOVERY_TIME;
    loop {
        let unreachable = unreachable_initial_members(initial_cluster, me).await;
        if !unreachable.is_empty() {
            until = Instant::now() + DISCOVERY_TIME;
        }

        match bootstrap(initial_cluster, me, tls).await {
            Ok((.., StartupAction::Initialize(members)))
                if members.len() > 1 && Instant::now() < until =>
            {
                tracing::info!(unreachable = unreachable.join(","), "no running cluster found yet");
                tokio::time::sleep(HELLO_TIMEOUT * 2).await;
            }
            outcome => return outcome,
        }
    }
}

/// The addresses of the other initial members that do not accept a connection.
async fn unreachable_initial_members(
    initial_cluster: &InitialCluster,
    me: &MasterNode,
) -> Vec<String> {
    let attempts = initial_cluster.members.values().filter(|addr| **addr != me.raft_addr).map(
        |addr| async move {
            let connected =
                tokio::time::timeout(HELLO_TIMEOUT * 4, TcpStream::connect(addr.as_str())).await;
            (!matches!(connected, Ok(Ok(_)))).then(|| addr.clone())
        },
    );
    futures::future::join_all(attempts).await.into_iter().flatten().collect()
}

/// The cluster id, node id and startup action of an initial member with an empty store.
async fn bootstrap(
    initial_cluster: &InitialCluster,
    me: &MasterNode,
    tls: Option<&Tls>,
) -> Result<(String, u64, StartupAction), Error> {
    let node_id = initial_cluster
        .node_id(&me.name)
        .ok_or_else(|| Error::NotInInitialCluster { name: me.name.clone() })?;
    Ok((
        initial_cluster.cluster_id(),
        node_id,
        check_initial_member(initial_cluster, me, tls).await?,
    ))
}

/// Others connect to the address in the membership. If this process has another one, nobody reaches
/// it.
async fn check_address(raft: &Raft, peers: &Peers) -> Result<(), Error> {
    let me = peers.identity().node_id;
    let stored = raft.with_raft_state(move |state| {
        let member = state.membership_state.effective().get_node(&me).cloned();
        (member, state.log_ids.last().map(|last| (last.leader_id.term, last.index)))
    });
    let (member, last) = stored.await.map_err(|fatal| Error::Fatal(fatal.to_string()))?;

    let given = peers.me().raft_addr.clone();
    match member {
        Some(member) if member.raft_addr != given => {
            // If all masters have moved, the one whose log ends last has every committed entry.
            let (term, index) = last.unwrap_or((0, 0));
            Err(Error::OtherAddress { known: member.raft_addr, given, term, index })
        }
        Some(_) | None => Ok(()),
    }
}

/// Whether this empty store may be that of an initial member. The others are asked whether they
/// know this node.
async fn check_initial_member(
    initial_cluster: &InitialCluster,
    me: &MasterNode,
    tls: Option<&Tls>,
) -> Result<StartupAction, Error> {
    let absent = || Error::NotInInitialCluster { name: me.name.clone() };
    let node_id = initial_cluster.node_id(&me.name).ok_or_else(absent)?;
    let listed = initial_cluster.members.get(&me.name).ok_or_else(absent)?;
    if *listed != me.raft_addr {
        return Err(Error::InitialMemberAddress {
            listed: listed.clone(),
            given: me.raft_addr.clone(),
        });
    }

    let cluster_id = initial_cluster.cluster_id();
    let asked =
        initial_cluster.members.iter().filter(|(name, _)| **name != me.name).map(|(_, addr)| {
            let request = pb::HelloRequest {
                cluster_id: cluster_id.clone(),
                node_id,
                sender: Some(wire::node_to(me)),
            };
            async move { (addr, hello(addr, request, tls).await) }
        });

    let mut initialize = true;
    for (addr, reply) in futures::future::join_all(asked).await {
        let Some(reply) = reply? else { continue };
        if reply.cluster_id != cluster_id || (reply.has_log && !reply.member) {
            return Err(Error::ClusterExists { peer: addr.clone(), cluster: reply.cluster_id });
        }

        if !reply.known_store.is_empty() && reply.known_store != me.store_uuid {
            return Err(Error::StoreWasLost {
                peer: addr.clone(),
                cluster: reply.cluster_id,
                name: me.name.clone(),
            });
        }

        // If a peer has a log, the first membership exists, and the leader will replicate it.
        initialize &= !reply.has_log;
    }

    if !initialize {
        return Ok(StartupAction::Nothing);
    }

    let members = (1..)
        .zip(&initial_cluster.members)
        .map(|(id, (name, addr))| {
            (
                id,
                MasterNode { name: name.clone(), raft_addr: addr.clone(), ..MasterNode::default() },
            )
        })
        .collect();

    Ok(StartupAction::Initialize(members))
}

/// `None` when the peer does not answer: it has not started yet.
async fn hello(
    addr: &str,
    request: pb::HelloRequest,
    tls: Option<&Tls>,
) -> Result<Option<pb::HelloReply>, Error> {
    let mut client = network::lone_client(addr, tls)?;
    let reply = tokio::time::timeout(HELLO_TIMEOUT, client.hello(request)).await;
    Ok(reply.ok().and_then(Result::ok).map(tonic::Response::into_inner))
}

/// Asks to join, one master after the other and the leaders that they name, until one agrees.
///
/// Returns the cluster id, and the node id that the leader has assigned.
async fn join(
    peers: &[String],
    me: &MasterNode,
    tls: Option<&Tls>,
) -> Result<(String, u64), Error> {
    let until = Instant::now() + JOIN_TIMEOUT;
    let mut hint: Option<String> = None;
    let mut refusal = None;

    while Instant::now() < until {
        for addr in hint.take().iter().chain(peers) {
            let mut client = network::lone_client(addr, tls)?;
            let request = pb::AdmitRequest {
                member: Some(wire::node_to(me)),
                protocol: crate::network::PROTOCOL,
            };

            match tokio::time::timeout(HELLO_TIMEOUT * 10, client.admit(request)).await {
                Ok(Ok(reply)) => {
                    let reply = reply.into_inner();
                    match reply.leader {
                        Some(leader) => hint = Some(leader.raft_addr),
                        None => return Ok((reply.cluster_id, reply.node_id)),
                    }
                }
                Ok(Err(status)) if status.code() == tonic::Code::FailedPrecondition => {
                    return Err(Error::JoinRefused(status.message().to_owned()));
                }
                Ok(Err(status)) => refusal = Some(status.message().to_owned()),
                Err(_) => {}
            }
        }

        tokio::time::sleep(RETRY_PAUSE).await;
    }

    Err(refusal.map_or(Error::NobodyAnswered, Error::JoinRefused))
}

/// Asks the leader to make this learner a voter, until it is one.
async fn become_voter(raft: Raft, peers: Arc<Peers>, stop: CancellationToken) {
    let me = peers.identity().node_id;
    loop {
        let metrics = raft.metrics().borrow_watched().clone();
        let membership = &metrics.membership_config;
        if membership.voter_ids().any(|voter| voter == me) {
            return;
        }

        let leader = metrics
            .current_leader
            .and_then(|leader| membership.get_node(&leader).map(|node| (leader, node)));

        if membership.get_node(&me).is_some()
            && let Some((leader, node)) = leader
            && let Ok(mut client) = peers.client(&node.raft_addr, Traffic::Control)
        {
            let request = pb::PromoteRequest { header: Some(peers.header(leader)) };
            if let Err(status) = client.promote(request).await {
                tracing::info!(leader, reason = status.message(), "not a voter yet");
            }
        }

        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(RETRY_PAUSE) => {}
        }
    }
}

/// Serves peers until `stop`. Then the remaining connections are dropped.
async fn answer_peers(
    listener: TcpListener,
    service: PeerService,
    gate: Gate,
    tls: Option<Tls>,
    stop: CancellationToken,
) {
    let service = RaftPeerServer::new(service)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let shutdown = Shutdown { drain: stop, kill: CancellationToken::new() };
    let _connections = shutdown.kill.clone().drop_guard();

    serve::serve_peers(
        listener,
        Routes::new(InterceptedService::new(service, gate)).into_axum_router(),
        tls,
        shutdown,
    )
    .await;
}
