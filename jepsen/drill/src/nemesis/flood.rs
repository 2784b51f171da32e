//! Floods every master's gRPC API, HTTP API, console and metrics with expensive requests that
//! change nothing.
//!
//! The effect is proven if each kind of request was served, or refused because of the overload.
//! `check-task` and `list-member` must have been served. Checker 17 decides whether the cluster
//! stayed stable.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use anyhow::Result;
use dm_proto::pb::{self, master_client::MasterClient};
use dm_tests::{http, wait};
use parking_lot::Mutex;
use tokio::{task::JoinSet, time::sleep};
use tonic::{
    Code, Status,
    transport::{Channel, Endpoint},
};

use crate::{data, environment::Environment, history::Effect};

/// Each kind of request with its number of clients at each master. Those of `check-task` overflow
/// the leader's queue.
const CLIENTS: [(Kind, usize); 9] = [
    (Kind::CheckTask, 100),
    (Kind::QueryStatus, 8),
    (Kind::ListMember, 1),
    (Kind::Get("/metrics"), 2),
    (Kind::Get("/dashboard/"), 4),
    (Kind::Get("/dashboard/task?name=drill"), 4),
    (Kind::Get("/dashboard/cluster"), 4),
    (Kind::Get("/api/v1/tasks?with_status=true"), 4),
    (Kind::Get("/api/v1/sources?with_status=true"), 4),
];

/// Regular expressions with a Unicode class in each checked task. Compiling them is the expensive
/// part.
const N_PATTERNS: usize = 4;
/// Between two requests of a client, so that refused clients do not take the processors from the
/// masters.
const PAUSE: Duration = Duration::from_millis(100);
/// On a slow machine the flood continues for up to this time after its planned end, until its
/// effect is proven.
const ANSWER_LIMIT: Duration = Duration::from_secs(60);

/// Dropping it stops the clients.
#[derive(Debug)]
pub(super) struct Flood {
    clients: JoinSet<()>,
    answers: Answers,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    CheckTask,
    QueryStatus,
    ListMember,
    Get(&'static str),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Answer {
    Served,
    Overloaded,
    Failed,
}

/// How often each kind of request got each answer.
#[derive(Debug, Clone, Default)]
struct Answers(Arc<Mutex<BTreeMap<(Kind, Answer), u64>>>);

#[derive(Clone)]
struct Client {
    addr: String,
    master: MasterClient<Channel>,
    task_yaml: String,
}

pub(super) fn begin(env: &Environment) -> Result<Flood> {
    let task_yaml =
        data::task_yaml("flood", "optimistic", *env.target_at.ip(), env.target_at.port());
    let mut clients = JoinSet::new();
    let answers = Answers::default();
    let addrs = env.nodes().api_addrs();
    for addr in addrs {
        let master =
            MasterClient::new(Endpoint::from_shared(format!("http://{addr}"))?.connect_lazy());
        let client = Client { addr, master, task_yaml: task_yaml.clone() };
        for (kind, n_clients) in CLIENTS {
            for _ in 0..n_clients {
                clients.spawn(client.clone().run(kind, answers.clone()));
            }
        }
    }

    Ok(Flood { clients, answers })
}

impl Flood {
    pub(super) async fn end(mut self) -> Effect {
        let answers = &self.answers;
        let proven = wait::until("answers", ANSWER_LIMIT, || async {
            Ok(answers.prove_effect().then_some(()))
        })
        .await;
        self.clients.shutdown().await;

        let counts: Vec<String> = answers
            .0
            .lock()
            .iter()
            .map(|((kind, answer), count)| format!("{kind:?} {answer:?} {count}"))
            .collect();
        if proven.is_ok() {
            Effect::Proven(counts.join(", "))
        } else {
            Effect::NotSeen(counts.join(", "))
        }
    }
}

impl Answers {
    fn prove_effect(&self) -> bool {
        let counts = self.0.lock();
        CLIENTS.into_iter().all(|(kind, _)| {
            let may_be_refused = !matches!(kind, Kind::CheckTask | Kind::ListMember);
            counts.contains_key(&(kind, Answer::Served))
                || (may_be_refused && counts.contains_key(&(kind, Answer::Overloaded)))
        })
    }

    fn count(&self, kind: Kind, answer: Answer) {
        *self.0.lock().entry((kind, answer)).or_default() += 1;
    }
}

impl Client {
    async fn run(mut self, kind: Kind, answers: Answers) {
        loop {
            let answer = match Box::pin(self.ask(kind)).await {
                Ok(answer) => answer,
                Err(status) if status.code() == Code::ResourceExhausted => Answer::Overloaded,
                Err(_) => Answer::Failed,
            };
            answers.count(kind, answer);
            sleep(PAUSE).await;
        }
    }

    async fn ask(&mut self, kind: Kind) -> Result<Answer, Status> {
        let is_served = match kind {
            Kind::CheckTask => {
                let request = pb::CheckTaskRequest {
                    task: with_new_patterns(&self.task_yaml),
                    ..Default::default()
                };
                // An invalid configuration (20xxx) is refused before the work. A failed precheck
                // has done it.
                !self.master.check_task(request).await?.into_inner().msg.starts_with("[code=20")
            }
            Kind::QueryStatus => {
                self.master
                    .query_status(pb::QueryStatusListRequest::default())
                    .await?
                    .into_inner()
                    .result
            }
            Kind::ListMember => {
                self.master.list_member(pb::ListMemberRequest::default()).await?.into_inner().result
            }
            Kind::Get(path) => {
                let head = http::get_within(ANSWER_LIMIT, &self.addr, path)
                    .await
                    .map(|page| page.head)
                    .unwrap_or_default();
                match head.split(' ').nth(1) {
                    Some("503") => return Ok(Answer::Overloaded),
                    status => status == Some("200"),
                }
            }
        };

        Ok(if is_served { Answer::Served } else { Answer::Failed })
    }
}

/// Adds patterns that match no database. They differ in each request, so that no cache has them.
fn with_new_patterns(task_yaml: &str) -> String {
    let patterns: String =
        (0..N_PATTERNS).map(|_| format!(r"'~^flood\w+_{}$', ", fastrand::u64(..))).collect();
    task_yaml.replace("do-dbs: [", &format!("do-dbs: [{patterns}"))
}
