//! Creates the cluster's identity once, updates the gauges about workers, and removes ephemeral
//! workers that are gone. Masters write their own addresses themselves, see `dm-raft`.
//!
//! `Departures` tracks for how long each ephemeral worker has been without a session.

use std::{sync::Arc, time::Duration};

use dm_model::{ClusterId, MasterName, WorkerName, error::Chain};
use dm_raft::node::{LeaderToken, RaftMember};
use dm_state::{
    Command, State,
    command::{Bootstrap, RetireWorker},
    record::MasterAddresses,
    scheduler::{Departures, Health},
};
use tokio::time::sleep;
use tracing::info;

use super::{LeaderState, now};
use crate::{
    cluster::Cluster,
    context::Context,
    error::Error,
    leader_state::{reverse_tasks, survival},
};

/// How often the gauges are updated.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Gives a new cluster an identity. It is random: rows that an earlier cluster of the same machines
/// has left in a target must not look like ours.
pub(super) async fn bootstrap(
    cluster: &Cluster,
    token: LeaderToken,
    state: &State,
) -> Result<(), Error> {
    if state.cluster_id().is_some() {
        return Ok(());
    }

    let initial_members = cluster
        .node()
        .members()
        .into_iter()
        .filter(|member| member.voter)
        .filter_map(|member| {
            let name = MasterName::parse(member.master.name.clone()).ok()?;
            Some(dm_state::apply::member::InitialMember { name, addresses: addresses(&member) })
        })
        .collect();

    let cluster_id = ClusterId(uuid::Uuid::new_v4().to_string());
    info!(%cluster_id, "making the cluster's identity");

    match cluster
        .propose_as(token, Command::Bootstrap(Bootstrap { cluster_id, initial_members }))
        .await
    {
        // another leader was faster
        Ok(_) | Err(Error::Rejected(dm_state::Rejection::AlreadyBootstrapped { .. })) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Updates the gauges and the list of workers until the leadership ends.
pub(super) async fn run(context: Context, leading: Arc<LeaderState>) {
    let mut departures = Departures::default();
    loop {
        let state = leading.cluster.local();
        context.metrics.show_workers(&state);
        context.metrics.show_locks(&state);
        context.metrics.show_fenced(&leading.statuses.fenced(&state));
        context.metrics.show_reverse_tasks(reverse_tasks::all(&state, &leading.statuses));
        context.metrics.show_survival(
            &survival::Masters::assess(&leading.cluster, Some(&leading)),
            &survival::Workers::assess(&state, Some(&leading)),
        );

        let (facts, _) = leading.sessions.facts(&state, now(), context.session_ttl);
        let n_draining =
            facts.sessions.values().filter(|session| session.health == Health::Draining).count();
        context.metrics.show_placements(&state, n_draining);

        for worker in departures.overdue(state.workers(), now()) {
            leading.cancel.run_until_cancelled(remove(&leading, worker)).await;
        }

        tokio::select! {
            () = leading.cancel.cancelled() => return,
            () = sleep(POLL_INTERVAL) => {}
        }
    }
}

/// The state machine refuses the removal if the worker has opened a session meanwhile.
async fn remove(leading: &LeaderState, worker: WorkerName) {
    match leading.propose(Command::RetireWorker(RetireWorker { name: worker.clone() })).await {
        Ok(_) => info!(%worker, "offline ephemeral worker removed"),
        Err(error) => info!(%worker, error = %Chain(&error), "ephemeral worker was not removed"),
    }
}

fn addresses(member: &RaftMember) -> MasterAddresses {
    MasterAddresses {
        peer: member.master.raft_addr.clone(),
        client: member.master.api_addr.clone(),
    }
}
