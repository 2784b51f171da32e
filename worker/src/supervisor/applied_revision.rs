//! Which desired state the supervisor has carried out. Heartbeats report it.
//!
//! A heartbeat reads this before it reads the subtasks. So a subtask that is then missing has ended under that
//! revision. A revision is noted only after all its steps were taken.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

use tokio::sync::Notify;

/// Cheap to clone; all clones share one value.
#[derive(Debug, Clone, Default)]
pub struct AppliedRevision {
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    revision: AtomicU64,
    leaving: AtomicBool,
    news: Notify,
}

impl AppliedRevision {
    /// Every step of this revision's assignments was taken.
    pub fn on(&self, revision: u64) {
        self.shared.revision.store(revision, Ordering::SeqCst);
        self.shared.news.notify_one();
    }

    /// Nothing begins any more, whatever the leader wants.
    pub fn leaving(&self) {
        self.shared.leaving.store(true, Ordering::SeqCst);
        self.shared.news.notify_one();
    }

    pub fn revision(&self) -> u64 {
        self.shared.revision.load(Ordering::SeqCst)
    }

    pub fn is_leaving(&self) -> bool {
        self.shared.leaving.load(Ordering::SeqCst)
    }

    /// Returns when something was noted since the last call. Cancel safe.
    pub async fn news(&self) {
        self.shared.news.notified().await;
    }
}
