//! The current order, and how far each session has obeyed it. One lock covers both, so no login can
//! slip past a hold. Forwarding a command never takes that lock.
//!
//! Each session has an `Entry`, whose `Stage` says whether it could move to the other server.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use dm_proxy_gate::{Hold, Policy, Side};
use dm_proxy_protocol::{Pin, Programs};
use futures::task::AtomicWaker;
use parking_lot::{Mutex, MutexGuard};
use tokio::{
    sync::{Notify, Semaphore},
    time::Instant,
};

use crate::{Counters, Obstacle, Options, Report, stall_resolver::Waiter};

/// Concurrent logins to the other server. Below the servers' default `back_log`, above which TCP
/// retries after a second.
const MAX_STANDBY_LOGINS: usize = 32;

/// What the service, its handles and its sessions share.
pub(crate) struct Shared {
    pub(crate) options: Options,
    pub(crate) standby_logins: Semaphore,
    /// Lets one survey run at a time.
    pub(crate) surveys: Semaphore,
    pub(crate) n_commands: AtomicU64,
    /// Notified when a round begins, and when a hold admits logins.
    pub(crate) orders: Notify,
    /// Notified when a round begins or an entry changes.
    pub(crate) progress: Notify,
    registry: Mutex<Registry>,
}

#[derive(Default)]
pub(crate) struct Registry {
    /// Counts the orders. A hold keeps its round until it is released.
    pub(crate) round: u64,
    /// `None` serves nobody.
    pub(crate) side: Option<Side>,
    pub(crate) hold: Option<Hold>,
    /// The round whose hold is incomplete, and admits logins because a transaction may be waiting
    /// for one.
    pub(crate) admitting_round: Option<u64>,
    /// The prepared XA transactions by xid, each with the key of the session that has prepared it,
    /// and when. MySQL detaches them from that session, and any other can end them
    /// (`xa_detach_on_prepare`; MySQL manual, "XA Transaction States").
    pub(crate) prepared_xa: BTreeMap<Vec<u8>, (u64, Instant)>,
    pub(crate) survey: Option<Policy>,
    pub(crate) preparation: Option<Policy>,
    pub(crate) is_draining: bool,
    /// The stored programs of the active server, from its last survey.
    pub(crate) programs: Arc<Programs>,
    /// By a key that ascends with each login.
    pub(crate) entries: BTreeMap<u64, Entry>,
    pub(crate) next_key: u64,
    /// Each connection id that a client was told, with the key of its session. After a move, two
    /// may share an id.
    pub(crate) announced: BTreeSet<(u32, u64)>,
    pub(crate) counters: Counters,
}

/// What every session does in a round.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    Forward,
    Drain,
    /// Try the move without stopping the client.
    Rehearse(Policy),
    Hold(Hold),
}

pub(crate) struct Entry {
    pub(crate) signal: Arc<Signal>,
    pub(crate) side: Side,
    /// The round in which the session has reached `stage`.
    pub(crate) round: u64,
    pub(crate) stage: Stage,
    /// The start of the login, or of the obstacle.
    pub(crate) since: Instant,
    /// When the session has last published its stage. In a hold, it does so when a command begins
    /// or ends.
    pub(crate) published_at: Instant,
    /// The command of a held session. The hold takes it to let it through.
    pub(crate) waiter: Option<Waiter>,
    /// When the client was greeted, until it responds.
    pub(crate) silent_since: Option<Instant>,
    /// Its ids in [`Registry::announced`].
    pub(crate) announced_ids: Vec<u32>,
    /// Without its obstacle, which follows from `stage`.
    pub(crate) report: Report,
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Stage {
    Login,
    /// No capture of this round has a result yet.
    Unchecked,
    Pinned(Pin),
    /// The other server refuses the account.
    Denied,
    /// The other server has failed, which says nothing about the session.
    Unavailable,
    /// It can move. In a hold, it forwards nothing unless the hold lets it through.
    Ready,
}

/// Interrupts the task of one session.
#[derive(Default)]
pub(crate) struct Signal {
    pub(crate) waker: AtomicWaker,
    pub(crate) has_order: AtomicBool,
    pub(crate) is_evicted: AtomicBool,
}

impl Shared {
    pub(crate) fn new(options: Options) -> Self {
        let (n_commands, orders, progress, registry) = Default::default();
        let standby_logins = Semaphore::new(MAX_STANDBY_LOGINS);
        let surveys = Semaphore::new(1);
        Self { options, standby_logins, surveys, n_commands, orders, progress, registry }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Registry> {
        self.registry.lock()
    }

    /// Applies `change`, begins a round if the sessions must react to it, and returns the current
    /// round.
    pub(crate) fn order(&self, change: impl FnOnce(&mut Registry)) -> u64 {
        let mut registry = self.lock();
        let before = (registry.round, registry.side, registry.order());
        change(&mut registry);
        if before == (registry.round, registry.side, registry.order()) {
            return registry.round;
        }

        registry.round += 1;
        for Entry { signal, .. } in registry.entries.values() {
            signal.has_order.store(true, Ordering::Release);
            signal.waker.wake();
        }

        self.orders.notify_waiters();
        self.progress.notify_waiters();
        registry.round
    }

    /// Waits until `condition` holds. Cancel-safe.
    pub(crate) async fn until(&self, condition: impl Fn(&Registry) -> bool) {
        loop {
            let progress = self.progress.notified();
            if condition(&self.lock()) {
                return;
            }
            progress.await;
        }
    }
}

impl Registry {
    /// The keys of the sessions whose clients know `id` as their own.
    pub(crate) fn owners(&self, id: u32) -> impl Iterator<Item = u64> {
        self.announced.range((id, 0)..=(id, u64::MAX)).map(|(_, key)| *key)
    }

    pub(crate) fn order(&self) -> Order {
        match (self.hold, self.survey.or(self.preparation)) {
            (Some(hold), _) => Order::Hold(hold),
            (None, Some(policy)) => Order::Rehearse(policy),
            (None, None) if self.is_draining => Order::Drain,
            (None, None) => Order::Forward,
        }
    }
}

impl Entry {
    /// Ends the session. A login runs to its end first, but forwards no command.
    pub(crate) fn evict(&self) {
        self.signal.is_evicted.store(true, Ordering::Release);
        self.signal.waker.wake();
    }

    /// Lets a held session forward its waiting command. It is no longer held.
    pub(crate) fn let_through(&mut self) {
        (self.stage, self.waiter) = (Stage::Unchecked, None);
        self.signal.waker.wake();
    }

    pub(crate) fn is_evicted(&self) -> bool {
        self.signal.is_evicted.load(Ordering::Acquire)
    }

    /// The stage, if the session has reached it in `round` or later. An older one counts as
    /// unchecked, because the session may have forwarded commands since.
    pub(crate) fn stage_in(&self, round: u64) -> &Stage {
        if self.round >= round || self.stage == Stage::Login {
            &self.stage
        } else {
            &Stage::Unchecked
        }
    }

    pub(crate) fn to_report(&self, round: u64) -> Report {
        let stage = self.stage_in(round);
        let (reason, is_transient) = match stage {
            Stage::Login => ("its login is not complete".to_owned(), true),
            Stage::Unchecked => {
                ("it was not checked, because a server has not answered yet".to_owned(), true)
            }
            Stage::Pinned(pin) => (pin.to_string(), pin.is_transient()),
            Stage::Denied | Stage::Unavailable | Stage::Ready => return self.report.clone(),
        };

        let is_idle_transaction = *stage == Stage::Pinned(Pin::IdleTransaction);
        let is_running = *stage == Stage::Pinned(Pin::Command);
        let obstacle = Obstacle {
            reason,
            is_transient,
            is_idle_transaction,
            is_running,
            duration: self.since.elapsed(),
        };

        Report { obstacle: Some(obstacle), ..self.report.clone() }
    }
}
