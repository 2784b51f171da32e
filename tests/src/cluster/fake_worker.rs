//! A worker that only uses the session protocol: it reports every assigned subtask as running.
//!
//! Its `wait_*` methods have no time limit; the caller sets one.

use std::{sync::Arc, time::Duration};

use anyhow::Result;
use dm_proto::{
    pb,
    session::{
        Assignment, Assignments, Goodbye, Heartbeat, Hello, Progress, SubtaskReport, WorkerMessage,
        leader_message::Body as Down, rejected::Reason, session_client::SessionClient,
        worker_message::Body as Up,
    },
};
use parking_lot::Mutex;
use tokio::{sync::mpsc, task::JoinHandle, time::sleep};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;

const POLL: Duration = Duration::from_millis(20);

#[derive(Debug, Default)]
struct Seen {
    session: u64,
    leader: String,
    assignments: Vec<Assignments>,
    rejected: Option<String>,
}

/// Dropping it breaks its stream without a goodbye.
#[derive(Debug)]
pub struct FakeWorker {
    seen: Arc<Mutex<Seen>>,
    leave: CancellationToken,
    done: JoinHandle<()>,
}

impl FakeWorker {
    /// The first message of a worker. Nobody listens at its address, so a broken stream looks like
    /// a dead process. `instance` distinguishes processes with the same name.
    pub fn hello(name: &str, instance: &str) -> Hello {
        Hello {
            worker: name.to_owned(),
            instance_uuid: instance.to_owned(),
            advertise_addr: "127.0.0.1:1".to_owned(),
            ..Hello::default()
        }
    }

    /// Sends a heartbeat every `period`, and when its assignments change. It tries the masters in
    /// turn, and so again after a broken stream.
    pub fn start(hello: Hello, masters: Vec<String>, period: Duration) -> Self {
        let seen = Arc::new(Mutex::new(Seen::default()));
        let leave = CancellationToken::new();
        let done = tokio::spawn(run(hello, masters, period, Arc::clone(&seen), leave.clone()));
        Self { seen, leave, done }
    }

    /// The id of its session; 0 until a leader has welcomed it.
    pub fn session(&self) -> u64 {
        self.seen.lock().session
    }

    /// The subtasks that it has now.
    pub fn assignments(&self) -> Vec<Assignment> {
        self.seen
            .lock()
            .assignments
            .last()
            .map(|newest| newest.subtasks.clone())
            .unwrap_or_default()
    }

    pub fn n_subtasks(&self) -> usize {
        self.seen.lock().assignments.last().map_or(0, |newest| newest.subtasks.len())
    }

    async fn wait<T>(&self, look: impl Fn(&Seen) -> Option<T>) -> T {
        loop {
            if let Some(found) = look(&self.seen.lock()) {
                return found;
            }
            sleep(POLL).await;
        }
    }

    pub async fn wait_assigned(&self, task: &str, source: &str) -> Assignment {
        self.wait(|seen| {
            let subtasks = &seen.assignments.last()?.subtasks;
            subtasks.iter().find(|one| one.task == task && one.source == source).cloned()
        })
        .await
    }

    pub async fn wait_welcomed(&self) {
        self.wait(|seen| (seen.session != 0).then_some(())).await;
    }

    pub async fn wait_welcomed_by(&self, leader: &str) {
        self.wait(|seen| (seen.leader == leader).then_some(())).await;
    }

    /// Waits for the first answer: why it was refused, or `None` when it was accepted.
    pub async fn wait_answered(&self) -> Option<String> {
        self.wait(|seen| {
            (seen.session != 0 || seen.rejected.is_some()).then(|| seen.rejected.clone())
        })
        .await
    }

    pub async fn wait_rejected(&self) -> String {
        self.wait(|seen| seen.rejected.clone()).await
    }

    /// Every epoch that it ever got for a subtask, in order.
    pub fn epochs_seen(&self, task: &str, source: &str) -> Vec<u64> {
        let seen = self.seen.lock();
        let mut epochs: Vec<u64> = seen
            .assignments
            .iter()
            .flat_map(|assignments| &assignments.subtasks)
            .filter(|one| one.task == task && one.source == source)
            .map(|one| one.epoch)
            .collect();
        epochs.dedup();
        epochs
    }

    /// Disappears like a killed process. Unlike dropping it, this waits until it sends nothing
    /// more.
    pub async fn vanish(mut self) {
        self.done.abort();
        let _cancelled = (&mut self.done).await;
    }

    /// Says goodbye, and waits until the leader has closed the stream.
    ///
    /// # Errors
    /// Its task has panicked.
    pub async fn leave(mut self) -> Result<()> {
        self.leave.cancel();
        Ok((&mut self.done).await?)
    }
}

impl Drop for FakeWorker {
    fn drop(&mut self) {
        self.done.abort();
    }
}

async fn run(
    mut hello: Hello,
    masters: Vec<String>,
    period: Duration,
    seen: Arc<Mutex<Seen>>,
    leave: CancellationToken,
) {
    loop {
        for addr in &masters {
            if attach(&mut hello, addr, period, &seen, &leave).await {
                return;
            }
        }
        sleep(period / 10).await;
    }
}

/// True when it has said goodbye.
async fn attach(
    hello: &mut Hello,
    addr: &str,
    period: Duration,
    seen: &Mutex<Seen>,
    leave: &CancellationToken,
) -> bool {
    let Ok(mut client) = SessionClient::connect(format!("http://{addr}")).await else {
        return false;
    };

    let (outbox, queue) = mpsc::channel(4);
    let up = |body| WorkerMessage { body: Some(body) };
    outbox.try_send(up(Up::Hello(hello.clone()))).expect("invariant: the queue is new");

    let Ok(stream) = client.attach(ReceiverStream::new(queue)).await else { return false };
    let mut stream = stream.into_inner();
    let mut beat = tokio::time::interval(period);
    let mut seq = 0;

    loop {
        tokio::select! {
            message = stream.message() => {
                match message.ok().flatten().and_then(|message| message.body) {
                    Some(Down::Welcome(welcome)) => {
                        hello.session_id = welcome.session_id;
                        let mut seen = seen.lock();
                        seen.session = welcome.session_id;
                        seen.leader = welcome.leader_name;
                    }
                    Some(Down::Assignments(assignments)) => {
                        seen.lock().assignments.push(assignments);
                        beat.reset_immediately();
                    }
                    Some(Down::Rejected(rejected)) => {
                        if rejected.reason() == Reason::SessionExpired {
                            hello.session_id = 0;
                        }
                        if !matches!(rejected.reason(), Reason::NotLeader | Reason::NotReady) {
                            seen.lock().rejected = Some(rejected.message);
                        }
                        return false;
                    }
                    Some(Down::Ack(_) | Down::Changes(_) | Down::Refusals(_)) => {}
                    None => return false,
                }
            }
            _ = beat.tick() => {
                seq += 1;
                let heartbeat = heartbeat(seq, &seen.lock());
                // A full queue means that the leader does not read. The next heartbeat has the same
                // content.
                let _full = outbox.try_send(up(Up::Heartbeat(heartbeat)));
            }
            () = leave.cancelled() => {
                if outbox.send(up(Up::Goodbye(Goodbye { reason: "drained".into() }))).await.is_err()
                {
                    return false;
                }
                drop(outbox);
                while let Ok(Some(_)) = stream.message().await {}
                return true;
            }
        }
    }
}

fn heartbeat(seq: u64, seen: &Seen) -> Heartbeat {
    let Some(assignments) = seen.assignments.last() else {
        return Heartbeat { seq, ..Heartbeat::default() };
    };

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
        revision: assignments.revision,
        subtasks: assignments.subtasks.iter().map(report).collect(),
        ..Heartbeat::default()
    }
}
