//! The verdict of a failover drill: compares the old leader's inventory of workers, subtasks and
//! shard-DDL locks with the new leader's.
//!
//! The drill fails if the transfer has broken something, or if a subtask that should run has no
//! worker or an error. The replicated state alone proves nothing about a worker or a subtask, so an
//! inventory contains what its leader has heard itself.
//!
//! A subtask has kept running only if its owner has reported that to the new leader under the same
//! epoch. The old leader's replica of the state would show the subtasks of a frozen worker as
//! running until its lease ends. A drill passes only if the leadership has moved and this evidence
//! is complete, so that a drill which has tested nothing does not look successful.
//!
//! The master decides and not dmctl, because `query-status` shows no epochs, and the console and
//! the HTTP API need the verdict too.

use std::collections::{BTreeMap, BTreeSet};

use dm_model::{Epoch, Revision};
use serde::{Deserialize, Serialize};

/// What one leader knows, by name. Masters of adjacent versions exchange it as JSON.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Inventory {
    pub workers: BTreeMap<String, Attachment>,
    pub subtasks: BTreeMap<String, SubtaskEntry>,
    /// The pending statements of each lock.
    pub locks: BTreeMap<String, Vec<String>>,
    /// The locks in which running subtasks wait, according to their workers.
    pub awaited_locks: BTreeSet<String>,
}

/// A worker's relation to the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Attachment {
    Attached,
    /// It has a session, but this leader does not hear it.
    #[serde(rename = "Unheard")]
    Unreachable,
    /// It has no session, or is shutting down.
    Offline,
}

/// A subtask in an [`Inventory`].
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct SubtaskEntry {
    pub activity: Activity,
    /// `None` without an owner.
    pub epoch: Option<Epoch>,
    /// Changes with every command that pauses, resumes, stops or updates the subtask.
    pub desired_revision: Revision,
    /// No command has paused or stopped it.
    #[serde(default)]
    pub should_run: bool,
    /// This leader hears its owner.
    #[serde(default)]
    pub has_worker: bool,
}

/// What a subtask is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Activity {
    /// Its owner has recently reported to this leader that it runs without an error.
    Running,
    /// It was last known to run, but this leader has no recent report.
    Unreported,
    /// An error has paused it.
    Failed,
    Finished,
    /// It is starting, paused, stopped, being moved, or without a worker.
    Inactive,
}

/// What has become of a worker, a subtask or a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Attached,
    OfflineBefore,
    NotAttached,
    KeptRunning,
    Finished,
    ChangedByCommand,
    NotRunningBefore,
    NotReported,
    NoWorker,
    HasError,
    Interrupted,
    Kept,
    Resolved,
    Lost,
}

impl Outcome {
    /// The words in the report. Scripts read them, so they must not change.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Attached => "attached",
            Self::OfflineBefore => "offline before",
            Self::NotAttached => "not attached",
            Self::KeptRunning => "kept running",
            Self::Finished => "finished",
            Self::ChangedByCommand => "changed by a command",
            Self::NotRunningBefore => "not running before",
            Self::NotReported => "not reported",
            Self::NoWorker => "without a worker",
            Self::HasError => "paused by an error",
            Self::Interrupted => "interrupted",
            Self::Kept => "kept",
            Self::Resolved => "resolved",
            Self::Lost => "lost",
        }
    }

    /// Whether the drill fails if it ends with this outcome.
    pub fn is_failure(self) -> bool {
        self.may_improve() || matches!(self, Self::Interrupted | Self::HasError)
    }

    /// A resolved lock looks lost until the next heartbeat of the workers that waited in it.
    fn may_improve(self) -> bool {
        matches!(self, Self::NotAttached | Self::NotReported | Self::NoWorker | Self::Lost)
    }
}

/// The outcome of everything in the old leader's inventory, by name.
#[derive(Debug, Clone, Default)]
pub struct Outcomes {
    pub workers: BTreeMap<String, Outcome>,
    pub subtasks: BTreeMap<String, Outcome>,
    pub locks: BTreeMap<String, Outcome>,
}

impl Outcomes {
    /// Takes in the new leader's latest inventory. An interrupted subtask stays so, even if a later
    /// inventory shows that its worker has resumed it.
    pub fn update(&mut self, before: &Inventory, after: &Inventory) {
        for (name, attachment) in &before.workers {
            let outcome = match (attachment, after.workers.get(name)) {
                (_, Some(Attachment::Attached)) => Outcome::Attached,
                (Attachment::Offline, _) => Outcome::OfflineBefore,
                (Attachment::Attached | Attachment::Unreachable, _) => Outcome::NotAttached,
            };
            self.workers.insert(name.clone(), outcome);
        }

        for (name, subtask) in &before.subtasks {
            if self.subtasks.get(name) != Some(&Outcome::Interrupted) {
                self.subtasks.insert(name.clone(), of_subtask(subtask, after.subtasks.get(name)));
            }
        }

        for (id, statements) in &before.locks {
            let outcome = match after.locks.get(id) {
                Some(pending) if statements.last().is_none_or(|last| pending.contains(last)) => {
                    Outcome::Kept
                }
                None if after.awaited_locks.contains(id) => Outcome::Lost,
                // A lock is named after its table, so the table's next DDL has the same id.
                Some(_) | None => Outcome::Resolved,
            };
            self.locks.insert(id.clone(), outcome);
        }
    }

    /// Whether no failure remains that waiting could remove.
    pub fn is_settled(&self) -> bool {
        self.failures().all(|(_, outcome)| !outcome.may_improve())
    }

    /// The names and outcomes that fail the drill.
    pub fn failures(&self) -> impl Iterator<Item = (&String, &Outcome)> {
        let all = self.workers.iter().chain(&self.subtasks).chain(&self.locks);
        all.filter(|(_, outcome)| outcome.is_failure())
    }
}

/// The subtask's change, unless that is harmless and the subtask should run but does not. That
/// fails the drill even if the problem is older than the transfer.
fn of_subtask(before: &SubtaskEntry, after: Option<&SubtaskEntry>) -> Outcome {
    let change = change_of_subtask(before, after);
    let Some(after) = after else { return change };
    if change.is_failure() || !after.should_run || after.activity == Activity::Finished {
        return change;
    }

    if !after.has_worker {
        Outcome::NoWorker
    } else if after.activity == Activity::Failed {
        Outcome::HasError
    } else if after.activity == Activity::Unreported {
        Outcome::NotReported
    } else {
        change
    }
}

/// What the transfer has done to a subtask that was running. `after` is `None` if it was deleted.
fn change_of_subtask(before: &SubtaskEntry, after: Option<&SubtaskEntry>) -> Outcome {
    if !matches!(before.activity, Activity::Running | Activity::Unreported) {
        return Outcome::NotRunningBefore;
    }

    let Some(after) = after else { return Outcome::ChangedByCommand };
    let has_same_owner = after.epoch == before.epoch;

    match after.activity {
        Activity::Finished => Outcome::Finished,
        _ if after.desired_revision != before.desired_revision => Outcome::ChangedByCommand,
        _ if !has_same_owner => Outcome::Interrupted,
        Activity::Running => Outcome::KeptRunning,
        Activity::Unreported | Activity::Inactive => Outcome::NotReported,
        Activity::Failed => Outcome::Interrupted,
    }
}

#[cfg(test)]
mod tests {
    use super::{Activity::*, *};

    fn subtask(activity: Activity, epoch: u64, revision: u64) -> Inventory {
        let entry = SubtaskEntry {
            activity,
            epoch: Some(Epoch(epoch)),
            desired_revision: Revision(revision),
            should_run: activity != Inactive,
            has_worker: true,
        };
        Inventory { subtasks: [("t".into(), entry)].into(), ..Inventory::default() }
    }

    fn lock(statements: &[&str]) -> Inventory {
        let statements = statements.iter().map(ToString::to_string).collect();
        Inventory { locks: [("t".into(), statements)].into(), ..Inventory::default() }
    }

    fn worker(attachment: Attachment) -> Inventory {
        Inventory { workers: [("t".into(), attachment)].into(), ..Inventory::default() }
    }

    /// The only outcome after a series of inventories, and what the drill does about it.
    fn verdict(before: &Inventory, later: &[Inventory]) -> String {
        let mut outcomes = Outcomes::default();
        later.iter().for_each(|after| outcomes.update(before, after));

        let verdict = match (outcomes.is_settled(), outcomes.failures().count()) {
            (false, _) => "wait",
            (true, 0) => "pass",
            (true, _) => "fail",
        };
        let lists = [&outcomes.workers, &outcomes.subtasks, &outcomes.locks];
        let outcome = lists.into_iter().find_map(|list| list.get("t")).unwrap();

        format!("{verdict}: {}", outcome.as_str())
    }

    #[test]
    fn a_subtask_kept_running_only_if_its_owner_says_so_under_the_same_epoch() {
        for (later, expected) in [
            (vec![subtask(Unreported, 1, 1)], "wait: not reported"),
            (vec![subtask(Unreported, 1, 1), subtask(Running, 1, 1)], "pass: kept running"),
            (vec![subtask(Running, 2, 1)], "fail: interrupted"),
            (vec![subtask(Failed, 1, 1), subtask(Running, 1, 1)], "fail: interrupted"),
            (vec![subtask(Finished, 1, 1)], "pass: finished"),
            (vec![subtask(Inactive, 1, 2)], "pass: changed by a command"),
            (vec![Inventory::default()], "pass: changed by a command"),
        ] {
            assert_eq!(verdict(&subtask(Running, 1, 1), &later), expected);
            assert_eq!(verdict(&subtask(Unreported, 1, 1), &later), expected);
        }
    }

    #[test]
    fn a_subtask_that_should_run_fails_the_drill_even_if_it_did_not_run_before() {
        for (activity, should_run, has_worker, expected) in [
            (Inactive, true, false, "wait: without a worker"),
            (Failed, true, false, "wait: without a worker"),
            (Unreported, true, true, "wait: not reported"),
            (Failed, true, true, "fail: paused by an error"),
            (Running, true, true, "pass: not running before"),
            (Finished, true, false, "pass: not running before"),
            (Inactive, false, false, "pass: not running before"),
            (Failed, false, true, "pass: not running before"),
        ] {
            let mut after = subtask(activity, 1, 1);
            let entry = after.subtasks.get_mut("t").unwrap();
            *entry = SubtaskEntry { should_run, has_worker, ..*entry };

            for before in [Inactive, Failed] {
                assert_eq!(verdict(&subtask(before, 1, 1), std::slice::from_ref(&after)), expected);
            }
        }
    }

    #[test]
    fn a_missing_lock_is_lost_only_while_a_worker_waits_in_it() {
        let awaited = || Inventory { awaited_locks: ["t".into()].into(), ..Inventory::default() };
        for (later, expected) in [
            (vec![lock(&["a", "b"])], "pass: kept"),
            (vec![lock(&["b"])], "pass: resolved"),
            (vec![awaited()], "wait: lost"),
            (vec![awaited(), Inventory::default()], "pass: resolved"),
        ] {
            assert_eq!(verdict(&lock(&["a"]), &later), expected);
        }
    }

    #[test]
    fn every_worker_with_a_session_must_attach() {
        use Attachment::*;

        for (before, after, expected) in [
            (Attached, Attached, "pass: attached"),
            (Attached, Offline, "wait: not attached"),
            (Unreachable, Unreachable, "wait: not attached"),
            (Offline, Offline, "pass: offline before"),
        ] {
            assert_eq!(verdict(&worker(before), &[worker(after)]), expected);
        }
    }
}
