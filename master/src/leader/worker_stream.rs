//! The leader's end of one worker's gRPC stream: first its hello and our welcome, then its
//! heartbeats, and our acknowledgements and assignments.
//!
//! The session outlives the stream: a worker that comes back shows its session id and continues, at
//! this leader or at the next. When a stream ends without a goodbye, the leader tries to connect to
//! the worker's address, to see whether the process is alive.
//!
//! The key is the one that decrypts passwords in configuration files.
//!
//! Members share refused passwords through the leader (`send_refusals`), so that their automatic
//! logins do not lock the account.

mod delivery;
mod in_flight;
mod live_owners;
mod lost_entries;

use std::{sync::Arc, time::Duration};

use dm_model::{SessionId, WorkerName, error::Chain};
use dm_mysql::connector::background;
use dm_proto::{
    pb::Credentials,
    session::{
        self as wire, LeaderMessage, WorkerMessage, leader_message::Body as Down, rejected::Reason,
        worker_message::Body as Up,
    },
};
use dm_state::{
    Command, Rejection, Reply, State,
    apply::{member::RestoredTasks, session::SessionTakeover},
    command::{BumpIncarnation, OpenSession, RegisterWorker},
    reply::Opened,
    scheduler::{Millis, Redial},
};
use tokio::{
    net::TcpStream,
    sync::mpsc::{self, error::TrySendError},
    time::{Instant, sleep, timeout, timeout_at},
};
use tonic::{Status, Streaming};
use tracing::{debug, error, info, warn};

use self::{delivery::Delivery, in_flight::InFlight};
use super::{LeaderState, heartbeat, now, reports, version};
use crate::{
    context::Context,
    error::Error,
    leader_state::credentials::Member,
    leader_state::sessions::{Liveness, SessionStream},
};

/// How long the first message may take.
const HELLO_LIMIT: Duration = Duration::from_secs(5);
/// How often a worker has to send a heartbeat.
pub const HEARTBEAT: Duration = Duration::from_millis(500);
/// Messages that wait to be sent. When there are more, acknowledgements are left out.
pub const OUTBOX: usize = 16;
/// Assignments wait until the outbox has room for this many messages, so that acknowledgements
/// find room.
const ROOM: usize = OUTBOX / 2;
/// The longest wait for a worker that does not read.
const SEND_LIMIT: Duration = Duration::from_secs(3);
/// A session that was heard within this time keeps its name. A killed process has lost its stream
/// by then.
const NAME_HELD: Millis = Millis(1_500);
/// How long the worker's address may take to answer.
const REDIAL_LIMIT: Duration = Duration::from_millis(500);
const REDIAL_PAUSE: Duration = Duration::from_millis(50);
/// After so many tries the broken stream alone decides.
const REDIALS: u32 = 20;

pub type Outbox = mpsc::Sender<Result<LeaderMessage, Status>>;

/// How a stream ended.
enum WorkerStreamEnd {
    /// The worker said goodbye.
    Goodbye(String),
    /// The stream has ended, for any reason.
    Broken,
    /// The session is not alive any more.
    Expired,
    /// A newer stream has the session, or this leadership is over.
    LetGo,
}

/// A refusal, as a message to the worker.
pub fn rejected(context: &Context, reason: Reason, message: impl Into<String>) -> LeaderMessage {
    let rejected = wire::Rejected {
        reason: reason.into(),
        message: message.into(),
        leader_addr: context.cluster.leader().map(|leader| leader.api_addr).unwrap_or_default(),
        master_addrs: context.cluster.client_addresses(),
        cluster_id: context
            .cluster
            .local()
            .cluster_id()
            .map(ToString::to_string)
            .unwrap_or_default(),
    };

    LeaderMessage { body: Some(Down::Rejected(rejected)) }
}

/// Serves a worker's stream until it ends.
pub async fn serve(
    context: Context,
    leading: Arc<LeaderState>,
    mut inbox: Streaming<WorkerMessage>,
    outbox: Outbox,
) {
    let hello = match timeout(HELLO_LIMIT, inbox.message()).await {
        Ok(Ok(Some(WorkerMessage { body: Some(Up::Hello(hello)) }))) => hello,
        Ok(Ok(_)) => {
            let _ =
                outbox.send(Err(Status::invalid_argument("first message is not a hello"))).await;
            return;
        }
        Ok(Err(_)) | Err(_) => return,
    };

    let (session, worker) = match admit(&leading, &hello).await {
        Ok(admitted) => admitted,
        Err((reason, message)) => {
            info!(
                worker = hello.worker,
                reason = reason.as_str_name(),
                detail = %message,
                "session refused"
            );
            context.metrics.session_rejected(reason.as_str_name());
            let _ = outbox.send(Ok(rejected(&context, reason, message))).await;

            return;
        }
    };
    let stream = leading.sessions.attach(session, now());

    // The worker asks for a new session. It may have been the owner, under other masters, for which
    // some subtasks wait.
    if hello.session_id == 0 {
        context
            .tasks
            .spawn("live owners", live_owners::retry(context.clone(), Arc::clone(&leading)));
    }

    // With TLS the worker gets the masters' key. Without TLS the leader keeps it, so the worker can
    // decrypt passwords only if it has the same key of its own.
    let kept_key = if context.is_encrypted { None } else { context.secret_key.as_ref() };
    if kept_key.is_some_and(|key| key.fingerprint() != hello.key_fingerprint) {
        leading.sessions.note_lacking_key(session);
    }

    info!(%worker, %session, addr = hello.advertise_addr, "worker attached");
    let end = converse(&context, &leading, &stream, &hello, &mut inbox, &outbox).await;
    finish(&context, &leading, &stream, &worker, &hello.advertise_addr, &outbox, end).await;
}

/// Checks a hello, and opens or continues the session.
async fn admit(
    leading: &LeaderState,
    hello: &wire::Hello,
) -> Result<(SessionId, WorkerName), (Reason, String)> {
    let not_ready = |error: Error| (Reason::NotReady, error.text());
    let worker = WorkerName::parse(hello.worker.clone())
        .map_err(|error| (Reason::NameTaken, error.to_string()))?;

    // On slow disks a linearizable read can outlast the worker's lease. A session continues without
    // one: if its end is committed already, the stream reports that as soon as it is applied.
    let local = leading.cluster.local();
    let continues =
        local.session(SessionId(hello.session_id)).is_some() && leading.cluster.has_quorum_lease();
    let state = if continues { local } else { leading.read().await.map_err(not_ready)? };
    let Some(cluster_id) = state.cluster_id() else {
        return Err((Reason::NotReady, "cluster is not bootstrapped".to_owned()));
    };

    if !hello.cluster_id.is_empty() && hello.cluster_id != cluster_id.as_str() {
        return Err((
            Reason::WrongCluster,
            format!("this is cluster {cluster_id}, not {}", hello.cluster_id),
        ));
    }

    version::check_worker(&hello.version, dm_runtime::version::VERSION)
        .map_err(|message| (Reason::IncompatibleVersion, message))?;

    if lost_entries::are_shown_by(hello, &state) {
        warn!(%worker, "the masters' data is older than this worker's assignments");

        // All sessions end, and the new epochs exceed those of the lost entries.
        let bump = BumpIncarnation { tasks: RestoredTasks::Keep };
        leading.propose(Command::BumpIncarnation(bump)).await.map_err(not_ready)?;

        return Err((Reason::SessionExpired, "the masters have gone back in time".to_owned()));
    }

    if hello.session_id != 0 {
        let session = SessionId(hello.session_id);
        return match state.session(session) {
            Some(known) if known.worker == worker && known.instance_uuid == hello.instance_uuid => {
                Ok((session, worker))
            }
            Some(_) | None => {
                Err((Reason::SessionExpired, format!("session {session} is not alive")))
            }
        };
    }

    let register = RegisterWorker {
        name: worker.clone(),
        addr: hello.advertise_addr.clone(),
        ephemeral: hello.ephemeral,
    };

    if state.worker(&worker).is_none_or(|known| {
        known.addr != hello.advertise_addr || known.ephemeral != hello.ephemeral
    }) {
        match leading.propose(Command::RegisterWorker(register)).await {
            Ok(_) => {}
            Err(Error::Rejected(rejection @ Rejection::WorkerExists { .. })) => {
                return Err((Reason::NameTaken, Error::Rejected(rejection).text()));
            }
            Err(error) => return Err(not_ready(error)),
        }
    }

    // Another process has a session under this name. It is replaced only if it is dead.
    if let Some(other) =
        state.session_of(&worker).filter(|other| other.instance_uuid != hello.instance_uuid)
    {
        match leading.sessions.liveness(other.id, now(), NAME_HELD) {
            Liveness::Alive => {
                let rejection = Rejection::SessionOfOtherInstance { worker, session: other.id };
                return Err((Reason::NameTaken, Error::Rejected(rejection).text()));
            }
            Liveness::Unknown => {
                let message = format!(
                    "session {} has the name, and may not have found this leader yet",
                    other.id
                );
                return Err((Reason::NotReady, message));
            }
            // The address is the same and nobody listens there: the old process is dead.
            Liveness::Dead => {}
        }
    }

    let open = OpenSession {
        worker: worker.clone(),
        instance_uuid: hello.instance_uuid.clone(),
        addr: hello.advertise_addr.clone(),
        version: hello.version.clone(),
        takeover: SessionTakeover::EndOther,
        keepalive_ms: u64::from(hello.keepalive_ttl_ms),
    };

    match leading.propose(Command::OpenSession(open)).await {
        Ok(done) => match done.reply {
            Reply::SessionOpened { session, opened } => {
                info!(%worker, %session, resumed = opened == Opened::Resumed, "session opened");
                Ok((session, worker))
            }
            other => Err((Reason::NotReady, format!("unexpected reply {other:?}"))),
        },
        Err(error) => Err(not_ready(error)),
    }
}

/// Sends the welcome, and then exchanges heartbeats and assignments until the stream ends.
async fn converse(
    context: &Context,
    leading: &Arc<LeaderState>,
    stream: &SessionStream,
    hello: &wire::Hello,
    inbox: &mut Streaming<WorkerMessage>,
    outbox: &Outbox,
) -> WorkerStreamEnd {
    let state = leading.cluster.local();
    if !send(outbox, welcome(context, leading, &state, stream.session)).await {
        return WorkerStreamEnd::Broken;
    }

    // A worker that has just started must know the refused passwords before it gets work. The empty
    // report replaces the worker's previous one.
    let mut refusals = background::Changes::subscribe();
    take_credentials(leading, stream.session, Credentials::default());
    if !send_refusals(outbox).await {
        return WorkerStreamEnd::Broken;
    }

    let mut delivery = Delivery::new(hello);
    let mut send_deadline = Instant::now();
    let in_flight = InFlight::default();
    // `wake` means that the assignments may have changed. This triggers the first ones.
    stream.wake.notify_one();

    loop {
        // Not biased: a long series of changed assignments must not keep heartbeats unread until
        // the lease ends, and a series of heartbeats must not hold assignments back.
        tokio::select! {
            () = leading.cancel.cancelled() => return WorkerStreamEnd::LetGo,
            () = refusals.changed() => {
                if !send_refusals(outbox).await {
                    return WorkerStreamEnd::Broken;
                }
            }
            room = timeout_at(send_deadline, outbox.reserve_many(ROOM)),
                if delivery.is_sending() =>
            {
                let Ok(Ok(mut room)) = room else { return WorkerStreamEnd::Broken };
                if let Some(permit) = room.next() {
                    permit.send(Ok(LeaderMessage { body: delivery.pop() }));
                }
                send_deadline = Instant::now() + SEND_LIMIT;
            }
            () = stream.wake.notified(), if !delivery.is_sending() => {
                if !leading.sessions.is_current(stream)
                    && leading.cluster.local().session(stream.session).is_some()
                {
                    return WorkerStreamEnd::LetGo;
                }

                let state = leading.cluster.local();
                if state.session(stream.session).is_none() {
                    return WorkerStreamEnd::Expired;
                }

                if delivery.update(leading, &state, stream.session).is_err() {
                    error!(
                        worker = hello.worker,
                        "this worker's release accepts only 32 MiB of assignments; upgrade it"
                    );
                }
                send_deadline = Instant::now() + SEND_LIMIT;
            }
            // cancel safe: a partly received message stays in the stream
            message = inbox.message() => match message {
                Ok(Some(WorkerMessage { body: Some(Up::Heartbeat(mut heartbeat)) })) => {
                    leading.sessions.heard(stream, now(), heartbeat.leaving);
                    if heartbeat.handing_over {
                        leading.sessions.note_handing_over(stream.session);
                    }

                    // Probes are test logins to database servers. The heartbeat brings the worker's
                    // results, and the acknowledgement carries the next requests.
                    let results = std::mem::take(&mut heartbeat.probe_results);
                    let probes = leading.logins.exchange(stream.session, results);
                    let mut ack =
                        take_heartbeat(context, leading, stream.session, &in_flight, heartbeat);

                    match outbox.try_reserve() {
                        Ok(permit) => {
                            for (probe, login) in probes {
                                ack.probes.push(delivery.probe(probe, login));
                            }
                            permit.send(Ok(LeaderMessage { body: Some(Down::Ack(ack)) }));
                        }
                        // This acknowledgement is dropped: older ones are still being sent.
                        Err(TrySendError::Full(())) => {}
                        Err(TrySendError::Closed(())) => return WorkerStreamEnd::Broken,
                    }
                }
                Ok(Some(WorkerMessage { body: Some(Up::Credentials(credentials)) })) => {
                    take_credentials(leading, stream.session, credentials);
                }
                Ok(Some(WorkerMessage { body: Some(Up::Goodbye(goodbye)) })) => {
                    return WorkerStreamEnd::Goodbye(goodbye.reason);
                }
                Ok(Some(WorkerMessage { body: Some(Up::Hello(_)) | None })) => {
                    debug!(session = %stream.session, "message of an unknown kind");
                }
                Ok(None) => return WorkerStreamEnd::Broken,
                Err(status) => {
                    debug!(session = %stream.session, %status, "stream ended");
                    return WorkerStreamEnd::Broken;
                }
            },
        }
    }
}

/// False if the stream is broken.
async fn send_refusals(outbox: &Outbox) -> bool {
    let refusals = background::export();
    refusals.is_empty()
        || send(outbox, LeaderMessage { body: Some(Down::Refusals(refusals.into())) }).await
}

fn take_credentials(leading: &LeaderState, session: SessionId, credentials: Credentials) {
    if let Some(session) = leading.cluster.local().session(session) {
        leading.credentials.take(Member::Worker(session.worker.clone()), credentials);
    }
}

/// Handles a heartbeat without waiting for anything, and returns its answer without probes.
fn take_heartbeat(
    context: &Context,
    leading: &Arc<LeaderState>,
    session: SessionId,
    in_flight: &InFlight,
    message: wire::Heartbeat,
) -> wire::Ack {
    let state = leading.cluster.local();
    let seq = message.seq;
    let heartbeat = heartbeat::read(message);
    leading.statuses.take(&state, session, &heartbeat);
    context.metrics.reports_ignored(reports::n_ignored(&state, session, &heartbeat));

    for report in reports::progress(&state, session, &heartbeat) {
        leading.progress.put(report);
    }

    let commands =
        reports::commands(&state, session, &heartbeat, &leading.sessions.asked_to_drain());
    let commands = in_flight.begin(commands);
    if !commands.is_empty() {
        // in a task of its own: a heartbeat must not wait for a disk
        let context_ = context.clone();
        let leading = Arc::clone(leading);
        let in_flight = in_flight.clone();
        context.tasks.spawn("heartbeat commands", async move {
            let results = leading.propose_all(commands.clone()).await;
            in_flight.finish(&commands);

            if let Some(error) = results.into_iter().find_map(Result::err) {
                context_.metrics.worker_event_failed();
                debug!(
                    %session,
                    error = %Chain(&error),
                    "a report's command failed, the next heartbeat repeats it"
                );
            }
        });
    }

    wire::Ack {
        seq,
        leader_id: leading.token.node,
        term: leading.token.term,
        quorum_lease_valid: leading.cluster.has_quorum_lease(),
        revision: state.applied().0,
        probes: Vec::new(),
        master_addrs: context.cluster.client_addresses(),
        proxy_certificates: state.access_rules().proxy_certificates(),
    }
}

fn welcome(
    context: &Context,
    leading: &LeaderState,
    state: &State,
    session: SessionId,
) -> LeaderMessage {
    let ms = |millis: u64| u32::try_from(millis).unwrap_or(u32::MAX);

    // without TLS anybody could call itself a worker and get the key, or read it from the network
    let (secret_key, secret_key_kept) = match &context.secret_key {
        Some(key) if context.is_encrypted => (key.as_bytes().to_vec(), false),
        Some(_) => (Vec::new(), true),
        None => (Vec::new(), false),
    };
    let welcome = wire::Welcome {
        session_id: session.0,
        cluster_id: state.cluster_id().map(ToString::to_string).unwrap_or_default(),
        leader_id: leading.token.node,
        term: leading.token.term,
        leader_name: context.name.to_string(),
        ttl_ms: ms(context.session_ttl.0),
        heartbeat_ms: ms(u64::try_from(HEARTBEAT.as_millis()).unwrap_or(u64::MAX)),
        secret_key: secret_key.into(),
        master_addrs: context.cluster.client_addresses(),
        secret_key_kept,
        proxy_certificates: state.access_rules().proxy_certificates(),
    };

    LeaderMessage { body: Some(Down::Welcome(welcome)) }
}

/// Acts on the end of a stream. Only a goodbye ends the session here; after a broken stream, the
/// leader collects evidence on whether the process is dead.
async fn finish(
    context: &Context,
    leading: &Arc<LeaderState>,
    stream: &SessionStream,
    worker: &WorkerName,
    addr: &str,
    outbox: &Outbox,
    end: WorkerStreamEnd,
) {
    match end {
        WorkerStreamEnd::Goodbye(reason) => {
            info!(%worker, session = %stream.session, reason, "worker left");
            let end_session_command = reports::end_session_command(
                &leading.cluster.local(),
                stream.session,
                &leading.statuses,
            );
            if let Err(error) = leading.propose(end_session_command).await {
                warn!(%worker, error = %Chain(&error), "cannot close the session, it will expire");
            }
            leading.statuses.forget_session(stream.session);
        }
        WorkerStreamEnd::Expired => {
            info!(%worker, session = %stream.session, "session is over, telling the worker");
            send(
                outbox,
                rejected(
                    context,
                    Reason::SessionExpired,
                    format!("session {} is over", stream.session),
                ),
            )
            .await;

            leading.statuses.forget_session(stream.session);
        }
        WorkerStreamEnd::LetGo => debug!(%worker, session = %stream.session, "stream let go"),
        WorkerStreamEnd::Broken => {
            if leading.sessions.broken(stream, now()) {
                info!(%worker, session = %stream.session, "stream broke, dialling the worker");
                let leading = Arc::clone(leading);
                let stream = stream.clone();
                let addr = addr.to_owned();
                context.tasks.spawn("redial", async move {
                    // A killed process may lose its stream before its port is closed. Until then, a
                    // connection is accepted or reset, which proves nothing.
                    for _ in 0..REDIALS {
                        let result = redial(&addr).await;
                        leading.sessions.redialled(&stream, result);
                        if result == Redial::Refused {
                            break;
                        }
                        sleep(REDIAL_PAUSE).await;
                    }
                });
            }
        }
    }
}

/// Tries to connect to a worker. Only a refused connection proves that the process is dead.
pub(super) async fn redial(addr: &str) -> Redial {
    match timeout(REDIAL_LIMIT, TcpStream::connect(addr)).await {
        Ok(Ok(_)) => Redial::Answered,
        Ok(Err(error)) if error.kind() == std::io::ErrorKind::ConnectionRefused => Redial::Refused,
        Ok(Err(_)) | Err(_) => Redial::NoAnswer,
    }
}

async fn send(outbox: &Outbox, message: LeaderMessage) -> bool {
    matches!(timeout(SEND_LIMIT, outbox.send(Ok(message))).await, Ok(Ok(())))
}
