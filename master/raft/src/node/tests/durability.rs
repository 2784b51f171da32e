//! What a group does when the disk or the state of one master goes wrong; and that logs stay short.

use std::{
    collections::BTreeSet,
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use rocksdb::{DB, WriteBatch};

use super::*;
use crate::log_store::writer::{BatchWriter, RocksDbDisk};

/// Fails every sync once it is told to, after the write itself.
struct FailingSync(Arc<AtomicBool>);

impl BatchWriter for FailingSync {
    fn write_synced(&mut self, database: &DB, batch: WriteBatch) -> io::Result<()> {
        RocksDbDisk.write_synced(database, batch)?;
        if self.0.load(Ordering::Relaxed) {
            return Err(io::Error::from_raw_os_error(nix::libc::EIO));
        }
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_sync_fails_ends_and_the_others_have_what_was_acknowledged() {
    let mut cluster = Cluster::new(&["m1", "m2", "m3"]);
    let mut switches = BTreeMap::new();
    let names: Vec<_> = cluster.initial.members.keys().cloned().collect();
    let opening = names.iter().map(|name| {
        let broken = Arc::new(AtomicBool::new(false));
        let mut options = cluster.options(name, NodeStart::Bootstrap(cluster.initial.clone()));
        options.batch_writer = Some(Box::new(FailingSync(Arc::clone(&broken))));
        switches.insert(name.clone(), broken);
        Node::open(options)
    });

    for (name, node) in
        names.iter().zip(futures::future::join_all(opening.collect::<Vec<_>>()).await)
    {
        cluster.nodes.insert(name.clone(), node.unwrap());
    }

    // All nodes campaign at once, so the first leader may be deposed.
    propose_somewhere(&cluster, bootstrap).await;
    put_somewhere(&cluster, "before", "1").await;

    let leader = cluster.leader().await;
    let name = cluster.name_of(&leader);
    switches[&name].store(true, Ordering::Relaxed);

    // On a busy machine, a leader may lose its quorum, and then refuses without writing. The other
    // nodes may commit the entry without the broken disk.
    let append = async {
        loop {
            let outcome = cluster.leader().await.propose(put("during", "1")).await;
            if !outcome.as_ref().is_err_and(ProposeError::is_before_append) {
                return outcome;
            }
        }
    };
    let during = timeout(LIMIT, append).await.unwrap();

    let reason = timeout(LIMIT, leader.fatal()).await.unwrap();
    assert!(matches!(*reason, Error::Fatal(_)), "{reason}");
    assert!(leader.propose(put("after", "1")).await.is_err());

    drop(leader);
    cluster.stop(&name).await;

    let last = put_somewhere(&cluster, "later", "1").await;
    cluster.start(&name).await;
    applied(&cluster.nodes[&name], last.revision).await;

    let state = cluster.nodes[&name].state();
    assert_eq!(
        ["before", "later"].map(|key| value(&state, key).unwrap()),
        ["1", "1"].map(str::to_owned)
    );
    assert!(during.is_err() || value(&state, "during").is_some());
    assert_eq!(value(&state, "after"), None);
    cluster.shut_down().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_state_that_differs_ends_its_master_and_only_that_one() {
    let mut cluster = Cluster::started(&["m1", "m2", "m3"]).await;
    let leader = cluster.leader().await;
    let wrong = cluster.followers(&leader)[0].clone();
    let last = put_somewhere(&cluster, "k", "right").await;
    applied(&wrong, last.revision).await;

    // a bit in memory that has changed by itself
    let (meta, state) = wrong.shared.applied.snapshot_source();
    let mut parts = state.to_parts();
    parts.meta[0].1.value = b"wrong".to_vec();
    wrong.shared.applied.replace(&meta, State::from_parts(parts).unwrap());

    let writing = async {
        for n in 0..u64::MAX {
            // whoever leads now; the wrong master may lead until it ends
            let _ = cluster.leader().await.propose(put("n", &n.to_string())).await;
        }
    };

    let reason = tokio::select! {
        () = writing => unreachable!(),
        reason = timeout(LIMIT, wrong.fatal()) => reason.unwrap(),
    };
    assert!(matches!(*reason, Error::Diverged { .. }), "{reason}");
    assert_eq!(dm_model::error::Coded::code(&*reason).number, 60107);

    for node in cluster.nodes.values().filter(|node| node.node_id() != wrong.node_id()) {
        // they notice it after one or two checks, and go on
        timeout(LIMIT, async {
            while !node.agreement().differing.contains(&wrong.node_id()) {
                tokio::task::yield_now().await;
            }
        })
        .await
        .unwrap();
        assert!(
            node.alarms().iter().any(|alarm| alarm.text.contains("differs")),
            "{:?}",
            node.alarms()
        );
    }

    let name = cluster.name_of(&wrong);
    cluster.stop(&name).await;
    put_somewhere(&cluster, "end", "1").await;
    cluster.shut_down().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn equal_states_are_compared_all_the_time() {
    let cluster = Cluster::started(&["m1", "m2", "m3"]).await;
    let mut checked = BTreeMap::new();
    timeout(LIMIT, async {
        for n in 0.. {
            put_somewhere(&cluster, "n", &n.to_string()).await;
            for node in cluster.nodes.values() {
                let agreement = node.agreement();
                assert!(agreement.differing.is_empty(), "{agreement:?}");

                checked.extend(
                    agreement
                        .checked
                        .filter(|index| *index >= 128)
                        .map(|index| (node.node_id(), index)),
                );
            }

            if checked.len() == 3 {
                break;
            }
        }
    })
    .await
    .unwrap();
    cluster.shut_down().await;
}

/// The limits of the test below: what is kept, and twice the entries between two snapshots, because
/// one is made while further entries arrive.
const BOUND: u64 = 10 + 2 * 50;

#[tokio::test(flavor = "multi_thread")]
async fn snapshots_are_installed_while_writes_go_on_and_logs_stay_short() {
    let mut cluster = Cluster::new(&["m1", "m2", "m3"]);
    cluster.snapshots = SnapshotLimits { every: 50, keep: 10, lag: 100 };
    cluster.start_all().await;
    cluster.leader().await.propose(bootstrap()).await.unwrap();

    let mut n = 0u64;
    let mut longest = 0;
    for _ in 0..3 {
        let leader = cluster.leader().await;
        let follower = cluster.name_of(&cluster.followers(&leader)[0]);
        drop(leader);
        cluster.stop(&follower).await;

        for _ in 0..600 {
            n += 1;
            put_somewhere(&cluster, &format!("k{}", n % 10), &n.to_string()).await;
            longest = longest.max(longest_log(&cluster));
        }

        // entries for the unreachable master are dropped between two tries to reach it
        logs_are_short(&cluster).await;
        let missed = n;
        cluster.start(&follower).await;

        // it gets a snapshot, and then what was written in the meantime
        let mut last = None;
        for _ in 0..200 {
            n += 1;
            last = Some(put_somewhere(&cluster, &format!("k{}", n % 10), &n.to_string()).await);
        }

        applied(&cluster.nodes[&follower], last.unwrap().revision).await;
        logs_are_short(&cluster).await;
        let found = cluster.nodes[&follower].read().await.unwrap();
        assert_eq!(found, cluster.leader().await.read().await.unwrap());
        assert!(
            cluster.nodes[&follower].stats().snapshot >= Some(missed - 100),
            "it got no snapshot"
        );
    }

    println!("{n} writes, longest log {longest} with one away");
    for node in cluster.nodes.values() {
        assert!(node.agreement().differing.is_empty());
    }
    cluster.shut_down().await;
}

/// Waits for it: on a busy machine a snapshot takes time.
async fn logs_are_short(cluster: &Cluster) {
    let short = timeout(LIMIT, async {
        while longest_log(cluster) > BOUND {
            tokio::task::yield_now().await;
        }
    });
    short.await.expect("a log that is too long becomes short");
}

fn longest_log(cluster: &Cluster) -> u64 {
    let length = |node: &Node| {
        let stats = node.stats();
        stats.last_log.unwrap_or(0).saturating_sub(stats.purged.unwrap_or(0))
    };
    cluster.nodes.values().map(length).max().unwrap_or(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_majority_of_full_disks_refuses_what_adds_and_one_does_not() {
    let mut cluster = Cluster::new(&["m1", "m2", "m3"]);
    for (name, refuse_below_bytes) in [("m1", 0), ("m2", u64::MAX), ("m3", 0)] {
        let mut options = cluster.options(name, NodeStart::Bootstrap(cluster.initial.clone()));
        options.disk = DiskLimits { reserve_bytes: 0, refuse_below_bytes };
        cluster.nodes.insert(name.to_owned(), Node::open(options).await.unwrap());
    }

    let mut leader = cluster.leader().await;
    leader.propose(bootstrap()).await.unwrap();

    if cluster.name_of(&leader) == "m2" {
        let to = cluster.nodes["m1"].node_id();
        timeout(LIMIT, async { while leader.transfer_leader(to).await.is_err() {} }).await.unwrap();
        leader = cluster.leader().await;
    }

    timeout(LIMIT, async {
        while leader.alarms().iter().all(|alarm| alarm.name != "m2") {
            tokio::task::yield_now().await;
        }
    })
    .await
    .unwrap();
    leader.propose(put("k", "v")).await.unwrap();

    // the disk of the other one fills, too
    let third = if cluster.name_of(&leader) == "m1" { "m3" } else { "m1" };
    cluster.stop(third).await;

    let mut options = cluster.options(third, NodeStart::Bootstrap(cluster.initial.clone()));
    options.disk = DiskLimits { reserve_bytes: 0, refuse_below_bytes: u64::MAX };
    cluster.nodes.insert(third.to_owned(), Node::open(options).await.unwrap());

    let refused = timeout(LIMIT, async {
        loop {
            if let Err(error) = cluster.leader().await.propose(put("k", "w")).await {
                break error;
            }
        }
    })
    .await
    .unwrap();
    assert!(matches!(refused, ProposeError::DiskFull { .. }), "{refused}");

    // what keeps tasks running is still accepted
    let delete = entry(Command::DeleteMeta(dm_state::command::DeleteMeta { key: "k".into() }));
    cluster.leader().await.propose(delete).await.unwrap();
    cluster.shut_down().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_few_large_entries_make_a_snapshot_and_go() {
    const LARGE: usize = 20_000;

    let cluster = Cluster::new(&["m1"]);
    let options = || {
        let mut options = cluster.options("m1", NodeStart::Bootstrap(cluster.initial.clone()));
        options.log_bytes = 5 * LARGE;
        options
    };

    let node = Node::open(options()).await.unwrap();
    timeout(LIMIT, node.leadership().wait_for(Leadership::is_leader)).await.unwrap().unwrap();
    node.propose(bootstrap()).await.unwrap();

    for n in 0..30 {
        node.propose(put(&format!("k{n}"), &n.to_string().repeat(LARGE))).await.unwrap();
    }

    timeout(LIMIT, async {
        loop {
            let stats = node.stats();
            if stats.last_log.unwrap() - stats.purged.unwrap_or(0) <= 5 {
                return;
            }
            tokio::task::yield_now().await;
        }
    })
    .await
    .expect("the log becomes short");

    let state = node.state();
    node.shutdown().await;

    let node = Node::open(options()).await.unwrap();
    timeout(LIMIT, node.leadership().wait_for(Leadership::is_leader)).await.unwrap().unwrap();
    let value = node.read().await.unwrap().meta("k3").cloned();
    assert!(value.is_some() && value.as_ref() == state.meta("k3"));
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_with_a_full_disk_makes_way_for_one_with_room() {
    let mut cluster = Cluster::new(&["m1", "m2", "m3"]);
    for (name, refuse_below_bytes) in [("m1", u64::MAX), ("m2", u64::MAX), ("m3", 0)] {
        let mut options = cluster.options(name, NodeStart::Bootstrap(cluster.initial.clone()));
        options.disk = DiskLimits { reserve_bytes: 0, refuse_below_bytes };
        cluster.nodes.insert(name.to_owned(), Node::open(options).await.unwrap());
    }

    let roomy = cluster.nodes["m3"].node_id();
    for name in ["m1", "m2"] {
        let node = &cluster.nodes[name];
        timeout(LIMIT, async {
            while !node.has_healthy_peer(&BTreeSet::new()) {
                tokio::task::yield_now().await;
            }
        })
        .await
        .unwrap();

        // nor to a master that must not lead
        assert!(!node.has_healthy_peer(&[roomy].into()));
    }

    assert!(!cluster.nodes["m3"].has_healthy_peer(&BTreeSet::new()));

    let handed_over = async {
        loop {
            let leader = cluster.leader().await;
            if leader.node_id() == roomy {
                return;
            }

            if let Some(to) = leader.healthy_successor(&BTreeSet::new()) {
                assert_eq!(to, roomy);
                let _ = leader.transfer_leader(to).await;
            }
        }
    };
    timeout(LIMIT, handed_over).await.unwrap();

    // no master with enough space is left
    cluster.stop("m3").await;
    for name in ["m1", "m2"] {
        let node = &cluster.nodes[name];
        timeout(LIMIT, async {
            while node.has_healthy_peer(&BTreeSet::new()) {
                tokio::task::yield_now().await;
            }
        })
        .await
        .unwrap();
    }

    cluster.shut_down().await;
}
