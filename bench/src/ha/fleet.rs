//! The fleet: three masters and four workers run a thousand real tasks, each with a source and a
//! database of its own.
//!
//! Every result is printed as soon as it is known. A step that fails counts as a missed gate, and
//! the run continues with the next one, because starting the fleet again takes minutes.

mod commands;
mod cost;
mod deployment;
mod faults;
mod probe;
mod report;
mod start;

use std::{fs, io::Write, path::Path};

use anyhow::{Context, Result, ensure};

use self::{deployment::Fleet, report::Report};
use super::samples::{Limit, Table};

/// Runs `n_tasks` tasks with their files in `folder`, and copies the processes' logs to `keep_logs`
/// at the end.
///
/// # Errors
/// The servers, the cluster or the first task do not start, or the logs cannot be copied.
pub async fn run(
    folder: &Path,
    n_tasks: usize,
    keep_logs: Option<&Path>,
    table: &mut Table,
    out: &mut dyn Write,
) -> Result<()> {
    ensure!(n_tasks >= deployment::N_WORKERS, "--tasks must be at least {}", deployment::N_WORKERS);
    writeln!(out, "fleet of {n_tasks} tasks; while it runs, its logs are in {}", folder.display())?;
    let measured = Box::pin(measure(folder, n_tasks, &mut Report::new(table, out))).await;
    let kept = keep_logs.map_or(Ok(()), |to| copy_logs(folder, to).context("keep the logs"));
    measured.and(kept)
}

async fn measure(folder: &Path, n_tasks: usize, report: &mut Report<'_>) -> Result<()> {
    let fleet = &mut Box::pin(Fleet::start(folder, n_tasks)).await?;
    start::first_task(fleet).await.context("start the first task")?;

    let check_alone = report.step("check-task with one task", cost::check_task(fleet).await);
    let copy_alone = report.step("a copy with one task", cost::copy(fleet, &fleet.copies[0]).await);
    let transfer_alone =
        report.step("transfer-leader with one task", faults::transfer_leader(fleet).await);
    let kill_alone = report.step("leader SIGKILL with one task", faults::kill_leader(fleet).await);

    let started = start::other_tasks(fleet, report).await;
    report.step("start all tasks", started);
    report.ratio("check-task", check_alone, cost::check_task(fleet).await);
    report.ratio("a full copy", copy_alone, cost::copy(fleet, &fleet.copies[1]).await);

    let read = cost::reads(fleet, report).await;
    report.step("read the status", read);
    report.ratio(
        "transfer-leader, write gap",
        transfer_alone,
        faults::transfer_leader(fleet).await,
    );
    report.ratio("leader SIGKILL, write gap", kill_alone, faults::kill_leader(fleet).await);

    let idle = cost::idle(fleet, report).await;
    report.step("idle", idle);

    let killed = faults::kill_worker(fleet, report).await;
    let stall_of_kill = report.step("worker SIGKILL", killed);
    let restarted = faults::rolling_restart(fleet, stall_of_kill, report).await;
    report.step("rolling restart", restarted);

    report.count(
        "streams broken as silent",
        Limit::max(0.0),
        fleet.cluster.log_lines_with("silent for").len(),
    );

    let compared = probe::burst_and_compare(fleet, report).await;
    report.step("a burst, and the comparison of the rows", compared);

    Ok(())
}

fn copy_logs(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        if entry.path().extension().is_some_and(|extension| extension == "log") {
            fs::copy(entry.path(), to.join(entry.file_name()))?;
        }
    }

    Ok(())
}
