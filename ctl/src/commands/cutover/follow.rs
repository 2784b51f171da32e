//! Follows a cutover until it has ended or needs the operator.
//!
//! Polling, the user's commands and the reaction to Ctrl-C run side by side, so that none delays another: the leader
//! undoes a cutover whose client stops polling.

use std::{convert::Infallible, io};

use anyhow::Result;
use dm_proto::pb::{CutoverOp, CutoverStage, CutoverStatus, FollowCutoverRequest, OperateCutoverRequest};
use dm_traffic::Commands;
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    sync::watch,
};

use super::{
    link::Link,
    progress::{Progress, say},
    traffic::Traffic,
};

/// This process's part in the cutover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// It has started the cutover, which is undone if it disappears or is interrupted.
    Attendant,
    Observer,
}

/// SIGINT and SIGTERM.
pub(super) struct Interrupts([Signal; 2]);

impl Interrupts {
    pub(super) fn listen() -> io::Result<Self> {
        Ok(Self([signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?]))
    }

    async fn next(&mut self) {
        let [interrupt, terminate] = &mut self.0;
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    }
}

/// Returns the last status: the cutover is done or undone, needs a decision, or waits for a command that dmctl cannot run.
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
        () = Box::pin(until_left(link.clone(), &rx, role, interrupts)) => Err(link.outcome_unknown("dmctl was interrupted")),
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

async fn poll(mut link: Link<'_>, tx: &watch::Sender<CutoverStatus>, role: Role) -> Result<()> {
    let (mut progress, mut status) = (Progress::default(), tx.borrow().clone());
    let id = status.id;
    loop {
        progress.update(&status).iter().for_each(|line| say(line));
        if status.needs_decision || matches!(status.stage(), CutoverStage::Done | CutoverStage::Undone) {
            return Ok(());
        }
        let attends = if role == Role::Attendant { id } else { 0 };
        let request =
            FollowCutoverRequest { task: link.task.clone(), attends, after_version: status.version, with_files: false };
        status = link.follow(request).await?;
        if status.id != id {
            return Err(link.outcome_unknown("a newer cutover of the task has replaced it"));
        }
        tx.send_replace(status.clone());
    }
}

/// The attendant's first Ctrl-C aborts the cutover, and its second one leaves.
async fn until_left(link: Link<'_>, status: &watch::Receiver<CutoverStatus>, role: Role, mut interrupts: Interrupts) {
    interrupts.next().await;
    if role == Role::Attendant {
        let (id, stage) = (status.borrow().id, status.borrow().stage());
        tokio::select! {
            biased;
            () = interrupts.next() => {}
            _ = abort(link, id, stage) => {}
        }
    }
}

async fn abort(mut link: Link<'_>, id: u64, mut stage: CutoverStage) -> Infallible {
    if matches!(stage, CutoverStage::Preparing | CutoverStage::Blocking) {
        say("Interrupted: aborting the cutover. Another Ctrl-C leaves without waiting for that.");
        let op = CutoverOp::AbortCutover.into();
        let request = OperateCutoverRequest { task: link.task.clone(), op, id, ..Default::default() };
        let Err(error) = link.operate(request).await else { return std::future::pending().await };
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
