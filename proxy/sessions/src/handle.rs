//! Orders for all sessions, one for each action of the gate. No timer ever releases a hold: only the next order does.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use dm_proxy_gate::{Hold, Policy, Side};
use dm_proxy_protocol::{Pin, Programs};
use tokio::time::{Instant, timeout, timeout_at};

use crate::{
    Counters, Report,
    registry::{Entry, Registry, Shared, Stage},
};

/// A survey reports the sessions that have not answered by then as not checked.
const SURVEY_LIMIT: Duration = Duration::from_secs(20);
/// A hold does not wait for a login that is older: anybody can begin one and never finish it.
const STALE_LOGIN: Duration = Duration::from_secs(3);
/// How often a hold checks for silent clients, which cause no event.
const SILENCE_POLL: Duration = Duration::from_millis(20);

/// Controls the sessions of a [`Service`](crate::Service).
#[derive(Clone)]
pub struct Handle(pub(crate) Arc<Shared>);

/// A complete hold: no command is in flight, and none is forwarded before the next order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Held {
    /// The active server's ids of the held connections.
    pub connections: Vec<u64>,
    /// The sessions that [`Policy::closes_pinned`] has ended. The server may still run their last statement.
    pub closed: Vec<Report>,
}

impl Handle {
    /// Serves clients on `side`, and ends a hold or a preparation. Sessions on the other side move if they are held,
    /// and are closed otherwise.
    pub fn forward(&self, side: Side) {
        self.0.order(|registry| {
            (registry.side, registry.hold, registry.preparation) = (Some(side), None, None);
        });
    }

    /// Gives every session, present or future, a standby connection with its state. Clients do not wait for it.
    pub fn prepare(&self, policy: Policy) {
        self.0.order(|registry| registry.preparation = Some(policy));
    }

    /// Tries every session on the other server, without stopping it. A session has as long as in a hold to get rid of
    /// an obstacle. `programs` are those of the active server, and also serve the holds that follow. Cancel-safe.
    pub async fn survey(&self, policy: Policy, programs: Programs) -> Vec<Report> {
        struct Running<'a>(&'a Shared);
        impl Drop for Running<'_> {
            fn drop(&mut self) {
                self.0.order(|registry| registry.survey = None);
            }
        }
        let _turn = self.0.surveys.acquire().await;
        let _running = Running(&self.0);
        let round = self.0.order(|registry| {
            (registry.survey, registry.programs) = (Some(policy), Arc::new(programs));
            // The order may be the same as before, but the answers must be new.
            registry.round += u64::from(registry.hold.is_none());
        });
        let present = ..self.0.lock().next_key;
        let answers = self.0.until(|registry| {
            registry.entries.range(present).rev().all(|(_, entry)| *entry.stage_in(round) != Stage::Unchecked)
        });
        let _ = timeout(SURVEY_LIMIT, answers).await;
        let registry = self.0.lock();
        registry
            .entries
            .values()
            .filter(|entry| entry.stage != Stage::Login)
            .map(|entry| entry.to_report(round))
            .collect()
    }

    /// Stops logins at once, and each session as soon as the other server has all of its state. A [`Self::survey`]
    /// of the active server must precede it, or the state that stored programs have created stays behind.
    ///
    /// # Errors
    /// The sessions that were not held after [`Policy::max_hold_ms`]. The others stay held until [`Self::forward`].
    pub fn hold(&self, hold: Hold) -> impl Future<Output = Result<Held, Vec<Report>>> + Send + use<> {
        let round = self.0.order(|registry| registry.hold = Some(hold));
        let max_silence = Duration::from_millis(hold.policy.max_hold_ms / 2).min(STALE_LOGIN);
        let (shared, attempt) = (self.0.clone(), Attempt { round, started: Instant::now(), max_silence });
        async move { attempt.complete(&shared, hold.policy).await }
    }

    /// Closes every session, and serves nobody until [`Self::forward`]. Returns when nothing can be forwarded any more.
    pub async fn close(&self) {
        self.0.order(|registry| {
            (registry.side, registry.hold, registry.preparation) = (None, None, None);
            registry.entries.values().for_each(Entry::evict);
        });
        self.0.until(have_evicted_ended).await;
    }

    pub fn counters(&self) -> Counters {
        let (registry, n_commands) = (self.0.lock(), self.0.n_commands.load(Ordering::Relaxed));
        Counters { n_sessions: registry.entries.len() as u64, n_commands, ..registry.counters }
    }
}

/// One hold.
#[derive(Clone, Copy)]
struct Attempt {
    round: u64,
    started: Instant,
    /// A client that ignores its greeting for longer is taken for a health check or a scanner, and is not awaited.
    max_silence: Duration,
}

impl Attempt {
    async fn complete(self, shared: &Shared, policy: Policy) -> Result<Held, Vec<Report>> {
        let limit = Duration::from_millis(policy.max_hold_ms);
        let mut closed = Vec::new();
        // A running statement is closed last: it may only be waiting for a lock of an idle session.
        for (wait, spared) in [(limit * 3 / 4, &[Stage::Pinned(Pin::Command), Stage::Login][..]), (limit, &[])] {
            if timeout_at(self.started + wait, self.all_held(shared)).await.is_err() && policy.closes_pinned {
                closed.extend(self.evict_pinned(&shared.lock(), spared));
            }
        }
        shared.until(have_evicted_ended).await;
        let registry = shared.lock();
        let obstacles: Vec<_> = self.awaited(&registry).map(|entry| entry.to_report(self.round)).collect();
        if registry.round != self.round || !obstacles.is_empty() {
            return Err(obstacles);
        }
        registry.entries.values().filter(|entry| entry.stage == Stage::Login).for_each(Entry::evict);
        let connections = registry.entries.values().map(|entry| entry.report.connection);
        Ok(Held { connections: connections.filter(|id| *id != 0).collect(), closed })
    }

    async fn all_held(self, shared: &Shared) {
        let all_held = || shared.until(|registry| self.awaited(registry).next().is_none());
        while timeout(SILENCE_POLL, all_held()).await.is_err() {}
    }

    /// The sessions that are not held. It begins with those that were woken last, so it finds one quickly.
    fn awaited(self, registry: &Registry) -> impl Iterator<Item = &Entry> {
        registry.entries.values().rev().filter(move |entry| {
            let is_stale = entry.stage == Stage::Login && entry.since + STALE_LOGIN < self.started;
            let is_silent = entry.silent_since.is_some_and(|since| since.elapsed() >= self.max_silence);
            *entry.stage_in(self.round) != Stage::Ready && !is_stale && !is_silent && !entry.is_evicted()
        })
    }

    /// Closes nobody while a slow or failed server would fail the hold anyway.
    fn evict_pinned(self, registry: &Registry, spared: &[Stage]) -> Vec<Report> {
        let is_undecided = |entry: &Entry| matches!(entry.stage_in(self.round), Stage::Unchecked | Stage::Unavailable);
        if registry.round != self.round || self.awaited(registry).any(is_undecided) {
            return Vec::new();
        }
        let pinned = self.awaited(registry).filter(|entry| !spared.contains(&entry.stage));
        pinned.inspect(|entry| entry.evict()).map(|entry| entry.to_report(self.round)).collect()
    }
}

fn have_evicted_ended(registry: &Registry) -> bool {
    registry.entries.values().rev().all(|entry| !entry.is_evicted() || entry.stage == Stage::Login)
}
