//! `make bench-ha`: how long replication is interrupted when a master or a worker is lost, compared
//! with etcd on the same machine in the same run.
//!
//! Three masters, three workers, two sources and a target run on real servers; every part causes
//! one kind of fault many times. Everything runs in its own network namespace, so that a packet
//! filter can isolate a worker. The result is a table with a verdict for each gate and goal;
//! samples that were taken while the disk was slow are printed separately and not judged. At the
//! end all rows are compared, and the binlogs are checked: if a change was lost, the measurements
//! are worthless, so the run fails.

pub mod cold_start;
pub mod deployment;
pub mod disk;
pub mod etcd;
pub mod flaky;
pub mod fleet;
pub mod leader;
pub mod locks;
pub mod masters_down;
pub mod netns;
pub mod promotion;
pub mod replication_gaps;
pub mod rolling;
pub mod samples;
pub mod scale;
pub mod throughput;
pub mod worker;

use std::{io::Write, path::PathBuf, time::Instant};

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;

use self::{deployment::Deployment, disk::Disk, samples::Table};
use crate::ratios::machine::Machine;

/// What can be measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Part {
    /// `dmctl transfer-leader`.
    Transfer,
    /// SIGKILL of the leader.
    LeaderKill,
    /// SIGSTOP of the leader.
    LeaderStop,
    /// SIGKILL of the leader while each sync takes 100 ms, 400 ms or 2 s.
    SlowDisks,
    /// Lost packets and refused connections between live masters.
    Flaky,
    /// SIGKILL of the leader of etcd, with our timings and with its defaults.
    Etcd,
    /// Writes per second and their latency, ours and etcd's in turns.
    Throughput,
    /// SIGKILL of the worker that has the source.
    WorkerKill,
    /// SIGSTOP of it, for longer than its lease.
    WorkerStop,
    /// It cannot reach any master, but both databases.
    WorkerCut,
    /// SIGKILL of a worker whose source and target are 30 ms away.
    WorkerFar,
    /// No master runs for a minute.
    MastersDown,
    /// Every process is ended and started again, one after the other.
    Rolling,
    /// A master's memory, and how long it takes to start.
    ColdStart,
    /// A thousand subtasks on a hundred workers that do nothing.
    Scale,
    /// 2,000 shards in one shard-DDL lock, and in 500 locks.
    Locks,
    /// A source's primary fails, and its replica is promoted.
    Promotion,
    /// `--tasks` real tasks on four workers: their start, their idle cost, failovers and a rolling
    /// restart.
    Fleet,
}

impl Part {
    pub const ALL: [Self; 18] = [
        Self::Transfer,
        Self::LeaderKill,
        Self::LeaderStop,
        Self::SlowDisks,
        Self::Flaky,
        Self::Etcd,
        Self::Throughput,
        Self::WorkerKill,
        Self::WorkerStop,
        Self::WorkerCut,
        Self::WorkerFar,
        Self::MastersDown,
        Self::Rolling,
        Self::ColdStart,
        Self::Scale,
        Self::Locks,
        Self::Promotion,
        Self::Fleet,
    ];

    fn needs_cluster(self) -> bool {
        !matches!(
            self,
            Self::SlowDisks
                | Self::Etcd
                | Self::Scale
                | Self::Locks
                | Self::Promotion
                | Self::WorkerFar
                | Self::Fleet
        )
    }
}

/// What can be chosen.
#[derive(Debug, Clone)]
pub struct Options {
    pub parts: Vec<Part>,
    /// Of each fault.
    pub n_samples: usize,
    /// How long all masters are down.
    pub down_seconds: u64,
    /// The size of the fleet.
    pub n_tasks: usize,
    /// A folder that receives the logs of the fleet's masters and workers.
    pub keep_logs: Option<PathBuf>,
}

/// Runs the selected parts and prints the results; the table comes last. True when every gate is
/// met.
///
/// # Errors
/// A process does not start, a cluster does not recover, or rows differ at the end.
pub async fn run(options: &Options, out: &mut dyn Write) -> Result<bool> {
    let begun = Instant::now();
    let folder =
        tempfile::Builder::new().prefix("dm-bench-ha-").tempdir().context("make a folder")?;
    let disk = Disk::watch(folder.path())?;
    let mut table = Table::default();
    writeln!(out, "machine\n{}", Machine::measure()?)?;

    if options.parts.iter().any(|part| part.needs_cluster()) {
        let mut env = Deployment::start(folder.path()).await?;
        writeln!(
            out,
            "three masters, three workers, two sources and a target run; writers write\n"
        )?;

        for part in options.parts.iter().filter(|part| part.needs_cluster()) {
            let begun = Instant::now();
            match one(*part, options, &mut env, &disk, &mut table, out).await {
                Ok(()) => writeln!(out, "  {part:?} took {:.0} s", begun.elapsed().as_secs_f64())?,
                Err(error) => {
                    let logs = env.cluster.log_tails();
                    return Err(error
                        .context(format!("{part:?} failed; the processes' last words:\n{logs}")));
                }
            }
        }

        let verdict = env.finish().await.context("show that no change was lost")?;
        writeln!(out, "{verdict}")?;
    }

    if options.parts.contains(&Part::Etcd) {
        etcd::failover(options.n_samples, folder.path(), &disk, &mut table, out).await?;
        table.compare_failover();
    }

    if options.parts.contains(&Part::SlowDisks) {
        Box::pin(leader::slow_disks::run(options.n_samples, folder.path(), &mut table)).await?;
    }

    if options.parts.contains(&Part::Scale) {
        scale::run(folder.path(), &disk, &mut table, out).await?;
    }

    if options.parts.contains(&Part::Locks) {
        Box::pin(locks::run(folder.path(), &mut table)).await?;
    }
    if options.parts.contains(&Part::Promotion) {
        promotion::run(options.n_samples, &disk, &mut table).await?;
    }

    if options.parts.contains(&Part::WorkerFar) {
        let far = worker::distance::run(options.n_samples, folder.path(), &disk, &mut table);
        Box::pin(far).await?;
    }

    if options.parts.contains(&Part::Fleet) {
        let folder = folder.path().join("fleet");
        Box::pin(fleet::run(
            &folder,
            options.n_tasks,
            options.keep_logs.as_deref(),
            &mut table,
            out,
        ))
        .await?;
    }

    writeln!(out, "\n{table}")?;
    writeln!(out, "machine afterwards\n{}", Machine::measure()?)?;
    writeln!(out, "took {:.0} s", begun.elapsed().as_secs_f64())?;

    Ok(table.is_met())
}

async fn one(
    part: Part,
    options: &Options,
    env: &mut Deployment,
    disk: &Disk,
    table: &mut Table,
    out: &mut dyn Write,
) -> Result<()> {
    let n = options.n_samples;
    ensure!(n > 0, "no samples were asked for");

    match part {
        Part::Transfer => leader::run(leader::Fault::Transfer, n, env, disk, table, out).await,
        Part::LeaderKill => leader::run(leader::Fault::Kill, n, env, disk, table, out).await,
        Part::LeaderStop => leader::run(leader::Fault::Stop, n, env, disk, table, out).await,
        Part::Flaky => flaky::run(n, env, table).await,
        Part::WorkerKill => worker::run(worker::Fault::Kill, n, env, disk, table, out).await,
        Part::WorkerStop => worker::run(worker::Fault::Stop, n, env, disk, table, out).await,
        Part::WorkerCut => worker::run(worker::Fault::Cut, n, env, disk, table, out).await,
        Part::MastersDown => masters_down::run(options.down_seconds, env, table, out).await,
        Part::Rolling => rolling::run(env, table, out).await,
        Part::ColdStart => cold_start::run(env, table, out).await,
        Part::Throughput => throughput::run(env, disk, table, out).await,
        Part::SlowDisks
        | Part::Etcd
        | Part::Scale
        | Part::Locks
        | Part::Promotion
        | Part::WorkerFar
        | Part::Fleet => Ok(()),
    }
}
