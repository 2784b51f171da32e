//! Starts a master from its configuration, and stops it.
//!
//! Order: first the port of the API (if it is taken, no log may be touched), then Raft with its own
//! port, the duties (background tasks), the services. At the end a leader finishes its commands and
//! transfers the leadership; then the port closes, the duties stop, the last commands are answered,
//! and Raft closes its store. All of that happens within the limit for draining.
//!
//! The caller's runtime serves the ports and the workers' leases. Raft and the handlers of requests
//! get threads of their own (ADR 91).
//!
//! A lease is a worker's, which heartbeats must renew in time.

pub mod join;
pub(crate) mod original_data;
pub mod restore;
mod tidb_operator;

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use axum::Router;
use dm_access::{browser, owner::Start};
use dm_config::{
    SecretKey,
    master::{InitialMembership, RaftProfile, ResolvedMaster},
    server_tls::TlsPaths,
};
use dm_model::{MasterName, error::Chain};
use dm_raft::{
    Node,
    node::{InitialCluster, Listen, NodeOptions, NodeStart, Profile},
};
use dm_runtime::{
    Shutdown, Tasks,
    metrics::Metrics,
    probes, serve, text_file,
    threads::Threads,
    tls::{self, Tls},
    token, version,
};
use dm_state::command::COMMAND_VERSION;
use tokio::{
    net::TcpListener,
    time::{sleep, timeout},
};
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::{info, warn};

use crate::{
    api::{task::origins, validation::finished_copies},
    authorization::guard::{self, Port},
    cluster::Cluster,
    context::{
        Context, SESSION_TTL,
        access::AccessOptions,
        lanes::{Lane, Lanes},
        operator_pod::Pod,
    },
    cutover,
    error::Error,
    forward, grpc, http,
    leader::{self, evict, webhook::Webhook},
    metrics::MasterMetrics,
};

/// How long each of two waits for commands may take: for those that this leader executes, and for
/// the answers to those that it has forwarded. dmctl repeats a command that is interrupted after
/// that, if it is idempotent.
const COMMANDS_LIMIT: Duration = Duration::from_secs(2);
/// How long a transfer of the leadership at the end may take. After that the others elect a leader.
const HAND_OVER_LIMIT: Duration = Duration::from_secs(2);
/// How long everything else may take to end.
const STOP_LIMIT: Duration = Duration::from_secs(3);
/// How often Raft's statistics go to the gauges.
const METRICS_PERIOD: Duration = Duration::from_secs(1);
/// One thread sends heartbeats while the other applies entries.
const N_RAFT_THREADS: usize = 2;

/// The options of a master.
#[derive(Debug, Clone)]
pub struct BootOptions {
    pub name: MasterName,
    /// `host:port` to listen on for clients and workers.
    pub master_addr: String,
    pub advertise_addr: String,
    /// `host:port` to listen on for probes and metrics without TLS.
    pub status_addr: Option<String>,
    /// `host:port` to listen on for other masters.
    pub peer_addr: String,
    pub advertise_peer_addr: String,
    pub data_dir: PathBuf,
    pub membership: InitialMembership,
    pub webhook: Option<Webhook>,
    /// The shell commands that pause, switch and resume the application's traffic in a cutover, by
    /// task.
    pub traffic: BTreeMap<String, dm_traffic::Commands>,
    pub profile: Profile,
    /// Whether the HTTP API and the console are served.
    pub openapi: bool,
    pub secret_key: Option<SecretKey>,
    pub session_ttl: Duration,
    /// Between masters, workers and clients.
    pub tls: Option<Tls>,
    pub access: AccessOptions,
    /// The newest cluster version to announce: this program's own, or an older one in tests of
    /// upgrades.
    pub knows_version: u32,
    /// What `config master` shows.
    pub config_text: String,
}

impl BootOptions {
    /// Reads the key file and allows the external passwords. Fails for settings that this version
    /// does not support.
    pub fn of_config(config: ResolvedMaster) -> Result<Self, Error> {
        let config_text = config.to_toml();
        let tls = config.tls.map(|paths| {
            let TlsPaths { ca, cert, key, allowed_cn } = paths;
            Tls::load(tls::PemFiles { ca, cert, key, allowed_cn })
        });

        let secret_key = match &config.secret_key_path {
            None => None,
            Some(path) => {
                let text = text_file::read(path)
                    .map_err(|source| Error::ReadFile { path: path.clone(), source })?;
                Some(SecretKey::parse(&text)?)
            }
        };

        let settings = token::member::establish(Start {
            addrs: &[config.master_addr.clone(), first_authority(&config.peer_urls)],
            is_master: true,
            has_tls: tls.is_some(),
            trusts_network: config.trusts_network,
            ..Start::default()
        })?;
        dm_mysql::password::allow(&config.allowed_passwords);

        let access = AccessOptions {
            settings,
            allowed_hosts: config.allowed_hosts,
            operator_pod: Pod::from_env(),
            web_addr: config.web_addr,
            proxy_port: match [serve::PROXY_PORT_ADDR_ENV, serve::PROXY_PORT_CERT_ENV]
                .map(std::env::var)
            {
                [Ok(addr), Ok(certificate)] => Some((addr, Tls::pinned_server(&certificate)?)),
                _ => None,
            },
            worker_cert_name: config.worker_cert_name,
            is_loopback: browser::is_loopback(&config.master_addr),
        };

        Ok(Self {
            peer_addr: first_authority(&config.peer_urls),
            advertise_peer_addr: first_authority(&config.advertise_peer_urls),
            name: config.name,
            master_addr: config.master_addr,
            advertise_addr: config.advertise_addr,
            status_addr: config.status_addr,
            data_dir: config.data_dir.into(),
            membership: config.membership,
            webhook: config.webhook.as_ref().map(Webhook::new).transpose()?,
            traffic: config
                .cutover
                .into_iter()
                .map(|(task, section)| (task, section.into()))
                .collect(),
            openapi: config.openapi,
            profile: match config.raft_profile {
                RaftProfile::Lan => Profile::Lan,
                RaftProfile::Fast => Profile::Fast,
                RaftProfile::Wan => Profile::Wan,
            },
            secret_key,
            session_ttl: SESSION_TTL,
            tls: tls.transpose()?,
            access,
            knows_version: COMMAND_VERSION,
            config_text,
        })
    }
}

/// The first URL of a member is used.
pub(crate) fn first_authority(urls: &[String]) -> String {
    urls.first().map(|url| authority(url)).unwrap_or_default()
}

/// Names and peer addresses of members.
pub(crate) fn initial_members(
    members: &BTreeMap<MasterName, Vec<String>>,
) -> Vec<(String, String)> {
    members.iter().map(|(name, urls)| (name.to_string(), first_authority(urls))).collect()
}

/// `http://host:port` → `host:port`.
pub(crate) fn authority(url: &str) -> String {
    url.split_once("://").map_or(url, |(_, rest)| rest).trim_end_matches('/').to_owned()
}

/// A running master.
pub struct RunningMaster {
    context: Context,
    shutdown: Shutdown,
    duties: Tasks,
    stop_duties: CancellationToken,
    server: tokio::task::JoinHandle<()>,
    server_shutdown: Shutdown,
    status_port: Option<DropGuard>,
    _lane_threads: [Threads; 4],
    _raft_threads: Threads,
}

impl RunningMaster {
    /// Starts everything. Returns when both ports are open, which is before there is a leader.
    pub async fn start(options: BootOptions, shutdown: Shutdown) -> Result<Self, Error> {
        original_data::refuse(&options.data_dir)?;
        let listener = serve::listen(&options.master_addr).await?;
        let api_addr = listener
            .local_addr()
            .map_err(|source| Error::Listen { addr: options.master_addr.clone(), source })?;
        if options.access.settings.owner_token.is_some() && options.access.is_loopback {
            // dmctl would prefer the token that a killed `dmctl migrate` has left for this port.
            let _absent = token::file::of_migration(api_addr.port()).map(std::fs::remove_file);
        }
        let web = serve::listen_if_set(options.access.web_addr.as_deref()).await?;

        let proxies =
            serve::listen_if_set(options.access.proxy_port.as_ref().map(|(addr, _)| addr.as_str()))
                .await?;
        let status = serve::listen_if_set(options.status_addr.as_deref()).await?;
        let metrics = Metrics::with_certificates(tls::CertificateSource::of(options.tls.as_ref()));
        let master_metrics = MasterMetrics::default();
        master_metrics.register(&metrics);

        let no_threads = |error: std::io::Error| Error::Fatal {
            reason: format!("cannot start threads: {error}"),
        };

        let raft_threads = Threads::start_preferred("raft", N_RAFT_THREADS).map_err(no_threads)?;
        let (lanes, lane_threads) = Lanes::start().map_err(no_threads)?;
        let node = raft_threads.host(Box::pin(open_raft(&options))).await?;
        let context = Context::new(
            options.name.clone(),
            options.advertise_addr.clone(),
            Cluster::new(node),
            options.secret_key.clone(),
            options.session_ttl,
            options.tls.clone(),
            master_metrics,
            lanes.clone(),
            options.access.clone(),
            options.knows_version,
            options.config_text.clone(),
            options.traffic.clone(),
        );

        let duties = Tasks::new();
        let stop_duties = CancellationToken::new();
        {
            // A cutover parses task files and compares schemas, which must not delay a lease.
            let _entered = lanes.runtime(Lane::Urgent).enter();
            duties.spawn("cutovers", cutover::supervise(context.clone(), stop_duties.clone()));
        }

        {
            let _entered = lanes.runtime(Lane::Commands).enter();
            let results = finished_copies::supervise(context.clone(), stop_duties.clone());
            duties.spawn("finished-copies", results);
        }

        duties.spawn(
            "leader",
            leader::supervise(context.clone(), options.webhook.clone(), stop_duties.clone()),
        );
        {
            // It parses task files, which must not delay a lease.
            let _entered = lanes.runtime(Lane::Commands).enter();
            duties.spawn("origins", origins::supervise(context.clone(), stop_duties.clone()));
        }

        duties.spawn("links", grpc::links::maintain(context.clone(), stop_duties.clone()));
        duties.spawn("audit", grpc::audit::drain_backlog(context.clone(), stop_duties.clone()));
        {
            // A log file on a hanging disk blocks every thread that logs. As long as this master
            // sends heartbeats, it must also be able to hand over.
            let _entered = raft_threads.handle().enter();
            duties.spawn("evict", evict::run(context.clone(), stop_duties.clone()));
        }

        if options.access.operator_pod.is_some() {
            duties.spawn(
                "cancel eviction",
                tidb_operator::cancel_eviction(context.clone(), stop_duties.clone()),
            );
        }

        duties.spawn("metrics", publish_metrics(context.clone(), stop_duties.clone()));
        let cluster = context.cluster.clone();
        let monitoring = serve::status_routes(metrics)
            .merge(probes::routes(shutdown.clone(), move || cluster.readiness()));

        let status_port = status.map(|listener| {
            probes::spawn_status_port(&context.tasks, listener, lanes.dispatch(monitoring.clone()))
        });
        let (server, server_shutdown) =
            start_server(&context, monitoring, listener, web, proxies, &options);

        info!(
            name = %options.name,
            api = %api_addr,
            peer = %context.cluster.node().peer_addr(),
            "dm-master runs"
        );

        Ok(Self {
            context,
            shutdown,
            duties,
            stop_duties,
            server,
            server_shutdown,
            status_port,
            _lane_threads: lane_threads,
            _raft_threads: raft_threads,
        })
    }

    pub fn context(&self) -> &Context {
        &self.context
    }

    /// Runs until it is told to drain, or until Raft cannot continue.
    pub async fn run(self) -> Result<(), Error> {
        let fatal = tokio::select! {
            () = self.shutdown.drain.cancelled() => None,
            () = self.shutdown.kill.cancelled() => None,
            reason = self.context.cluster.node().fatal() => Some(reason),
        };

        let kill = self.shutdown.kill.clone();
        tokio::select! {
            () = self.stop(fatal.is_none()) => {}
            () = kill.cancelled() => warn!("ended without finishing"),
        }

        match fatal {
            None => Ok(()),
            Some(reason) => Err(Error::Broken(reason)),
        }
    }

    /// `hand_over` is false if Raft has failed, so that nothing can be committed or transferred any
    /// more.
    async fn stop(self, hand_over: bool) {
        if hand_over && timeout(STOP_LIMIT, cutover::wind_down(&self.context)).await.is_err() {
            warn!("a cutover is left to the next leader");
        }

        if hand_over {
            if timeout(COMMANDS_LIMIT, self.context.commands.finish_executing()).await.is_err() {
                warn!("commands are still executing, and may fail when the leadership ends");
            }
            hand_leadership_over(&self.context).await;
        }

        self.stop_duties.cancel();
        self.server_shutdown.drain.cancel();

        if timeout(STOP_LIMIT, self.duties.finish()).await.is_err() {
            warn!("duties did not end in time");
        }
        if timeout(COMMANDS_LIMIT, self.context.commands.finish_answering()).await.is_err() {
            warn!("commands were not answered in time");
        }

        if timeout(STOP_LIMIT / 3, self.server).await.is_err() {
            // End the long-lived streams that their clients have not closed.
            self.server_shutdown.kill.cancel();
        }

        self.context.cluster.node().shutdown().await;
        drop(self.status_port);
        info!("dm-master has ended");
    }
}

async fn hand_leadership_over(context: &Context) {
    let node = context.cluster.node();
    if !node.leadership().borrow().is_leader() {
        return;
    }
    let Some(to) = evict::successor(context) else { return };

    info!(to, "handing leadership over before the end");
    match timeout(HAND_OVER_LIMIT, node.transfer_leader(to)).await {
        Ok(Ok(transfer)) => {
            info!(
                leader = transfer.leader,
                gap_ms = transfer.gap.as_millis(),
                "leadership handed over"
            )
        }
        Ok(Err(error)) => {
            warn!(error = %Chain(&error), "leadership was not handed over, the others elect")
        }
        Err(_) => warn!("leadership was not handed over in time, the others elect"),
    }
}

fn start_server(
    context: &Context,
    monitoring: Router,
    listener: TcpListener,
    web: Option<TcpListener>,
    proxies: Option<TcpListener>,
    options: &BootOptions,
) -> (tokio::task::JoinHandle<()>, Shutdown) {
    let tls = options.tls.clone();
    let router = grpc::routes(context)
        .merge(forward::greeting(context))
        .merge(monitoring)
        .fallback(grpc::nobody_answers);
    let router = if options.openapi {
        // The console starts a task that refreshes its status.
        let _entered = context.lanes.runtime(Lane::Ordinary).enter();
        router.merge(http::routes(context))
    } else {
        router
    };

    let routes_of = |port| context.lanes.dispatch(guard::protect(router.clone(), context, port));
    let shutdown = Shutdown::new();
    if let Some(web) = web {
        let tls = tls.as_ref().map(Tls::without_client_certificates);
        context
            .tasks
            .spawn("web", serve::serve_with(web, routes_of(Port::Web), tls, shutdown.clone()));
    }

    if let Some((proxies, (_, tls))) = proxies.zip(options.access.proxy_port.clone()) {
        context.tasks.spawn(
            "proxies",
            serve::serve_with(proxies, routes_of(Port::Proxies), Some(tls), shutdown.clone()),
        );
    }

    let server = context
        .tasks
        .spawn("api", serve::serve_with(listener, routes_of(Port::Main), tls, shutdown.clone()));
    (server, shutdown)
}

async fn open_raft(options: &BootOptions) -> Result<Node, Error> {
    let is_pod = options.access.operator_pod.is_some();
    if is_pod {
        tidb_operator::check_mark(&options.data_dir).await?;
    }

    let start = match &options.membership {
        InitialMembership::Bootstrap(members) => {
            NodeStart::Bootstrap(InitialCluster::new(initial_members(members)))
        }
        InitialMembership::Auto(members) => {
            NodeStart::BootstrapOrJoin(InitialCluster::new(initial_members(members)))
        }
        InitialMembership::Existing(members) => {
            let others = initial_members(members)
                .into_iter()
                .filter(|(name, _)| name != options.name.as_str());
            NodeStart::Join(others.map(|(_, addr)| addr).collect())
        }
        // After a restart, the store knows the peers, so no other master has to be running.
        InitialMembership::Join(_) if Node::has_joined(&options.data_dir).await? => {
            NodeStart::Join(Vec::new())
        }
        InitialMembership::Join(clients) => {
            NodeStart::Join(join::peers_of(clients, options.tls.clone()).await?)
        }
    };

    let peer = std::net::TcpListener::bind(listen_addr(&options.peer_addr))
        .map_err(|source| Error::Listen { addr: options.peer_addr.clone(), source })?;
    let mut raft = NodeOptions::new(
        options.name.to_string(),
        options.data_dir.clone(),
        options.advertise_peer_addr.clone(),
        start,
    );
    raft.api_addr = options.advertise_addr.clone();

    raft.version = version::VERSION.to_owned();
    raft.knows_version = options.knows_version;
    raft.listen = Listen::Bound(peer);
    raft.profile = options.profile;
    raft.tls = options.tls.clone();
    raft.access = options.access.settings;

    let node = Node::open(raft).await?;
    if is_pod && let Err(error) = tidb_operator::mark_as_member(&options.data_dir) {
        node.shutdown().await;
        return Err(error);
    }

    Ok(node)
}

fn listen_addr(addr: &str) -> String {
    if addr.starts_with(':') { format!("0.0.0.0{addr}") } else { addr.to_owned() }
}

async fn publish_metrics(context: Context, stop: CancellationToken) {
    loop {
        context.metrics.show_raft(&context.cluster.node().stats());
        context.metrics.show_cpu();
        tokio::select! {
            () = stop.cancelled() => return,
            () = sleep(METRICS_PERIOD) => {}
        }
    }
}
