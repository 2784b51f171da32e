//! Faults of the leader, and how long no write was acknowledged.

pub mod slow_disks;

use std::{io::Write, time::Instant};

use anyhow::{Context, Result, ensure};
use dm_tests::{cluster::Cluster, wait};
use nix::sys::signal::Signal;

use super::{
    deployment::{Deployment, N_CALM_ACKS, RECOVERY_LIMIT},
    disk::Disk,
    replication_gaps::Flow,
    samples::{Limit, OWN_LEADER_KILL, Samples, Table},
};
use dm_tests::probe::Prober;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    Transfer,
    Kill,
    /// Frozen until another leads.
    Stop,
}

impl Fault {
    fn what(self) -> &'static str {
        match self {
            Self::Transfer => "planned leader transfer: no write acknowledged",
            Self::Kill => OWN_LEADER_KILL,
            Self::Stop => "leader SIGSTOP: no write acknowledged",
        }
    }

    fn gate(self) -> Limit {
        match self {
            Self::Transfer => Limit::at_most(100.0, 250.0),
            Self::Kill | Self::Stop => Limit::at_most(700.0, 1200.0),
        }
    }

    fn goal(self) -> Limit {
        match self {
            Self::Transfer => Limit::at_most(30.0, 250.0),
            Self::Kill | Self::Stop => Limit::NONE,
        }
    }

    fn stall(self) -> &'static str {
        match self {
            Self::Transfer => "  … longest time without a change in the target (transfer)",
            Self::Kill => "  … longest time without a change in the target (SIGKILL)",
            Self::Stop => "  … longest time without a change in the target (SIGSTOP)",
        }
    }
}

/// Workers do not need a leader, so losing it must not interrupt them. Ten times the writers'
/// interval is the smallest time that can be distinguished from the noise of a busy machine; the
/// value without faults is printed beside it.
const NO_STALL: Limit = Limit::max(100.0);

/// Causes the fault `n` times, and more often when the disk was slow. The epochs of all subtasks
/// must not change.
///
/// # Errors
/// Nobody leads in time, or a subtask was restarted.
pub async fn run(
    fault: Fault,
    n: usize,
    env: &mut Deployment,
    disk: &Disk,
    table: &mut Table,
    out: &mut dyn Write,
) -> Result<()> {
    let mut samples =
        Samples::new(fault.what(), " ms", fault.gate()).with_goal(fault.goal()).wanting(n);
    let mut stalls = Samples::new(fault.stall(), " ms", Limit::NONE).with_goal(NO_STALL);
    let mut rests = Samples::new("  … and with no fault", " ms", Limit::NONE);
    let epochs = env.epochs().await?;
    let prober = env.probe()?;
    prober.wait_acks(N_CALM_ACKS, RECOVERY_LIMIT).await?;

    let flow = Flow::watch(env).await?;
    while samples.wants_more() {
        env.wait_whole().await?;
        let leader = env.cluster.wait_leader(RECOVERY_LIMIT).await?;
        let begun = Instant::now();

        match fault {
            Fault::Transfer => transfer(&env.cluster).await?,
            Fault::Kill => env.cluster.process(&leader)?.kill()?,
            Fault::Stop => env.cluster.process(&leader)?.signal(Signal::SIGSTOP)?,
        }

        wait_another(&env.cluster, &leader).await?;
        prober.wait_acks(N_CALM_ACKS, RECOVERY_LIMIT).await?;

        let gap = prober.longest_gap(begun);
        let disk_p99 = disk.p99(begun);
        flow.stalls(begun, Instant::now())
            .into_iter()
            .for_each(|stall| stalls.push_ms(stall, disk_p99));

        match fault {
            Fault::Transfer => {}
            Fault::Kill => env.cluster.start_master(&leader)?,
            Fault::Stop => env.cluster.process(&leader)?.signal(Signal::SIGCONT)?,
        }

        samples.push_ms(gap, disk_p99);
        write!(out, "  {:.0} ms", gap.as_secs_f64() * 1000.0)?;
        settle(&prober).await?;

        let resting = Instant::now();
        settle(&prober).await?;

        let disk_p99 = disk.p99(resting);
        flow.stalls(resting, Instant::now())
            .into_iter()
            .for_each(|stall| rests.push_ms(stall, disk_p99));
    }

    flow.stop().await?;
    writeln!(out)?;
    prober.stop().await;
    env.wait_whole().await?;
    ensure!(env.epochs().await? == epochs, "a subtask was restarted by a change of the leader");

    for samples in [samples, stalls, rests] {
        table.add(samples);
    }

    Ok(())
}

/// Waits for a second in which writes are acknowledged, so that faults do not overlap.
pub(super) async fn settle(prober: &Prober) -> Result<()> {
    prober.wait_acks(150, RECOVERY_LIMIT).await
}

/// Hands the leadership to a healthy follower, and requires that the drill passes.
pub(super) async fn transfer(cluster: &Cluster) -> Result<()> {
    cluster.dmctl().ok(&["transfer-leader"]).await.map(drop)
}

pub(super) async fn wait_another(cluster: &Cluster, than: &str) -> Result<()> {
    // the frozen master would delay this command
    let others: Vec<String> = cluster
        .master_names()
        .into_iter()
        .filter(|name| name != than)
        .map(|name| cluster.master_addr(&name))
        .collect::<Result<_>>()?;
    let first = others.first().context("find another master")?;
    let dmctl = cluster.dmctl().at(others.join(","));

    wait::until_every(wait::PAUSE, "another leader", RECOVERY_LIMIT, || async {
        let answer = dmctl
            .json(&["list-member", "--leader"])
            .await
            .with_context(|| format!("ask {first}"))?;
        let name = answer["members"][0]["leader"]["name"].as_str().unwrap_or_default();
        Ok((!name.is_empty() && name != than).then_some(()))
    })
    .await
}
