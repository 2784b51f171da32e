//! Detects that this master was removed from the Raft group. The leader no longer contacts a
//! removed master, so a master that hears no leader asks the other voters that it knows.
//!
//! If one of them says that it is not a member, it is *disowned*, and refuses requests so that
//! clients ask another master. That is harmless if the answer is outdated. When a majority keeps
//! saying so, it exits, because it could never lead or vote again.

use std::{sync::Arc, time::Duration};

use dm_proto::raft as pb;
use futures::{StreamExt, stream::FuturesUnordered};
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use super::Node;
use crate::{
    network::{Peers, Traffic},
    state_machine::Raft,
    wire,
};

/// Pause between two rounds of questions.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Time a peer has to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);
/// So many times in a row a majority must say it: a master that is behind may not know a new member
/// yet.
const N_CONFIRMATIONS: u32 = 5;

/// Whether the others count this master as a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// Nobody denies it.
    Member,
    /// It hears no leader, and another master says that it is not a member.
    Disowned,
    /// A majority has confirmed that. This is final.
    Removed,
}

impl Node {
    /// Whether this master is a member now, and all changes.
    pub fn standing(&self) -> watch::Receiver<Standing> {
        self.shared.standing.clone()
    }
}

/// Keeps `standing` up to date. A leader counts as heard for the duration of its `lease`.
pub(super) async fn watch_removal(
    raft: Raft,
    peers: Arc<Peers>,
    lease: Duration,
    standing: watch::Sender<Standing>,
    stop: CancellationToken,
) {
    let show = |next| {
        standing.send_if_modified(|shown| std::mem::replace(shown, next) != next);
    };

    let mut n_confirmations = 0;
    let mut next_round = Instant::now();
    let mut pause = lease;
    while stop.run_until_cancelled(sleep(pause)).await.is_some() {
        let rest_of_lease = peers.leader_silence().and_then(|ago| lease.checked_sub(ago));
        let leads =
            raft.metrics().borrow_watched().current_leader == Some(peers.identity().node_id);
        pause = rest_of_lease.unwrap_or(lease);

        if rest_of_lease.is_some() || leads {
            n_confirmations = 0;
            next_round = Instant::now();
            show(Standing::Member);
        } else if Instant::now() >= next_round {
            let (n_say, n_others) = ask_voters(&raft, &peers, || show(Standing::Disowned)).await;
            next_round = Instant::now() + POLL_INTERVAL;
            n_confirmations = if is_majority(n_others, n_say) { n_confirmations + 1 } else { 0 };

            if n_confirmations >= N_CONFIRMATIONS {
                show(Standing::Removed);
                return;
            }
            if n_say == 0 {
                show(Standing::Member);
            }
        }
    }
}

/// Returns how many of the other voters say that this master is not a member, and how many there
/// are. `on_denial` does not wait for silent voters.
async fn ask_voters(raft: &Raft, peers: &Peers, on_denial: impl Fn()) -> (usize, usize) {
    let me = peers.identity().node_id;
    let membership = raft.metrics().borrow_watched().membership_config.clone();
    let others: Vec<(u64, String)> = membership
        .voter_ids()
        .filter(|voter| *voter != me)
        .filter_map(|voter| Some((voter, membership.get_node(&voter)?.raft_addr.clone())))
        .collect();

    let asked = others.iter().map(|(_, addr)| async move {
        let mut client = peers.client(addr, Traffic::Control).ok()?;
        let request = pb::HelloRequest {
            cluster_id: peers.identity().cluster_id.clone(),
            node_id: me,
            sender: Some(wire::node_to(peers.me())),
        };
        let reply = tokio::time::timeout(ANSWER_TIMEOUT, client.hello(request))
            .await
            .ok()?
            .ok()?
            .into_inner();

        // A peer without a log has no membership yet, so it lists nobody as a member.
        Some(reply.cluster_id == peers.identity().cluster_id && reply.has_log && !reply.member)
    });

    let mut answers: FuturesUnordered<_> = asked.collect();
    let mut n_say = 0;
    while let Some(answer) = answers.next().await {
        if answer == Some(true) {
            n_say += 1;
            on_denial();
        }
    }

    (n_say, others.len())
}

/// Whether `n_say` is a majority of the `n_others` other voters.
fn is_majority(n_others: usize, n_say: usize) -> bool {
    n_others > 0 && n_say > n_others / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_of_two_others_is_not_believed() {
        for (n_others, n_say, expected) in
            [(0, 0, false), (1, 1, true), (2, 1, false), (2, 2, true), (4, 2, false), (4, 3, true)]
        {
            assert_eq!(is_majority(n_others, n_say), expected, "{n_say} of {n_others}");
        }
    }
}
