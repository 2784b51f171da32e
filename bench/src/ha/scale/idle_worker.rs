//! A worker that only communicates: it reports everything that it is assigned as running. Dropping it breaks its stream
//! without notice.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use dm_proto::{
    pb,
    session::{
        Assignment, Assignments, Heartbeat, Hello, Progress, SubtaskReport, WorkerMessage,
        leader_message::Body as Down, rejected::Reason, session_client::SessionClient, worker_message::Body as Up,
    },
};
use tokio::{sync::mpsc, task::JoinHandle, time::sleep};
use tokio_stream::wrappers::ReceiverStream;

const PAUSE: Duration = Duration::from_millis(100);
const BEAT: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
struct Seen {
    is_welcome: bool,
    newest: Assignments,
}

#[derive(Debug)]
pub struct IdleWorker {
    seen: Arc<Mutex<Seen>>,
    task: JoinHandle<()>,
}

impl IdleWorker {
    pub fn start(name: &str, masters: Vec<String>) -> Self {
        let seen = Arc::new(Mutex::new(Seen::default()));
        let hello = Hello {
            worker: name.to_owned(),
            instance_uuid: format!("{name}-1"),
            // nobody listens there, so a broken stream looks like a dead process
            advertise_addr: "127.0.0.1:1".to_owned(),
            ..Hello::default()
        };
        let task = tokio::spawn(run(hello, masters, Arc::clone(&seen)));
        Self { seen, task }
    }

    pub fn is_welcome(&self) -> bool {
        lock(&self.seen).is_welcome
    }

    pub fn assignments(&self) -> Vec<Assignment> {
        lock(&self.seen).newest.subtasks.clone()
    }

    pub fn n_subtasks(&self) -> usize {
        lock(&self.seen).newest.subtasks.len()
    }
}

impl Drop for IdleWorker {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn lock(seen: &Mutex<Seen>) -> std::sync::MutexGuard<'_, Seen> {
    seen.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn run(mut hello: Hello, masters: Vec<String>, seen: Arc<Mutex<Seen>>) {
    loop {
        for addr in &masters {
            attach(&mut hello, addr, &seen).await;
        }
        sleep(PAUSE).await;
    }
}

/// Ends with the stream. After an error, the next master is tried.
async fn attach(hello: &mut Hello, addr: &str, seen: &Mutex<Seen>) {
    let Ok(mut client) = SessionClient::connect(format!("http://{addr}")).await else { return };
    let (outbox, queue) = mpsc::channel(4);
    let up = |body| WorkerMessage { body: Some(body) };
    let _room = outbox.try_send(up(Up::Hello(hello.clone())));
    let Ok(stream) = client.attach(ReceiverStream::new(queue)).await else { return };
    let mut stream = stream.into_inner();
    let mut beat = tokio::time::interval(BEAT);
    let mut seq = 0;
    loop {
        tokio::select! {
            message = stream.message() => match message.ok().flatten().and_then(|message| message.body) {
                Some(Down::Welcome(welcome)) => {
                    hello.session_id = welcome.session_id;
                    lock(seen).is_welcome = true;
                }
                Some(Down::Assignments(assignments)) => {
                    lock(seen).newest = assignments;
                    beat.reset_immediately();
                }
                Some(Down::Rejected(rejected)) => {
                    if rejected.reason() == Reason::SessionExpired {
                        hello.session_id = 0;
                    }
                    return;
                }
                Some(Down::Ack(_)) => {}
                None => return,
            },
            _ = beat.tick() => {
                seq += 1;
                let heartbeat = heartbeat(seq, &lock(seen).newest);
                // a full queue means that the leader does not read; the next heartbeat has the same content
                let _room = outbox.try_send(up(Up::Heartbeat(heartbeat)));
            }
        }
    }
}

fn heartbeat(seq: u64, newest: &Assignments) -> Heartbeat {
    let report = |one: &Assignment| SubtaskReport {
        task: one.task.clone(),
        source: one.source.clone(),
        epoch: one.epoch,
        status: Some(pb::SubTaskStatus {
            name: one.task.clone(),
            stage: pb::Stage::Running.into(),
            unit: pb::UnitType::Sync.into(),
            ..pb::SubTaskStatus::default()
        }),
        progress: Some(Progress { low_watermark: seq, ..Progress::default() }),
        desired_revision: one.desired_revision,
        ..SubtaskReport::default()
    };
    Heartbeat {
        seq,
        revision: newest.revision,
        subtasks: newest.subtasks.iter().map(report).collect(),
        ..Heartbeat::default()
    }
}
