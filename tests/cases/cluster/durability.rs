//! Masters are killed repeatedly while clients write to them. Afterwards, every master has all
//! acknowledged writes, no master has forgotten a vote, and replication was never interrupted.
//! `DM_KILLS` sets how often each is killed (10 by default). Then their disks become full or fail,
//! and one master is down for a long time.

mod disk;
mod handover;
mod lag;
mod votes;

use std::{collections::BTreeMap, path::Path, time::Instant};

use anyhow::{Context, Result, ensure};
use dm_tests::{
    ServerKind,
    cluster::Options,
    mount::{FailingDisk, SmallDisk},
};

use super::{
    fixture::{Bench, SOON},
    load,
    writes::{Writes, nothing_lost},
};

/// The number of kills after which all values are read.
const ROUND: u64 = 10;
/// The size of the disk that becomes full.
const DISK_MIB: u64 = 512;

/// A cluster with a running task. `mount` gets the cluster's folder before the masters start.
async fn start<Disk>(mount: impl FnOnce(&Path) -> Result<Disk>) -> Result<(Bench, Disk)> {
    let mut disk = None;
    let started = Bench::start_with(ServerKind::MariaDb, |folder| {
        disk = Some(mount(folder)?);
        Ok(Options { n_workers: 1, raft_profile: "lan", ..Options::default() })
    });

    let bench = started.await?;
    bench.create_source("src").await?;
    bench.make_rows("flow", 20).await?;
    bench.start_task("flow", "all", &["src"], "flow").await?;
    bench.wait_stage("flow", "Running", "Sync").await?;

    Ok((bench, disk.context("mount the disk")?))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_mounted_disk_fills_steps_down() -> Result<()> {
    let (mut bench, small) =
        start(|folder| SmallDisk::mount(&folder.join("master1.data"), DISK_MIB)).await?;
    disk::makes_way(&mut bench, &small).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_mounted_disk_loses_nothing() -> Result<()> {
    let (mut bench, small) =
        start(|folder| SmallDisk::mount(&folder.join("master1.data"), DISK_MIB)).await?;
    disk::full(&mut bench, &small).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_sync_of_a_mounted_disk_loses_nothing() -> Result<()> {
    let (mut bench, failing) =
        start(|folder| FailingDisk::mount(&folder.join("master2.data"))).await?;
    disk::sync_fails(&mut bench, &failing).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_master_gets_a_snapshot() -> Result<()> {
    let (mut bench, ()) = start(|_| Ok(())).await?;
    lag::snapshot(&mut bench).await
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_masters_lose_no_write_and_no_vote() -> Result<()> {
    let (mut bench, ()) = start(|_| Ok(())).await?;
    let n_kills = std::env::var("DM_KILLS").ok().and_then(|text| text.parse().ok()).unwrap_or(10);
    kills(&mut bench, n_kills).await?;
    all_at_once(&mut bench).await?;
    votes::never_fall(&bench).await
}

/// Kills each master this many times.
async fn kills(bench: &mut Bench, n_each: u64) -> Result<()> {
    let epochs = bench.epochs("flow").await?;
    let load = load::start(&bench.source, "flow", 1_000_000);
    let mut writes = Writes::start(bench, 0);
    let begun = Instant::now();

    let mut left: BTreeMap<String, u64> =
        bench.cluster.master_names().into_iter().map(|name| (name, n_each)).collect();
    let mut kill = 0;
    let mut n_leaders = 0;

    while left.values().any(|left| *left > 0) {
        let leader = bench.cluster.wait_leader(SOON).await?;

        // kills leaders and followers in turn, as long as both are left
        let of_leader = kill % 2 == 0;
        let next = left.iter().filter(|(_, left)| **left > 0);
        let next = next.max_by_key(|(name, left)| ((**name == leader) == of_leader, **left));
        let name = next.map(|(name, _)| name.clone()).context("a master")?;
        n_leaders += u64::from(name == leader);

        left.entry(name.clone()).and_modify(|left| *left = left.saturating_sub(1));
        writes.go_on(5).await.with_context(|| format!("kill {kill}, before {name}"))?;
        bench.cluster.process(&name)?.kill()?;
        writes.go_on(5).await.with_context(|| format!("kill {kill}, without {name}"))?;
        bench.cluster.start_master(&name)?;
        kill += 1;

        if kill % ROUND == 0 {
            let acked = writes.stop().await?;
            nothing_lost(bench, acked).await?;
            writes = Writes::start(bench, acked);
        }
    }

    let acked = writes.stop().await?;
    nothing_lost(bench, acked).await?;
    println!(
        "{kill} kills ({n_leaders} of leaders) in {:.0?}, {acked} writes acknowledged, none lost",
        begun.elapsed()
    );

    load.stop().await?;
    bench.same_rows("flow").await?;
    ensure!(bench.epochs("flow").await? == epochs, "the subtask restarted");

    Ok(())
}

async fn all_at_once(bench: &mut Bench) -> Result<()> {
    for round in 0..3 {
        let writes = Writes::start(bench, 1_000_000 * (round + 1));
        writes.go_on(50).await?;
        for name in bench.cluster.master_names() {
            bench.cluster.process(&name)?.kill()?;
        }

        for name in bench.cluster.master_names() {
            bench.cluster.start_master(&name)?;
        }

        writes.go_on(5).await?;
        let acked = writes.stop().await?;
        nothing_lost(bench, acked).await?;
    }

    Ok(())
}
