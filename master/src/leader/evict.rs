//! Keeps a master from leading while it is evicted or unhealthy: it transfers the leadership, and
//! starts no election. A leader also hands over to a master that more workers reach.
//! [`CandidacyInputs::decide`] has the rules.
//!
//! The order of `operate-leader evict` is in the replicated state, so it survives every restart,
//! and any master can receive it. Nothing here waits for this master's disk.
//!
//! A master is *unhealthy* if, for example, its disk is slow, hangs or is nearly full. Sets of
//! `u64` hold Raft node ids.

use std::{collections::BTreeSet, time::Duration};

use dm_model::{MasterName, error::Chain};
use dm_raft::node::Leadership;
use dm_state::{
    State,
    master_health::{Candidacy, CandidacyInputs, Role},
};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::{cluster::Cluster, context::Context};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// After how many of the longest election times without a leader every master takes part in
/// elections again.
const LEADERLESS_ELECTIONS: u32 = 10;
const HAND_OVER_LIMIT: Duration = Duration::from_secs(5);
/// How long the reasons for an automatic handover must hold. By then the other masters have
/// reported whether they have the same fault, and whether one has just handed over.
const CONFIRMATION: Duration = Duration::from_secs(3);

pub fn is_evicted(state: &State, name: &MasterName) -> bool {
    state.master(name).is_some_and(|master| master.evicted)
}

/// The members that must not lead.
pub fn evicted_nodes(cluster: &Cluster) -> BTreeSet<u64> {
    let state = cluster.local();
    let is_out = |name: &str| MasterName::parse(name).is_ok_and(|name| is_evicted(&state, &name));

    cluster
        .node()
        .members()
        .into_iter()
        .filter(|member| is_out(&member.master.name))
        .map(|member| member.node)
        .collect()
}

/// Applies the rules to this master, until `stop`.
pub async fn run(context: Context, stop: CancellationToken) {
    let mut due_since: Option<Instant> = None;

    loop {
        let inputs = observe(&context);
        let candidacy = inputs.decide();
        context.cluster.node().may_stand(candidacy != Candidacy::Abstain);

        due_since = (candidacy == Candidacy::TransferLeadership)
            .then(|| due_since.unwrap_or_else(Instant::now));
        if due_since.is_some_and(|since| inputs.is_evicted || since.elapsed() >= CONFIRMATION)
            && timeout(HAND_OVER_LIMIT, hand_over(&context, inputs)).await.is_err()
        {
            warn!("leadership was not handed over in time");
        }

        tokio::select! {
            () = stop.cancelled() => return,
            () = sleep(POLL_INTERVAL) => {}
        }
    }
}

/// Collects what decides whether this master leads, hands over or abstains from elections.
fn observe(context: &Context) -> CandidacyInputs {
    let node = context.cluster.node();
    let leaderless_limit = node.election_max() * LEADERLESS_ELECTIONS;
    let role = match *node.leadership().borrow() {
        Leadership::Leader { .. } => Role::Leader,
        Leadership::Follower { .. } => Role::Follower,
        Leadership::NoLeader { since } if since.elapsed() < leaderless_limit => Role::Leaderless,
        Leadership::NoLeader { .. } => Role::LongLeaderless,
    };

    let state = context.cluster.local();
    let has_better_peer = role == Role::Leader && !better_nodes(context).is_empty();

    // A cutover makes no progress under a leader that all workers have lost.
    let has_lost_all_workers = has_better_peer && state.sessions().next().is_none();
    let leading = context.leading.borrow().clone();
    let has_cutover = leading.is_some_and(|leading| leading.progressing_cutover().is_some());

    CandidacyInputs {
        health: node.health_of(node.node_id()),
        is_evicted: is_evicted(&state, &context.name),
        has_healthy_peer: node.has_healthy_peer(&evicted_nodes(&context.cluster)),
        has_better_peer,
        role,
        since_handover: node.since_handover(),
        has_progressing_cutover: has_cutover && !has_lost_all_workers,
    }
}

/// Transfers the leadership to the best successor, if there is one. An eviction is an operator's
/// order, so its transfer does not count as an automatic handover, after which the next must wait.
async fn hand_over(context: &Context, inputs: CandidacyInputs) {
    let CandidacyInputs { health, is_evicted, has_better_peer: gains_workers, .. } = inputs;
    let node = context.cluster.node();
    let outcome = if is_evicted {
        let Some(to) = successor(context) else { return };
        node.transfer_leader(to).await
    } else if gains_workers {
        let left_out = all_but(context, &better_nodes(context));
        let preferred = node.best_successor(&(&left_out | &cut_off_nodes(context)));
        let Some(to) = preferred.or_else(|| node.best_successor(&left_out)) else { return };
        node.hand_over(to).await
    } else {
        let Some(to) = healthy_successor(context) else { return };
        node.hand_over(to).await
    };

    // Logged afterwards, because the log file may be on the disk that hangs.
    match outcome {
        Ok(transfer) => {
            let leader = node.name_of(transfer.leader);
            info!(leader, is_evicted, gains_workers, %health, "leadership handed over");
        }
        Err(error) => warn!(error = %Chain(&error), %health, "leadership was not handed over"),
    }
}

/// The master to which a leader that has to go hands over, even if it is not healthy.
pub(crate) fn successor(context: &Context) -> Option<u64> {
    let node = context.cluster.node();
    let evicted = evicted_nodes(&context.cluster);

    healthy_successor(context)
        .or_else(|| node.best_successor(&(&evicted | &worse_nodes(context))))
        .or_else(|| node.best_successor(&evicted))
}

/// A healthy master to hand over to; never an evicted one, or one of the [`worse_nodes`]. Prefers a
/// master that is proven to lose no worker, and then one that reaches all databases.
fn healthy_successor(context: &Context) -> Option<u64> {
    let node = context.cluster.node();
    let excluded = &evicted_nodes(&context.cluster) | &worse_nodes(context);
    let proven = context.cluster.links.topology().no_worse_than(node.node_id());
    let unproven = all_but(context, &proven);
    let cut_off = cut_off_nodes(context);

    // The sets of masters to leave out, from the strictest choice to the most lenient.
    [&unproven | &cut_off, unproven, cut_off, BTreeSet::new()]
        .iter()
        .find_map(|left_out| node.healthy_successor(&(left_out | &excluded)))
}

/// The members that would lose a worker which this master can serve.
pub(super) fn worse_nodes(context: &Context) -> BTreeSet<u64> {
    let cluster = &context.cluster;
    cluster.links.topology().worse_than(cluster.node().node_id())
}

/// The members that may lead, and would gain a worker and lose none.
fn better_nodes(context: &Context) -> BTreeSet<u64> {
    let cluster = &context.cluster;
    cluster.links.topology().better_than(cluster.node().node_id())
}

fn all_but(context: &Context, nodes: &BTreeSet<u64>) -> BTreeSet<u64> {
    let members = context.cluster.node().members().into_iter();
    members.map(|member| member.node).filter(|node| !nodes.contains(node)).collect()
}

/// The masters that cannot reach a database which another master reaches.
fn cut_off_nodes(context: &Context) -> BTreeSet<u64> {
    let leading = context.leading.borrow().clone();
    let names = leading.map(|leading| leading.routes.lacking()).unwrap_or_default();
    let members = context.cluster.node().members().into_iter();

    members.filter(|member| names.contains(&member.master.name)).map(|member| member.node).collect()
}
