//! Masters are killed repeatedly while clients write to them. Afterwards, every master has all acknowledged writes, no
//! master has forgotten a vote, and replication was never interrupted. `DM_KILLS` sets how often each is killed (10 by
//! default). Then their disks become full or fail, and one master is away for a long time.

#[path = "durability/disk.rs"]
mod disk;
#[path = "durability/lag.rs"]
mod lag;
#[path = "durability/votes.rs"]
mod votes;

use std::{collections::BTreeMap, time::Instant};

use anyhow::{Context, Result, ensure};
use dm_tests::{
    ServerKind,
    cluster::Options,
    mount::{FailingDisk, SmallDisk},
};

use super::{
    fixture::{Bench, SOON},
    load,
    runner::Cases,
    writes::{Writes, nothing_lost},
};

/// The number of kills after which all values are read.
const ROUND: u64 = 10;
/// The size of the disk that becomes full.
const DISK_MIB: u64 = 512;

#[tokio::test(flavor = "multi_thread")]
async fn durability() {
    let mut cases = Cases::begin("durability");
    let options = Options { n_workers: 1, ..Options::default() };
    let (mut small, mut failing) = (None, None);
    let started = Bench::start_with(ServerKind::MariaDb, |folder| {
        small = SmallDisk::mount(&folder.join("master1.data"), DISK_MIB)?;
        failing = FailingDisk::mount(&folder.join("master2.data"))?;
        Ok(options)
    });
    let mut bench = started.await.expect("start a cluster");
    bench.create_source("src").await.expect("create a source");
    bench.make_rows("flow", 20).await.expect("make rows");
    bench.start_task("flow", "all", &["src"], "flow").await.expect("start a task");
    bench.wait_stage("flow", "Running", "Sync").await.expect("reach sync");
    let n_kills = std::env::var("DM_KILLS").ok().and_then(|text| text.parse().ok()).unwrap_or(10);
    match &small {
        Some(small) => {
            cases.run("a leader whose disk fills makes way", disk::makes_way(&mut bench, small)).await;
            cases.run("a full disk loses nothing", disk::full(&mut bench, small)).await;
        }
        None => println!("durability: full disks: left out, mounting is not allowed here"),
    }
    match &failing {
        Some(failing) => cases.run("a failed sync loses nothing", disk::sync_fails(&mut bench, failing)).await,
        None => println!("durability: a failing disk: left out, mounting is not allowed here"),
    }
    cases.run("a master that was long away gets a snapshot", lag::snapshot(&mut bench)).await;
    cases.run("killed masters lose nothing", kills(&mut bench, n_kills)).await;
    cases.run("all masters killed at once lose nothing", all_at_once(&mut bench)).await;
    cases.run("no vote was forgotten", votes::never_fall(&bench)).await;
    cases.end();
    drop(bench);
}

/// Kills each master this many times.
async fn kills(bench: &mut Bench, n_each: u64) -> Result<()> {
    let epochs = bench.epochs("flow").await?;
    let load = load::start(&bench.source, "flow", 1_000_000);
    let mut writes = Writes::start(bench, 0);
    let begun = Instant::now();
    let mut left: BTreeMap<String, u64> = bench.cluster.master_names().into_iter().map(|name| (name, n_each)).collect();
    let (mut kill, mut n_leaders) = (0, 0);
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
