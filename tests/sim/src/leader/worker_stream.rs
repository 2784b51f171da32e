//! One worker's stream at the leader, with the same structure as
//! `dm_master::leader::worker_stream`. Assignments, commands and progress are computed by
//! production code.

use std::{sync::Arc, time::Duration};

use dm_master::{
    leader::{assignments, heartbeat, reports},
    leader_state::sessions::SessionStream,
};
use dm_model::{SessionId, WorkerName};
use dm_proto::session::{
    self as wire, LeaderMessage, WorkerMessage, leader_message::Body as Down, rejected::Reason,
    worker_message::Body as Up,
};
use dm_state::{
    Command, Reply,
    apply::session::SessionTakeover,
    command::{CloseSession, OpenSession, RegisterWorker},
    scheduler::Redial,
};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender};

use super::{Leadership, duties::dial, logins, now};
use crate::{
    history::{self, Event},
    master::Service,
    runtime::{self, sleep, timeout},
};

const HELLO_LIMIT: Duration = Duration::from_secs(5);
const REDIAL_PAUSE: Duration = Duration::from_millis(50);
const REDIALS: u32 = 20;

type Inbox = UnboundedReceiver<WorkerMessage>;
type Outbox = UnboundedSender<LeaderMessage>;

enum End {
    Goodbye,
    Broken,
    Expired,
    LetGo,
}

fn rejected(service: &Service, reason: Reason) -> LeaderMessage {
    let leader_addr = service.leader().map(|leader| leader.to_string()).unwrap_or_default();
    let rejected =
        wire::Rejected { reason: reason.into(), leader_addr, ..wire::Rejected::default() };
    LeaderMessage { body: Some(Down::Rejected(rejected)) }
}

/// Serves a stream until it ends; refuses it where nobody leads.
pub async fn serve(service: Arc<Service>, mut inbox: Inbox, outbox: Outbox) {
    let Ok(Some(WorkerMessage { body: Some(Up::Hello(hello)) })) =
        timeout(HELLO_LIMIT, inbox.recv()).await
    else {
        return;
    };

    let Some(leadership) = service.leadership() else {
        drop(outbox.send(rejected(&service, Reason::NotLeader)));
        return;
    };

    let session = match admit(&leadership, &hello).await {
        Ok(session) => session,
        Err(reason) => {
            drop(outbox.send(rejected(&service, reason)));
            return;
        }
    };

    let stream = leadership.sessions.attach(session, now());
    let end = converse(&leadership, &stream, &mut inbox, &outbox).await;
    finish(&leadership, &stream, &hello.advertise_addr, &outbox, end).await;
}

async fn admit(leadership: &Leadership, hello: &wire::Hello) -> Result<SessionId, Reason> {
    let worker = WorkerName::parse(hello.worker.clone()).map_err(|_| Reason::NameTaken)?;

    let local = leadership.service.local();
    let continues = local.session(SessionId(hello.session_id)).is_some()
        && leadership.service.has_quorum_lease();
    let state =
        if continues { local } else { leadership.service.read().await.ok_or(Reason::NotReady)? };
    if hello.session_id != 0 {
        let session = SessionId(hello.session_id);
        return match state.session(session) {
            Some(known) if known.worker == worker && known.instance_uuid == hello.instance_uuid => {
                Ok(session)
            }
            Some(_) | None => Err(Reason::SessionExpired),
        };
    }

    if state.worker(&worker).is_none() {
        let register = RegisterWorker {
            name: worker.clone(),
            addr: hello.advertise_addr.clone(),
            ephemeral: hello.ephemeral,
        };
        leadership.propose(Command::RegisterWorker(register)).await.ok_or(Reason::NotReady)?;
    }

    let open = OpenSession {
        worker,
        instance_uuid: hello.instance_uuid.clone(),
        addr: hello.advertise_addr.clone(),
        version: String::new(),
        takeover: SessionTakeover::EndOther,
        keepalive_ms: 0,
    };
    match leadership.propose(Command::OpenSession(open)).await {
        Some((_, Reply::SessionOpened { session, .. })) => Ok(session),
        Some(_) | None => Err(Reason::NotReady),
    }
}

async fn converse(
    leadership: &Arc<Leadership>,
    stream: &SessionStream,
    inbox: &mut Inbox,
    outbox: &Outbox,
) -> End {
    let welcome = wire::Welcome {
        session_id: stream.session.0,
        cluster_id: "sim".to_owned(),
        leader_id: leadership.token.node,
        term: leadership.token.term,
        ..wire::Welcome::default()
    };
    if outbox.send(LeaderMessage { body: Some(Down::Welcome(welcome)) }).is_err() {
        return End::Broken;
    }

    let mut sent: Option<wire::Assignments> = None;
    stream.wake.notify_one();

    loop {
        if leadership.is_over() {
            return End::LetGo;
        }

        tokio::select! {
            biased;
            () = leadership.over.notified() => return End::LetGo,
            () = stream.wake.notified() => {
                let state = leadership.service.local();
                if !leadership.sessions.is_current(stream)
                    && state.session(stream.session).is_some()
                {
                    return End::LetGo;
                }
                if state.session(stream.session).is_none() {
                    return End::Expired;
                }

                let next = assignments::for_session(&state, stream.session).to_message();
                leadership.sessions.mark_notified(&state, stream.session, next.revision);

                if sent.as_ref().is_none_or(|sent| *sent != next) {
                    if outbox
                        .send(LeaderMessage { body: Some(Down::Assignments(next.clone())) })
                        .is_err()
                    {
                        return End::Broken;
                    }
                    sent = Some(next);
                }
            }
            message = inbox.recv() => match message.and_then(|message| message.body) {
                Some(Up::Heartbeat(heartbeat)) => {
                    leadership.sessions.heard(stream, now(), heartbeat.leaving);
                    history::record(Event::Heard {
                        node: leadership.service.node,
                        session: stream.session.0,
                    });

                    if outbox.send(take_heartbeat(leadership, stream.session, heartbeat)).is_err() {
                        return End::Broken;
                    }
                }
                Some(Up::Goodbye(_)) => return End::Goodbye,
                Some(Up::Hello(_) | Up::Credentials(_)) => {}
                None => return End::Broken,
            },
        }
    }
}

fn take_heartbeat(
    leadership: &Arc<Leadership>,
    session: SessionId,
    mut message: wire::Heartbeat,
) -> LeaderMessage {
    let results = std::mem::take(&mut message.probe_results);
    let probes = logins::exchange(&mut leadership.reach.lock(), session, results);

    let state = leadership.service.local();
    let seq = message.seq;
    let heartbeat = heartbeat::read(message);
    for report in reports::progress(&state, session, &heartbeat) {
        leadership.progress.lock().insert(report.subtask.clone(), report);
    }

    let commands =
        reports::commands(&state, session, &heartbeat, &leadership.sessions.asked_to_drain());
    if !commands.is_empty() {
        let leadership = Arc::clone(leadership);
        runtime::spawn(async move {
            for command in commands {
                if leadership.propose(command).await.is_none() {
                    return;
                }
            }
        });
    }

    let ack = wire::Ack {
        seq,
        leader_id: leadership.token.node,
        term: leadership.token.term,
        quorum_lease_valid: leadership.service.has_quorum_lease(),
        revision: state.applied().0,
        probes,
        ..wire::Ack::default()
    };

    LeaderMessage { body: Some(Down::Ack(ack)) }
}

async fn finish(
    leadership: &Arc<Leadership>,
    stream: &SessionStream,
    addr: &str,
    outbox: &Outbox,
    end: End,
) {
    match end {
        End::Goodbye => {
            leadership
                .propose(Command::CloseSession(CloseSession { session: stream.session }))
                .await;
        }
        End::Expired => drop(outbox.send(rejected(&leadership.service, Reason::SessionExpired))),
        End::LetGo => {}
        End::Broken => {
            if leadership.sessions.broken(stream, now()) {
                history::record(Event::Broken {
                    node: leadership.service.node,
                    session: stream.session.0,
                });

                let leadership = Arc::clone(leadership);
                let stream = stream.clone();
                let addr = addr.to_owned();
                runtime::spawn(async move {
                    for _ in 0..REDIALS {
                        let result = dial(leadership.service.node, &addr).await;
                        leadership.sessions.redialled(&stream, result);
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
