//! Which workers can log in to which database servers. [`Reach`] has the rules; this module gives
//! it the servers of the stored tasks, and carries its probes in heartbeats and their answers.

mod catalog;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use dm_config::{SecretKey, db::DbConfig};
use dm_model::{SessionId, SourceId};
use dm_proto::{
    session::{self as wire, probe_result},
    state::State as Phase,
};
use dm_state::{
    State,
    scheduler::{
        LeaderFacts, Millis,
        reach::{Findings, Outcome, Reach, Server},
    },
};
use parking_lot::Mutex;
use tokio::{task::spawn_blocking, time::sleep};
use tracing::warn;

use self::catalog::Catalog;
use super::{LeaderState, now, subtask_status};

/// How often the stored tasks are checked for changes.
const PERIOD: Duration = Duration::from_secs(1);

/// The error of a subtask whose own login with a `password-file` was refused.
const PASSWORD_DENIED: i32 = 61362;

/// Has no `Debug`, because it holds passwords.
#[derive(Default)]
pub struct Logins {
    reach: Mutex<Reach>,
    /// The connection settings of each server, which its probes carry.
    databases: Mutex<BTreeMap<Server, Arc<DbConfig>>>,
}

impl Logins {
    /// The health of the workers, and the standbys of the sources.
    pub fn findings(&self) -> Arc<Findings> {
        self.reach.lock().findings()
    }

    /// See [`Reach::review`].
    pub(crate) fn review(&self, state: &State, facts: &LeaderFacts, at: Millis) -> Arc<Findings> {
        self.reach.lock().review(state, facts, at)
    }

    /// See [`Reach::move_reason`].
    pub(crate) fn move_reason(&self, state: &State, source: &SourceId) -> Option<String> {
        self.reach.lock().move_reason(state, source, now())
    }

    /// Takes the results in a heartbeat, and returns the probes for its answer. Each still lacks
    /// its login, which is returned beside it.
    pub(crate) fn exchange(
        &self,
        session: SessionId,
        results: Vec<wire::ProbeResult>,
    ) -> Vec<(wire::Probe, DbConfig)> {
        let mut reach = self.reach.lock();
        let at = now();
        for result in results {
            let outcome = match result.outcome() {
                probe_result::Outcome::Reached if result.connection != 0 => {
                    Outcome::Witnessed(result.connection)
                }
                probe_result::Outcome::Reached => Outcome::Reached,
                probe_result::Outcome::Unreachable => Outcome::Unreachable(result.reason),
                probe_result::Outcome::Denied => Outcome::Denied(result.reason),
                probe_result::Outcome::Inconclusive => Outcome::Inconclusive,
            };
            reach.on_outcome(session, Server(result.server), result.number, outcome, at);
        }

        let databases = self.databases.lock();
        let probes = reach.take_probes(session, at).into_iter().filter_map(|probe| {
            let message = wire::Probe {
                server: probe.server.0,
                number: probe.number,
                witness: probe.is_witness,
                password_valid: probe.is_password_valid,
                ..wire::Probe::default()
            };
            Some((message, DbConfig::clone(databases.get(&probe.server)?)))
        });

        probes.collect()
    }
}

/// Keeps the servers of all sources up to date, until the leadership ends.
pub(crate) async fn follow_tasks(leading: Arc<LeaderState>, key: Option<SecretKey>) {
    let mut catalog = Catalog::new(key);
    loop {
        // A new leader parses all task files, so the update runs on a blocking thread.
        let state = leading.cluster.local();
        let update = spawn_blocking(move || (catalog.update(&state), catalog));
        let needs;
        (needs, catalog) = match leading.cancel.run_until_cancelled(update).await {
            Some(Ok(updated)) => updated,
            Some(Err(error)) => {
                warn!(%error, "cannot list the servers that workers probe");
                return;
            }
            None => return,
        };

        if let Some(needs) = needs {
            leading.credentials.set_accounts(needs.accounts);
            *leading.logins.databases.lock() = needs.databases;
            leading.logins.reach.lock().set_needs(needs.servers);
        }

        let stalled = stalled_sources(&leading);
        leading.logins.reach.lock().set_stalled(stalled);

        if leading.cancel.run_until_cancelled(sleep(PERIOD)).await.is_none() {
            return;
        }
    }
}

/// The sources with a subtask that keeps retrying, for another reason than a refused password. They
/// matter only while workers withhold a refused password: a standby of such a source may try it
/// again (see [`Reach::set_stalled`]).
fn stalled_sources(leading: &LeaderState) -> BTreeSet<SourceId> {
    if leading.credentials.refused_accounts().is_empty() {
        return BTreeSet::new();
    }

    let state = leading.cluster.local();
    let stalled = state.subtasks().filter(|subtask| {
        let status = subtask_status::of(&state, subtask, Some(&leading.statuses));
        let mut errors = status.result.iter().flat_map(|result| &result.errors);
        status.phase() == Phase::Retrying && errors.all(|error| error.err_code != PASSWORD_DENIED)
    });

    stalled.map(|subtask| subtask.id.source.clone()).collect()
}
