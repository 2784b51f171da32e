//! The DDLs that a subtask has replicated recently. Every heartbeat repeats them, and the leader
//! adds the new ones to the task's timeline, so neither a lost heartbeat nor a leader change loses
//! one.

use std::{collections::VecDeque, sync::Arc};

use dm_insight::timeline::{EventKind, ReplicatedDdl};
use dm_model::UnixMillis;
use parking_lot::Mutex;

/// The timeline only counts the rest of a larger burst.
const MAX_DDLS: usize = 16;
/// More than a timeline keeps. Plain DDLs do not displace them.
const MAX_TRANSLATIONS: usize = 256;
/// As many as an event keeps. This limits the size of a heartbeat.
const MAX_TRANSLATION_CHARS: usize = 600;
const MAX_AGE_MS: i64 = 600_000;

/// Cheap to clone; all clones share the list.
#[derive(Debug, Clone, Default)]
pub struct RecentDdls(Arc<Mutex<VecDeque<ReplicatedDdl>>>);

impl RecentDdls {
    /// Records an executed DDL.
    pub fn push(&self, text: String) {
        self.add(text, EventKind::Ddl);
    }

    /// Records how the target differs from a DDL of the source. `text` names the table, and has no
    /// user data.
    pub fn push_translation(&self, text: &str) {
        self.add(text.chars().take(MAX_TRANSLATION_CHARS).collect(), EventKind::Translation);
    }

    fn add(&self, text: String, kind: EventKind) {
        let now = dm_runtime::clock::wall();
        let mut ddls = self.0.lock();
        let (number, time) =
            ddls.back().map_or((1, now), |last| (last.number + 1, last.time.max(now)));
        let is_translation = kind == EventKind::Translation;
        let limit = if is_translation { MAX_TRANSLATIONS } else { MAX_DDLS };

        let mut of_kind =
            (0..ddls.len()).rev().filter(|at| ddls[*at].is_translation == is_translation);
        if let Some(oldest) = of_kind.nth(limit - 1) {
            ddls.remove(oldest);
        }
        ddls.push_back(ReplicatedDdl { number, time, text, is_translation });
    }

    /// Oldest first.
    pub fn list(&self, now: UnixMillis) -> Vec<ReplicatedDdl> {
        let ddls = self.0.lock();
        ddls.iter().filter(|ddl| now.0 - ddl.time.0 < MAX_AGE_MS).cloned().collect()
    }
}
