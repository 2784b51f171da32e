//! Changes of the voters during which the leader is lost.

use std::collections::BTreeSet;

use openraft::async_runtime::watch::WatchReceiver as _;

use super::*;
use crate::types::Membership;

#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_was_left_half_done_ends_by_itself() {
    let cluster = Cluster::started(&["m1", "m2", "m3"]).await;
    let leader = cluster.leader().await;
    let raft = &leader.shared.raft;
    let now = raft.metrics().borrow_watched().membership_config.membership().clone();
    let all: BTreeSet<u64> = now.voter_ids().collect();
    let two = BTreeSet::from([leader.node_id(), cluster.followers(&leader)[0].node_id()]);
    let nodes: BTreeMap<_, _> = now.nodes().map(|(id, node)| (*id, node.clone())).collect();
    let half = Membership::new(vec![all, two.clone()], nodes).unwrap();
    raft.append_membership(half, openraft::EntryPayload::Blank, []).await.unwrap();

    let ended = |metrics: &openraft::RaftMetrics<crate::types::TypeConfig>| {
        let membership = metrics.committed_membership_config.membership();
        // the member that was to be removed is gone, and did not stay as a learner
        membership.get_joint_config() == std::slice::from_ref(&two)
            && membership.nodes().count() == 2
    };
    raft.wait(Some(LIMIT)).metrics(ended, "two voters").await.unwrap();
    put_somewhere(&cluster, "k", "v").await;
    cluster.shut_down().await;
}

/// The first one never gets a majority of answers, because one of its two peers is gone.
#[tokio::test(flavor = "multi_thread")]
async fn a_removed_master_is_disowned_by_a_single_answer_and_a_lonely_one_is_not() {
    let mut cluster = Cluster::started(&["m1", "m2", "m3"]).await;
    let leader = cluster.leader().await;
    let [removed, other] = <[Node; 2]>::try_from(cluster.followers(&leader)).ok().unwrap();
    leader.remove_member(removed.node_id()).await.unwrap();

    let name = cluster.name_of(&leader);
    cluster.stop(&name).await;
    let mut standing = removed.standing();
    timeout(LIMIT, standing.wait_for(|it| *it == Standing::Disowned)).await.unwrap().unwrap();

    timeout(LIMIT, other.leadership().wait_for(|it| matches!(it, Leadership::NoLeader { .. })))
        .await
        .unwrap()
        .unwrap();
    assert_eq!(*other.standing().borrow(), Standing::Member);
    cluster.shut_down().await;
}
