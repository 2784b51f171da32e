//! Changes of the leader, a killed worker and a rolling restart in the fleet.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use dm_tests::{
    cluster::Dmctl,
    probe::{Prober, masters},
};
use tokio::{sync::watch, time::sleep};

use super::{
    commands::Commands,
    deployment::{Fleet, Task},
    probe::{Canaries, Probe},
    report::Report,
};
use crate::ha::{
    deployment::{N_CALM_ACKS, RECOVERY_LIMIT},
    leader,
    samples::Limit,
};

const N_LEADER_SAMPLES: usize = 5;
const NEXT_ROW_GATE: Limit = Limit::max(10_000.0);
/// The grace period that the manual asks for.
const STOP_LIMIT: Duration = Duration::from_secs(75);
/// The operator's pause between two commands.
const COMMAND_PAUSE: Duration = Duration::from_millis(50);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LeaderFault {
    Transfer,
    Kill,
}

pub(super) async fn transfer_leader(fleet: &mut Fleet) -> Result<Vec<Duration>> {
    write_gaps(fleet, LeaderFault::Transfer).await
}

pub(super) async fn kill_leader(fleet: &mut Fleet) -> Result<Vec<Duration>> {
    write_gaps(fleet, LeaderFault::Kill).await
}

/// For each sample, the longest time in which the masters acknowledged no write.
async fn write_gaps(fleet: &mut Fleet, fault: LeaderFault) -> Result<Vec<Duration>> {
    let cluster = &mut fleet.cluster;
    let prober = Prober::start(masters(&cluster.master_addrs())?);
    let sampled = async {
        let mut gaps = Vec::new();
        for _ in 0..N_LEADER_SAMPLES {
            leader::settle(&prober).await?;
            let former = cluster.wait_leader(RECOVERY_LIMIT).await?;
            let begun = Instant::now();

            match fault {
                LeaderFault::Transfer => leader::transfer(cluster).await?,
                LeaderFault::Kill => cluster.process(&former)?.kill()?,
            }

            leader::wait_another(cluster, &former).await?;
            prober.wait_acks(N_CALM_ACKS, RECOVERY_LIMIT).await?;
            gaps.push(prober.longest_gap(begun));

            if fault == LeaderFault::Kill {
                cluster.start_master(&former)?;
                cluster.wait_ready(&former).await?;
            }
        }

        anyhow::Ok(gaps)
    };
    let gaps = Box::pin(sampled).await;

    // The writes must not continue into the next step, even after an error.
    prober.stop().await;
    gaps
}

/// Kills a worker, and starts it again when its tasks run elsewhere. Returns the longest stall.
pub(super) async fn kill_worker(fleet: &mut Fleet, report: &mut Report<'_>) -> Result<Duration> {
    let (worker, tasks) =
        fleet.placement().await?.pop_last().context("find a worker with tasks")?;

    // The canaries are written to as in the rolling restart, so that both stalls are measured under
    // the same load.
    let canaries = Canaries::start(fleet).await?;
    let mut probe = Probe::connect(fleet).await?;
    let killed = Instant::now();
    fleet.cluster.process(&worker)?.kill()?;

    let written = probe.write(&tasks, killed).await;
    let delays = probe.finish().await;
    fleet.cluster.start_worker(&worker)?;

    let delays = written.and(delays)?;
    report.times(
        &format!("worker SIGKILL: next row of each of its {} tasks", tasks.len()),
        NEXT_ROW_GATE,
        &delays,
    );

    let stalls = canaries.stop().await?;
    report.times("worker SIGKILL: longest stall of each canary", Limit::NONE, &stalls);
    fleet.cluster.wait_ready(&worker).await?;

    Ok(delays.into_iter().chain(stalls).max().unwrap_or_default())
}

/// Restarts every master and every worker with SIGTERM, while an operator starts, pauses and stops
/// further tasks.
pub(super) async fn rolling_restart(
    fleet: &mut Fleet,
    stall_of_kill: Option<Duration>,
    report: &mut Report<'_>,
) -> Result<()> {
    let canaries = Canaries::start(fleet).await?;
    let (running, is_running) = watch::channel(());
    let operator = tokio::spawn(operate(fleet.cluster.dmctl(), fleet.spares.clone(), is_running));
    let restarted = Box::pin(restart_all(fleet, report)).await;
    drop(running);
    operator.await.context("end the operator")?.report("rolling restart", Limit::NONE, report);

    let stalls = canaries.stop().await?;
    report.times("rolling restart: longest stall of each canary", Limit::NONE, &stalls);

    let delays = restarted?;
    report.times(
        "rolling restart: next row of each task after its worker's exit",
        Limit::NONE,
        &delays,
    );

    let longest = delays.into_iter().chain(stalls).max().unwrap_or_default();
    let gate = stall_of_kill.map_or(Limit::NONE, |stall| Limit::max(stall.as_millis() as f64));
    report.times("rolling restart: longest stall; the gate is that of SIGKILL", gate, &[longest]);

    Ok(())
}

/// Returns, for each task of each worker, the time from the worker's exit until the task's next
/// row.
async fn restart_all(fleet: &mut Fleet, report: &mut Report<'_>) -> Result<Vec<Duration>> {
    // The leader comes first. Its successor is restarted later, so at least two leaders hand over.
    let first = fleet.cluster.wait_leader(RECOVERY_LIMIT).await?;
    let mut names = fleet.cluster.master_names();
    names.sort_by_key(|name| *name != first);

    for name in names {
        terminate(fleet, &name, report)?;
        fleet.cluster.start_master(&name)?;
        fleet.cluster.wait_ready(&name).await?;
    }

    let mut delays = Vec::new();

    // The worker that was killed is the last. By its turn, it has got the tasks of the first.
    for name in fleet.cluster.worker_names() {
        let tasks = fleet.placement().await?.remove(&name).unwrap_or_default();
        let mut probe = Probe::connect(fleet).await?;
        terminate(fleet, &name, report)?;

        let exited = Instant::now();
        fleet.cluster.start_worker(&name)?;
        probe.write(&tasks, exited).await?;

        let own = probe.finish().await?;
        let longest = own.iter().max().copied().unwrap_or_default();
        report.note(&format!("its {} tasks had their next row {longest:.1?} later", tasks.len()));
        delays.extend(own);
        fleet.cluster.wait_ready(&name).await?;
    }

    ensure!(!delays.is_empty(), "no worker had a task");

    Ok(delays)
}

fn terminate(fleet: &mut Fleet, name: &str, report: &mut Report<'_>) -> Result<()> {
    let begun = Instant::now();
    let code = fleet.cluster.process(name)?.terminate(STOP_LIMIT)?;
    report.note(&format!("{name} ended {:.1?} after SIGTERM", begun.elapsed()));
    if code != Some(0) {
        report.count(&format!("rolling restart: {name} ended with {code:?}"), Limit::max(0.0), 1);
    }

    Ok(())
}

/// Runs commands until the sender of `is_running` is dropped. A command that was acknowledged but
/// lost is noticed too, because a task cannot be paused unless it was started, and not be started
/// again unless it was stopped.
async fn operate(dmctl: Dmctl, spares: Vec<Task>, is_running: watch::Receiver<()>) -> Commands {
    let mut commands = Commands::default();
    let mut repetition = 0;
    while is_running.has_changed().is_ok() {
        let task = &spares[repetition % spares.len()];
        commands.run(&dmctl, &["start-task", &task.file()]).await;
        for verb in ["pause-task", "resume-task", "query-status", "stop-task"] {
            sleep(COMMAND_PAUSE).await;
            commands.run(&dmctl, &[verb, &task.name]).await;
        }
        repetition += 1;
    }

    commands
}
