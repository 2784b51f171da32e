//! Starts the parts of the process. Whatever can be wrong with the flags fails before the proxy attaches, because
//! every cutover waits for an attached proxy.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context, Result};
use dm_config::{
    logging::RawLog,
    server_tls::{RawTls, TlsPaths},
};
use dm_proto::proxy::Hello;
use dm_proxy_sessions::{
    Options, Service,
    login::{Authenticator, ClientTls},
};
use dm_runtime::{
    Shutdown, Tasks,
    metrics::Metrics,
    probes, serve, telemetry,
    tls::{PemFiles, Tls},
    token::{self, Bearer},
    version,
};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use tokio::{
    net::{TcpListener, TcpSocket},
    sync::{mpsc, watch},
};
use tracing::{info, warn};

use crate::{
    accounts::Accounts,
    flags::Flags,
    gatekeeper::{Gatekeeper, View},
    leader::Leader,
    metrics,
    questions::Respondent,
    recording::Recording,
    servers::Servers,
};

/// New clients wait in the kernel's queue during a hold. The kernel limits it to `net.core.somaxconn`.
const BACKLOG: u32 = 65_535;
/// Directives and questions that wait for the gatekeeper.
const INBOX: usize = 64;
/// Holds the token, unless `--token-file` is given.
const TOKEN_ENV: &str = "DM_PROXY_TOKEN";

/// Runs a proxy until it is drained.
///
/// # Errors
/// A flag is wrong, a port is taken, or the leader refuses the proxy at its start.
pub fn start(flags: &Flags) -> Result<()> {
    start_logging(flags).context("start logging")?;
    // A session needs three file descriptors, and the usual soft limit is 1,024.
    let (_, max_files) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, max_files, max_files).context("raise the limit of open files")?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().context("start the runtime")?;
    // The connection to the leader runs on this thread, so busy sessions do not delay it.
    let ended = runtime.block_on(Box::pin(run(flags)));
    runtime.shutdown_timeout(Duration::from_millis(500));
    ended
}

async fn run(flags: &Flags) -> Result<()> {
    let (shutdown, tasks, view) = (Shutdown::on_signals()?, Tasks::new(), watch::Sender::<View>::default());
    let authenticator = Authenticator::new(client_tls(flags)?)?;
    let accounts = Accounts::new(authenticator.clone(), flags.password_file.clone());
    accounts.read_passwords().await?;
    let bearer = token::from_env(TOKEN_ENV)?.as_deref().map(Bearer::new).unwrap_or_default();
    let recording = Recording::start().context("start a thread")?;
    let listener = listen(flags.listen).with_context(|| format!("cannot listen on {}", flags.listen))?;
    let (addr, registry, seen) = (listener.local_addr()?, Metrics::new(), view.subscribe());
    metrics::register(&registry, view.subscribe());
    let readiness = move || seen.borrow().readiness();
    let routes = serve::status_routes(registry).merge(probes::routes(shutdown.clone(), readiness));
    let status_listener = serve::listen_if_set(flags.status_addr.as_deref()).await?;
    let _status_port = status_listener.map(|listener| probes::spawn_status_port(&tasks, listener, routes));

    let hello = hello(flags, addr);
    info!(name = hello.name, task = hello.task, %addr, version = version::VERSION, "dm-proxy starts");
    let is_exposed = !addr.ip().is_loopback();
    if is_exposed {
        warn!(
            %addr,
            "any host that reaches this port can try the accounts that are restricted to this host; protect the port \
             with a firewall. The dry run of a cutover names these accounts"
        );
    }
    let mut leader = Leader::new(hello, flags, cluster_tls(flags)?, bearer);
    let Some(welcome) = shutdown.drain.run_until_cancelled(leader.attach()).await.transpose()? else { return Ok(()) };
    let served = async {
        let servers = Servers::decode(welcome)?;
        let [source, target] = servers.for_sessions(flags)?;
        let recorder = (!flags.no_workload).then(|| recording.recorders());
        let (service, sessions) = Service::new(listener, Options { source, target, authenticator, recorder });
        let (orders, inbox) = mpsc::channel(INBOX);
        let respondent = Arc::new(Respondent { sessions, accounts, recording, servers: servers.clone(), is_exposed });
        tokio::select! {
            biased;
            () = shutdown.kill.cancelled() => {}
            () = Gatekeeper::new(respondent, view.clone(), shutdown.drain.clone()).run(inbox, &tasks) => {}
            never = leader.follow(&servers, &orders, &view) => match never {},
            _ = service.run(shutdown.drain.clone()) => {}
        }
        Ok(())
    };
    let ended = served.await;
    leader.leave().await;
    info!("dm-proxy ends");
    ended
}

fn start_logging(flags: &Flags) -> Result<()> {
    let (log_level, log_file, log_format) = (flags.log_level.clone(), flags.log_file.clone(), flags.log_format.clone());
    let log = RawLog { log_level, log_file, log_format, log_rotate: None }.finish()?;
    Ok(telemetry::start(&telemetry::LogOptions {
        level: log.level.as_str().to_owned(),
        file: log.file.unwrap_or_default(),
        format: log.format.as_str().to_owned(),
        rotate: log.rotate.as_str().to_owned(),
    })?)
}

fn listen(addr: SocketAddr) -> io::Result<TcpListener> {
    let socket = if addr.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(addr)?;
    socket.listen(BACKLOG)
}

fn hello(flags: &Flags, addr: SocketAddr) -> Hello {
    let instance_uuid = uuid::Uuid::new_v4().to_string();
    // The address proves that a predecessor has ended, so a host without a name must not resemble another one.
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_else(|_| instance_uuid.clone());
    let is_on_every_host = addr.ip().is_unspecified() || addr.ip() == Ipv4Addr::LOCALHOST;
    Hello {
        name: flags.name.as_deref().unwrap_or(host.trim()).to_owned(),
        instance_uuid,
        address: if is_on_every_host { format!("{}:{}", host.trim(), addr.port()) } else { addr.to_string() },
        task: flags.task.clone(),
        cluster_id: String::new(),
        version: version::VERSION.to_owned(),
    }
}

fn cluster_tls(flags: &Flags) -> Result<Option<Tls>> {
    let (ssl_ca, ssl_cert, ssl_key) = (flags.ssl_ca.clone(), flags.ssl_cert.clone(), flags.ssl_key.clone());
    let paths = RawTls { ssl_ca, ssl_cert, ssl_key, cert_allowed_cn: None }.finish()?;
    let tls = paths.map(|TlsPaths { ca, cert, key, allowed_cn }| Tls::load(PemFiles { ca, cert, key, allowed_cn }));
    tls.transpose().context("set up TLS to the masters")
}

fn client_tls(flags: &Flags) -> Result<ClientTls> {
    let (Some(cert), Some(key)) = (&flags.listen_ssl_cert, &flags.listen_ssl_key) else {
        return Ok(ClientTls::SelfSigned);
    };
    let chain = CertificateDer::pem_file_iter(cert).and_then(Iterator::collect).context("read --listen-ssl-cert")?;
    let config = rustls::ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(chain, PrivateKeyDer::from_pem_file(key).context("read --listen-ssl-key")?)
        .context("use --listen-ssl-cert with --listen-ssl-key")?;
    Ok(ClientTls::Certificate(Arc::new(config)))
}
