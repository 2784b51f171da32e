//! The state of a run that no process owns: the committed log, the servers, the links, and the
//! first violation.

use std::{cell::RefCell, collections::BTreeSet, sync::Arc, time::Duration};

use dm_model::{SourceId, TaskName, UnixMillis};
use dm_state::State;
use tokio::sync::Notify;

use super::{Coverage, Mutant, proxies::Host};
use crate::runtime::{self, ProcessId, sleep};

/// The longest delay of a message on a healthy link.
pub(super) const MAX_LATENCY: Duration = Duration::from_millis(5);

/// What a cutover guarantees.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Invariant {
    /// A source and the target never accept writes at the same time.
    OneWritableSide,
    /// A server that accepts a write has each earlier acknowledged write once, with the effects of
    /// its triggers.
    ExactlyOnce,
    /// One side becomes writable within the limit while a leader reaches the servers.
    BoundedOutage,
    /// After the faults every cutover ends, replication catches up, and one more cutover succeeds.
    Ends,
    /// After a discard, every source is writable and has its triggers, and no task writes to it.
    Restored,
    /// No proxy forwards to a blocked server, or closes its sessions without a discard.
    Unnoticed,
    /// Two proxies never forward to different sides.
    ProxiesAgree,
}

/// A database server. Write number `n` of a shard follows write `n - 1`; source `i` has shard `i`.
#[derive(Default)]
pub(super) struct Server {
    pub is_blocked: bool,
    pub has_triggers: bool,
    /// The last write of each shard.
    pub rows: Vec<u64>,
    /// Shard and number of each write, also of replicated ones.
    pub binlog: Vec<(usize, u64)>,
    /// For each server, the offset in its binlog up to which a task has applied it to this one.
    pub checkpoints: Vec<Option<usize>>,
    /// The epoch of the checkpoints' fence.
    pub epoch: u64,
    pub sessions: BTreeSet<u64>,
    /// The session that holds the user-level lock.
    pub holder: Option<u64>,
    /// An open transaction holds up DDL until then.
    pub read_until: Duration,
}

/// The leader of one term. A fault lasts until the given time of the world.
pub(super) struct Master {
    pub process: ProcessId,
    /// The state that it had when it lost the other masters.
    pub stale: State,
    pub isolated_until: Duration,
    /// For each server.
    pub cut_until: Vec<Duration>,
    /// It is dead or frozen, or about to be deposed.
    pub is_lost: bool,
}

/// A task, with the indexes of its servers.
#[derive(Clone)]
pub(super) struct Direction {
    pub task: TaskName,
    pub opposite: TaskName,
    pub sources: Vec<usize>,
    pub target: usize,
}

#[derive(Default)]
pub(super) struct World {
    pub mutant: Option<Mutant>,
    pub state: State,
    /// Wakes those who wait for a change of `state`.
    pub applied: Arc<Notify>,
    /// The index is the term minus one, so the last one leads.
    pub masters: Vec<Master>,
    /// The sources, and then the target.
    pub servers: Vec<Server>,
    /// Forward, and back if there is only one source.
    pub directions: Vec<Direction>,
    /// The last acknowledged write of each shard.
    pub acknowledged: Vec<u64>,
    pub n_sessions: u64,
    /// The worker obeys the state up to this log index.
    pub worker_index: u64,
    pub worker_stalled_until: Duration,
    /// What the wall clock is ahead of the simulated time.
    pub skipped: Duration,
    /// A DBA has changed the servers without DM.
    pub is_changed_by_hand: bool,
    pub proxies: Vec<Host>,
    /// The operator has accepted that writes are lost, and that the target stays writable.
    pub is_discarding: bool,
    pub is_calm: bool,
    pub is_over: bool,
    pub violation: Option<Invariant>,
    pub events: Vec<String>,
    pub coverage: Coverage,
}

thread_local! {
    static WORLD: RefCell<World> = RefCell::default();
}

pub(super) fn begin(world: World) {
    WORLD.set(world);
}

pub(super) fn end() -> World {
    WORLD.take()
}

pub(super) fn with<R>(act: impl FnOnce(&mut World) -> R) -> R {
    WORLD.with_borrow_mut(act)
}

pub(super) fn is(mutant: Mutant) -> bool {
    with(|world| world.mutant == Some(mutant))
}

pub(super) fn source_id(server: usize) -> SourceId {
    SourceId::parse(format!("s{server}")).expect("invariant: a good name")
}

/// A random duration up to `max`.
pub(super) fn up_to(max: Duration) -> Duration {
    max.mul_f64(runtime::draw(|rng| rng.f64()))
}

pub(super) fn one_in(n: u32) -> bool {
    runtime::draw(|rng| rng.u32(..n) == 0)
}

/// Waits for the end of a fault, which may be extended meanwhile.
pub(super) async fn outlast(until: impl Fn(&World) -> Duration) {
    while let Some(rest) =
        with(|world| until(world)).checked_sub(runtime::world_time()).filter(|it| !it.is_zero())
    {
        sleep(rest).await;
    }
}

/// The delay of a message. Like TCP, a link that is down delivers it afterwards, even if its sender
/// has died.
pub(super) async fn transmit(down_until: impl Fn(&World) -> Duration) {
    sleep(up_to(MAX_LATENCY)).await;
    outlast(down_until).await;
}

impl World {
    /// The application writes to the sources, and the target is read-only.
    pub(super) fn new(n_sources: usize, mutant: Option<Mutant>, coverage: Coverage) -> Self {
        let server = |idx| Server {
            is_blocked: idx == n_sources,
            has_triggers: idx < n_sources,
            rows: vec![0; n_sources],
            checkpoints: vec![None; n_sources + 1],
            ..Server::default()
        };

        let [task, back] =
            ["t", "t-back"].map(|name| TaskName::parse(name).expect("invariant: a good name"));
        let sources = (0..n_sources).collect();
        let mut directions = vec![Direction {
            task: task.clone(),
            opposite: back.clone(),
            sources,
            target: n_sources,
        }];

        directions.extend((n_sources == 1).then(|| Direction {
            task: back,
            opposite: task,
            sources: vec![1],
            target: 0,
        }));

        let servers = (0..=n_sources).map(server).collect();

        Self {
            mutant,
            servers,
            directions,
            acknowledged: vec![0; n_sources],
            coverage,
            ..Self::default()
        }
    }

    pub(super) fn term(&self) -> u64 {
        self.masters.len() as u64
    }

    pub(super) fn master(&self, term: u64) -> &Master {
        &self.masters[term as usize - 1]
    }

    pub(super) fn wall(&self) -> UnixMillis {
        UnixMillis((runtime::world_time() + self.skipped).as_millis() as i64)
    }

    /// Cuts the leader off from the other masters.
    pub(super) fn isolate_leader(&mut self, duration: Duration) {
        let now = runtime::world_time();
        let leader = self.masters.last_mut().expect("invariant: a leader was elected");
        if leader.isolated_until <= now {
            leader.stale = self.state.clone();
        }
        leader.isolated_until = leader.isolated_until.max(now + duration);
    }

    /// Whether the application can write all its shards to one side.
    pub(super) fn is_writable(&self) -> bool {
        let Direction { sources, target, .. } = &self.directions[0];
        !self.servers[*target].is_blocked
            || sources.iter().all(|idx| !self.servers[*idx].is_blocked)
    }

    pub(super) fn set_blocked(&mut self, server: usize, is_blocked: bool) {
        self.servers[server].is_blocked = is_blocked;
        let Direction { sources, target, .. } = &self.directions[0];
        if !self.servers[*target].is_blocked
            && sources.iter().any(|idx| !self.servers[*idx].is_blocked)
        {
            self.violate(
                Invariant::OneWritableSide,
                format!("server {server} is writable, and so is the other side"),
            );
        }
    }

    /// Adds a write of the application or of a task.
    pub(super) fn write(&mut self, idx: usize, shard: usize, number: u64) {
        let server = &mut self.servers[idx];
        let last = std::mem::replace(&mut server.rows[shard], number);
        server.binlog.push((shard, number));

        if number != last + 1 {
            self.violate(
                Invariant::ExactlyOnce,
                format!("server {idx} gets write {number} of shard {shard} after {last}"),
            );
        }
    }

    pub(super) fn note(&mut self, event: String) {
        self.events.push(format!("{:>6} ms  {event}", runtime::world_time().as_millis()));
    }

    pub(super) fn violate(&mut self, invariant: Invariant, text: String) {
        let is_waived = self.is_discarding
            && matches!(
                invariant,
                Invariant::OneWritableSide | Invariant::ExactlyOnce | Invariant::BoundedOutage
            );
        if self.violation.is_none() && !is_waived {
            self.violation = Some(invariant);
            self.note(text);
        }
    }
}
