//! Cuts the bank's task over while its clients write: once for each planned fault, and then until
//! one is committed.
//!
//! A fault begins as soon as the first source is read-only. The task merges shards, so the test
//! returns to the sources with `dmctl rollback --method discard`, which the last planned fault hits
//! once the first source is writable again.

use std::{sync::Arc, time::Duration};

use anyhow::{Result, ensure};
use dm_proto::{
    cutover::{ItemState, UndoCause},
    json,
    pb::{CutoverResponse, CutoverStage},
};
use dm_tests::{cluster::dmctl::Output, wait};
use fastrand::Rng;
use mysql_async::prelude::Queryable;
use tokio::task::JoinHandle;

use crate::{
    check::{
        Finding,
        cutover::{self, Attempt, End},
    },
    data::{N_SOURCES, TASK},
    environment::{Environment, connect},
    history::Effect,
    nemesis,
    plan::{Fault, Plan},
    play::{self, Gauges},
    random,
};

/// Longer than a lease and an election.
pub(super) const HOLD: Duration = Duration::from_secs(3);
/// How often a cutover is begun that an unplanned election may undo.
pub(super) const MAX_TRIES: usize = 3;

/// The other task's schemas are on the same servers, and nobody has created the bank's account in
/// the target. A merge can only be discarded, and leaves the sources' replicas behind.
const COMMAND: [&str; 5] = [
    "cutover",
    TASK,
    "--block=server",
    "--stop-others",
    "--accept-items=accounts,readers,rollback,settings",
];
const DISCARD: [&str; 4] = ["rollback", TASK, "--method=discard", "--yes"];

pub(super) async fn run(gauges: &Gauges, plan: &Plan, say: &(dyn Fn(&str) + Sync)) -> Finding {
    // The comparison after a cutover includes the other task's shards, which must have caught up.
    // Checker 10 reports it if they never do.
    super::merged::check(&gauges.env).await;
    let mut random = random::stream(plan.seed, "cutover");
    let mut attempts: Vec<Attempt> = Vec::new();
    for fault in plan.cutover_faults.iter().map(Some).chain([None; MAX_TRIES]) {
        if fault.is_none() && attempts.iter().any(|it| it.end == End::Committed) {
            break;
        }

        let attempt = match Box::pin(attempt(gauges, plan, fault, &mut random, say)).await {
            Ok(attempt) => attempt,
            Err(error) => {
                return super::unknown(
                    cutover::MERGED,
                    &error.context(format!("after {attempts:?}")),
                );
            }
        };

        say(&format!(
            "cutover of shards, {}",
            cutover::describe(fault, attempt.was_hit, &attempt.end)
        ));
        attempts.push(attempt);
    }

    cutover::check_merged(&attempts)
}

/// Starts `dmctl cutover TASK` or `dmctl rollback TASK` beside the caller. If it hangs, the error
/// says what the cutover waits for.
pub(super) fn start(env: &Environment, args: &[&str]) -> JoinHandle<Result<Output>> {
    let dmctl = env.dmctl();
    let args = args.iter().map(ToString::to_string).collect::<Vec<_>>();

    tokio::spawn(async move {
        let args: Vec<&str> = args.iter().map(String::as_str).collect();
        let error = match dmctl.run(&args).await {
            Err(error) => error,
            ended => return ended,
        };
        let status =
            dmctl.json(&["cutover", "status", args[1]]).await.unwrap_or_default()["cutover"].take();

        Err(error.context(format!(
            "the cutover is {} and waits for {}",
            status["stage"], status["waitingFor"]
        )))
    })
}

/// Reads the outcome of `dmctl cutover`, and says why it was not committed.
pub(super) fn end_of(output: &Output, say: &(dyn Fn(&str) + Sync)) -> End {
    if output.code == Some(0) {
        return End::Committed;
    }

    let answer =
        json::read::<CutoverResponse>("pb.CutoverResponse", &output.answer().unwrap_or_default());
    let status = answer.unwrap_or_default().cutover.unwrap_or_default();

    let items = status.checklist.iter().flat_map(|checklist| &checklist.items);
    let blocking = items
        .filter(|item| item.state() == Some(ItemState::Blocks))
        .flat_map(|item| &item.findings);
    let findings = blocking
        .chain(&status.findings)
        .map(|finding| finding.msg.as_str())
        .collect::<Vec<_>>()
        .join("; ");

    let undo_cause = if status.stage() == CutoverStage::Undone { status.cause() } else { None };
    match undo_cause {
        Some(UndoCause::NotReady) | None => {
            End::Failed { output: format!("{} {findings}", output.stderr.trim()) }
        }
        Some(cause) => {
            say(&format!("{} {findings}", status.summary));
            End::Undone { cause: cause.into() }
        }
    }
}

async fn attempt(
    gauges: &Gauges,
    plan: &Plan,
    fault: Option<&Fault>,
    random: &mut Rng,
    say: &(dyn Fn(&str) + Sync),
) -> Result<Attempt> {
    let env = &gauges.env;
    let command = start(env, &COMMAND);
    let was_hit = inject(env, fault, &command, ReadOnly::On, random).await?;
    let end = end_of(&command.await??, say);

    let mut n_read_only = 0;
    for k in 1..=N_SOURCES {
        let mut source = connect(env.source_opts(k)?).await?;
        n_read_only += u64::from(source.query_first("SELECT @@read_only").await? == Some(true));
    }

    let is_equal = end == End::Committed && super::compare(env).await?.is_equal();
    if end == End::Committed {
        let command = start(env, &DISCARD);
        let fault = plan.cutover_faults.last();
        let was_hit = inject(env, fault, &command, ReadOnly::Off, random).await?;
        let output = command.await??;
        ensure!(output.code == Some(0), "the rollback has failed: {}", output.stderr);
        say(&format!("rollback of shards, {}", cutover::describe(fault, was_hit, &End::Committed)));
    }

    let has_recovered = play::recover(gauges).await.is_ok();
    Ok(Attempt { fault: fault.cloned(), was_hit, end, n_read_only, is_equal, has_recovered })
}

/// The first source's `read_only`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReadOnly {
    On,
    Off,
}

/// Installs `fault` once `command` has brought the first source to `state`. Returns whether it has
/// hit the command.
async fn inject(
    env: &Arc<Environment>,
    fault: Option<&Fault>,
    command: &JoinHandle<Result<Output>>,
    state: ReadOnly,
    random: &mut Rng,
) -> Result<bool> {
    let Some(fault) = fault else { return Ok(false) };
    let mut source = connect(env.source_opts(1)?).await?;
    while !command.is_finished()
        && source.query_first("SELECT @@read_only").await? != Some(state == ReadOnly::On)
    {
        tokio::time::sleep(wait::PAUSE).await;
    }

    if command.is_finished() {
        return Ok(false);
    }

    let active_fault = nemesis::install(env, fault, random).await?;
    tokio::time::sleep(HOLD).await;

    Ok(matches!(nemesis::heal(env, active_fault).await?, Effect::Proven(_)))
}
