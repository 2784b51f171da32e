//! Maintains the worker's session with the leader. The worker sends heartbeats with the
//! status of its subtasks, taken from the `StatusRegistry`. The leader sends the desired state.
//!
//! Owns the session id. When the stream is lost, all known masters are tried until a leader
//! answers. Meanwhile all subtasks continue: the fence in the target keeps two workers apart, not
//! this stream. When the leader says that the session has expired, all its subtasks end. The
//! service ends with an error only when a person must act: the name is taken, or the worker was
//! taken offline. Masters of another cluster are ignored, because an address of ours may belong to
//! them by now.
//!
//! A stream here is the gRPC stream to a master, and a round is one attempt at each known address.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use dm_config::SecretKey;
use dm_model::{ClusterId, ExponentialBackoff, WorkerName};
use dm_mysql::connector::background;
use dm_proto::{
    session::{
        self as wire, WorkerMessage, leader_message::Body, rejected::Reason,
        session_client::SessionClient, worker_message::Body as Up,
    },
    text::Malformed,
    workload::{Decoder, Workload},
};
use dm_runtime::{
    Shutdown,
    channel::{self, Dialer},
    clock,
    tls::{CertificateSource, Tls},
    token::Bearer,
    version,
};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, MissedTickBehavior, interval_at, sleep, sleep_until, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Streaming, transport::Channel};
use tracing::{debug, error, info, warn};

mod credentials;
pub(crate) mod links;
mod newest_leader;
mod pace;
mod prober;

use dm_subtask::{
    assignment,
    assignment::{Assignments, PasswordKey, PeerFiles},
    log_field,
    status::StatusRegistry,
};

use self::{
    newest_leader::{LeaderTerm, Newest},
    pace::Pace,
    prober::Prober,
};
use crate::{
    metrics::{Operation, ProcessMetrics},
    proxy_certificates::ProxyCertificates,
    supervisor::applied_revision::AppliedRevision,
};

/// Longest wait for a dial or for the first answer on a stream: masters are near.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);
/// Longest wait for a leader that has accepted the stream to open a new session. That takes two
/// commits, and each attempt needs one of its own, so a short limit never suffices on slow disks.
const OPEN_LIMIT: Duration = Duration::from_secs(20);
/// The pause between two rounds of dialling. It grows with each failed round. The first ones are
/// short, because a leader whose connections to this worker are refused waits only 100 ms.
const REDIAL: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(10), Duration::from_millis(500));
/// Messages that wait to be sent. A newer heartbeat replaces an older one, so a few are enough.
const OUTBOX: usize = 4;
/// If another process has the name, this one asks again for this long before it gives up: it may be
/// an earlier process of this worker whose session has yet to expire.
const NAME_WAIT_LIMIT: Duration = Duration::from_secs(30);

/// How long a drained worker looks for a leader to say goodbye to. Without a goodbye its session
/// has to expire.
const GOODBYE_LIMIT: Duration = Duration::from_secs(3);

/// Who this worker is.
#[derive(Debug, Clone)]
pub struct WorkerIdentity {
    pub name: WorkerName,
    pub instance_uuid: String,
    pub advertise_addr: String,
    /// How long this worker may be silent before the leader gives its sources to others.
    pub keepalive_ttl: Duration,
    /// Asks the leader to remove this worker from the member list once it is offline.
    pub ephemeral: bool,
}

/// Why the session cannot continue until a person acts.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("another worker is alive under the name `{name}`: {message}")]
    NameTaken { name: WorkerName, message: String },
    #[error("worker `{name}` was taken offline by an operator: {message}")]
    Retired { name: WorkerName, message: String },
}

/// The session service. `run` drives it; the supervisor watches [`SessionService::desired`].
#[derive(Debug)]
pub struct SessionService {
    identity: WorkerIdentity,
    /// The configured masters. They are always kept: a list that was learned later may turn out to
    /// be useless.
    join: Vec<String>,
    /// As the masters sent them last.
    masters: watch::Sender<Vec<String>>,
    /// What is logged only once: connection errors, and the addresses of masters that refuse this
    /// worker.
    logged: BTreeSet<String>,
    /// A master of our cluster has answered in this round of dialling.
    is_answered: bool,
    dialer: Dialer,
    leader_hint: Option<String>,
    statuses: StatusRegistry,
    metrics: Arc<ProcessMetrics>,
    /// 0 before the first session, and after one has expired.
    session_id: u64,
    cluster_id: Option<ClusterId>,
    keys: Keys,
    received: Received,
    leader: watch::Sender<Option<Channel>>,
    /// When a master first answered that another process has this worker's name.
    name_refused_since: Option<Instant>,
    lease: Lease,
    proxies: ProxyCertificates,
    /// What the supervisor has acted on, and whether the worker is shutting down.
    acted: AppliedRevision,
    /// The newest leader that a majority has confirmed. Older leaders are ignored.
    newest: Newest,
    prober: Prober,
}

/// The assignments, and what the leader's next changes refer to.
#[derive(Debug, Default)]
struct Received {
    desired: watch::Sender<Option<Assignments>>,
    decoder: Decoder,
    peers: PeerFiles,
}

/// The keys for encrypted passwords.
#[derive(Debug)]
struct Keys {
    /// From a file of this worker, for the case that the masters do not send their key.
    own: Option<SecretKey>,
    in_use: PasswordKey,
}

/// How long this worker runs its subtasks without a leader.
#[derive(Debug)]
struct Lease {
    /// `self-fence-after`. With `None` only the fence protects the target.
    limit: Option<Duration>,
    renewed: Instant,
}

/// Whether an address is tried only when no master of our cluster has answered at the other
/// addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fallback {
    No,
    Yes,
}

/// How one stream ended.
enum SessionStreamEnd {
    /// Try the masters again.
    Lost,
    /// This worker has said goodbye.
    Left,
    Fatal(Error),
}

impl SessionService {
    pub fn new(
        identity: WorkerIdentity,
        join: Vec<String>,
        tls: Option<Tls>,
        statuses: StatusRegistry,
        metrics: Arc<ProcessMetrics>,
        self_fence_after: Option<Duration>,
        own_key: Option<SecretKey>,
    ) -> Self {
        Self {
            identity,
            masters: watch::Sender::new(join.clone()),
            join,
            logged: BTreeSet::new(),
            is_answered: false,
            dialer: Dialer::new(
                channel::ChannelLimits {
                    connect: ANSWER_LIMIT,
                    ..channel::ChannelLimits::default()
                },
                tls,
            ),
            leader_hint: None,
            statuses,
            metrics,
            session_id: 0,
            cluster_id: None,
            keys: Keys { own: own_key, in_use: PasswordKey::None },
            received: Received::default(),
            leader: watch::Sender::new(None),
            name_refused_since: None,
            lease: Lease { limit: self_fence_after, renewed: Instant::now() },
            proxies: ProxyCertificates::default(),
            acted: AppliedRevision::default(),
            newest: Newest::default(),
            prober: Prober::new(),
        }
    }

    /// The handle through which the supervisor publishes the revision that it has acted on, for
    /// heartbeats.
    pub fn acted(&self) -> AppliedRevision {
        self.acted.clone()
    }

    /// The names that the leader has sent last.
    pub(crate) fn proxy_certificates(&self) -> ProxyCertificates {
        self.proxies.clone()
    }

    /// The client addresses of the masters.
    pub(crate) fn masters(&self) -> watch::Receiver<Vec<String>> {
        self.masters.subscribe()
    }

    /// The newest desired state; `None` until a leader has answered.
    pub fn desired(&self) -> watch::Receiver<Option<Assignments>> {
        self.received.desired.subscribe()
    }

    /// A second connection to the leader, which is opened when it is first used; `None` while there
    /// is no stream.
    pub fn leader(&self) -> watch::Receiver<Option<Channel>> {
        self.leader.subscribe()
    }

    /// Keeps a stream open until `drained` is cancelled, which means that all subtasks have ended.
    /// Then says goodbye to the leader; if there is none at that moment, it looks for one for a
    /// while.
    ///
    /// # Errors
    /// A person must act; see [`Error`].
    pub async fn run(
        mut self,
        drained: CancellationToken,
        shutdown: Shutdown,
    ) -> Result<(), Error> {
        let mut backoff = REDIAL;
        let given_up = {
            let drained = drained.clone();
            async move {
                drained.cancelled().await;
                sleep(GOODBYE_LIMIT).await;
            }
        };
        let mut given_up = std::pin::pin!(given_up);

        loop {
            self.self_fence();
            if drained.is_cancelled() && self.session_id == 0 {
                return Ok(());
            }

            self.is_answered = false;
            for (addr, fallback) in self.candidates() {
                // nobody may answer at an old address, and waiting there costs time during an
                // election
                if fallback == Fallback::Yes && self.is_answered {
                    break;
                }

                let attached = tokio::select! {
                    biased;
                    () = shutdown.kill.cancelled() => return Ok(()),
                    () = &mut given_up => return Ok(()),
                    attached = self.attach(&addr) => attached,
                };
                let Some((outbox, stream)) = attached? else { continue };

                backoff.reset();
                self.leader.send_replace(self.dialer.lazy(&addr).ok());
                self.leader_hint = Some(addr);

                let end = self.converse(outbox, stream, &drained, &shutdown).await;
                self.leader.send_replace(None);

                match end {
                    SessionStreamEnd::Lost => break,
                    SessionStreamEnd::Left => return Ok(()),
                    SessionStreamEnd::Fatal(error) => return Err(error),
                }
            }

            tokio::select! {
                () = shutdown.kill.cancelled() => return Ok(()),
                () = &mut given_up => return Ok(()),
                () = sleep(backoff.after_failure()) => {}
            }
        }
    }

    /// The last known leader first, then all masters, then the configured addresses.
    fn candidates(&self) -> Vec<(String, Fallback)> {
        let masters = self.masters.borrow();
        let known = self.leader_hint.iter().chain(&*masters).map(|addr| (addr, Fallback::No));
        let mut all: Vec<(String, Fallback)> = Vec::new();
        for (addr, fallback) in known.chain(self.join.iter().map(|addr| (addr, Fallback::Yes))) {
            if all.iter().all(|(other, _)| other != addr) {
                all.push((addr.clone(), fallback));
            }
        }

        all
    }

    fn learn_masters(&mut self, addrs: Vec<String>) {
        if !addrs.is_empty() && addrs != *self.masters.borrow() {
            debug!(addrs = log_field::list(&addrs), "masters changed");
            self.masters.send_replace(addrs);
        }
    }

    /// Tries one master. `None`: try the next one.
    #[allow(clippy::type_complexity)]
    async fn attach(
        &mut self,
        addr: &str,
    ) -> Result<Option<(mpsc::Sender<WorkerMessage>, Streaming<wire::LeaderMessage>)>, Error> {
        let channel = match timeout(ANSWER_LIMIT, self.dialer.connect(addr)).await {
            Ok(Ok(channel)) => channel,
            Ok(Err(error)) => {
                let error = dm_model::error::Chain(&error).to_string();

                // Before the first session, the cause is probably a wrong name or certificate.
                // Digits are ignored, because a certificate error can contain the current time.
                if self.cluster_id.is_none()
                    && self.logged.insert(error.replace(char::is_numeric, ""))
                {
                    info!(addr, %error, "waiting for dm-master");
                }

                debug!(addr, %error, "master does not answer");
                return Ok(None);
            }
            Err(_) => {
                debug!(addr, "master does not answer");
                return Ok(None);
            }
        };

        let (outbox, queue) = mpsc::channel(OUTBOX);
        // The worker tells the leader which assignments it has already.
        let (held_revision, held_subtasks) = match &*self.received.desired.borrow() {
            Some(assignments) => (assignments.revision, assignments.held()),
            None => (0, Vec::new()),
        };

        let hello = wire::Hello {
            held_revision,
            held_subtasks,
            takes_changes: true,
            worker: self.identity.name.to_string(),
            instance_uuid: self.identity.instance_uuid.clone(),
            advertise_addr: self.identity.advertise_addr.clone(),
            version: version::VERSION.to_owned(),
            session_id: self.session_id,
            cluster_id: self.cluster_id.as_ref().map(ToString::to_string).unwrap_or_default(),
            keepalive_ttl_ms: u32::try_from(self.identity.keepalive_ttl.as_millis())
                .unwrap_or(u32::MAX),
            ephemeral: self.identity.ephemeral,
            key_fingerprint: self.keys.own.as_ref().map(SecretKey::fingerprint).unwrap_or_default(),
        };

        if outbox.send(WorkerMessage { body: Some(Up::Hello(hello)) }).await.is_err() {
            return Ok(None);
        }

        let mut client = SessionClient::with_interceptor(channel, Bearer::of_cluster())
            .max_decoding_message_size(dm_proto::MAX_MESSAGE_BYTES)
            .max_encoding_message_size(dm_proto::MAX_MESSAGE_BYTES);
        let limit = if self.session_id == 0 { OPEN_LIMIT } else { ANSWER_LIMIT };
        let answer = timeout(limit, async {
            let accepted =
                timeout(ANSWER_LIMIT, client.attach(ReceiverStream::new(queue)))
                    .await
                    .map_err(|_| tonic::Status::deadline_exceeded("the stream was not accepted"))?;
            let mut stream = accepted?.into_inner();
            let first = stream.message().await?;
            Ok::<_, tonic::Status>((first, stream))
        });

        let (first, stream) = match answer.await {
            Ok(Ok(answer)) => answer,
            Ok(Err(status)) => {
                if status.code() == tonic::Code::PermissionDenied
                    && self.logged.insert(addr.to_owned())
                {
                    warn!(addr, reason = status.message(), "dm-master refuses this worker");
                }
                debug!(addr, %status, "attach failed");
                return Ok(None);
            }
            Err(_) => return Ok(None),
        };

        match first.and_then(|message| message.body) {
            Some(Body::Welcome(welcome)) => {
                self.is_answered = true;
                let leader = LeaderTerm { term: welcome.term, node: welcome.leader_id };
                if !self.newest.takes(leader, Instant::now()) {
                    debug!(
                        addr,
                        term = leader.term,
                        node = leader.node,
                        "an older leader is not listened to"
                    );
                    return Ok(None);
                }

                self.on_welcome(welcome);

                Ok(Some((outbox, stream)))
            }
            Some(Body::Rejected(rejected)) => self.on_rejected(addr, rejected).map(|()| None),
            Some(Body::Ack(_) | Body::Assignments(_) | Body::Changes(_) | Body::Refusals(_))
            | None => Ok(None),
        }
    }

    fn on_welcome(&mut self, welcome: wire::Welcome) {
        if self.session_id != welcome.session_id {
            info!(
                session = welcome.session_id,
                leader = %welcome.leader_name,
                term = welcome.term,
                "session opened"
            );
        } else {
            info!(
                session = welcome.session_id,
                leader = %welcome.leader_name,
                term = welcome.term,
                "session continued"
            );
        }

        self.session_id = welcome.session_id;
        self.cluster_id = Some(ClusterId(welcome.cluster_id));

        // Choose the key for encrypted passwords. `secret_key_kept` means that the masters have
        // one, but did not send it.
        self.keys.in_use = match (<[u8; 32]>::try_from(&*welcome.secret_key), &self.keys.own) {
            (Ok(key), _) => PasswordKey::Known(SecretKey::new(key)),
            (Err(_), Some(own)) => PasswordKey::Known(own.clone()),
            (Err(_), None) if welcome.secret_key_kept => PasswordKey::Missing,
            (Err(_), None) => PasswordKey::None,
        };

        self.received.decoder.restart();
        self.name_refused_since = None;
        self.logged.clear();
        self.learn_masters(welcome.master_addrs);
        self.proxies.replace(welcome.proxy_certificates);
    }

    fn on_rejected(&mut self, addr: &str, rejected: wire::Rejected) -> Result<(), Error> {
        let message = rejected.message;
        let reason = Reason::try_from(rejected.reason).unwrap_or(Reason::Unspecified);
        let ours = self.cluster_id.as_ref().map(ClusterId::as_str);
        let is_foreign =
            ours.is_some_and(|ours| !rejected.cluster_id.is_empty() && rejected.cluster_id != ours);
        if is_foreign || reason == Reason::WrongCluster {
            self.on_foreign(addr, &message);
            return Ok(());
        }

        self.is_answered = true;

        // a master that does not name its cluster may belong to any
        if ours.is_none_or(|ours| rejected.cluster_id == ours) {
            self.learn_masters(rejected.master_addrs);
        }

        match reason {
            Reason::NotLeader => {
                self.leader_hint = Some(rejected.leader_addr).filter(|addr| !addr.is_empty());
            }
            Reason::NotReady | Reason::Unspecified => {
                debug!(addr, detail = %message, "master is not ready")
            }
            Reason::SessionExpired => self.on_expired(&message),
            Reason::NameTaken => {
                let since = *self.name_refused_since.get_or_insert_with(Instant::now);
                warn!(addr, detail = %message, "the name of this worker is taken");
                if since.elapsed() > NAME_WAIT_LIMIT {
                    return Err(Error::NameTaken { name: self.identity.name.clone(), message });
                }
            }
            // The worker keeps trying, because the masters may be in the middle of their upgrade.
            Reason::IncompatibleVersion => {
                if self.logged.insert(addr.to_owned()) {
                    warn!(addr, reason = message, "dm-master refuses this worker");
                }
            }
            // handled above
            Reason::WrongCluster => {}
            Reason::Retired => {
                return Err(Error::Retired { name: self.identity.name.clone(), message });
            }
        }

        Ok(())
    }

    /// The address belongs to another cluster. Its answers are ignored, and no subtask ends because
    /// of them.
    fn on_foreign(&mut self, addr: &str, message: &str) {
        if self.leader_hint.as_deref() == Some(addr) {
            self.leader_hint = None;
        }
        if self.logged.insert(addr.to_owned()) {
            warn!(
                addr,
                detail = %message,
                "this address belongs to another cluster by now, looking for our masters elsewhere"
            );
        }
    }

    /// The leader has given our subtasks to other workers. All of them end here, and the worker
    /// opens a new session.
    fn on_expired(&mut self, message: &str) {
        warn!(session = self.session_id, detail = %message, "session expired, ending its subtasks");
        self.session_id = 0;
        self.received.desired.send_modify(|desired| {
            if let Some(desired) = desired {
                desired.end_all();
                desired.ending = BTreeSet::new();
                desired.session_id = 0;
            }
        });
    }

    /// False when a newer leader was heard before: then this answer is ignored.
    fn on_ack(&mut self, ack: wire::Ack) -> bool {
        let now = Instant::now();
        let leader = LeaderTerm { term: ack.term, node: ack.leader_id };
        if !self.newest.takes(leader, now) {
            return false;
        }

        // a former leader without a majority must not renew anything
        if ack.quorum_lease_valid {
            self.lease.renewed = now;
            self.newest.confirmed(leader, now);
            self.proxies.replace(ack.proxy_certificates);
        }

        self.learn_masters(ack.master_addrs);
        self.prober.begin(ack.probes, &self.keys.in_use);
        true
    }

    /// With `self-fence-after`: ends all subtasks when no leader was heard for that long.
    fn self_fence(&mut self) {
        let Some(limit) = self.lease.limit else { return };
        if self.lease.renewed.elapsed() <= limit {
            return;
        }

        self.received.desired.send_if_modified(|desired| match desired {
            Some(desired) if !desired.subtasks.is_empty() => {
                warn!(
                    limit_ms = log_field::millis(limit),
                    "no leader was heard for too long, ending all subtasks"
                );
                desired.end_all();
                true
            }
            Some(_) | None => false,
        });
    }

    /// Exchanges messages until the stream is lost or this worker leaves.
    async fn converse(
        &mut self,
        outbox: mpsc::Sender<WorkerMessage>,
        mut stream: Streaming<wire::LeaderMessage>,
        drained: &CancellationToken,
        shutdown: &Shutdown,
    ) -> SessionStreamEnd {
        let mut seq = 0;
        let certificates = CertificateSource::of(self.dialer.tls());
        let mut reporting = Box::pin(credentials::report(certificates, outbox.downgrade()));

        // Until its first heartbeat, the leader assumes that a worker accepts sources. So a worker
        // that is shutting down sends that heartbeat without the random delay.
        let is_staying = !self.acted.is_handing_over() && !self.acted.is_leaving();
        let delay_share = if is_staying { rand::random() } else { 0.0 };
        let mut pace = Pace::new(Instant::now(), self.statuses.cells().len(), delay_share);
        let mut beat = interval_at(pace.pause_end(), Duration::from_millis(500));
        beat.set_missed_tick_behavior(MissedTickBehavior::Delay);

        // If the leader does not answer heartbeats for this long, the stream counts as lost.
        let silence_limit = Duration::from_secs(3);
        let mut last_heard = Instant::now();
        loop {
            tokio::select! {
                biased;
                () = shutdown.kill.cancelled() => return SessionStreamEnd::Left,
                () = drained.cancelled() => {
                    let goodbye = WorkerMessage {
                        body: Some(Up::Goodbye(wire::Goodbye { reason: "drained".into() })),
                    };
                    let _ = timeout(ANSWER_LIMIT, async {
                        // send the last reports first, so that the next owner need not read again
                        // what is committed
                        let _ = outbox
                            .send(WorkerMessage {
                                body: Some(Up::Heartbeat(self.heartbeat(seq + 1))),
                            })
                            .await;
                        let _ = outbox.send(goodbye).await;
                        drop(outbox);

                        while let Ok(Some(_)) = stream.message().await {}
                    })
                    .await;

                    return SessionStreamEnd::Left;
                }
                // `message` is cancel safe: a partly received message stays in the stream
                message = stream.message() => match message {
                    Ok(Some(message)) => {
                        last_heard = Instant::now();
                        if let Some(end) = message.body.and_then(|body| self.on_message(body)) {
                            return end;
                        }
                    }
                    Ok(None) => {
                        info!("the leader closed the stream");
                        return SessionStreamEnd::Lost;
                    }
                    // Only a leader of an earlier release puts everything into one message.
                    Err(status) if status.code() == tonic::Code::OutOfRange => {
                        error!(
                            reason = status.message(),
                            "the assignments exceed the leader's limit; upgrade the masters"
                        );
                        return SessionStreamEnd::Lost;
                    }
                    Err(status) => {
                        info!(reason = status.message(), "the stream to the leader broke");
                        return SessionStreamEnd::Lost;
                    }
                },
                never = &mut reporting => match never {},
                () = changed(&self.statuses, &self.acted, pace.pause_end()) => {
                    seq += 1;
                    let n_reports = offer(&outbox, self.heartbeat(seq));
                    pace.on_change(Instant::now(), n_reports);
                }
                _ = beat.tick() => {
                    self.self_fence();
                    if last_heard.elapsed() > silence_limit {
                        info!("the leader is silent");
                        return SessionStreamEnd::Lost;
                    }

                    seq += 1;
                    dm_subtask::fail_point::pass("report");

                    let n_reports = offer(&outbox, self.heartbeat(seq));
                    pace.on_periodic(Instant::now(), n_reports);
                    dm_subtask::fail_point::pass("reported");
                }
            }
        }
    }

    fn heartbeat(&mut self, seq: u64) -> wire::Heartbeat {
        // read this before the reports of the subtasks, so that they include everything done until
        // now
        let revision = self.acted.revision();
        let leaving = self.acted.is_leaving();
        let subtasks = self.statuses.reports(clock::wall());
        let sources = self.statuses.source_reports();

        wire::Heartbeat {
            seq,
            revision,
            subtasks,
            sources,
            leaving,
            handing_over: self.acted.is_handing_over(),
            probe_results: self.prober.take_results(),
        }
    }

    /// Handles a message after the welcome. Returns why the stream ends, if it does.
    fn on_message(&mut self, body: Body) -> Option<SessionStreamEnd> {
        let workload: Result<_, Malformed> = match body {
            Body::Changes(changes) => self.received.decoder.decode(changes),
            Body::Assignments(assignments) => Workload::of_message(assignments).map(Some),
            Body::Ack(ack) => {
                if self.on_ack(ack) {
                    return None;
                }
                info!("a newer leader was heard, leaving this one");
                return Some(SessionStreamEnd::Lost);
            }
            Body::Rejected(rejected) => {
                return Some(match self.on_rejected("leader", rejected) {
                    Ok(()) => SessionStreamEnd::Lost,
                    Err(error) => SessionStreamEnd::Fatal(error),
                });
            }
            // Passwords that servers have refused to other masters or workers.
            Body::Refusals(refusals) => {
                background::import(&refusals);
                return None;
            }
            Body::Welcome(_) => return None,
        };

        match workload {
            Ok(workload) => {
                self.on_workload(workload?);
                None
            }
            // The next stream begins with complete assignments.
            Err(error) => {
                warn!(%error, "cannot read the assignments, reconnecting");
                Some(SessionStreamEnd::Lost)
            }
        }
    }

    fn on_workload(&mut self, wire: Workload) {
        let Some(cluster_id) = self.cluster_id.clone() else { return };
        let mut subtasks = BTreeMap::new();
        let mut former = BTreeMap::new();
        self.received.peers = self.received.peers.replaced_by(wire.peers);

        for one in wire.subtasks {
            let known = assignment::parse_former(&one.assignment);
            match assignment::parse(one) {
                Ok((id, mut assignment)) => {
                    assignment.peer_source_yamls.clone_from(&self.received.peers);
                    assignment.issuer.raft_group.clone_from(&wire.raft_group);
                    former.extend(known.map(|known| (id.clone(), known)));
                    subtasks.insert(id, assignment);
                }
                Err(error) => {
                    self.metrics.failed(Operation::BeforeAnyOp);
                    warn!(%error, "an assignment is not understood and not acted on");
                }
            }
        }

        let next = Assignments {
            revision: wire.revision,
            session_id: self.session_id,
            cluster_id,
            secret_key: self.keys.in_use.clone(),
            subtasks,
            former,
            ending: assignment::parse_ending(wire.ending),
            relays: assignment::parse_relays(wire.relays, &self.keys.in_use),
        };

        self.received.desired.send_if_modified(|old| {
            let newer =
                old.as_ref().is_none_or(|old| old.revision <= next.revision && *old != next);
            if newer {
                *old = Some(next);
            }
            newer
        });
    }
}

/// Returns when the leader should hear of a change, but not before `pause_end`. Cancel safe.
async fn changed(statuses: &StatusRegistry, acted: &AppliedRevision, pause_end: Instant) {
    sleep_until(pause_end).await;
    tokio::select! {
        () = statuses.announced() => {}
        () = acted.changed() => {}
    }
}

/// Sends a heartbeat if the outbox has room. Returns the number of subtasks that it reports.
fn offer(outbox: &mpsc::Sender<WorkerMessage>, heartbeat: wire::Heartbeat) -> usize {
    let n_reports = heartbeat.subtasks.len();
    if outbox.try_send(WorkerMessage { body: Some(Up::Heartbeat(heartbeat)) }).is_err() {
        debug!("outbox is full, heartbeat left out");
    }
    n_reports
}

#[cfg(test)]
mod tests;
