//! Liveness and readiness probes, and the status port, which serves them and the metrics without
//! TLS.
//!
//! `/healthz` never depends on another process: a restart does not bring back a lost majority, and
//! would interrupt replication. Probes need no credentials, so their responses are fixed strings.
//!
//! These are the HTTP probes of Kubernetes. A process is draining while it finishes its work in
//! progress after a signal to stop.

use axum::{Router, http::StatusCode, routing::get};
use tokio::net::TcpListener;
use tokio_util::sync::DropGuard;

use crate::{Shutdown, Tasks, serve};

/// `Err` holds the reason why a process is not ready.
pub type Readiness = Result<(), &'static str>;

/// `/healthz`, which is always 200, and `/readyz`, which is 503 during `shutdown` or while `check`
/// fails.
pub fn routes(
    shutdown: Shutdown,
    check: impl Fn() -> Readiness + Clone + Send + Sync + 'static,
) -> Router {
    let ready = move || {
        let readiness = if shutdown.is_draining() { Err("shutting down") } else { check() };
        std::future::ready(match readiness {
            Ok(()) => (StatusCode::OK, "ok\n".to_owned()),
            Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {reason}\n")),
        })
    };
    Router::new().route("/healthz", get(|| async { "ok\n" })).route("/readyz", get(ready))
}

/// Serves `router` in plain HTTP until the guard is dropped, so that a draining process still
/// answers its probes.
pub fn spawn_status_port(tasks: &Tasks, listener: TcpListener, router: Router) -> DropGuard {
    let shutdown = Shutdown::new();
    let router = router.fallback(serve::no_such_path);
    tasks.spawn("status", serve::serve_status(listener, router, shutdown.clone()));
    shutdown.kill.drop_guard()
}

#[cfg(test)]
mod tests {
    use axum::{body::Body, http::Request};
    use tower::ServiceExt;

    use super::*;

    #[tokio::test]
    async fn a_draining_process_is_alive_but_not_ready() {
        let shutdown = Shutdown::new();
        let router = routes(shutdown.clone(), || Ok(()));
        let get = |path| router.clone().oneshot(Request::get(path).body(Body::empty()).unwrap());
        assert_eq!(get("/readyz").await.unwrap().status(), 200);

        shutdown.drain.cancel();
        assert_eq!(get("/readyz").await.unwrap().status(), 503);
        assert_eq!(get("/healthz").await.unwrap().status(), 200);
    }
}
