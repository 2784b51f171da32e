//! Starts the parts of the process. Whatever can be wrong with the flags fails before the proxy
//! attaches or replaces another, because every cutover waits for an attached proxy.
//!
//! A proxy is *attached* once the leader has registered it and answered with a `Welcome`, which
//! names the two servers. A successor is a new process that takes over the ports of a running one,
//! its predecessor.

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
use dm_proto::proxy::{Hello, Welcome};
use dm_proxy_gate::Directive;
use dm_proxy_mirror::{Mirror, Tap};
use dm_proxy_sessions::{
    Options, Recorder, Service,
    login::{Authenticator, ClientTls},
};
use dm_runtime::{
    Shutdown, Tasks,
    metrics::Metrics,
    probes, serve, telemetry, text_file,
    tls::{CertificateSource, Certificates, PemFiles, Tls},
    token::{self, Bearer},
    version,
};
use futures::FutureExt;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use tokio::{
    net::{TcpListener, TcpSocket},
    signal::unix::{SignalKind, signal},
    sync::{mpsc, watch},
    time::timeout,
};
use tracing::{info, warn};

use crate::{
    accounts::Accounts,
    charsets::Charsets,
    flags::Flags,
    gate_driver::{GateDriver, View},
    handover::{InheritedSockets, Offer},
    leader::Leader,
    metrics,
    questions::QuestionHandler,
    recording::Recording,
    servers::Servers,
    store::{SideWriter, Store, Stored},
};

/// New clients wait in the kernel's queue during a hold. The kernel limits it to
/// `net.core.somaxconn`.
const BACKLOG: u32 = 65_535;
/// Directives and questions that wait for the `GateDriver`.
const INBOX: usize = 64;
/// Holds the token, unless `--token-file` is given.
const TOKEN_ENV: &str = "DM_PROXY_TOKEN";
/// How long the sessions of a replaced proxy may end by themselves, as those of a web request do,
/// before it drains.
const LINGER: Duration = Duration::from_secs(3);
/// Longer than a predecessor needs to drain and to leave.
const EXIT_LIMIT: Duration = Duration::from_secs(15);

/// What clients are told while the proxy has neither a leader nor a stored side.
const NO_SIDE: &str = "the active server is unknown, because this proxy is new or was stopped \
                       during a cutover, and no dm-master has accepted it; start the masters, \
                       or `dmctl migrate`";

struct Ports {
    application: TcpListener,
    status: Option<TcpListener>,
    /// A predecessor has left the stored side to this process, and may still have sessions.
    is_successor: bool,
}

/// Why the proxy has stopped serving.
enum End {
    Stopped,
    Replaced,
}

/// Runs a proxy until it is drained or replaced.
///
/// # Errors
/// A flag is wrong, a port is taken, or the leader refuses the proxy at its start.
pub fn start(flags: &Flags) -> Result<()> {
    start_logging(flags).context("start logging")?;

    // A session needs three file descriptors, and the usual soft limit is 1,024.
    let (_, max_files) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, max_files, max_files)
        .context("raise the limit of open files")?;

    // The leader takes a new proxy with the same address as proof that the earlier one has ended.
    // So a host without a name gets a random one, which no other host has.
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname")
        .unwrap_or_else(|_| uuid::Uuid::new_v4().to_string());

    // The store's file lock shows a successor that this process may still have sessions, so the
    // store must outlive the runtime.
    let store = Arc::new(Store::open(flags, host.trim())?);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .context("start the runtime")?;

    // The connection to the leader runs on this thread, so busy sessions do not delay it.
    let ended = runtime.block_on(Box::pin(run(flags, host.trim(), &store)));
    runtime.shutdown_timeout(Duration::from_millis(500));
    ended
}

async fn run(flags: &Flags, host: &str, store: &Arc<Store>) -> Result<()> {
    let shutdown = Shutdown::on_signals()?;
    let tasks = Tasks::new();
    let view = watch::Sender::<View>::default();
    let mut interrupt = signal(SignalKind::interrupt())?;
    let (client_tls, listener_certificates) = client_tls(flags)?;
    let authenticator = Authenticator::new(client_tls)?;
    let accounts = Accounts::new(authenticator.clone(), flags.password_file.clone());
    accounts.read_passwords().await?;

    let bearer = token::from_env(TOKEN_ENV)?.as_deref().map(Bearer::new);
    let recording = Recording::start(!flags.no_workload && store.has_lost_statements())
        .context("start a thread")?;
    let certificates = CertificateSource { tls: cluster_tls(flags)?, fixed: listener_certificates };

    let Ports { application: listener, status: status_listener, is_successor } =
        open_ports(flags, store).await?;
    let offer = Offer::new(&listener, status_listener.as_ref())?;
    let addr = listener.local_addr()?;
    let registry = Metrics::with_certificates(certificates.clone());
    let seen = view.subscribe();
    metrics::register(&registry, view.subscribe());

    let readiness = move || seen.borrow().readiness();
    let routes = serve::status_routes(registry).merge(probes::routes(shutdown.clone(), readiness));
    let status_port =
        status_listener.map(|listener| probes::spawn_status_port(&tasks, listener, routes));

    let hello = hello(flags, host, addr);
    info!(
        name = hello.name,
        task = hello.task,
        %addr,
        version = version::VERSION,
        "dm-proxy starts"
    );
    authenticator.mark_logins(
        dm_proto::PROXY_ATTRIBUTE,
        format!("{} {}", hello.instance_uuid, hello.address),
    );

    let is_exposed = !addr.ip().is_loopback();
    if is_exposed {
        warn!(
            %addr,
            "any host that reaches this port can try the accounts that are restricted to this \
             host; protect the port with a firewall. The dry run of a cutover names these accounts"
        );
    }

    let mut leader = Leader::new(hello, flags, certificates, bearer);
    let first = Box::pin(first_side(&mut leader, store, &listener, is_successor));
    let Some((welcome, resumed)) = shutdown.drain.run_until_cancelled(first).await.transpose()?
    else {
        return Ok(());
    };

    let decoded = Servers::decode(welcome.clone())
        .and_then(|servers| Ok((servers.for_sessions(flags)?, servers)));
    let ([source, target], servers) = match decoded {
        Ok(decoded) => decoded,
        Err(error) => {
            leader.leave(store).await;
            return Err(error);
        }
    };

    if !flags.no_workload {
        store.note_recording();
    }

    let tap = Tap::default();
    let charsets = Charsets::default();
    let workload = (!flags.no_workload).then(|| recording.clone());
    let recorder = Some(recorders(tap.clone(), charsets.clone(), workload));
    let (service, sessions) =
        Service::new(listener, Options { source, target, authenticator, recorder });

    let (orders, inbox) = mpsc::channel(INBOX);
    let mirror = Mirror::new(tap, sessions.clone());
    let question_handler = Arc::new(QuestionHandler {
        sessions,
        accounts,
        recording,
        charsets,
        mirror,
        servers: servers.clone(),
        is_exposed,
    });

    let side = SideWriter::new(store.clone(), welcome);
    let gate_driver =
        GateDriver::start(question_handler, side, resumed, view.clone(), shutdown.drain.clone())
            .await;

    let follow = async {
        store.outlast_predecessor().await;
        leader.follow(&servers, &orders, &view).await
    };
    let replaced = service.replaced();
    let mut serving = service.run(shutdown.drain.clone());

    // One task polls all of these, so the `GateDriver` reports and stores nothing after the offer
    // is taken.
    let end = tokio::select! {
        biased;
        () = shutdown.kill.cancelled() => End::Stopped,
        () = gate_driver.run(inbox, &tasks) => End::Stopped,
        never = follow => match never {},
        () = offer.until_taken(store, &view, &shutdown.drain) => End::Replaced,
        () = &mut serving => End::Stopped,
    };

    match end {
        End::Stopped => {
            drop(serving);
            if flags.leave_on_terminate || interrupt.recv().now_or_never().is_some() {
                leader.leave(store).await;
            } else {
                leader.stay();
            }
        }
        End::Replaced => {
            info!("a new dm-proxy has taken over the port");

            // The successor serves under this process's membership, which must stay silent until it
            // has attached.
            drop((leader, status_port));
            replaced.cancel();

            if timeout(LINGER, &mut serving).await.is_err() {
                shutdown.drain.cancel();
                shutdown.kill.run_until_cancelled(serving).await;
            }
        }
    }

    info!("dm-proxy ends");

    Ok(())
}

/// Creates the recorders of each session. The mirror's comes first, because it measures the time
/// since the command.
fn recorders(
    tap: Tap,
    charsets: Charsets,
    recording: Option<Recording>,
) -> Arc<dyn Fn() -> Box<dyn Recorder> + Send + Sync> {
    Arc::new(move || -> Box<dyn Recorder> {
        let mut all = vec![tap.recorder(), charsets.recorder()];
        all.extend(recording.as_ref().map(Recording::recorder));
        Box::new(all)
    })
}

/// Takes the ports of a running proxy, or else binds them.
async fn open_ports(flags: &Flags, store: &Store) -> Result<Ports> {
    let bind = || {
        listen(flags.listen).with_context(|| {
            format!(
                "cannot listen on {} (a running dm-proxy is replaced only with the same --task, \
                 --listen and --data-dir, and not during a cutover)",
                flags.listen
            )
        })
    };

    let status_addr = flags.status_addr.as_deref();
    let Some(mut inherited) = InheritedSockets::claim(store).await? else {
        let application = bind()?;
        let exited = timeout(EXIT_LIMIT, store.outlast_predecessor()).await;
        exited
            .context("an earlier dm-proxy with this --task and --listen has not exited; kill it")?;

        return Ok(Ports {
            application,
            status: serve::listen_if_set(status_addr).await?,
            is_successor: false,
        });
    };

    info!("this process replaces a running dm-proxy, and attaches when that has exited");
    let application = inherited.take(|addr| addr == flags.listen).map_or_else(bind, Ok)?;
    let status = match inherited
        .take(|addr| status_addr.is_some_and(|own| own.ends_with(&format!(":{}", addr.port()))))
    {
        Some(listener) => Some(listener),
        // The application depends on this process by now.
        None => serve::listen_if_set(status_addr).await.unwrap_or_else(|error| {
            warn!(%error, "this proxy runs without its status port");
            None
        }),
    };

    Ok(Ports { application, status, is_successor: true })
}

/// The servers, and the stored directive if the proxy begins without a leader. Until it knows
/// either, clients get an error.
async fn first_side(
    leader: &mut Leader,
    store: &Store,
    listener: &TcpListener,
    is_successor: bool,
) -> Result<(Welcome, Option<Directive>)> {
    let stored = store.read();
    if let Some(Stored { welcome, directive }) = &stored
        && let Ok(servers) = Servers::decode(welcome.clone())
    {
        leader.announce(&servers, directive.side);
    }

    // The leader takes precedence over the stored side, because an operator may have removed this
    // proxy while it was down. A leader that lacks a cutover which the proxy has seen does not
    // welcome it. A successor must not attach before its predecessor has exited.
    if !is_successor && let Some(welcome) = leader.try_attach().await? {
        return Ok((welcome, None));
    }
    if let Some(Stored { welcome, directive }) = stored {
        leader.resume(&welcome);
        return Ok((welcome, Some(directive)));
    }

    let attach = async {
        store.outlast_predecessor().await;
        leader.attach().await
    };
    tokio::select! {
        biased;
        welcome = attach => Ok((welcome?, None)),
        never = dm_proxy_sessions::refuse(listener, NO_SIDE) => match never {},
    }
}

fn start_logging(flags: &Flags) -> Result<()> {
    let log_level = flags.log_level.clone();
    let log_file = flags.log_file.clone();
    let log_format = flags.log_format.clone();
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

fn hello(flags: &Flags, host: &str, addr: SocketAddr) -> Hello {
    // Such an address does not identify a host, so the host's name takes its place.
    let is_on_every_host = addr.ip().is_unspecified() || addr.ip() == Ipv4Addr::LOCALHOST;
    Hello {
        name: flags.name.as_deref().unwrap_or(host).to_owned(),
        instance_uuid: uuid::Uuid::new_v4().to_string(),
        address: if is_on_every_host {
            format!("{host}:{}", addr.port())
        } else {
            addr.to_string()
        },
        task: flags.task.clone(),
        cluster_id: String::new(),
        server: String::new(),
        is_on_target: false,
        version: version::VERSION.to_owned(),
    }
}

fn cluster_tls(flags: &Flags) -> Result<Option<Tls>> {
    if let Some(fingerprint) = flags.master_fingerprint {
        return Ok(Some(Tls::pinned_client(fingerprint)));
    }

    let ssl_ca = flags.ssl_ca.clone();
    let ssl_cert = flags.ssl_cert.clone();
    let ssl_key = flags.ssl_key.clone();
    let paths = RawTls { ssl_ca, ssl_cert, ssl_key, cert_allowed_cn: None }.finish()?;
    let tls = paths.map(|TlsPaths { ca, cert, key, allowed_cn }| {
        Tls::load(PemFiles { ca, cert, key, allowed_cn })
    });

    tls.transpose().context("set up TLS to the masters")
}

fn client_tls(flags: &Flags) -> Result<(ClientTls, Certificates)> {
    let (Some(cert), Some(key)) = (&flags.listen_ssl_cert, &flags.listen_ssl_key) else {
        return Ok((ClientTls::SelfSigned, Certificates::default()));
    };

    let cert = text_file::read_pem(cert).context("read --listen-ssl-cert")?;
    let key = text_file::read_pem(key).context("read --listen-ssl-key")?;
    let chain = CertificateDer::pem_slice_iter(&cert)
        .collect::<Result<Vec<_>, _>>()
        .context("read --listen-ssl-cert")?;
    let certificates = Certificates::of_listener(&chain);

    let config = rustls::ServerConfig::builder_with_provider(dm_runtime::tls::crypto_provider())
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(
            chain,
            PrivateKeyDer::from_pem_slice(&key).context("read --listen-ssl-key")?,
        )
        .context("use --listen-ssl-cert with --listen-ssl-key")?;

    Ok((ClientTls::Certificate(Arc::new(config)), certificates))
}
