//! Executes the logins with which the leader checks this worker (ADR 129). The leader limits their
//! number, and repeats a probe whose result is lost.

use dm_config::{db::DbConfig, secret};
use dm_mysql::connector::login_probe::{self, Outcome};
use dm_proto::session::{Probe, ProbeResult, probe_result};
use dm_subtask::assignment::PasswordKey;
use tokio::{runtime::Handle, task::JoinSet};

#[derive(Debug)]
pub(super) struct Prober {
    /// Not the session's own runtime, where TLS handshakes would delay heartbeats.
    runtime: Option<Handle>,
    running: JoinSet<ProbeResult>,
}

impl Prober {
    /// The probes will run on the caller's runtime.
    pub(super) fn new() -> Self {
        Self { runtime: Handle::try_current().ok(), running: JoinSet::new() }
    }

    pub(super) fn begin(&mut self, probes: Vec<Probe>, key: &PasswordKey) {
        let Some(runtime) = &self.runtime else { return };
        for probe in probes {
            self.running.spawn_on(run(probe, key.clone()), runtime);
        }
    }

    /// The results since the last call. A new leader ignores those of its predecessor's probes,
    /// because it identifies the servers differently.
    pub(super) fn take_results(&mut self) -> Vec<ProbeResult> {
        std::iter::from_fn(|| self.running.try_join_next()).flatten().collect()
    }
}

async fn run(probe: Probe, key: PasswordKey) -> ProbeResult {
    let (outcome, reason) = match log_in(&probe, &key).await {
        Outcome::Reached => (probe_result::Outcome::Reached, String::new()),
        Outcome::Unreachable(reason) => (probe_result::Outcome::Unreachable, reason),
        Outcome::Denied(reason) => (probe_result::Outcome::Denied, reason),
        Outcome::Inconclusive => (probe_result::Outcome::Inconclusive, String::new()),
    };

    ProbeResult { server: probe.server, number: probe.number, outcome: outcome.into(), reason }
}

async fn log_in(probe: &Probe, key: &PasswordKey) -> Outcome {
    let Ok(mut db) = serde_json::from_str::<DbConfig>(&probe.login) else {
        return Outcome::Inconclusive;
    };

    if *key == PasswordKey::Missing && secret::is_encrypted(&db.password.0) {
        return Outcome::Unreachable(format!(
            "cannot decrypt the password for {} without `secret-key-path`",
            db.address()
        ));
    }
    db.password.0 = secret::decrypt_or_plain(key.known(), &db.password.0);

    if probe.password_valid {
        login_probe::forget_refusal(&db);
    }
    login_probe::probe(&db).await
}
