//! The shard-DDL lock for subtasks that run without masters.
//!
//! Subtasks with the same task name and target port share one. When the last [`Leader`] is dropped,
//! its state is lost, as after a restore of the masters.

use std::{
    collections::BTreeMap,
    future::ready,
    sync::{Arc, Weak},
};

use dm_config::{TaskConfig, task::ShardMode};
use dm_model::TaskName;
use dm_shard::{LockAnswer, Locks, Mode, ShardReport};
use dm_subtask::{
    lock_client,
    lock_client::{LockClient, LockQuestion},
};
use parking_lot::Mutex;

type Leaders = BTreeMap<(TaskName, u16), Weak<Mutex<State>>>;

static LEADERS: Mutex<Leaders> = Mutex::new(BTreeMap::new());

/// All clones are the same leader.
#[derive(Debug, Clone)]
pub struct Leader(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    locks: Locks,
    is_reachable: bool,
    client: LockClient,
}

impl Leader {
    pub(super) fn of(task_yaml: &str) -> Self {
        // The unit reports a text that is not valid.
        let Ok((task, _)) = TaskConfig::parse(task_yaml) else { return Self::start() };
        let mut leaders = LEADERS.lock();
        let known = leaders
            .entry((task.name.clone(), task.target_database(None).map_or(0, |db| db.port)))
            .or_default();
        let leader = known.upgrade().map_or_else(Self::start, Self);
        *known = Arc::downgrade(&leader.0);

        leader.with(|locks| {
            locks.set_sources(
                task.instances.iter().map(|instance| instance.source_id.clone()).collect(),
            );
            locks.set_mode(match task.shard_mode {
                Some(ShardMode::Optimistic) if task.strict_optimistic_shard_mode => {
                    Mode::StrictOptimistic
                }
                Some(ShardMode::Optimistic) => Mode::Optimistic,
                Some(ShardMode::Pessimistic) | None => Mode::Pessimistic,
            });
        });

        leader
    }

    /// Reads or changes the locks, as `shard-ddl-lock` does.
    pub fn with<T>(&self, work: impl FnOnce(&mut Locks) -> T) -> T {
        work(&mut self.0.lock().locks)
    }

    /// A leader that cannot be reached takes no report and gives no answer.
    pub fn set_reachable(&self, is_reachable: bool) {
        self.0.lock().is_reachable = is_reachable;
    }

    pub(super) fn client(&self) -> LockClient {
        self.0.lock().client.clone()
    }

    fn start() -> Self {
        let (client, requests) = LockClient::channel();
        let state = Arc::new(Mutex::new(State {
            locks: Locks::new(Mode::Pessimistic),
            is_reachable: true,
            client,
        }));

        let weak = Arc::downgrade(&state);
        let ask = move |question: LockQuestion| {
            ready(weak.upgrade().and_then(|state| Self(state).answer(question)))
        };
        tokio::spawn(lock_client::serve(requests, ask));

        Self(state)
    }

    fn answer(
        &self,
        LockQuestion { id, epoch, version, report }: LockQuestion,
    ) -> Option<LockAnswer> {
        let mut state = self.0.lock();
        if !state.is_reachable || state.locks.has_report(&id.source, epoch, version + 1) {
            return None;
        }

        if !state.locks.has_report(&id.source, epoch, version) {
            state.locks.on_report(
                &id.source,
                epoch,
                ShardReport { version, ..Arc::unwrap_or_clone(report) },
            );
        }

        Some(state.locks.answer(&id.source))
    }
}
