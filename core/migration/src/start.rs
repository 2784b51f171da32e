//! Decides whether `dmctl migrate` resumes a task, copies the tables, or takes over the checkpoint
//! of an earlier run, from what the cluster and the target know about the task.
//!
//! A checkpoint is never adopted or discarded unless the user asks for it: task names such as
//! `shop` are not unique.

use dm_model::error::Report;

use crate::{
    code::{EARLIER_RUN, OTHER_ARGUMENTS, refusal},
    files::arguments_of,
    migration::Migration,
};

/// What the user wants to happen to an earlier run: the default, `--take-over`, or `--start-over`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Intent {
    Resume,
    TakeOver,
    StartOver,
}

/// What is known about earlier runs.
#[derive(Clone, Copy)]
pub struct History<'a> {
    /// The cluster's task file of this name.
    pub task: Option<&'a str>,
    /// The target has progress rows of this name.
    pub has_checkpoint: bool,
    /// The cluster exists only for this migration, so its task cannot be somebody else's.
    pub is_own_cluster: bool,
}

/// How the task gets to run. All but `Resume` replace the cluster's task, if it has one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// The cluster has the task already.
    Resume,
    /// There was no earlier run.
    Copy,
    /// Discards the checkpoint.
    CopyAgain,
    /// Continues from the checkpoint.
    TakeOver,
}

/// Chooses the start. A copy begins only after [`Intent::StartOver`] or without a checkpoint; in
/// these cases the caller must check that the target tables are empty.
///
/// # Errors
/// [`OTHER_ARGUMENTS`] or [`EARLIER_RUN`].
pub fn decide(
    migration: &Migration,
    intent: Intent,
    history: History<'_>,
) -> Result<Start, Report> {
    let History { task, has_checkpoint, is_own_cluster } = history;

    // A generated task file records the command's arguments in its header; a hand-written one has
    // none.
    let is_same = |task| {
        arguments_of(task).map_or(is_own_cluster, |arguments| arguments == migration.arguments)
    };
    let same = task.filter(|task| is_same(*task));
    let other = task.filter(|task| !is_same(*task));
    if let Some(other) = other.filter(|_| !is_own_cluster || intent == Intent::Resume) {
        let origin = arguments_of(other).unwrap_or("a task file");
        let error = refusal(
            OTHER_ARGUMENTS,
            format!("task {} exists with other arguments: {origin}", migration.name),
        );
        let fix = "Use those to resume it, another --name for a second migration, \
                   or --start-over to discard it.";
        return Err(if is_own_cluster { error.with_workaround(fix) } else { error });
    }

    Ok(match intent {
        Intent::StartOver => Start::CopyAgain,
        // In a running cluster, a worker may be about to write the first checkpoint.
        Intent::Resume | Intent::TakeOver
            if same.is_some() && (has_checkpoint || !is_own_cluster) =>
        {
            Start::Resume
        }
        Intent::TakeOver if has_checkpoint => Start::TakeOver,
        Intent::Resume if has_checkpoint => {
            let text =
                format!("the target has a checkpoint of an earlier run of task {}", migration.name);
            return Err(refusal(EARLIER_RUN, text));
        }
        Intent::Resume | Intent::TakeOver if task.is_some() => Start::CopyAgain,
        Intent::Resume | Intent::TakeOver => Start::Copy,
    })
}
