//! Executes the logins with which the leader checks this worker.

use std::{sync::Arc, time::Duration};

use dm_proto::session::{Probe, ProbeResult, probe_result::Outcome};
use parking_lot::Mutex;

use crate::{
    leader::logins,
    network::{self, Addr},
    runtime::{self, sleep, timeout},
};

/// As in `dm_mysql::connector::login_probe`.
const LOGIN_LIMIT: Duration = Duration::from_secs(10);
/// TCP repeats a lost packet after this time.
const RETRANSMISSION: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Prober(Arc<Mutex<Vec<ProbeResult>>>);

impl Prober {
    pub(super) fn begin(&self, me: Addr, probes: Vec<Probe>) {
        for probe in probes {
            let results = Arc::clone(&self.0);
            runtime::spawn(async move {
                let login = timeout(LOGIN_LIMIT, log_in(me, logins::address(&probe))).await;
                results.lock().push(ProbeResult {
                    server: probe.server,
                    number: probe.number,
                    outcome: login.unwrap_or(Outcome::Unreachable).into(),
                    // No simulated server is in a crash loop, so a witness keeps its connection.
                    connection: probe.witness.into(),
                    ..ProbeResult::default()
                });
            });
        }
    }

    /// The results since the last call.
    pub(super) fn take_results(&self) -> Vec<ProbeResult> {
        std::mem::take(&mut *self.0.lock())
    }
}

async fn log_in(me: Addr, server: Addr) -> Outcome {
    while !(network::travel(me, server).await && network::travel(server, me).await) {
        sleep(RETRANSMISSION).await;
    }

    if network::has_route(me, server) { Outcome::Reached } else { Outcome::Unreachable }
}
