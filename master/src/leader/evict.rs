//! `operate-leader evict`: a master that must not lead. The order is in the replicated state, so it
//! survives every restart, and any master can receive it.
//!
//! An evicted master transfers the leadership when it leads, and does not take part in elections.
//! It does so again only when nobody has led for a while: a cluster with the wrong leader is better
//! than one without a leader, which could not even receive the command that cancels the order.
//!
//! A master whose disk is nearly full does the same by itself while another one has enough space,
//! because as leader it would have to refuse everything that adds to the state.

use std::{collections::BTreeSet, time::Duration};

use dm_model::{MasterName, error::Chain};
use dm_raft::node::{Leadership, SlowDisk};
use dm_state::State;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::{cluster::Cluster, context::Context};

const LOOK: Duration = Duration::from_millis(100);
/// After how many of the longest election times without a leader an evicted master takes part in
/// elections again.
const LEADERLESS_ELECTIONS: u32 = 10;
const HAND_OVER_LIMIT: Duration = Duration::from_secs(5);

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

/// What an evicted master does now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Candidacy {
    Stand,
    Abstain,
    TransferLeadership,
}

fn candidacy(
    stays_back: bool,
    leads: bool,
    nobody_leads_for: Option<Duration>,
    leaderless_limit: Duration,
) -> Candidacy {
    match (stays_back, leads, nobody_leads_for) {
        (false, ..) => Candidacy::Stand,
        (true, true, _) => Candidacy::TransferLeadership,
        (true, false, Some(waited)) if waited >= leaderless_limit => Candidacy::Stand,
        (true, false, _) => Candidacy::Abstain,
    }
}

/// Makes this master follow the order, until `stop`.
pub async fn run(context: Context, stop: CancellationToken) {
    let node = context.cluster.node().clone();
    let leaderless_limit = node.election_max() * LEADERLESS_ELECTIONS;
    let leadership = context.cluster.leadership();
    let mut nobody_since: Option<Instant> = None;

    loop {
        let present = leadership.borrow().clone();
        nobody_since = match present {
            Leadership::NoLeader { .. } => nobody_since.or_else(|| Some(Instant::now())),
            Leadership::Leader { .. } | Leadership::Follower { .. } => None,
        };

        let is_evicted = is_evicted(&context.cluster.local(), &context.name);
        let mut left_out = evicted_nodes(&context.cluster);
        let is_full = node.should_make_way(&left_out);
        if is_full {
            left_out.extend(node.full_members());
        }

        let waited = nobody_since.map(|since| since.elapsed());
        match candidacy(is_evicted || is_full, present.is_leader(), waited, leaderless_limit) {
            Candidacy::Stand => node.may_stand(true),
            Candidacy::Abstain => node.may_stand(false),
            Candidacy::TransferLeadership => {
                node.may_stand(true);
                if let Some(to) = node.best_successor(&left_out) {
                    info!(to, is_evicted, is_full, "this dm-master shall not lead, handing over");
                    match timeout(HAND_OVER_LIMIT, node.transfer_leader(to, SlowDisk::Accept)).await
                    {
                        Ok(Ok(_)) => {}
                        Ok(Err(error)) => {
                            warn!(error = %Chain(&error), "leadership was not handed over")
                        }
                        Err(_) => warn!("leadership was not handed over in time"),
                    }
                }
            }
        }

        tokio::select! {
            () = stop.cancelled() => return,
            () = sleep(LOOK) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_evicted_master_leads_only_when_nobody_else_does() {
        let leaderless_limit = Duration::from_secs(3);
        let long = Some(leaderless_limit);
        let short = Some(Duration::from_secs(1));
        for (is_evicted, leads, nobody, expected) in [
            (false, false, None, Candidacy::Stand),
            (false, true, None, Candidacy::Stand),
            (false, false, long, Candidacy::Stand),
            (true, true, None, Candidacy::TransferLeadership),
            (true, false, None, Candidacy::Abstain),
            (true, false, short, Candidacy::Abstain),
            (true, false, long, Candidacy::Stand),
        ] {
            assert_eq!(
                candidacy(is_evicted, leads, nobody, leaderless_limit),
                expected,
                "{is_evicted} {leads} {nobody:?}"
            );
        }
    }
}
