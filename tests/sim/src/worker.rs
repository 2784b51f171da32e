//! A simulated dm-worker: the session protocol, and the subtasks that it runs.
//!
//! It has the same structure as `dm_worker::session` (candidates, attach, heartbeats, silence,
//! expiry) and follows the supervisor's rule: a subtask is identified by its epoch, and an older
//! run ends before a newer one begins. The replication itself is in `subtask`.

mod applier;
mod engine;
mod prober;
mod subtask;
mod takeover;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use dm_model::{SourceId, SubtaskId, TaskName};
use dm_proto::{
    pb,
    session::{
        self as wire, LeaderMessage, WorkerMessage, leader_message::Body, rejected::Reason,
        worker_message::Body as Up,
    },
};
use parking_lot::Mutex;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender};

use self::{prober::Prober, subtask::SubtaskRun};
use crate::{
    history::{self, Event},
    leader::worker_stream,
    master::{Service, links},
    network::{self, Addr},
    runtime::{self, SimInstant, sleep, timeout},
    stream::pipe,
};

const ANSWER_LIMIT: Duration = Duration::from_secs(2);
const OPEN_LIMIT: Duration = Duration::from_secs(20);
const HEARTBEAT: Duration = Duration::from_millis(500);
const SILENCE: Duration = Duration::from_secs(3);

struct Worker {
    number: u64,
    instance: String,
    hint: Option<u64>,
    session: u64,
    revision: u64,
    wanted: BTreeMap<SubtaskId, u64>,
    subtask_runs: BTreeMap<SubtaskId, Arc<SubtaskRun>>,
    prober: Prober,
}

type Streams = (UnboundedSender<WorkerMessage>, UnboundedReceiver<LeaderMessage>);

/// Works in the present process for as long as it lives.
pub async fn run(number: u64, n_masters: u64) {
    let instance = format!("w{number}-{}", runtime::this_process().0);
    history::record(Event::WorkerStarted { worker: number });

    // a port that takes connections, as a redial finds out
    network::listen(Addr::Worker(number), Arc::new(Mutex::new(())) as _);

    runtime::spawn(links::report(Addr::Worker(number), None));

    let mut worker = Worker {
        number,
        instance,
        hint: None,
        session: 0,
        revision: 0,
        wanted: BTreeMap::new(),
        subtask_runs: BTreeMap::new(),
        prober: Prober::default(),
    };

    let mut backoff =
        dm_model::ExponentialBackoff::new(Duration::from_millis(50), Duration::from_millis(500));
    loop {
        let masters: Vec<u64> = worker.hint.into_iter().chain(1..=n_masters).collect();
        for master in masters {
            if let Some(streams) = worker.attach(master).await {
                worker.hint = Some(master);
                backoff.reset();
                worker.converse(streams).await;
                break;
            }
        }

        sleep(backoff.after_failure()).await;
    }
}

impl Worker {
    async fn attach(&mut self, master: u64) -> Option<Streams> {
        let me = Addr::Worker(self.number);
        let it = Addr::Master(master);
        let (up, inbox) = pipe(me, it);
        let (outbox, mut down) = pipe(it, me);

        let hello = wire::Hello {
            worker: format!("w{}", self.number),
            instance_uuid: self.instance.clone(),
            advertise_addr: format!("w{}:8262", self.number),
            session_id: self.session,
            ..wire::Hello::default()
        };
        up.send(WorkerMessage { body: Some(Up::Hello(hello)) }).ok()?;

        let act = move |service: Arc<Service>| async move {
            runtime::spawn(worker_stream::serve(service, inbox, outbox));
        };
        timeout(ANSWER_LIMIT, network::call(me, it, act)).await.ok()?.ok()?;

        let limit = if self.session == 0 { OPEN_LIMIT } else { ANSWER_LIMIT };
        let first = timeout(limit, down.recv()).await.ok()??;
        match first.body? {
            Body::Welcome(welcome) => {
                self.session = welcome.session_id;
                Some((up, down))
            }
            Body::Rejected(rejected) => {
                self.rejected(&rejected);
                None
            }
            Body::Ack(_) | Body::Assignments(_) | Body::Changes(_) | Body::Refusals(_) => None,
        }
    }

    fn rejected(&mut self, rejected: &wire::Rejected) {
        match Reason::try_from(rejected.reason).unwrap_or(Reason::Unspecified) {
            Reason::NotLeader => self.hint = rejected.leader_addr.parse().ok(),
            Reason::SessionExpired => {
                self.session = 0;
                self.revision = 0;
                self.wanted.clear();
                self.supervise();
            }
            Reason::NotReady
            | Reason::Unspecified
            | Reason::NameTaken
            | Reason::WrongCluster
            | Reason::Retired
            | Reason::IncompatibleVersion => {}
        }
    }

    async fn converse(&mut self, (up, mut down): Streams) {
        let mut seq = 0;
        let mut next_beat = runtime::now();
        let mut last_heard = runtime::now();

        loop {
            let until = next_beat - runtime::now();
            match timeout(until, down.recv()).await {
                Ok(Some(message)) => {
                    last_heard = runtime::now();
                    match message.body {
                        Some(Body::Assignments(assignments)) => self.assigned(assignments),
                        Some(Body::Rejected(rejected)) => return self.rejected(&rejected),
                        Some(Body::Ack(ack)) => {
                            self.prober.begin(Addr::Worker(self.number), ack.probes)
                        }
                        Some(Body::Welcome(_) | Body::Changes(_) | Body::Refusals(_)) | None => {}
                    }
                }
                Ok(None) => return,
                Err(_) => {
                    if last_heard.elapsed() > SILENCE {
                        return;
                    }

                    seq += 1;
                    self.supervise();
                    if up.send(self.heartbeat(seq)).is_err() {
                        return;
                    }

                    next_beat = SimInstant::max(next_beat, runtime::now()) + HEARTBEAT;
                }
            }
        }
    }

    fn assigned(&mut self, assignments: wire::Assignments) {
        if assignments.revision < self.revision {
            return;
        }

        self.revision = assignments.revision;
        self.wanted = assignments
            .subtasks
            .into_iter()
            .filter(|one| one.desired_stage() == pb::Stage::Running)
            .filter_map(|one| {
                let id = SubtaskId::new(
                    TaskName::parse(one.task).ok()?,
                    SourceId::parse(one.source).ok()?,
                );
                Some((id, one.epoch))
            })
            .collect();
        self.supervise();
    }

    /// Ends what is not wanted any more and begins what is, each under its epoch.
    fn supervise(&mut self) {
        self.subtask_runs.retain(|_, subtask_run| !subtask_run.has_ended());
        for (id, subtask_run) in &self.subtask_runs {
            if self.wanted.get(id).is_none_or(|epoch| *epoch > subtask_run.epoch) {
                subtask_run.stop();
            }
        }

        for (id, epoch) in &self.wanted {
            if !self.subtask_runs.contains_key(id) {
                let subtask_run = Arc::new(SubtaskRun::new(id.clone(), *epoch));
                self.subtask_runs.insert(id.clone(), Arc::clone(&subtask_run));
                runtime::spawn(subtask::run(Addr::Worker(self.number), subtask_run));
            }
        }
    }

    fn heartbeat(&self, seq: u64) -> WorkerMessage {
        let subtasks = self
            .subtask_runs
            .iter()
            .filter(|(_, subtask_run)| !subtask_run.has_ended())
            .map(|(id, subtask_run)| {
                let low_watermark = subtask_run.reported_low();
                wire::SubtaskReport {
                    task: id.task.to_string(),
                    source: id.source.to_string(),
                    epoch: subtask_run.epoch,
                    status: Some(pb::SubTaskStatus {
                        stage: pb::Stage::Running.into(),
                        unit: pb::UnitType::Sync.into(),
                        ..pb::SubTaskStatus::default()
                    }),
                    progress: Some(wire::Progress {
                        low_watermark,
                        low_watermark_file: "bin.000001".to_owned(),
                        low_watermark_offset: 4 + low_watermark,
                        ..wire::Progress::default()
                    }),
                    ..wire::SubtaskReport::default()
                }
            })
            .collect();

        let heartbeat = wire::Heartbeat {
            seq,
            revision: self.revision,
            subtasks,
            probe_results: self.prober.take_results(),
            ..wire::Heartbeat::default()
        };

        WorkerMessage { body: Some(Up::Heartbeat(heartbeat)) }
    }
}
