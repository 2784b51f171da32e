//! Starts the tasks of the fleet with dmctl, as several operators would at the same time.

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::{Duration, Instant},
};

use anyhow::{Error, Result, ensure};
use dm_proto::{json, pb};
use dm_tests::wait;
use futures::future::join_all;

use super::{commands::Commands, deployment::Fleet, report::Report};
use crate::ha::samples::Limit;

const N_OPERATORS: usize = 8;
/// `operate-source create` takes several files.
const N_SOURCES_PER_COMMAND: usize = 20;
/// A task that failed to start is tried again, so that the later steps can be measured.
const N_ATTEMPTS: usize = 3;
/// How long tasks may still copy after the last one was started.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(120);

/// Also creates the sources of the tasks that are not part of the fleet.
pub(super) async fn first_task(fleet: &Fleet) -> Result<()> {
    let dmctl = fleet.cluster.dmctl();
    let first = &fleet.tasks[0];
    for task in fleet.spares.iter().chain(&fleet.copies).chain([first]) {
        dmctl.ok(&["operate-source", "create", &task.source_file()]).await?;
    }

    dmctl.ok(&["start-task", &first.file()]).await?;
    wait_caught_up(fleet, 1).await
}

pub(super) async fn other_tasks(fleet: &Fleet, report: &mut Report<'_>) -> Result<()> {
    let dmctl = fleet.cluster.dmctl();
    let tasks = &fleet.tasks[1..];
    let term = fleet.term().await?;
    let begun = Instant::now();

    let mut commands = Commands::default();
    for batch in tasks.chunks(N_SOURCES_PER_COMMAND) {
        let files: Vec<String> = batch.iter().map(|task| task.source_file()).collect();
        let mut args = vec!["operate-source", "create"];
        args.extend(files.iter().map(String::as_str));
        commands.run(&dmctl, &args).await;
    }

    report.note("the sources are created");

    let next_idx = AtomicUsize::new(0);
    let operator = || async {
        let mut own = Commands::default();
        while let Some(task) = tasks.get(next_idx.fetch_add(1, Ordering::Relaxed)) {
            for _ in 0..N_ATTEMPTS {
                if own.run(&dmctl, &["start-task", &task.file()]).await {
                    break;
                }
            }
        }

        own
    };

    for own in join_all((0..N_OPERATORS).map(|_| operator())).await {
        commands.merge(own);
    }
    commands.report("start", Limit::max(0.0), report);

    if report.step("start", wait_caught_up(fleet, fleet.tasks.len()).await).is_some() {
        report.value(
            "start: until all tasks replicate",
            " s",
            Limit::NONE,
            begun.elapsed().as_secs_f64(),
        );
    }

    report.count(
        "start: elections (Raft terms)",
        Limit::max(0.0),
        fleet.term().await?.saturating_sub(term),
    );

    for (worker, placed) in fleet.placement().await? {
        report.note(&format!("{worker} has {} tasks", placed.len()));
    }

    Ok(())
}

async fn wait_caught_up(fleet: &Fleet, n_tasks: usize) -> Result<()> {
    let dmctl = fleet.cluster.dmctl();
    wait::until_every(Duration::from_secs(1), "the tasks to catch up", CATCH_UP_LIMIT, || async {
        let answer = dmctl.json(&["query-status", "--more"]).await?;
        let status: pb::QueryStatusListResponse =
            json::read("pb.QueryStatusListResponse", &answer).map_err(Error::msg)?;
        let n_caught_up = status.subtasks().filter(|subtask| subtask.is_caught_up()).count();
        ensure!(n_caught_up >= n_tasks, "{n_caught_up} of {n_tasks} have caught up");
        Ok(Some(()))
    })
    .await
}
