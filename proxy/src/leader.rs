//! The stream to the leader. Its loss changes nothing for the sessions, and once the proxy has been welcomed, no answer
//! of a master ends the process.

use std::{collections::BTreeSet, convert::Infallible, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use dm_model::Pauses;
use dm_proto::proxy::{
    Goodbye, Hello, LeaderMessage, ProxyMessage, Welcome, leader_message::Body as Down, proxies_client::ProxiesClient,
    proxy_message::Body as Up,
};
use dm_proxy_gate::Side;
use dm_runtime::{
    channel::{ChannelLimits, Dialer},
    tls::Tls,
    token::{self, Bearer},
};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep, sleep_until, timeout},
};
use tokio_stream::{StreamExt, wrappers::ReceiverStream};
use tonic::Streaming;
use tracing::{error, info, warn};

use crate::{
    flags::Flags,
    gatekeeper::{Input, View},
    servers::Servers,
};

/// The longest wait for a master. The leader sends a directive every second.
const SILENCE: Duration = Duration::from_secs(3);
/// Short, because held clients wait while the proxy looks for a new leader.
const REDIAL: Pauses = Pauses::new(Duration::from_millis(10), Duration::from_millis(250));
/// The pause after a refusal that only a person can fix.
const REFUSAL_PAUSE: Duration = Duration::from_secs(5);
/// A stream on which so many messages wait is given up.
const OUTBOX: usize = 64;
/// Limits the memory of [`Leader::logged`].
const MAX_LOGGED: usize = 100;

pub(crate) struct Leader {
    hello: Hello,
    configured: Vec<String>,
    /// In the order in which they are tried. The last leader is at the end, since it has failed by then.
    masters: Vec<String>,
    dialer: Dialer,
    token_file: Option<String>,
    /// Sent if there is no `token_file`.
    bearer: Bearer,
    stream: Option<Stream>,
    /// The failures that were logged since the last welcome.
    logged: BTreeSet<String>,
}

struct Stream {
    outbox: mpsc::Sender<Up>,
    inbox: Streaming<LeaderMessage>,
}

impl Leader {
    pub(crate) fn new(hello: Hello, flags: &Flags, tls: Option<Tls>, bearer: Bearer) -> Self {
        let dialer = Dialer::new(ChannelLimits { connect: SILENCE, ..ChannelLimits::default() }, tls);
        let (masters, token_file) = (flags.master_addr.clone(), flags.token_file.clone());
        Self {
            hello,
            configured: masters.clone(),
            masters,
            dialer,
            token_file,
            bearer,
            stream: None,
            logged: BTreeSet::new(),
        }
    }

    /// Tries the masters until the leader welcomes this proxy.
    ///
    /// # Errors
    /// Only before the first welcome: the refusal is permanent.
    pub(crate) async fn attach(&mut self) -> Result<Welcome> {
        let (mut pauses, mut hint) = (REDIAL, None);
        loop {
            let is_hinted = hint.is_some();
            let addr = hint.take().unwrap_or_else(|| {
                self.masters.rotate_left(1);
                self.masters.last().cloned().unwrap_or_default()
            });
            let (reason, is_permanent) = match timeout(SILENCE, self.open(&addr)).await {
                Ok(Ok((Down::Welcome(welcome), stream))) => {
                    self.on_welcome(addr, &welcome, stream);
                    return Ok(welcome);
                }
                Ok(Ok((Down::Rejected(it), _))) if !is_hinted && !["", &addr].contains(&it.leader_addr.as_str()) => {
                    hint = Some(it.leader_addr);
                    continue;
                }
                Ok(Ok((Down::Rejected(it), _))) => (it.message, it.permanent),
                Ok(Err(error)) => match error.downcast_ref::<tonic::Status>() {
                    Some(status) => (status.message().to_owned(), status.code() == tonic::Code::PermissionDenied),
                    None => (format!("{error:#}"), false),
                },
                Ok(Ok((Down::Directive(_) | Down::Question(_), _))) | Err(_) => ("no answer".to_owned(), false),
            };
            if is_permanent && self.hello.cluster_id.is_empty() {
                bail!("dm-master {addr} refuses this proxy: {reason}");
            }
            // A certificate error can contain the current time.
            if self.logged.len() < MAX_LOGGED && self.logged.insert(reason.replace(char::is_numeric, "")) {
                warn!(addr, reason, "waiting for dm-master");
            }
            sleep(pauses.after_failure()).await;
        }
    }

    /// Passes on what every leader sends, and reports each change of `view`. Obeys no leader that has other `servers`.
    pub(crate) async fn follow(
        &mut self,
        servers: &Servers,
        orders: &mpsc::Sender<Input>,
        view: &watch::Sender<View>,
    ) -> Infallible {
        loop {
            if let Some(stream) = &mut self.stream {
                view.send_modify(|it| it.is_attached = true);
                let Err(error) = stream.converse(orders, view.subscribe()).await;
                warn!(reason = error.root_cause().to_string(), "lost the leader; sessions stay as they are");
                view.send_modify(|it| it.is_attached = false);
                self.stream = None;
            }
            let welcomed = self.attach().await.and_then(|welcome| {
                let new = Servers::decode(welcome)?;
                for side in [Side::Source, Side::Target] {
                    let (old, new) = (servers.address(side), new.address(side));
                    ensure!(old == new, "the task's {} is {new} instead of {old}", side.as_str());
                }
                Ok(())
            });
            if let Err(error) = welcomed {
                error!(error = format!("{error:#}"), "this proxy obeys the leader only after a restart");
                self.stream = None;
                sleep(REFUSAL_PAUSE).await;
            }
        }
    }

    /// Detaches the proxy, which must have no listener and no session any more.
    pub(crate) async fn leave(mut self) {
        let goodbye = async {
            loop {
                if let Some(mut stream) = self.stream.take()
                    && stream.outbox.send(Up::Goodbye(Goodbye {})).await.is_ok()
                    && stream.inbox.all(|it| it.is_ok_and(|it| !matches!(it.body, Some(Down::Rejected(_))))).await
                {
                    return;
                }
                let _always_welcomed = self.attach().await;
            }
        };
        if timeout(SILENCE, goodbye).await.is_err() {
            let name = &self.hello.name;
            warn!("no leader has detached this proxy; run `dmctl offline-member --proxy --name {name}`");
        }
    }

    async fn open(&self, addr: &str) -> Result<(Down, Stream)> {
        // `dmctl migrate` removes the file while it does not run, because its port may then be somebody else's.
        let bearer = match &self.token_file {
            Some(path) => {
                let text =
                    tokio::fs::read_to_string(path).await.with_context(|| format!("read --token-file {path}"))?;
                Bearer::new(&token::parse(path, text.trim())?)
            }
            None => self.bearer.clone(),
        };
        let mut client = ProxiesClient::with_interceptor(self.dialer.connect(addr).await?, bearer)
            .max_decoding_message_size(dm_proto::MAX_MESSAGE_BYTES);
        let (outbox, queue) = mpsc::channel(OUTBOX);
        outbox.try_send(Up::Hello(self.hello.clone()))?;
        let messages = ReceiverStream::new(queue).map(|body| ProxyMessage { body: Some(body) });
        let mut inbox = client.attach_proxy(messages).await?.into_inner();
        let first = inbox.message().await?.and_then(|it| it.body).context("the master has closed the stream")?;
        Ok((first, Stream { outbox, inbox }))
    }

    fn on_welcome(&mut self, addr: String, welcome: &Welcome, stream: Stream) {
        info!(leader = addr, "attached");
        let others: BTreeSet<_> =
            welcome.master_addrs.iter().chain(&self.configured).filter(|it| **it != addr).collect();
        self.masters = others.into_iter().cloned().chain([addr]).collect();
        self.hello.cluster_id.clone_from(&welcome.cluster_id);
        self.stream = Some(stream);
        self.logged.clear();
    }
}

impl Stream {
    async fn converse(&mut self, orders: &mpsc::Sender<Input>, mut view: watch::Receiver<View>) -> Result<Infallible> {
        let mut heard_at = Instant::now();
        view.mark_changed();
        loop {
            tokio::select! {
                biased;
                // Cancel-safe: a partly received message stays in the stream.
                message = self.inbox.message() => {
                    heard_at = Instant::now();
                    let input = match message?.context("it has closed the stream")?.body {
                        Some(Down::Directive(json)) => Input::Directive(serde_json::from_slice(&json)?),
                        Some(Down::Question(question)) => Input::Question(question, self.outbox.downgrade()),
                        Some(Down::Rejected(rejected)) => bail!(rejected.message),
                        Some(Down::Welcome(_)) | None => continue,
                    };
                    orders.send(input).await?;
                }
                Ok(()) = view.changed() => self.outbox.try_send(Up::Report(view.borrow_and_update().report.clone()))?,
                () = sleep_until(heard_at + SILENCE) => bail!("it is silent"),
            }
        }
    }
}
