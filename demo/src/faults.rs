//! Injects the demo's faults and measures, from outside, how long the cluster takes to recover.
//!
//! A killed process is restarted once another one has taken over.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use dm_tests::{
    probe::{self, Prober},
    wait,
};

use super::{appliers, console::Console, environment::Environment, shop};

const RECOVERY_LIMIT: Duration = Duration::from_secs(30);
/// The masters have recovered after this many acknowledged writes, which is more than can be in
/// flight.
const N_CALM_ACKS: usize = 60;

/// How long the two crashes were felt.
#[derive(Debug, Clone, Copy, Default)]
pub struct Outages {
    /// The longest time in which the masters acknowledged no write.
    pub leader: Duration,
    /// From the SIGKILL to the successor's first transaction in the target.
    pub worker: Duration,
}

/// Runs the failover drill, and shows its report.
///
/// # Errors
/// The drill fails.
pub async fn transfer_leader(env: &Environment, console: &Console) -> Result<()> {
    console.status("handing the leadership to another master");
    let output = env.dmctl()?.run(&["transfer-leader", "--output", "table"]).await?;
    ensure!(output.code == Some(0), "{}{}", output.stdout, output.stderr);
    console.line(format!("$ dmctl transfer-leader\n{}", output.stdout.trim_end()));

    Ok(())
}

/// Kills the leader and returns [`Outages::leader`].
///
/// # Errors
/// No other master is elected in time.
pub async fn kill_leader(env: &mut Environment, console: &Console) -> Result<Duration> {
    console.status("killing the leader and watching the cluster recover");
    let leader = env.cluster()?.wait_leader(RECOVERY_LIMIT).await?;
    let prober = start_prober(env).await?;
    let begun = Instant::now();
    env.cluster()?.process(&leader)?.kill()?;
    console.line(format!("kill -9 {leader}, the leader."));

    let dmctl = env.dmctl()?;
    let next = wait::until("another leader", RECOVERY_LIMIT, || async {
        let answer = dmctl.json(&["list-member", "--leader"]).await?;
        let name = answer["members"][0]["leader"]["name"].as_str().unwrap_or_default();
        Ok(Some(name.to_owned()).filter(|name| !name.is_empty() && *name != leader))
    })
    .await?;

    let outage = outage(prober, begun).await?;
    env.cluster()?.start_master(&leader)?;
    console.line(format!("{next} took over after {:.2} s.", outage.as_secs_f64()));

    Ok(outage)
}

/// Kills the worker of `source` and returns [`Outages::worker`].
///
/// # Errors
/// No other worker resumes replication in time.
pub async fn kill_worker(
    env: &mut Environment,
    source: &str,
    console: &Console,
) -> Result<Duration> {
    console.status("killing a worker and watching the cluster recover");
    let worker = env.worker_of(source).await?;
    let mut conn = shop::connect(env.target().root_opts()).await?;
    let before = appliers::read(&mut conn, source).await?.context("find progress rows")?;
    let begun = Instant::now();
    env.cluster()?.process(&worker)?.kill()?;
    console.line(format!("kill -9 {worker}, which is replicating {source}."));

    let mut n_at_takeover = None;
    let outage = loop {
        let now = appliers::read(&mut conn, source).await?.context("find progress rows")?;
        if now.epoch > before.epoch
            && now.n_transactions > *n_at_takeover.get_or_insert(now.n_transactions)
        {
            break begun.elapsed();
        }

        ensure!(
            begun.elapsed() < RECOVERY_LIMIT,
            "no worker took over {source} within {RECOVERY_LIMIT:?}: {now:?}"
        );

        tokio::time::sleep(Duration::from_millis(20)).await;
    };

    conn.disconnect().await?;
    let next = env.worker_of(source).await.unwrap_or_else(|_| "Another worker".to_owned());
    env.cluster()?.start_worker(&worker)?;
    console.line(format!("{next} continued its work after {:.2} s.", outage.as_secs_f64()));

    Ok(outage)
}

/// The prober runs only around a fault, because its writes keep unoptimised masters busy.
async fn start_prober(env: &mut Environment) -> Result<Prober> {
    let cluster = env.cluster()?;
    let token = std::fs::read_to_string(cluster.token_file())?;
    let masters = probe::masters(&cluster.master_addrs())?.into_iter();
    let prober = Prober::start(masters.map(|master| master.with_token(token.trim())).collect());
    prober.wait_acks(N_CALM_ACKS, RECOVERY_LIMIT).await?;
    Ok(prober)
}

async fn outage(prober: Prober, since: Instant) -> Result<Duration> {
    prober.wait_acks(N_CALM_ACKS, RECOVERY_LIMIT).await?;
    let outage = prober.longest_gap(since);
    prober.stop().await;
    Ok(outage)
}
