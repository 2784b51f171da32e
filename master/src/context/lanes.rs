//! The threads on which requests are handled (ADR 91).
//!
//! The runtime that starts the master keeps the ports, the workers' sessions, the leader's
//! background tasks and the health probes, and hands every other request to a lane before it is
//! authenticated or decoded. Raft has yet another runtime.

use std::{io, num::NonZero, thread};

use axum::{
    Router,
    extract::{Request, State},
    http::StatusCode,
    middleware::{self, Next},
    response::{IntoResponse, Response},
};
use dm_runtime::threads::Threads;
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;

/// The methods of `pb.Master` with which an operator inspects and relieves an overloaded cluster,
/// and those on which the outage of a cutover depends. dmctl calls `AreYouThere`, which does not
/// exist, to choose a master.
const URGENT_METHODS: [&str; 10] = [
    "AreYouThere",
    "ListMember",
    "TransferLeader",
    "GetInventory",
    "OperateLeader",
    "OfflineMember",
    "OperateTask",
    "FollowCutover",
    "OperateCutover",
    "ListCutovers",
];

/// A class of requests that cannot delay the other classes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lane {
    /// The console, the HTTP API, reads, and most commands of dmctl until they are admitted.
    Ordinary,
    /// Ordinary commands that the leader has admitted. A command makes hundreds of round trips to
    /// databases, and in the ordinary lane each of them would wait behind all the pages that are
    /// being rendered.
    Commands,
    /// The commands that repair a cluster, running cutovers with their proxies, the shard-DDL lock,
    /// and the audit records of followers.
    Urgent,
    /// Scrapes need no credentials, and are needed most during an overload.
    Metrics,
}

/// The runtime of each lane. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Lanes {
    ordinary: Handle,
    commands: Handle,
    urgent: Handle,
    metrics: Handle,
}

impl Lanes {
    /// Starts the lanes. They run until the returned threads are dropped.
    pub(crate) fn start() -> io::Result<(Self, [Threads; 4])> {
        // One core is left to Raft, because a container that exceeds its CPU quota is stopped as a
        // whole. With two threads, one long computation does not hold up all other requests.
        let n_threads =
            ((thread::available_parallelism().map_or(1, NonZero::get) - 1) / 2).clamp(2, 4);
        let threads = [
            Threads::start("requests", n_threads)?,
            Threads::start("commands", n_threads)?,
            Threads::start("urgent", 2)?,
            Threads::start("metrics", 1)?,
        ];

        let [ordinary, commands, urgent, metrics] =
            threads.each_ref().map(|threads| threads.handle().clone());
        Ok((Self { ordinary, commands, urgent, metrics }, threads))
    }

    /// The runtime on which the requests of `lane` run, with all tasks that they spawn.
    pub fn runtime(&self, lane: Lane) -> &Handle {
        match lane {
            Lane::Ordinary => &self.ordinary,
            Lane::Commands => &self.commands,
            Lane::Urgent => &self.urgent,
            Lane::Metrics => &self.metrics,
        }
    }

    /// The runtime on which the leader executes a method of `pb.Master` once it is admitted.
    pub(crate) fn of_command(&self, method: &str) -> &Handle {
        self.runtime(if is_urgent(method) { Lane::Urgent } else { Lane::Commands })
    }

    /// Runs the routes of `router`, its fallback and its present layers in the lane of each
    /// request.
    pub(crate) fn dispatch(&self, router: Router) -> Router {
        router.layer(middleware::from_fn_with_state(self.clone(), run_in_lane))
    }
}

/// Whether a method of `pb.Master` belongs to [`Lane::Urgent`].
pub(super) fn is_urgent(method: &str) -> bool {
    URGENT_METHODS.contains(&method)
}

async fn run_in_lane(State(lanes): State<Lanes>, request: Request, next: Next) -> Response {
    let Some(lane) = lane_of(request.uri().path()) else { return next.run(request).await };
    // The request is cancelled when its client goes away.
    let handler = AbortOnDropHandle::new(lanes.runtime(lane).spawn(next.run(request)));
    handler.await.unwrap_or_else(|_panicked| StatusCode::INTERNAL_SERVER_ERROR.into_response())
}

/// `None`: the request stays on the threads of the port.
fn lane_of(path: &str) -> Option<Lane> {
    match path {
        "/dm.session.Session/Attach" | "/healthz" | "/readyz" | "/status" => None,
        "/dm.session.Session/AskLock"
        | "/dm.proxy.Proxies/AttachProxy"
        | "/pb.RouteCheck/CheckRoute"
        | "/pb.RouteCheck/ShareCredentials"
        | "/pb.AuditLog/PutRecord" => Some(Lane::Urgent),
        // A busy lane must not look like a broken link.
        "/pb.Links/ReportLinks" | "/pb.Links/ExchangeLinks" => None,
        "/metrics" => Some(Lane::Metrics),
        _ if path.strip_prefix("/pb.Master/").is_some_and(is_urgent) => Some(Lane::Urgent),
        _ => Some(Lane::Ordinary),
    }
}

#[cfg(test)]
mod tests {
    use axum::body::{Body, to_bytes};
    use tower::ServiceExt;

    use super::*;

    #[tokio::test]
    async fn only_sessions_and_probes_stay_on_the_threads_of_the_port() {
        let (lanes, _threads) = Lanes::start().unwrap();
        let thread_name = || thread::current().name().unwrap_or_default().to_owned();
        let router = lanes.dispatch(Router::new().fallback(move || async move { thread_name() }));
        let port = thread_name();
        for (path, expected) in [
            ("/dm.session.Session/Attach", port.as_str()),
            ("/readyz", port.as_str()),
            ("/pb.Master/TransferLeader", "urgent"),
            ("/metrics", "metrics"),
            ("/pb.Master/CheckTask", "requests"),
            ("/dashboard/", "requests"),
            ("/unknown/ListMember", "requests"),
        ] {
            let response = router
                .clone()
                .oneshot(Request::builder().uri(path).body(Body::empty()).unwrap())
                .await;
            let body = to_bytes(response.unwrap().into_body(), usize::MAX).await.unwrap();
            assert_eq!(String::from_utf8_lossy(&body), expected, "{path}");
        }
    }

    #[test]
    fn the_urgent_methods_exist() {
        let protocol = include_str!("../../../proto/proto/dm.proto");
        for method in URGENT_METHODS {
            assert_eq!(
                protocol.contains(&format!("rpc {method}(")),
                method != "AreYouThere",
                "{method}"
            );
        }
    }
}
