//! SIGKILL of the leader while every sync of three masters is delayed. The masters are a cluster of
//! their own, so that the other measurements run without the preloaded library.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::Result;
use dm_tests::{
    cluster::{Cluster, Options, faults::Disk},
    probe::{self, Member},
    wait,
};

use crate::ha::samples::{Limit, Samples, Table};

/// The delay of each sync, and the gate of the median failover, in milliseconds.
const CASES: [(u64, f64); 3] = [(100, 2000.0), (400, 8000.0), (2000, 60_000.0)];
/// A sample on the slowest disk takes about 20 s.
const MAX_SAMPLES: usize = 5;
const LIMIT: Duration = Duration::from_secs(120);

/// Takes `n` samples for each delay, but at most five.
///
/// # Errors
/// A master does not start, or no write is committed within two minutes.
pub async fn run(n: usize, folder: &Path, table: &mut Table) -> Result<()> {
    for (sync_ms, gate_ms) in CASES {
        let what = format!("leader SIGKILL, syncs of {sync_ms} ms: next write acknowledged");
        let mut samples = Samples::new(what, " ms", Limit::p50(gate_ms));

        for _ in 0..n.min(MAX_SAMPLES) {
            let gap = failover(folder, Duration::from_millis(sync_ms)).await?;
            samples.push_ms(gap, Duration::ZERO);
        }
        table.add(samples);
    }

    Ok(())
}

/// Starts a new cluster, because masters adapt their timeouts to earlier elections.
async fn failover(folder: &Path, sync: Duration) -> Result<Duration> {
    let folder = tempfile::tempdir_in(folder)?;
    let options =
        Options { n_workers: 0, raft_profile: "lan", has_faults: true, ..Options::default() };
    let mut cluster = Cluster::start(folder.path(), options).await?;
    for name in cluster.master_names() {
        cluster.wait_ready(&name).await?;
    }

    let leader = cluster.wait_leader(LIMIT).await?;
    let mut survivors = Vec::new();
    for name in cluster.master_names().iter().filter(|name| **name != leader) {
        cluster.faults()?.set_disk(name, Disk::Slow(sync))?;
        survivors.push(cluster.master_addr(name)?);
    }

    // A follower forwards the write to the leader.
    let client = probe::masters(&survivors)?.remove(0);
    let begun = Instant::now();
    cluster.process(&leader)?.kill()?;

    wait::until_every(wait::PAUSE, "an acknowledged write", LIMIT, || async {
        let mut client = client.clone();
        let put = client.put("bench/slow-disks".to_owned(), "1".to_owned());
        tokio::time::timeout(LIMIT, put).await?.map(Some)
    })
    .await?;

    Ok(begun.elapsed())
}
