//! What this process knows of cutovers besides the replicated state. It matters only while the process leads.

use std::{
    collections::HashMap,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use dm_model::{Revision, TaskName};
use tokio::sync::watch;

/// An attending client asks at least once a second.
const CLIENT_SILENCE: Duration = Duration::from_secs(5);

/// One entry for each task that has had a cutover.
#[derive(Default)]
pub(crate) struct Cutovers(Mutex<HashMap<TaskName, Live>>);

/// The names of a cutover's sides in messages.
#[derive(Clone)]
pub(crate) struct Sides {
    /// In the order of the record's subtasks.
    pub(crate) sources: Vec<String>,
    pub(crate) target: String,
}

struct Live {
    sides: Option<Sides>,
    id: Revision,
    waiting_for: watch::Sender<String>,
    attended_at: Instant,
    is_target_unreachable: bool,
}

impl Cutovers {
    /// What the current step of the cutover `id` waits for.
    pub(crate) fn waiting_for(&self, task: &TaskName, id: Revision) -> watch::Sender<String> {
        self.with(task, id, |live| live.waiting_for.clone())
    }

    /// Calls `name` only the first time: it parses the task's files, and the status is polled during the outage.
    pub(crate) fn sides(&self, task: &TaskName, id: Revision, name: impl FnOnce() -> Sides) -> Sides {
        self.with(task, id, |live| live.sides.clone()).unwrap_or_else(|| {
            let sides = name();
            self.with(task, id, |live| live.sides.insert(sides).clone())
        })
    }

    /// Notes that the client which has started the cutover `id` is still there.
    pub(crate) fn attend(&self, task: &TaskName, id: Revision) {
        self.with(task, id, |live| live.attended_at = Instant::now());
    }

    pub(crate) fn is_client_gone(&self, task: &TaskName, id: Revision) -> bool {
        self.with(task, id, |live| live.attended_at.elapsed() > CLIENT_SILENCE)
    }

    /// Notes the result of an attempt to reach the target of the cutover `id`.
    pub(crate) fn note_target(&self, task: &TaskName, id: Revision, is_alive: bool) {
        self.with(task, id, |live| live.is_target_unreachable = !is_alive);
    }

    pub(crate) fn is_target_unreachable(&self, task: &TaskName, id: Revision) -> bool {
        self.with(task, id, |live| live.is_target_unreachable)
    }

    fn with<T>(&self, task: &TaskName, id: Revision, read: impl FnOnce(&mut Live) -> T) -> T {
        let new = || Live {
            sides: None,
            id,
            waiting_for: watch::Sender::default(),
            attended_at: Instant::now(),
            is_target_unreachable: false,
        };
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let live = all.entry(task.clone()).or_insert_with(new);
        if live.id < id {
            *live = new();
        }
        read(live)
    }
}
