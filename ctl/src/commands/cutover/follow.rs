//! Follows a cutover until it has ended or needs the operator.
//!
//! Polling, the user's commands and the reaction to Ctrl-C run side by side, so that none delays
//! another: the leader undoes a cutover whose client stops polling.
//!
//! `kill -9` of dmctl is nevertheless no way to abort, because a cutover usually reaches its commit
//! point before the leader notices. The leader could demand a fresh request from dmctl before it
//! commits. But that would add a round trip to the outage, and only move the instant after which a
//! kill is too late.
//!
//! The *attendant* is the dmctl that has started the cutover; any other is an observer. The user's
//! commands are the shell commands that pause, switch and resume the application's traffic.

use std::time::{Duration, Instant};

use anyhow::Result;
use dm_proto::pb::{
    CutoverOp, CutoverStage, CutoverStatus, FollowCutoverRequest, OperateCutoverRequest,
};
use dm_traffic::Commands;
use tokio::sync::watch;

use super::{
    Role,
    link::Link,
    progress::{Progress, say},
    traffic::Traffic,
};
use crate::signals::Interrupts;

/// Returns the last status: the cutover is done or undone, needs a decision, or waits for a command
/// that dmctl cannot run. A script may switch the application only after dmctl has exited, so the
/// attendant also stops waiting for the steps that follow the outage when `--max-downtime` has
/// passed.
///
/// # Errors
/// The outcome is unknown: no leader has answered for a long time, or the user has left.
pub(super) async fn run(
    link: &Link<'_>,
    status: CutoverStatus,
    role: Role,
    commands: &Commands,
    interrupts: Interrupts,
) -> Result<CutoverStatus> {
    let (tx, rx) = watch::channel(status);
    let traffic = Traffic { link: link.clone(), status: rx.clone(), role, commands };
    let outcome = tokio::select! {
        biased;
        () = Box::pin(until_left(link.clone(), &rx, role, interrupts)) => {
            Err(link.outcome_unknown("dmctl was interrupted"))
        }
        outcome = Box::pin(poll(link.clone(), &tx, role)) => outcome,
        () = Box::pin(traffic.run()) => Ok(()),
    };

    let status = rx.borrow().clone();
    if outcome.is_err() {
        say(&format!("The last known state: {}", status.summary));
        if !commands.commands.is_empty() && status.outage_began_at != 0 {
            say("The traffic may still be paused. The status shows which command is outstanding.");
        }
    }

    outcome.map(|()| status)
}

/// Whether the target accepts the application's writes, although steps remain.
pub(super) fn is_open(status: &CutoverStatus) -> bool {
    status.stage() == CutoverStage::Committed && !status.in_outage && !status.needs_decision
}

async fn poll(mut link: Link<'_>, tx: &watch::Sender<CutoverStatus>, role: Role) -> Result<()> {
    let mut progress = Progress::default();
    let mut status = tx.borrow().clone();
    let id = status.id;
    let mut outage_began = None;

    loop {
        progress.show(&status);
        if status.needs_decision
            || matches!(status.stage(), CutoverStage::Done | CutoverStage::Undone)
        {
            return Ok(());
        }

        if role == Role::Attendant && status.outage_began_at != 0 {
            let elapsed = outage_began.get_or_insert_with(Instant::now).elapsed();
            if is_open(&status) && elapsed >= Duration::from_millis(status.max_downtime_ms) {
                say(&format!(
                    "The leader continues with the remaining steps; `{}` shows them.",
                    link.command("status")
                ));
                return Ok(());
            }
        }

        let attends = if role == Role::Attendant { id } else { 0 };
        let request = FollowCutoverRequest {
            task: link.task.clone(),
            attends,
            after_version: status.version,
            with_files: false,
            script: None,
            id: 0,
        };

        status = link.follow(request).await?;
        if status.id != id {
            return Err(link.outcome_unknown("a newer cutover of the task has replaced it"));
        }

        tx.send_replace(status.clone());
    }
}

/// Returns when the user wants dmctl to exit. An observer exits at the first signal. The attendant
/// aborts the cutover at the first signal, and exits at a Ctrl-C after it.
async fn until_left(
    link: Link<'_>,
    status: &watch::Receiver<CutoverStatus>,
    role: Role,
    mut interrupts: Interrupts,
) {
    interrupts.any().await;
    if role == Role::Attendant {
        let (id, stage) = (status.borrow().id, status.borrow().stage());
        tokio::select! {
            biased;
            () = interrupts.ctrl_c() => {}
            _ = abort(link, id, stage) => {}
        }
    }
}

/// Asks the leader to abort, or says why that is impossible. It never returns, so that `poll` can
/// follow the cutover to its end.
async fn abort(mut link: Link<'_>, id: u64, mut stage: CutoverStage) -> ! {
    if matches!(stage, CutoverStage::Preparing | CutoverStage::Blocking) {
        say("Interrupted: aborting the cutover. Another Ctrl-C leaves without waiting for that.");
        let op = CutoverOp::AbortCutover.into();
        let request =
            OperateCutoverRequest { task: link.task.clone(), op, id, ..Default::default() };
        let Err(error) = link.operate(request).await else { std::future::pending().await };

        stage = link.last().await.ok().flatten().map_or(stage, |it| it.stage());
        if matches!(stage, CutoverStage::Preparing | CutoverStage::Blocking) {
            say(&format!("The abort has failed: {error:#}"));
        }
    }

    match stage {
        CutoverStage::Committed | CutoverStage::Done => {
            say("It is too late to abort: the cutover has passed its commit point, and continues.");
        }
        CutoverStage::Undoing | CutoverStage::Undone => say("The cutover is already being undone."),
        CutoverStage::Preparing | CutoverStage::Blocking => {}
    }

    std::future::pending().await
}
