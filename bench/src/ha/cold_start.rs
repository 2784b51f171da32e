//! A master's memory after a run, and how long one with a full log takes until it answers.

use std::{
    io::Write,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use dm_proto::meta::GetRequest;
use dm_tests::wait;

use super::{
    deployment::{Deployment, RECOVERY_LIMIT},
    samples::{Limit, Samples, Table},
};
use dm_tests::probe;

use crate::ratios::process::peak_mb;

const N_STARTS: usize = 5;
/// More than the log ever holds behind a snapshot.
const N_WRITES: usize = 10_000;

/// # Errors
/// A master does not come back.
pub async fn run(env: &mut Deployment, table: &mut Table, out: &mut dyn Write) -> Result<()> {
    env.wait_whole().await?;
    let leader = env.cluster.wait_leader(RECOVERY_LIMIT).await?;
    let master =
        probe::masters(&[env.cluster.master_addr(&leader)?])?.pop().context("find the leader")?;
    super::throughput::write(&master, 32, super::throughput::Until::Writes(N_WRITES)).await?;

    let mut memory = Samples::new("a master's peak memory", " MB", Limit::max(150.0));
    for name in env.cluster.master_names() {
        memory.push(peak_mb(env.cluster.process(&name)?.pid()), Duration::ZERO);
    }

    let mut start = Samples::new(
        format!("a master's start after {N_WRITES} writes, until it answers"),
        " ms",
        Limit::max(1000.0),
    );
    let others: Vec<String> =
        env.cluster.master_names().into_iter().filter(|name| *name != leader).collect();

    for at in 0..N_STARTS {
        let name = &others[at % others.len()];
        env.cluster.process(name)?.kill()?;
        let begun = Instant::now();
        env.cluster.start_master(name)?;

        let addr = env.cluster.master_addr(name)?;
        let client = probe::masters(&[addr])?.pop().context("find the master")?;
        wait::until_every(wait::PAUSE, "an answer of the master", RECOVERY_LIMIT, || async {
            let mut client = client.client();
            Ok(client.get(GetRequest { key: "demo/probe/0".to_owned() }).await.ok().map(|_| ()))
        })
        .await?;

        start.push_ms(begun.elapsed(), Duration::ZERO);
        env.wait_whole().await?;
    }

    writeln!(out, "  {} MB at most", memory.quantile(1.0).round())?;
    table.add(memory);
    table.add(start);

    Ok(())
}
