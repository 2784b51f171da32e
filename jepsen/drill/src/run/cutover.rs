//! Cuts the bank's task over while its clients write: once for each planned fault, and once without a fault.
//!
//! A fault begins as soon as the first source is read-only. Afterwards the test does only what dmctl or the manual tell
//! an operator to do, and goes back to the sources.

use std::{sync::Arc, time::Duration};

use anyhow::{Context, Result};
use dm_tests::{cluster::dmctl::Output, wait};
use fastrand::Rng;
use mysql_async::{Opts, prelude::Queryable};

use crate::{
    check::{
        Finding,
        cutover::{self, Attempt, End},
    },
    data::{META, N_SOURCES, TASK},
    environment::{Environment, connect},
    history::Effect,
    nemesis,
    plan::{Fault, Plan},
    play::{self, Gauges, RECOVERY_LIMIT},
    random,
};

/// Longer than a lease and an election.
const HOLD: Duration = Duration::from_secs(3);

pub(super) async fn run(gauges: &Gauges, plan: &Plan, say: &(dyn Fn(&str) + Sync)) -> Finding {
    // The comparison after a cutover includes the other task's shards, which must have caught up. Checker 10 reports it
    // if they never do.
    super::merged::check(&gauges.env).await;
    let mut random = random::stream(plan.seed, "cutover");
    let mut attempts = Vec::new();
    for fault in plan.cutover_faults.iter().map(Some).chain([None]) {
        let attempt = match Box::pin(attempt(gauges, fault, &mut random)).await {
            Ok(attempt) => attempt,
            Err(error) => return super::unknown(cutover::NAME, &error.context(format!("after {attempts:?}"))),
        };
        say(&format!("cutover, {}", cutover::describe(&attempt)));
        if let End::Failed { output } = &attempt.end {
            say(output);
        }
        attempts.push(attempt);
    }
    cutover::check(&attempts)
}

async fn attempt(gauges: &Gauges, fault: Option<&Fault>, random: &mut Rng) -> Result<Attempt> {
    let env = &gauges.env;
    let (output, was_hit) = cut_over(env, fault, random).await?;
    let end = if output.code == Some(0) {
        End::Succeeded { is_equal: super::compare(env).await?.is_equal(), is_paused: is_paused(env).await }
    } else {
        run_undo_steps(env, &output.stderr).await?;
        let obstacles = output.answer().map(|report| report["obstacles"].to_string()).unwrap_or_default();
        End::Failed { output: output.stderr + &obstacles }
    };
    let mut n_read_only = 0;
    for k in 1..=N_SOURCES {
        let mut source = connect(env.source_opts(k)?).await?;
        n_read_only += u64::from(source.query_first("SELECT @@read_only").await? == Some(true));
        source.query_drop("SET GLOBAL read_only = OFF").await?;
    }
    if matches!(end, End::Succeeded { .. }) {
        execute(env.target_opts(), &format!("UPDATE {META}.dm_validation SET is_cut_over = 0")).await?;
        dmctl(env, &["resume-task", TASK]).await?;
    }
    let has_recovered = play::recover(gauges).await.is_ok();
    Ok(Attempt { fault: fault.cloned(), was_hit, n_read_only, end, has_recovered })
}

/// Returns the output of dmctl, and whether the fault hit the cutover.
async fn cut_over(env: &Arc<Environment>, fault: Option<&Fault>, random: &mut Rng) -> Result<(Output, bool)> {
    let (dmctl, mut source) = (env.dmctl(), connect(env.source_opts(1)?).await?);
    let command = tokio::spawn(async move { dmctl.run(&["cutover", TASK, "--set-read-only", "--timeout=40s"]).await });
    while !command.is_finished() && source.query_first("SELECT @@read_only").await? != Some(true) {
        tokio::time::sleep(wait::PAUSE).await;
    }
    let mut was_hit = false;
    if let Some(fault) = fault.filter(|_| !command.is_finished()) {
        let struck = nemesis::install(env, fault, random).await?;
        tokio::time::sleep(HOLD).await;
        was_hit = matches!(nemesis::heal(env, struck).await?, Effect::Proven(_));
    }
    Ok((command.await??, was_hit))
}

/// Runs the steps that dmctl prints when it has lost its master.
async fn run_undo_steps(env: &Environment, stderr: &str) -> Result<()> {
    let Some((_, steps)) = stderr.split_once("run these steps in this order:\n") else { return Ok(()) };
    for step in steps.lines().map_while(|line| line.strip_prefix("  ")) {
        if let Some(command) = step.strip_prefix("dmctl ") {
            dmctl(env, &command.split(' ').collect::<Vec<_>>()).await?;
            continue;
        }
        let (server, sql) = step.split_once(": ").with_context(|| format!("read the step `{step}`"))?;
        let source = (1..).zip(&env.sources_at).find(|(_, at)| server == format!("on {at}"));
        execute(source.map_or(Ok(env.target_opts()), |(k, _)| env.source_opts(k))?, sql).await?;
    }
    Ok(())
}

/// Waits, because the status is unavailable until the cluster has recovered from the fault.
async fn is_paused(env: &Environment) -> bool {
    let paused = wait::until("a paused task", RECOVERY_LIMIT, || async {
        let status = env.status().await?;
        let states = status["sources"].as_array().filter(|states| !states.is_empty()).context("read query-status")?;
        Ok(states.iter().all(|state| state["subTaskStatus"][0]["stage"] == "Paused").then_some(()))
    });
    paused.await.is_ok()
}

async fn dmctl(env: &Environment, args: &[&str]) -> Result<()> {
    wait::until(&args.join(" "), RECOVERY_LIMIT, || async { env.dmctl().ok(args).await.map(|_| Some(())) }).await
}

async fn execute(server: Opts, sql: &str) -> Result<()> {
    connect(server).await?.query_drop(sql).await.with_context(|| sql.to_owned())
}
