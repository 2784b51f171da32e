//! Orders for all sessions, one for each action of the gate. No timer ever releases a hold: only
//! the next order does.
//!
//! Neither is meant as in a migration.

use std::{
    cmp::Reverse,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use dm_proxy_gate::{Hold, Policy, Side};
use dm_proxy_protocol::{Pin, Programs};
use tokio::time::{Instant, timeout, timeout_at};

use crate::{
    Counters, Obstacle, Report,
    login::{self, Connection, Identity},
    registry::{Entry, Registry, Shared, Stage},
    stall_resolver::{HoldState, StallResolver},
};

/// A survey reports the sessions that have not answered by then as not checked.
const SURVEY_LIMIT: Duration = Duration::from_secs(20);
/// A hold does not wait for a login that is older: anybody can begin one and never finish it.
const STALE_LOGIN: Duration = Duration::from_secs(3);
/// How often an incomplete hold checks for silent clients, which cause no event, and lets commands
/// through.
const SILENCE_POLL: Duration = Duration::from_millis(2);

/// Controls the sessions of a [`Service`](crate::Service).
#[derive(Clone)]
pub struct Handle(pub(crate) Arc<Shared>);

/// A complete hold: no command is in flight, and none is forwarded before the next order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Held {
    /// The active server's ids of the held connections.
    pub connections: Vec<u64>,
    /// The sessions that [`Policy::closes_pinned`] has ended. The server may still run their last
    /// statement.
    pub closed: Vec<Report>,
    /// One session of each user name that [would lose TLS](Report::loses_tls).
    pub losing_tls: Vec<Report>,
}

impl Handle {
    /// Serves clients on `side`, and ends a hold or a preparation. Sessions on the other side move
    /// if they are held, and are closed otherwise.
    pub fn forward(&self, side: Side) {
        self.0.order(|registry| {
            (registry.side, registry.hold, registry.preparation) = (Some(side), None, None);
        });
    }

    /// Gives every session, present or future, a standby connection with its state. Clients do not
    /// wait for it.
    pub fn prepare(&self, policy: Policy) {
        self.0.order(|registry| registry.preparation = Some(policy));
    }

    /// Tries every session on the other server, without stopping it. A session has as long as in a
    /// hold to get rid of an obstacle. `programs` are those of the active server, and also serve
    /// the holds that follow. Cancel-safe.
    pub async fn survey(&self, policy: Policy, programs: Programs) -> Vec<Report> {
        struct Running<'a>(&'a Shared);
        impl Drop for Running<'_> {
            fn drop(&mut self) {
                self.0.order(|registry| registry.survey = None);
            }
        }

        let _permit = self.0.surveys.acquire().await;
        let _running = Running(&self.0);
        let round = self.0.order(|registry| {
            (registry.survey, registry.programs) = (Some(policy), Arc::new(programs));
            // The order may be the same as before, but the answers must be new.
            registry.round += u64::from(registry.hold.is_none());
        });

        let present = ..self.0.lock().next_key;
        let answers = self.0.until(|registry| {
            registry
                .entries
                .range(present)
                .rev()
                .all(|(_, entry)| *entry.stage_in(round) != Stage::Unchecked)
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

    /// Stops logins at once, and each session as soon as the other server has all of its state. A
    /// [`Self::survey`] of the active server must precede it, or the state that stored programs
    /// have created stays behind.
    ///
    /// # Errors
    /// The sessions that were not held after [`Policy::max_hold_ms`], the longest obstacle first.
    /// The others stay held until [`Self::forward`].
    pub fn hold(
        &self,
        hold: Hold,
    ) -> impl Future<Output = Result<Held, Vec<Report>>> + Send + use<> {
        let round = self.0.order(|registry| registry.hold = Some(hold));
        // Both are shorter than the hold, so that it can still complete after it has stopped
        // waiting.
        let max_silence = Duration::from_millis(hold.policy.max_hold_ms / 2).min(STALE_LOGIN);
        let max_xa_age = Duration::from_millis(hold.policy.max_hold_ms) * 3 / 4;
        let shared = self.0.clone();
        let attempt = Attempt { round, started: Instant::now(), max_silence, max_xa_age };
        async move { attempt.complete(&shared, hold).await }
    }

    /// Closes every session, and serves nobody until [`Self::forward`]. Returns when nothing can be
    /// forwarded any more.
    pub async fn close(&self) {
        self.0.order(|registry| {
            (registry.side, registry.hold, registry.preparation) = (None, None, None);
            registry.entries.values().for_each(Entry::evict);
        });
        self.0.until(have_evicted_ended).await;
    }

    /// The side that serves the clients, unless a cutover is preparing or holding their sessions. A
    /// survey does not count.
    pub fn steady_side(&self) -> Option<Side> {
        let registry = self.0.lock();
        if registry.hold.is_none() && registry.preparation.is_none() { registry.side } else { None }
    }

    /// Whether the proxy has a password or a hash with which [`Self::connect`] can try to log in.
    pub fn has_secret(&self, identity: &Identity) -> bool {
        self.0.options.authenticator.secret(identity).is_some()
    }

    /// Logs in to `side` as `identity`, without a default database. The connection belongs to no
    /// session, and no order affects it.
    ///
    /// # Errors
    /// As [`login::Authenticator::connect`].
    pub async fn connect(&self, identity: &Identity, side: Side) -> login::Result<Connection> {
        self.0.options.authenticator.connect(identity, self.0.options.server(side)).await
    }

    pub fn counters(&self) -> Counters {
        let registry = self.0.lock();
        let n_commands = self.0.n_commands.load(Ordering::Relaxed);
        Counters { n_sessions: registry.entries.len() as u64, n_commands, ..registry.counters }
    }
}

/// One hold.
#[derive(Clone, Copy)]
struct Attempt {
    round: u64,
    started: Instant,
    /// A client that ignores its greeting for longer is taken for a health check or a scanner, and
    /// is not awaited.
    max_silence: Duration,
    /// An XA transaction that was prepared earlier may have been ended through another proxy, and
    /// is not awaited. If it has not, the write block finds it.
    max_xa_age: Duration,
}

impl Attempt {
    async fn complete(self, shared: &Shared, hold: Hold) -> Result<Held, Vec<Report>> {
        let policy = hold.policy;
        let mut stall_resolver = StallResolver::new(hold, self.started);
        let limit = Duration::from_millis(policy.max_hold_ms);
        let mut closed = Vec::new();

        // With `closes_pinned`, pinned sessions are closed in two steps. Running statements and
        // logins are spared in the first: a statement may only be waiting for a lock of an idle
        // session.
        for (wait, spared) in
            [(limit * 3 / 4, &[Stage::Pinned(Pin::Command), Stage::Login][..]), (limit, &[])]
        {
            let all_held =
                timeout_at(self.started + wait, self.all_held(shared, &mut stall_resolver)).await;
            if all_held.is_err() && policy.closes_pinned {
                closed.extend(self.evict_pinned(&shared.lock(), spared));
            }
        }

        shared.until(have_evicted_ended).await;
        let mut registry = shared.lock();
        registry.admitting_round.take_if(|round| *round == self.round);

        if registry.round != self.round || !self.is_complete(&registry) {
            return Err(self.obstacles(&registry));
        }

        registry
            .entries
            .values()
            .filter(|entry| entry.stage == Stage::Login)
            .for_each(Entry::evict);

        let reports = registry.entries.values().map(|entry| &entry.report);
        let mut losing_tls: Vec<_> = reports.filter(|report| report.loses_tls).cloned().collect();
        losing_tls.sort_by(|one, other| one.user.cmp(&other.user));
        losing_tls.dedup_by(|one, other| one.user == other.user);

        let connections = registry.entries.values().map(|entry| entry.report.connection);
        Ok(Held { connections: connections.filter(|id| *id != 0).collect(), closed, losing_tls })
    }

    /// Waits until the hold is complete, and meanwhile lets through what `stall_resolver` chooses.
    /// Nothing else lets a held session or a login through, so none passes once the hold has its
    /// result.
    async fn all_held(self, shared: &Shared, stall_resolver: &mut StallResolver) {
        loop {
            let _ =
                timeout(SILENCE_POLL, shared.until(|registry| self.is_complete(registry))).await;

            let mut registry = shared.lock();
            if self.is_complete(&registry) {
                registry.admitting_round.take_if(|round| *round == self.round);
                return;
            }

            if registry.round == self.round {
                let decision = stall_resolver.decide(&self.hold_state(&registry), Instant::now());
                for key in decision.passes {
                    registry.entries.entry(key).and_modify(Entry::let_through);
                }

                registry.admitting_round = decision.admits_logins.then_some(self.round);
                if decision.admits_logins {
                    shared.orders.notify_waiters();
                }
            }
        }
    }

    fn is_complete(self, registry: &Registry) -> bool {
        self.awaited(registry).next().is_none() && self.awaited_xa(registry).next().is_none()
    }

    fn hold_state(self, registry: &Registry) -> HoldState {
        let mut hold_state =
            HoldState { silent: self.awaited_xa(registry).collect(), ..HoldState::default() };
        for (key, entry) in &registry.entries {
            match entry.stage_in(self.round) {
                Stage::Ready => hold_state.waiters.extend(entry.waiter),
                Stage::Pinned(Pin::Command) => hold_state.running.push(*key),
                Stage::Pinned(_) => hold_state.silent.push((*key, entry.published_at)),
                Stage::Login | Stage::Unchecked | Stage::Denied | Stage::Unavailable => {}
            }
        }

        hold_state
    }

    fn obstacles(self, registry: &Registry) -> Vec<Report> {
        let mut reports: Vec<Report> =
            self.awaited(registry).map(|entry| entry.to_report(self.round)).collect();
        for (key, prepared_at) in self.awaited_xa(registry) {
            let obstacle = Obstacle {
                reason: "it has prepared an XA transaction that is not committed".to_owned(),
                is_transient: true,
                is_idle_transaction: false,
                is_running: false,
                duration: prepared_at.elapsed(),
            };

            let report = registry.entries.get(&key).map(|entry| entry.report.clone());
            reports.extend(report.map(|report| Report { obstacle: Some(obstacle), ..report }));
        }

        reports.sort_by_key(|report| {
            Reverse(report.obstacle.as_ref().map_or(Duration::MAX, |obstacle| obstacle.duration))
        });

        reports
    }

    /// For each prepared XA transaction, the key of its session and the time of its `XA PREPARE`.
    fn awaited_xa(self, registry: &Registry) -> impl Iterator<Item = (u64, Instant)> {
        registry
            .prepared_xa
            .values()
            .copied()
            .filter(move |(_, prepared_at)| prepared_at.elapsed() < self.max_xa_age)
    }

    /// The sessions that are not held. It begins with those that were woken last, so it finds one
    /// quickly.
    fn awaited(self, registry: &Registry) -> impl Iterator<Item = &Entry> {
        registry.entries.values().rev().filter(move |entry| {
            let is_stale = entry.stage == Stage::Login && entry.since + STALE_LOGIN < self.started;
            let is_silent =
                entry.silent_since.is_some_and(|since| since.elapsed() >= self.max_silence);
            *entry.stage_in(self.round) != Stage::Ready
                && !is_stale
                && !is_silent
                && !entry.is_evicted()
        })
    }

    /// Closes the sessions that are not held, except those in the `spared` stages, and reports
    /// them. Closes nobody while a slow or failed server would fail the hold anyway.
    fn evict_pinned(self, registry: &Registry, spared: &[Stage]) -> Vec<Report> {
        let is_undecided = |entry: &Entry| {
            matches!(entry.stage_in(self.round), Stage::Unchecked | Stage::Unavailable)
        };
        if registry.round != self.round || self.awaited(registry).any(is_undecided) {
            return Vec::new();
        }

        let pinned = self.awaited(registry).filter(|entry| !spared.contains(&entry.stage));
        pinned.inspect(|entry| entry.evict()).map(|entry| entry.to_report(self.round)).collect()
    }
}

/// An evicted login need not have ended: it runs to its end, but forwards no command.
fn have_evicted_ended(registry: &Registry) -> bool {
    registry.entries.values().rev().all(|entry| !entry.is_evicted() || entry.stage == Stage::Login)
}
