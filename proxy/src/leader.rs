//! The stream to the leader. Its loss changes nothing for the sessions, and once the proxy serves
//! clients, no answer of a master ends the process.
//!
//! A proxy *attaches* by sending a `Hello` on a gRPC stream. The leader answers with a `Welcome`,
//! which names the task's servers and the masters, and from then on every cutover waits for this
//! proxy until it *leaves*.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use dm_access::owner::Purpose;
use dm_model::{ExponentialBackoff, command};
use dm_proto::proxy::{
    Goodbye, Hello, LeaderMessage, ProxyMessage, Welcome, leader_message::Body as Down,
    proxies_client::ProxiesClient, proxy_message::Body as Up,
};
use dm_proxy_gate::Side;
use dm_runtime::{
    channel::{ChannelLimits, Dialer},
    text_file,
    tls::CertificateSource,
    token::{self, Bearer},
};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep, sleep_until, timeout, timeout_at},
};
use tokio_stream::{StreamExt, wrappers::ReceiverStream};
use tonic::Streaming;
use tracing::{error, info, warn};

use crate::{
    flags::Flags,
    gate_driver::{Input, View},
    servers::Servers,
    store::Store,
};

/// The longest wait for a master. The leader sends a directive every second.
const SILENCE: Duration = Duration::from_secs(3);
/// Short, because held clients wait while the proxy looks for a new leader.
const REDIAL: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(10), Duration::from_millis(250));
/// The pause after a refusal that only a person can fix.
const REFUSAL_PAUSE: Duration = Duration::from_secs(5);
/// How long a proxy tries to reach a master at its start, before it decides without them.
const FIRST_ROUND: Duration = Duration::from_secs(1);
/// A stream on which so many messages wait is given up.
const OUTBOX: usize = 64;
/// Limits the memory of [`Leader::logged`].
const MAX_LOGGED: usize = 100;

pub(crate) struct Leader {
    hello: Hello,
    configured: Vec<String>,
    /// In the order in which they are tried. The last leader is at the end, since it has failed by
    /// then.
    masters: Vec<String>,
    dialer: Dialer,
    certificates: CertificateSource,
    token_file: Option<String>,
    /// From `DM_PROXY_TOKEN`. It is sent if there is no `token_file`.
    bearer: Option<Bearer>,
    stream: Option<Stream>,
    /// From now on, a refusal must not end the process.
    is_serving: bool,
    /// The last master has refused because it may lack a cutover. Each attempt makes it log in to
    /// both servers.
    is_outdated: bool,
    /// The failures that were logged since the last welcome.
    logged: BTreeSet<String>,
}

struct Stream {
    outbox: mpsc::Sender<Up>,
    inbox: Streaming<LeaderMessage>,
}

impl Leader {
    pub(crate) fn new(
        hello: Hello,
        flags: &Flags,
        certificates: CertificateSource,
        bearer: Option<Bearer>,
    ) -> Self {
        let dialer = Dialer::new(
            ChannelLimits { connect: SILENCE, ..ChannelLimits::default() },
            certificates.tls.clone(),
        );
        let masters = flags.master_addr.clone();
        let token_file = flags.token_file.clone();

        Self {
            hello,
            configured: masters.clone(),
            masters,
            dialer,
            certificates,
            token_file,
            bearer,
            stream: None,
            is_serving: false,
            is_outdated: false,
            logged: BTreeSet::new(),
        }
    }

    /// Tries each master once. `None`: no leader has answered.
    ///
    /// A master that was reached in time gets [`SILENCE`] for its answer. It may have to query the
    /// source first, and the stored side may be that of an earlier migration.
    ///
    /// # Errors
    /// As [`Self::attach`].
    pub(crate) async fn try_attach(&mut self) -> Result<Option<Welcome>> {
        let reach_by = Instant::now() + FIRST_ROUND;
        for _ in 0..self.masters.len() {
            if let Some(welcome) = self.try_next(reach_by).await? {
                return Ok(Some(welcome));
            }
            if self.is_outdated {
                break;
            }
        }

        Ok(None)
    }

    /// Tries the masters until the leader welcomes this proxy.
    ///
    /// # Errors
    /// Only before the proxy serves clients: the refusal is permanent.
    pub(crate) async fn attach(&mut self) -> Result<Welcome> {
        let mut backoff = REDIAL;
        loop {
            if let Some(welcome) = self.try_next(Instant::now() + SILENCE).await? {
                return Ok(welcome);
            }
            sleep(if self.is_outdated { REFUSAL_PAUSE } else { backoff.after_failure() }).await;
        }
    }

    /// Notes that the proxy serves by the welcome that a predecessor has stored.
    pub(crate) fn resume(&mut self, welcome: &Welcome) {
        self.masters.extend(
            welcome.master_addrs.iter().filter(|addr| !self.configured.contains(addr)).cloned(),
        );
        self.is_serving = true;
    }

    /// Reports the proxy's side in its attempts to attach, until one succeeds.
    pub(crate) fn announce(&mut self, servers: &Servers, side: Side) {
        self.hello.server = servers.address(side).to_owned();
        self.hello.is_on_target = side == Side::Target;
    }

    /// Tries the next master, and the leader that it names.
    async fn try_next(&mut self, reach_by: Instant) -> Result<Option<Welcome>> {
        self.is_outdated = false;
        self.masters.rotate_left(1);
        let mut addr = self.masters.last().cloned().unwrap_or_default();
        let mut is_hinted = false;
        let (reason, is_permanent) = loop {
            match timeout(SILENCE, self.open(&addr, reach_by)).await {
                Ok(Ok((Down::Welcome(welcome), stream))) => {
                    self.on_welcome(addr, &welcome, stream);
                    return Ok(Some(welcome));
                }
                Ok(Ok((Down::Rejected(it), _)))
                    if !is_hinted && !["", &addr].contains(&it.leader_addr.as_str()) =>
                {
                    (addr, is_hinted) = (it.leader_addr, true);
                }
                Ok(Ok((Down::Rejected(it), _))) => {
                    self.is_outdated = it.outdated;
                    break (it.message, it.permanent);
                }
                Ok(Err(error)) => match error.downcast_ref::<tonic::Status>() {
                    Some(status) => {
                        break (
                            status.message().to_owned(),
                            status.code() == tonic::Code::PermissionDenied,
                        );
                    }
                    None => break (format!("{error:#}"), false),
                },
                Ok(Ok((Down::Directive(_) | Down::Question(_), _))) | Err(_) => {
                    break ("no answer".to_owned(), false);
                }
            }
        };

        if is_permanent && !self.is_serving {
            bail!("dm-master {addr} refuses this proxy: {reason}");
        }

        // Each reason is logged once. Its digits are ignored, because a certificate error can
        // contain the current time.
        if self.logged.len() < MAX_LOGGED
            && self.logged.insert(reason.replace(char::is_numeric, ""))
        {
            warn!(addr, reason, "waiting for dm-master");
        }

        Ok(None)
    }

    /// Passes on what every leader sends, and reports each change of `view`. Obeys no leader that
    /// has other `servers`.
    pub(crate) async fn follow(
        &mut self,
        servers: &Servers,
        orders: &mpsc::Sender<Input>,
        view: &watch::Sender<View>,
    ) -> ! {
        loop {
            if let Some(stream) = &mut self.stream {
                view.send_modify(|it| it.is_attached = true);
                let Err(error) =
                    stream.exchange_messages(orders, view.subscribe(), &self.certificates).await;
                warn!(
                    reason = error.root_cause().to_string(),
                    "lost the leader; sessions stay as they are"
                );
                view.send_modify(|it| it.is_attached = false);
                self.stream = None;
            }

            if let Some(directive) = view.borrow().status.resumable() {
                self.announce(servers, directive.side);
            }

            let welcomed = self.attach().await.and_then(|welcome| {
                let new = Servers::decode(welcome.clone())?;
                for side in [Side::Source, Side::Target] {
                    let old = servers.address(side);
                    let new = new.address(side);
                    ensure!(old == new, "the task's {} is {new} instead of {old}", side.as_str());
                }
                Ok(welcome)
            });

            match welcomed {
                Ok(welcome) => drop(orders.send(Input::Welcome(Box::new(welcome))).await),
                Err(error) => {
                    error!(
                        error = format!("{error:#}"),
                        "this proxy obeys the leader only after a stop and a start"
                    );
                    self.stream = None;
                    sleep(REFUSAL_PAUSE).await;
                }
            }
        }
    }

    /// Detaches the proxy, which must have no listener and no session any more. Without a leader,
    /// the proxy stays a member and keeps its stored side.
    pub(crate) async fn leave(mut self, store: &Store) {
        let goodbye = async {
            store.outlast_predecessor().await;

            // The last leader comes first.
            self.masters.rotate_right(1);
            loop {
                // A stream may have ended unnoticed, so only a new welcome proves that there is a
                // leader.
                self.attach().await?;

                // After the goodbye, the side can change without this proxy.
                store.clear()?;
                if let Some(mut stream) = self.stream.take()
                    && stream.outbox.send(Up::Goodbye(Goodbye {})).await.is_ok()
                    && stream
                        .inbox
                        .all(|received| {
                            received.is_ok_and(|message| {
                                !matches!(message.body, Some(Down::Rejected(_)))
                            })
                        })
                        .await
                {
                    return anyhow::Ok(());
                }
            }
        };

        if !matches!(timeout(SILENCE, goodbye).await, Ok(Ok(()))) {
            let name = &self.hello.name;
            warn!(
                "this proxy is still a member; start it again, or run `{}`",
                command!("dmctl offline-member --proxy --name {}", name)
            );
        }
    }

    /// Ends the stream, but the proxy stays a member. Every cutover then waits until a successor
    /// has attached.
    pub(crate) fn stay(self) {
        let name = &self.hello.name;
        info!(
            "this proxy stays a member; if it will not start again, run `{}`",
            command!("dmctl offline-member --proxy --name {}", name)
        );
    }

    async fn open(&self, addr: &str, reach_by: Instant) -> Result<(Down, Stream)> {
        let (addr, bearer) = self.credential(addr).await?;
        let channel =
            timeout_at(reach_by, self.dialer.connect(&addr)).await.context("no answer")??;
        let mut client = ProxiesClient::with_interceptor(channel, bearer)
            .max_decoding_message_size(dm_proto::MAX_MESSAGE_BYTES);
        let (outbox, queue) = mpsc::channel(OUTBOX);
        outbox.try_send(Up::Hello(self.hello.clone()))?;

        let messages = ReceiverStream::new(queue).map(|body| ProxyMessage { body: Some(body) });
        let mut inbox = timeout_at(reach_by, client.attach_proxy(messages))
            .await
            .context("no answer")??
            .into_inner();
        let first = inbox
            .message()
            .await?
            .and_then(|it| it.body)
            .context("the master has closed the stream")?;

        Ok((first, Stream { outbox, inbox }))
    }

    /// The address to dial for the master at `addr`, and the token for it.
    async fn credential(&self, addr: &str) -> Result<(String, Bearer)> {
        // `dmctl migrate` removes the file while it does not run, because its port may then be
        // somebody else's.
        if let Some(path) = &self.token_file {
            let file = path.clone();
            let text = tokio::task::spawn_blocking(move || text_file::read(file))
                .await?
                .with_context(|| format!("read --token-file {path}"))?;
            return Ok((addr.to_owned(), Bearer::new(&token::parse(path, text.trim())?)));
        }
        if let Some(bearer) = &self.bearer {
            return Ok((addr.to_owned(), bearer.clone()));
        }

        let addrs = [addr.to_owned()];
        let found = tokio::task::spawn_blocking(move || token::file::find(&addrs)).await??;
        let of_owner = found.and_then(|mut found| {
            Some((found.addrs.pop()?, Bearer::new(&Purpose::Proxy.token(&found.token))))
        });

        Ok(of_owner.unwrap_or_else(|| (addr.to_owned(), Bearer::default())))
    }

    fn on_welcome(&mut self, addr: String, welcome: &Welcome, stream: Stream) {
        info!(leader = addr, "attached");
        let others: BTreeSet<_> =
            welcome.master_addrs.iter().chain(&self.configured).filter(|it| **it != addr).collect();
        self.masters = others.into_iter().cloned().chain([addr]).collect();
        self.hello.server.clear();
        self.hello.is_on_target = false;
        self.hello.cluster_id.clone_from(&welcome.cluster_id);
        (self.stream, self.is_serving) = (Some(stream), true);
        self.logged.clear();
    }
}

impl Stream {
    async fn exchange_messages(
        &mut self,
        orders: &mpsc::Sender<Input>,
        mut view: watch::Receiver<View>,
        certificates: &CertificateSource,
    ) -> Result<!> {
        let mut heard_at = Instant::now();
        view.mark_changed();

        loop {
            tokio::select! {
                biased;
                // Cancel-safe: a partly received message stays in the stream.
                message = self.inbox.message() => {
                    heard_at = Instant::now();

                    let input = match message?.context("it has closed the stream")?.body {
                        Some(Down::Directive(json)) => {
                            Input::Directive(serde_json::from_slice(&json)?)
                        }
                        Some(Down::Question(question)) => {
                            Input::Question(question, self.outbox.downgrade())
                        }
                        Some(Down::Rejected(rejected)) => bail!(rejected.message),
                        Some(Down::Welcome(_)) | None => continue,
                    };
                    orders.send(input).await?;
                }
                Ok(()) = view.changed() => {
                    let mut report = view.borrow_and_update().report.clone();
                    report.certificates = certificates.current().encode().into();
                    self.outbox.try_send(Up::Report(report))?
                }
                () = sleep_until(heard_at + SILENCE) => bail!("it is silent"),
            }
        }
    }
}
