//! Executes the logins with which the leader checks this worker (see `dm_state::scheduler::reach`).
//! The leader limits their number, and repeats a probe whose result is lost.
//!
//! `background` withholds logins with a password that was refused, so that the account is not
//! locked.

use std::{collections::BTreeMap, num::NonZeroU64};

use dm_config::{
    db::{CaBundle, DbConfig},
    secret,
};
use dm_mysql::connector::{
    background,
    login_probe::{self, Outcome},
    witness,
};
use dm_proto::session::{Probe, ProbeResult, probe_result};
use dm_subtask::assignment::PasswordKey;
use tokio::{runtime::Handle, task::JoinSet};

#[derive(Debug)]
pub(super) struct Prober {
    /// Not the session's own runtime, where TLS handshakes would delay heartbeats.
    runtime: Option<Handle>,
    running: JoinSet<ProbeResult>,
    /// By their `ca_number`. Each stream sends a bundle with the first probe that needs it.
    bundles: BTreeMap<u32, CaBundle>,
}

impl Prober {
    /// The probes will run on the caller's runtime.
    pub(super) fn new() -> Self {
        Self {
            runtime: Handle::try_current().ok(),
            running: JoinSet::new(),
            bundles: BTreeMap::new(),
        }
    }

    pub(super) fn begin(&mut self, probes: Vec<Probe>, key: &PasswordKey) {
        let Some(runtime) = &self.runtime else { return };
        for probe in probes {
            if !probe.ca.is_empty() {
                self.bundles.insert(probe.ca_number, probe.ca.to_vec().into());
            }

            let bundle = self.bundles.get(&probe.ca_number).cloned();
            self.running.spawn_on(run(probe, bundle, key.clone()), runtime);
        }
    }

    /// The results since the last call. A new leader ignores those of its predecessor's probes,
    /// because it identifies the servers differently.
    pub(super) fn take_results(&mut self) -> Vec<ProbeResult> {
        std::iter::from_fn(|| self.running.try_join_next()).flatten().collect()
    }
}

async fn run(probe: Probe, bundle: Option<CaBundle>, key: PasswordKey) -> ProbeResult {
    let (outcome, connection) = match database(&probe, bundle, &key) {
        Ok(db) => background::run(log_in(&probe, &db)).await,
        Err(outcome) => (outcome, None),
    };

    let (outcome, reason) = match outcome {
        Outcome::Reached => (probe_result::Outcome::Reached, String::new()),
        Outcome::Unreachable(reason) => (probe_result::Outcome::Unreachable, reason),
        Outcome::Denied(reason) => (probe_result::Outcome::Denied, reason),
        Outcome::Inconclusive => (probe_result::Outcome::Inconclusive, String::new()),
    };

    ProbeResult {
        server: probe.server,
        number: probe.number,
        outcome: outcome.into(),
        reason,
        connection: connection.map_or(0, NonZeroU64::get),
    }
}

/// The error is the outcome of a probe that cannot begin.
fn database(
    probe: &Probe,
    bundle: Option<CaBundle>,
    key: &PasswordKey,
) -> Result<DbConfig, Outcome> {
    let Ok(mut db) = serde_json::from_str::<DbConfig>(&probe.login) else {
        return Err(Outcome::Inconclusive);
    };

    if probe.ca_number != 0 {
        let (Some(tls), Some(bundle)) = (&mut db.tls, bundle) else {
            return Err(Outcome::Inconclusive);
        };
        tls.ca_pem = Some(bundle);
    }

    if *key == PasswordKey::Missing && secret::is_encrypted(&db.password.0) {
        return Err(Outcome::Unreachable(format!(
            "cannot decrypt the password for {} without `secret-key-path`",
            db.address()
        )));
    }
    db.password.0 = secret::decrypt_or_plain(key.known(), &db.password.0);

    Ok(db)
}

/// Also returns the connection that a witness keeps open.
async fn log_in(probe: &Probe, db: &DbConfig) -> (Outcome, Option<NonZeroU64>) {
    if probe.password_valid {
        background::allow_retry(db);
    }

    // The leader's permission also overrides a refusal that all members share.
    let is_retry = probe.password_valid && background::check(db).await.is_err();
    let outcome = background::run_if(!is_retry, login_probe::probe(db)).await;
    if probe.witness && outcome == Outcome::Reached {
        return (outcome, witness::connection(db).await);
    }

    witness::release(db);
    (outcome, None)
}
