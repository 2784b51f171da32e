//! The DDLs that a subtask has replicated recently. Every heartbeat repeats them, and the leader adds the new ones to
//! the task's timeline, so neither a lost heartbeat nor a leader change loses one.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, PoisonError},
};

use dm_insight::timeline::ReplicatedDdl;
use dm_model::UnixMillis;

/// The timeline only counts the rest of a larger burst.
const MAX_DDLS: usize = 16;
const MAX_AGE_MS: i64 = 600_000;

/// Cheap to clone; all clones share the list.
#[derive(Debug, Clone, Default)]
pub struct RecentDdls(Arc<Mutex<VecDeque<ReplicatedDdl>>>);

impl RecentDdls {
    pub fn push(&self, now: UnixMillis, text: String) {
        let mut ddls = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (number, time) = ddls.back().map_or((1, now), |last| (last.number + 1, last.time.max(now)));
        if ddls.len() == MAX_DDLS {
            ddls.pop_front();
        }
        ddls.push_back(ReplicatedDdl { number, time, text });
    }

    /// Oldest first.
    pub(super) fn list(&self, now: UnixMillis) -> Vec<ReplicatedDdl> {
        let ddls = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        ddls.iter().filter(|ddl| now.0 - ddl.time.0 < MAX_AGE_MS).cloned().collect()
    }
}
