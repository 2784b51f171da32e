//! Whether a verdict, such as that of a checklist or a mirror, still belongs to a task.
//!
//! A verdict is dated by the revision of the state that it has judged. A task is identified by its
//! name only, so a verdict can outlive its task, and meet another one of that name.

use dm_model::{Revision, TaskName};

use crate::{Command, State, command::PutMeta, standing::Standing};

/// Followed by the task's name. The value says whether the last `prepare` was complete.
const PREPARED_PREFIX: &str = "dm/prepared/";
const COMPLETE: &[u8] = b"complete";

/// How a verdict relates to the task that has its name now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Currency {
    Current,
    /// The task, a source or the target has been changed since, or the application has moved.
    Outdated,
    /// The task has been stopped and created again since.
    OfEarlierTask,
}

/// What `prepare` has left to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Preparation {
    Complete,
    /// It has failed, or changes remain.
    Partial,
}

impl Currency {
    /// Of a verdict about `task` at the revision `judged`. In a rollback, `task` is the reverse
    /// task, which need not exist.
    pub fn of(state: &State, task: &TaskName, judged: Revision) -> Self {
        let subtasks = || state.subtasks_of_task(task);
        if subtasks().map(|it| it.created).min().is_some_and(|created| created > judged) {
            return Self::OfEarlierTask;
        }

        let sources = subtasks().filter_map(|subtask| state.source(&subtask.id.source));
        let mut changes = subtasks()
            .map(|subtask| subtask.created)
            .chain(sources.map(|source| source.config_revision))
            .chain(state.task(task).map(|task| task.config_revision))
            .chain(state.meta(&prepared_key(task)).map(|prepared| prepared.revision))
            .chain(Standing::of(state, task).decided.map(|record| record.cutover.id));

        if changes.any(|changed| changed > judged) { Self::Outdated } else { Self::Current }
    }
}

impl Preparation {
    /// The last one of the task that has this name now.
    pub fn of(state: &State, task: &TaskName) -> Option<Self> {
        let stored = state.meta(&prepared_key(task))?;
        if Currency::of(state, task, stored.revision) == Currency::OfEarlierTask {
            return None;
        }

        Some(if stored.value == COMPLETE { Self::Complete } else { Self::Partial })
    }

    /// The command that records it, and so outdates the task's checklists.
    pub fn to_command(self, task: &TaskName) -> Command {
        let value = match self {
            Self::Complete => COMPLETE.to_vec(),
            Self::Partial => b"partial".to_vec(),
        };
        Command::PutMeta(PutMeta { key: prepared_key(task), value })
    }
}

fn prepared_key(task: &TaskName) -> String {
    format!("{PREPARED_PREFIX}{task}")
}
