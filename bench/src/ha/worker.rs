//! Faults of the worker that runs a source, and how long it takes until another one has applied a
//! transaction.

pub mod distance;

use std::{
    io::Write,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use nix::sys::signal::Signal;

use super::{
    deployment::{Deployment, RECOVERY_LIMIT, SOURCES, port},
    disk::Disk,
    netns,
    samples::{Limit, Samples, Table},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    Kill,
    /// Frozen until another has its source.
    Stop,
    /// No packet between it and any master until another has its source; it reaches both databases.
    Cut,
}

/// The lease, and a margin.
const LEASE_AND_MORE_MS: f64 = 7000.0;

impl Fault {
    fn what(self) -> &'static str {
        match self {
            Self::Kill => "worker SIGKILL: first transaction of the successor",
            Self::Stop => "worker SIGSTOP: first transaction of the successor",
            Self::Cut => "worker cut off from masters: first transaction of the successor",
        }
    }

    fn gate(self) -> Limit {
        match self {
            Self::Kill => Limit::at_most(300.0, 1000.0),
            Self::Stop | Self::Cut => Limit::max(LEASE_AND_MORE_MS),
        }
    }
}

/// Does it `n` times, and more often when the disk was slow.
///
/// # Errors
/// Nobody carries on in time.
pub async fn run(
    fault: Fault,
    n: usize,
    env: &mut Deployment,
    disk: &Disk,
    table: &mut Table,
    out: &mut dyn Write,
) -> Result<()> {
    let mut samples = Samples::new(fault.what(), " ms", fault.gate()).wanting(n);
    let mut stalls = Samples::new(fault.stall(), " ms", Limit::NONE);
    for source in SOURCES.into_iter().cycle() {
        if !samples.wants_more() {
            break;
        }

        env.wait_whole().await?;
        env.wait_flow().await?;

        let worker = env.worker_of(source).await?;
        let mut conn = env.target().await?;
        let before = env.appliers(&mut conn, source).await?.context("find progress rows")?;
        let begun = Instant::now();
        let mut last_change = (begun, before.n_transactions);
        let mut stall = Duration::ZERO;
        inject(fault, env, &worker)?;

        let mut taken_over = None;
        let gap = loop {
            let appliers = env.appliers(&mut conn, source).await?.context("find progress rows")?;
            if appliers.n_transactions > last_change.1 {
                stall = stall.max(last_change.0.elapsed());
                last_change = (Instant::now(), appliers.n_transactions);
            }

            if appliers.epoch > before.epoch {
                let n_at_takeover = *taken_over.get_or_insert(appliers.n_transactions);
                if appliers.n_transactions > n_at_takeover {
                    break begun.elapsed();
                }
            }

            if begun.elapsed() > RECOVERY_LIMIT {
                bail!(
                    "nobody applies changes of {source} {RECOVERY_LIMIT:?} after {fault:?} of \
                     {worker}: {appliers:?}"
                );
            }

            tokio::time::sleep(Duration::from_millis(5)).await;
        };

        conn.disconnect().await?;
        let disk_p99 = disk.p99(begun);
        undo(fault, env, &worker)?;
        samples.push_ms(gap, disk_p99);
        stalls.push_ms(stall, disk_p99);
        write!(out, "  {:.0} ms", gap.as_secs_f64() * 1000.0)?;
    }

    writeln!(out)?;
    env.wait_whole().await?;
    table.add(samples);
    table.add(stalls);

    Ok(())
}

impl Fault {
    fn stall(self) -> &'static str {
        match self {
            Self::Kill => "  … longest time without a transaction in the target",
            Self::Stop => "  … longest time without a transaction in the target (frozen)",
            Self::Cut => "  … longest time without a transaction in the target (cut off)",
        }
    }
}

fn inject(fault: Fault, env: &mut Deployment, worker: &str) -> Result<()> {
    match fault {
        Fault::Kill => env.cluster.process(worker)?.kill(),
        Fault::Stop => env.cluster.process(worker)?.signal(Signal::SIGSTOP),
        Fault::Cut => {
            let at = env
                .cluster
                .worker_names()
                .iter()
                .position(|name| name == worker)
                .context("find the worker")?;
            netns::cut(u32::try_from(at)?, port(&env.cluster.worker_addr(worker)?)?)
        }
    }
}

fn undo(fault: Fault, env: &mut Deployment, worker: &str) -> Result<()> {
    match fault {
        Fault::Kill => env.cluster.start_worker(worker),
        Fault::Stop => env.cluster.process(worker)?.signal(Signal::SIGCONT),
        Fault::Cut => netns::heal(),
    }
}
