//! The DDLs that a subtask has replicated recently. Every heartbeat repeats them, and the leader
//! adds the new ones to the task's timeline, so neither a lost heartbeat nor a leader change loses
//! one.
//!
//! The list also carries two other kinds of timeline events: translations, which say how the
//! target's DDL differs from the source's, and shards that have joined or left.

use std::{collections::VecDeque, sync::Arc};

use dm_insight::timeline::{EventKind, ReplicatedDdl};
use dm_merge::sweep::Swept;
use dm_model::{SubtaskId, TableName, UnixMillis};
use parking_lot::Mutex;
use tracing::info;

use super::{
    shard_changes::{ShardChange, ShardChanges},
    view::StatusView,
};

/// The limit for each kind other than translations. The timeline only counts the rest of a larger
/// burst.
const MAX_DDLS: usize = 16;
/// More than a timeline keeps. Plain DDLs do not displace them.
const MAX_TRANSLATIONS: usize = 256;
/// As many as an event keeps. This limits the size of a heartbeat.
const MAX_TRANSLATION_CHARS: usize = 600;
const MAX_AGE_MS: i64 = 600_000;

/// Cheap to clone; all clones share the list.
#[derive(Debug, Clone, Default)]
pub struct RecentDdls {
    entries: Arc<Mutex<VecDeque<ReplicatedDdl>>>,
    shards: Arc<Mutex<ShardChanges>>,
}

impl RecentDdls {
    pub(super) fn new(shards: Arc<Mutex<ShardChanges>>) -> Self {
        Self { entries: Arc::default(), shards }
    }

    /// Records an executed DDL.
    pub fn push(&self, text: String) {
        self.add(text, EventKind::Ddl);
    }

    /// Records how the target differs from a DDL of the source. `text` names the table, and has no
    /// user data.
    pub fn push_translation(&self, text: &str) {
        self.add(text.chars().take(MAX_TRANSLATION_CHARS).collect(), EventKind::Translation);
    }

    /// Records a committed change of a source table. It is announced with those that follow soon.
    pub fn shard_changed(&self, change: ShardChange, shard: &TableName) {
        self.shards.lock().add(change, shard, dm_runtime::clock::wall());
    }

    /// Records the end of a sweep. It is announced with the changes of shards.
    pub fn swept(&self, swept: Swept) {
        self.shards.lock().add_sweep(swept, dm_runtime::clock::wall());
    }

    /// Logs and lists the changes of shards that are due.
    pub(super) fn announce_shards(&self, id: &SubtaskId, view: &StatusView, now: UnixMillis) {
        let detached = view.replication().into_iter().flat_map(|sync| &sync.detached);
        let databases = detached.map(|it| it.table.schema.as_str()).collect();

        let due = self.shards.lock().take_due(&databases, now);
        for (kind, text) in due {
            info!(task = %id.task, source = %id.source, change = text, "shards changed");
            self.add(text, kind);
        }
    }

    fn add(&self, text: String, kind: EventKind) {
        let now = dm_runtime::clock::wall();
        let mut ddls = self.entries.lock();
        let (number, time) =
            ddls.back().map_or((1, now), |last| (last.number + 1, last.time.max(now)));
        let limit = if kind == EventKind::Translation { MAX_TRANSLATIONS } else { MAX_DDLS };

        let mut of_kind = (0..ddls.len()).rev().filter(|at| ddls[*at].kind == kind);
        if let Some(oldest) = of_kind.nth(limit - 1) {
            ddls.remove(oldest);
        }
        ddls.push_back(ReplicatedDdl { number, time, text, kind });
    }

    /// Oldest first.
    pub fn list(&self, now: UnixMillis) -> Vec<ReplicatedDdl> {
        let ddls = self.entries.lock();
        ddls.iter().filter(|ddl| now.0 - ddl.time.0 < MAX_AGE_MS).cloned().collect()
    }
}
