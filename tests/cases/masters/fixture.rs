//! Masters on loopback ports, each with a folder of its own.

use std::{collections::BTreeMap, net::TcpListener, time::Duration};

use dm_access::Settings;
use dm_config::master::InitialMembership;
use dm_master::{
    BootOptions, Error, RunningMaster,
    context::{Context, access::AccessOptions, lanes::Lane},
};
use dm_model::MasterName;
use dm_proto::{
    meta::meta_client::MetaClient,
    pb::{self, master_client::MasterClient},
};
use dm_raft::node::Profile;
use dm_runtime::Shutdown;
use dm_state::{Command, command::COMMAND_VERSION};
use tokio::{task::JoinHandle, time::sleep};
use tonic::{Code, Request, client::Grpc, codegen::http::uri::PathAndQuery, transport::Channel};
use tonic_prost::ProstCodec;

const LOOK: Duration = Duration::from_millis(20);

pub(crate) struct Masters {
    running: BTreeMap<String, Running>,
    _folder: tempfile::TempDir,
}

struct Running {
    addr: String,
    options: BootOptions,
    context: Context,
    shutdown: Shutdown,
    done: JoinHandle<Result<(), Error>>,
}

impl Running {
    async fn start(options: BootOptions) -> Self {
        let shutdown = Shutdown::new();
        let master = RunningMaster::start(options.clone(), shutdown.clone()).await.unwrap();
        let context = master.context().clone();
        let done = tokio::spawn(master.run());
        Self { addr: options.master_addr.clone(), options, context, shutdown, done }
    }
}

/// An address with a port that is free at this moment.
fn free_addr() -> String {
    TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string()
}

impl Masters {
    pub(crate) async fn start(n: usize, session_ttl: Duration) -> Self {
        Self::start_with(n, session_ttl, None, |_| COMMAND_VERSION).await
    }

    /// `level`: the newest cluster version that each master says it knows, by its number from 1.
    pub(crate) async fn start_with(
        n: usize,
        session_ttl: Duration,
        admin_token: Option<dm_access::Digest>,
        level: impl Fn(usize) -> u32,
    ) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let name = |at: usize| MasterName::parse(format!("m{at}")).unwrap();
        let peers: BTreeMap<MasterName, Vec<String>> =
            (1..=n).map(|at| (name(at), vec![format!("http://{}", free_addr())])).collect();
        let mut running = BTreeMap::new();
        let settings = Settings { admin_token, trusts_network: true, ..Settings::default() };

        for (at, (name, urls)) in (1..).zip(&peers) {
            let api = free_addr();
            let peer = urls[0].trim_start_matches("http://").to_owned();
            let options = BootOptions {
                name: name.clone(),
                master_addr: api.clone(),
                advertise_addr: api.clone(),
                webhook: None,
                traffic: BTreeMap::new(),
                peer_addr: peer.clone(),
                advertise_peer_addr: peer,
                data_dir: folder.path().join(name.as_str()),
                status_addr: None,
                membership: InitialMembership::Bootstrap(peers.clone()),
                // on a busy machine there must be no unwanted election
                profile: Profile::Wan,
                openapi: true,
                secret_key: None,
                session_ttl,
                tls: None,
                access: AccessOptions { settings, ..AccessOptions::default() },
                knows_version: level(at),
                config_text: String::new(),
            };

            running.insert(name.to_string(), Running::start(options).await);
        }

        Self { running, _folder: folder }
    }

    pub(crate) fn addresses(&self) -> Vec<String> {
        self.running.values().map(|running| running.addr.clone()).collect()
    }

    fn leader(&self) -> Option<(&String, &Running)> {
        self.running.iter().find(|(_, running)| running.context.leading.borrow().is_some())
    }

    pub(crate) async fn wait_leader(&self) {
        while self.leader().is_none() {
            sleep(LOOK).await;
        }
    }

    /// The client address of a master that does not lead.
    pub(crate) fn follower_addr(&self) -> String {
        self.running
            .values()
            .find(|running| running.context.leading.borrow().is_none())
            .unwrap()
            .addr
            .clone()
    }

    /// Blocks every thread for ordinary requests on the masters at `addrs`, until the result is
    /// dropped.
    pub(crate) async fn occupy_ordinary_lanes(
        &self,
        addrs: &[String],
    ) -> Vec<std::sync::mpsc::Sender<()>> {
        let mut releases = Vec::new();
        for running in self.running.values().filter(|running| addrs.contains(&running.addr)) {
            let runtime = running.context.lanes.runtime(Lane::Ordinary);
            for _ in 0..runtime.metrics().num_workers() {
                let (release, released) = std::sync::mpsc::channel::<()>();
                let (started_tx, started) = tokio::sync::oneshot::channel();
                runtime.spawn(async move {
                    started_tx.send(()).unwrap();
                    let _dropped = released.recv();
                });
                started.await.unwrap();
                releases.push(release);
            }
        }

        releases
    }

    pub(crate) async fn propose(&self, command: Command) {
        let leading = self
            .leader()
            .and_then(|(_, running)| running.context.leading.borrow().clone())
            .unwrap();
        leading.propose(command).await.unwrap();
    }

    pub(crate) async fn client(&self, addr: &str) -> MasterClient<Channel> {
        let channel =
            Channel::from_shared(format!("http://{addr}")).unwrap().connect().await.unwrap();
        MasterClient::new(channel).max_encoding_message_size(8 << 20)
    }

    pub(crate) async fn meta(&self, addr: &str) -> MetaClient<Channel> {
        MetaClient::connect(format!("http://{addr}")).await.unwrap()
    }

    pub(crate) async fn query_status(&self, task: &str) -> pb::QueryStatusListResponse {
        let request = pb::QueryStatusListRequest { name: task.to_owned(), sources: Vec::new() };
        let addr = self.addresses().pop().unwrap();
        loop {
            let answer =
                self.client(&addr).await.query_status(request.clone()).await.unwrap().into_inner();
            let is_running = |source: &pb::QueryStatusResponse| {
                source.sub_task_status.iter().all(|subtask| subtask.stage() == pb::Stage::Running)
            };
            if answer.sources.iter().all(is_running) {
                return answer;
            }

            sleep(LOOK).await;
        }
    }

    /// Asks a master that is neither the old nor the new leader, as a client may.
    pub(crate) async fn transfer_to_another(&self) -> pb::TransferLeaderResponse {
        let (leader, _) = self.leader().unwrap();
        let mut others = self.running.iter().filter(|(name, _)| *name != leader);
        let (to, _) = others.next().unwrap();
        let (_, via) = others.next().unwrap();
        let request = pb::TransferLeaderRequest { name: to.clone(), ..Default::default() };
        self.client(&via.addr).await.transfer_leader(request).await.unwrap().into_inner()
    }

    /// Restarts a master as a program that knows this cluster version.
    pub(crate) async fn upgrade(&mut self, name: &str, knows_version: u32) {
        let options = BootOptions { knows_version, ..self.running[name].options.clone() };
        self.stop(name).await;
        self.running.insert(name.to_owned(), Running::start(options).await);
    }

    /// Waits until all masters have this cluster version.
    pub(crate) async fn wait_version(&self, version: u32) {
        while !self
            .running
            .values()
            .all(|one| one.context.cluster.local().cluster().version == version)
        {
            sleep(LOOK).await;
        }
    }

    /// Calls a method by its path with an empty message. Returns the code of the answer.
    pub(crate) async fn ask(&self, addr: &str, path: &str) -> Code {
        let channel =
            Channel::from_shared(format!("http://{addr}")).unwrap().connect().await.unwrap();
        let mut grpc = Grpc::new(channel);
        grpc.ready().await.unwrap();

        let codec: ProstCodec<pb::EncryptRequest, pb::EncryptResponse> = ProstCodec::default();
        let path = PathAndQuery::try_from(path.to_owned()).unwrap();

        // every kind of method accepts one message and a stream of answers
        let request = Request::new(tokio_stream::once(pb::EncryptRequest::default()));
        match grpc.streaming(request, path, codec).await {
            Ok(answer) => match answer.into_inner().message().await {
                Ok(_) => Code::Ok,
                Err(status) => status.code(),
            },
            Err(status) => status.code(),
        }
    }

    pub(crate) async fn stop(&mut self, name: &str) {
        let running = self.running.remove(name).unwrap();
        running.shutdown.drain.cancel();
        running.done.await.unwrap().unwrap();
        drop(running.context);
        assert!(TcpListener::bind(&running.addr).is_ok(), "the port is free");
    }

    pub(crate) async fn stop_all(&mut self) {
        for name in self.running.keys().cloned().collect::<Vec<_>>() {
            self.stop(&name).await;
        }
    }

    pub(crate) async fn wait_offline(&self, worker: &str) {
        let worker = dm_model::WorkerName::parse(worker).unwrap();
        loop {
            let state = self.running.values().next().unwrap().context.cluster.local();
            if state.session_of(&worker).is_none() {
                return;
            }
            sleep(LOOK).await;
        }
    }
}
