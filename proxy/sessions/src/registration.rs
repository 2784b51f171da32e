//! A session's entry in the registry. Every connection to the active server has one from before its
//! login.
//!
//! Through it, a session receives the proxy's orders (forward, rehearse, hold, drain) and publishes
//! how far it has obeyed them.
//!
//! The entry also has the connection ids by which the client knows its session. The server's id
//! changes when the session moves, so the id in a `KILL` must be translated.

use std::{
    future::poll_fn,
    net::SocketAddr,
    pin::pin,
    sync::{Arc, atomic::Ordering},
    task::Poll,
};

use dm_proxy_gate::Side;
use dm_proxy_protocol::{Intent, Programs, XaStep};
use tokio::time::Instant;
use tracing::warn;

use crate::{
    Report,
    error::{End, Result},
    registry::{Entry, Order, Registry, Shared, Signal, Stage},
    stall_resolver::Waiter,
};

/// Bounds the memory for XA transactions that are ended elsewhere than through this proxy.
const MAX_PREPARED_XA: usize = 4_096;

/// Removes the entry when it is dropped.
pub(crate) struct Registration {
    pub(crate) shared: Arc<Shared>,
    key: u64,
    signal: Arc<Signal>,
}

/// An order, with what a session needs to obey it.
pub(crate) struct Round {
    pub(crate) number: u64,
    pub(crate) side: Option<Side>,
    pub(crate) order: Order,
    pub(crate) programs: Arc<Programs>,
}

impl Registration {
    /// Waits until logins are allowed, and returns the side for this one. Cancel-safe.
    pub(crate) async fn admit(shared: &Arc<Shared>, address: SocketAddr) -> (Self, Side) {
        loop {
            let order = shared.orders.notified();
            if let Some(admitted) = Self::try_admit(shared, address) {
                return admitted;
            }
            order.await;
        }
    }

    fn try_admit(shared: &Arc<Shared>, address: SocketAddr) -> Option<(Self, Side)> {
        let mut registry = shared.lock();
        let side = registry.side?;
        if registry.hold.is_some() && registry.admitting_round != Some(registry.round) {
            return None;
        }

        let key = registry.next_key;
        let signal = Arc::<Signal>::default();
        let report = Report {
            user: String::new(),
            address,
            connection: 0,
            standby_connection: None,
            database: String::new(),
            tables: Vec::new(),
            obstacle: None,
            login_error: None,
            is_locked: false,
            loses_tls: false,
        };

        let stage = Stage::Login;
        let since = Instant::now();
        registry.entries.insert(
            key,
            Entry {
                signal: signal.clone(),
                side,
                round: 0,
                stage,
                since,
                published_at: since,
                waiter: None,
                silent_since: None,
                announced_ids: Vec::new(),
                report,
            },
        );

        registry.next_key += 1;
        Some((Self { shared: shared.clone(), key, signal }, side))
    }

    /// Chooses the connection id for the greeting: see [`id_mask`]. If that is taken, any free one.
    pub(crate) fn announce(&self, server_id: u32, side: Side) -> u32 {
        self.publish(|entry| {
            (entry.report.connection, entry.silent_since) = (server_id.into(), Some(Instant::now()))
        });

        let mut registry = self.shared.lock();
        let mut candidates = [server_id ^ id_mask(side)].into_iter().chain((0..1 << 31).rev());
        let id = candidates.find(|id| registry.owners(*id).next().is_none()).unwrap_or(server_id);
        self.add_id(&mut registry, id);
        id
    }

    /// Records that the client has read `id` with `CONNECTION_ID()`, and may name this session by
    /// it in a `KILL`.
    pub(crate) fn claim(&self, id: u32) {
        self.add_id(&mut self.shared.lock(), id);
    }

    fn add_id(&self, registry: &mut Registry, id: u32) {
        if let Some(entry) = registry.entries.get_mut(&self.key)
            && registry.announced.insert((id, self.key))
        {
            entry.announced_ids.push(id);
        }
    }

    /// Translates the id in a `KILL` that goes to `side`. An unknown id counts as one from another
    /// proxy's greeting. An id that two clients know as their own becomes 0, which no connection
    /// has.
    pub(crate) fn kill_id(&self, id: u64, side: Side) -> u64 {
        let registry = self.shared.lock();
        let keys = u32::try_from(id).into_iter().flat_map(|id| registry.owners(id));
        let owners: Vec<&Entry> = keys.filter_map(|key| registry.entries.get(&key)).collect();
        match owners[..] {
            [] => id ^ u64::from(id_mask(side)),
            [victim] if victim.side == side => victim.report.connection,
            [moving] => moving.report.standby_connection.unwrap_or(0),
            [_, _, ..] => {
                warn!(
                    id,
                    "KILL refused: one session had this id before its move, and another has it now"
                );
                0
            }
        }
    }

    /// Records a statement that the server has answered. If it has failed, a hold at worst waits
    /// needlessly.
    pub(crate) fn on_xa(&self, step: &XaStep) {
        let prepared = &mut self.shared.lock().prepared_xa;
        if step.is_prepare {
            if prepared.len() >= MAX_PREPARED_XA {
                prepared.pop_first();
            }
            prepared.insert(step.xid.clone(), (self.key, Instant::now()));
        } else {
            prepared.remove(&step.xid);
        }
    }

    /// Shows the hold a held session's command, and waits until it is let through. Only for use
    /// within [`Self::supervise`], which provides the wakeup.
    pub(crate) async fn await_pass(&self, intent: Intent) {
        self.publish(|entry| {
            entry.waiter = Some(Waiter { key: self.key, intent, since: Instant::now() })
        });

        let is_passed = || {
            self.shared.lock().entries.get(&self.key).is_some_and(|entry| entry.waiter.is_none())
        };
        poll_fn(|_| if is_passed() { Poll::Ready(()) } else { Poll::Pending }).await;
    }

    pub(crate) fn publish(&self, change: impl FnOnce(&mut Entry)) {
        if let Some(entry) = self.shared.lock().entries.get_mut(&self.key) {
            change(entry);
        }
        self.shared.progress.notify_waiters();
    }

    pub(crate) fn take_order(&self) -> Round {
        let registry = self.shared.lock();
        self.signal.has_order.store(false, Ordering::Release);
        let programs = registry.programs.clone();
        Round { number: registry.round, side: registry.side, order: registry.order(), programs }
    }

    /// Whether a round has begun since [`Self::take_order`].
    pub(crate) fn has_order(&self) -> bool {
        self.signal.has_order.load(Ordering::Acquire)
    }

    /// Runs `session` until it is evicted, and polls it whenever a round begins.
    pub(crate) async fn supervise<T>(&self, session: impl Future<Output = Result<T>>) -> Result<T> {
        let mut session = pin!(session);
        poll_fn(|cx| {
            self.signal.waker.register(cx.waker());
            if self.signal.is_evicted.load(Ordering::Acquire) {
                return Poll::Ready(Err(End::Evicted));
            }
            session.as_mut().poll(cx)
        })
        .await
    }

    /// Cancels `work` when a round begins. Only for use within [`Self::supervise`], which provides
    /// the wakeup.
    pub(crate) async fn until_order<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        poll_fn(
            |cx| {
                if self.has_order() { Poll::Ready(None) } else { work.as_mut().poll(cx).map(Some) }
            },
        )
        .await
    }
}

/// The bit in which the id of a greeting differs from the server's. So every proxy can translate
/// the ids of the active side, and an id of the other side names no connection. Bit 31 is avoided,
/// because some drivers read a signed integer.
fn id_mask(side: Side) -> u32 {
    match side {
        Side::Source => 0,
        Side::Target => 1 << 30,
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut registry = self.shared.lock();
        for id in
            registry.entries.remove(&self.key).into_iter().flat_map(|entry| entry.announced_ids)
        {
            registry.announced.remove(&(id, self.key));
        }

        self.shared.progress.notify_waiters();
    }
}
