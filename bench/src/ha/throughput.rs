//! Writes per second and what one takes, ours and etcd's in turns: the same client, the same value,
//! all of it to the leader.

use std::{
    io::Write,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use dm_proto::meta::GetRequest;

use super::{
    deployment::{Deployment, RECOVERY_LIMIT},
    disk::Disk,
    etcd::{Etcd, Timings},
    samples::{Limit, Samples, Table, quantile},
};
use dm_tests::probe::{self, Member};

const REPETITION: Duration = Duration::from_secs(3);
const N_REPETITIONS: usize = 5;
const N_CLIENTS: [usize; 3] = [1, 32, 128];
const VALUE_BYTES: usize = 200;
const N_KEYS: usize = 1000;
const N_READS: usize = 1000;

/// When to stop writing.
#[derive(Debug, Clone, Copy)]
pub enum Until {
    Time(Duration),
    Writes(usize),
}

/// What a repetition gave.
#[derive(Debug, Clone)]
pub struct Repetition {
    pub per_second: f64,
    /// Milliseconds of each write, sorted.
    pub times: Vec<f64>,
}

/// `n_clients` write one after the other through one connection.
///
/// # Errors
/// A write fails.
pub async fn write<M: Member>(member: &M, n_clients: usize, until: Until) -> Result<Repetition> {
    let begun = Instant::now();
    let n_begun = Arc::new(AtomicUsize::new(0));
    let clients: Vec<_> = (0..n_clients)
        .map(|_| {
            let mut member = member.clone();
            let n_begun = Arc::clone(&n_begun);

            tokio::spawn(async move {
                let mut times = Vec::new();
                loop {
                    let n = n_begun.fetch_add(1, Ordering::Relaxed);
                    let is_over = match until {
                        Until::Time(time) => begun.elapsed() >= time,
                        Until::Writes(n_writes) => n >= n_writes,
                    };
                    if is_over {
                        return anyhow::Ok(times);
                    }

                    let one = Instant::now();
                    member.put(format!("bench/{}", n % N_KEYS), "v".repeat(VALUE_BYTES)).await?;
                    times.push(one.elapsed().as_secs_f64() * 1000.0);
                }
            })
        })
        .collect();

    let mut times = Vec::new();
    for client in clients {
        times.extend(client.await.context("end a client")??);
    }
    times.sort_by(f64::total_cmp);

    Ok(Repetition { per_second: times.len() as f64 / begun.elapsed().as_secs_f64(), times })
}

/// What we want of our own writes. Of several repetitions the median counts.
#[derive(Debug, Clone, Copy)]
struct Goals {
    rate: Limit,
    p50: Limit,
    p99: Limit,
}

fn goals(n_clients: usize) -> Goals {
    let none = Goals { rate: Limit::NONE, p50: Limit::NONE, p99: Limit::NONE };
    match n_clients {
        1 => Goals { p50: Limit::p50(1.5), ..none },
        128 => Goals { rate: Limit::at_least(8000.0), p99: Limit::p50(30.0), ..none },
        _ => none,
    }
}

/// # Errors
/// etcd does not start, or a write fails.
pub async fn run(
    env: &mut Deployment,
    disk: &Disk,
    table: &mut Table,
    out: &mut dyn Write,
) -> Result<()> {
    env.wait_whole().await?;
    let leader = env.cluster.wait_leader(RECOVERY_LIMIT).await?;
    let own =
        probe::masters(&[env.cluster.master_addr(&leader)?])?.pop().context("find the leader")?;
    let etcd = Etcd::start(env.cluster.folder(), "throughput", Timings::EQUAL).await?;
    let theirs = etcd.leader().await?;

    for n_clients in N_CLIENTS {
        let name = |what: &str| format!("{what}, {n_clients} clients");
        let mut ratio =
            Samples::new(name("writes per second, ours / etcd 3.4's"), "×", Limit::at_least(0.8))
                .wanting(N_REPETITIONS);
        let goals = goals(n_clients);
        let mut own_rate =
            Samples::new(name("  ours: writes/s"), "/s", Limit::NONE).with_goal(goals.rate);

        let mut their_rate = Samples::new(name("  etcd 3.4: writes/s"), "/s", Limit::NONE);
        let mut own_p50 =
            Samples::new(name("  ours: p50 of a write"), " ms", Limit::NONE).with_goal(goals.p50);
        let mut own_p99 =
            Samples::new(name("  ours: p99 of a write"), " ms", Limit::NONE).with_goal(goals.p99);
        let mut their_p99 = Samples::new(name("  etcd 3.4: p99 of a write"), " ms", Limit::NONE);

        while ratio.wants_more() {
            let begun = Instant::now();
            let ours = write(&own, n_clients, Until::Time(REPETITION)).await?;
            let etcds = write(&theirs, n_clients, Until::Time(REPETITION)).await?;
            let p99 = disk.p99(begun);
            ratio.push(ours.per_second / etcds.per_second.max(0.001), p99);

            own_rate.push(ours.per_second, p99);
            their_rate.push(etcds.per_second, p99);
            own_p50.push(quantile(&ours.times, 0.5), p99);
            own_p99.push(quantile(&ours.times, 0.99), p99);
            their_p99.push(quantile(&etcds.times, 0.99), p99);
            write!(out, "  {:.0} : {:.0}", ours.per_second, etcds.per_second)?;
        }

        writeln!(out, "  writes/s, {n_clients} clients")?;
        for samples in [ratio, own_rate, their_rate, own_p50, own_p99, their_p99] {
            table.add(samples);
        }
    }

    reads(own.client(), disk, table).await
}

/// Linearizable reads, one after the other.
async fn reads(
    mut client: dm_proto::meta::meta_client::MetaClient<tonic::transport::Channel>,
    disk: &Disk,
    table: &mut Table,
) -> Result<()> {
    let begun = Instant::now();
    let mut times = Vec::new();
    for n in 0..N_READS {
        let one = Instant::now();
        client
            .get(GetRequest { key: format!("bench/{}", n % N_KEYS) })
            .await
            .context("read a key")?;
        times.push(one.elapsed().as_secs_f64() * 1000.0);
    }

    times.sort_by(f64::total_cmp);
    let mut samples = Samples::new("p99 of a linearizable read, one client", " ms", Limit::NONE)
        .with_goal(Limit::max(2.0));
    samples.push(quantile(&times, 0.99), disk.p99(begun));
    table.add(samples);

    Ok(())
}
