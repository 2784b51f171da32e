//! A watched value whose waiters are woken in the order in which they began to wait.

use std::{
    collections::BTreeMap,
    future::poll_fn,
    sync::Arc,
    task::{Poll, Waker},
};

use openraft::{
    OptionalSend, OptionalSync,
    async_runtime::{RecvError, watch},
};
use parking_lot::{Mutex, RwLock, RwLockReadGuard};

/// openraft's name for the channel.
#[derive(Debug)]
pub struct SimWatch;

struct Shared<T> {
    value: RwLock<T>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    version: u64,
    n_senders: usize,
    n_receivers: usize,
    next: u64,
    waiting: BTreeMap<u64, Waker>,
}

pub struct WatchSender<T>(Arc<Shared<T>>);

pub struct WatchReceiver<T> {
    shared: Arc<Shared<T>>,
    id: u64,
    seen: u64,
}

pub fn channel<T>(value: T) -> (WatchSender<T>, WatchReceiver<T>) {
    let state = State { n_senders: 1, ..State::default() };
    let shared = Arc::new(Shared { value: RwLock::new(value), state: Mutex::new(state) });
    let receiver = shared.receiver();
    (WatchSender(shared), receiver)
}

impl<T> Shared<T> {
    fn receiver(self: &Arc<Self>) -> WatchReceiver<T> {
        let mut state = self.state.lock();
        state.n_receivers += 1;
        state.next += 1;
        WatchReceiver { shared: Arc::clone(self), id: state.next, seen: state.version }
    }

    fn changed(&self) {
        let mut state = self.state.lock();
        state.version += 1;

        let waiting = std::mem::take(&mut state.waiting);
        drop(state);
        for waker in waiting.into_values() {
            waker.wake();
        }
    }
}

impl<T> WatchSender<T> {
    /// Sets the value and wakes; also when nobody listens.
    pub fn set(&self, value: T) {
        *self.0.value.write() = value;
        self.0.changed();
    }

    pub fn listen(&self) -> WatchReceiver<T> {
        self.0.receiver()
    }

    pub fn look(&self) -> RwLockReadGuard<'_, T> {
        self.0.value.read()
    }
}

impl<T> WatchReceiver<T> {
    pub fn look(&self) -> RwLockReadGuard<'_, T> {
        self.shared.value.read()
    }

    /// False when all senders are gone.
    pub async fn wait(&mut self) -> bool {
        poll_fn(|cx| {
            let mut state = self.shared.state.lock();
            if state.version != self.seen {
                self.seen = state.version;
                return Poll::Ready(true);
            }
            if state.n_senders == 0 {
                return Poll::Ready(false);
            }

            state.waiting.insert(self.id, cx.waker().clone());
            Poll::Pending
        })
        .await
    }
}

impl<T> Clone for WatchSender<T> {
    fn clone(&self) -> Self {
        self.0.state.lock().n_senders += 1;
        Self(Arc::clone(&self.0))
    }
}

impl<T> Drop for WatchSender<T> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.n_senders -= 1;

        if state.n_senders == 0 {
            let waiting = std::mem::take(&mut state.waiting);
            drop(state);
            for waker in waiting.into_values() {
                waker.wake();
            }
        }
    }
}

impl<T> Clone for WatchReceiver<T> {
    fn clone(&self) -> Self {
        let mut receiver = self.shared.receiver();
        receiver.seen = self.seen;
        receiver
    }
}

impl<T> Drop for WatchReceiver<T> {
    fn drop(&mut self) {
        let mut state = self.shared.state.lock();
        state.n_receivers -= 1;
        let waker = state.waiting.remove(&self.id);
        drop(state);
        drop(waker);
    }
}

impl watch::Watch for SimWatch {
    type Sender<T: OptionalSend + OptionalSync> = WatchSender<T>;
    type Receiver<T: OptionalSend + OptionalSync> = WatchReceiver<T>;
    type Ref<'a, T: OptionalSend + 'a> = RwLockReadGuard<'a, T>;

    fn channel<T: OptionalSend + OptionalSync>(init: T) -> (WatchSender<T>, WatchReceiver<T>) {
        channel(init)
    }
}

impl<T: OptionalSend + OptionalSync> watch::WatchSender<SimWatch, T> for WatchSender<T> {
    fn send(&self, value: T) -> Result<(), watch::SendError<T>> {
        if self.0.state.lock().n_receivers == 0 {
            return Err(watch::SendError(value));
        }
        self.set(value);
        Ok(())
    }

    fn send_if_modified<F>(&self, modify: F) -> bool
    where
        F: FnOnce(&mut T) -> bool,
    {
        let modified = modify(&mut self.0.value.write());
        if modified {
            self.0.changed();
        }
        modified
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.look()
    }

    fn subscribe(&self) -> WatchReceiver<T> {
        self.listen()
    }
}

impl<T: OptionalSend + OptionalSync> watch::WatchReceiver<SimWatch, T> for WatchReceiver<T> {
    async fn changed(&mut self) -> Result<(), RecvError> {
        if self.wait().await { Ok(()) } else { Err(RecvError(())) }
    }

    fn borrow_watched(&self) -> RwLockReadGuard<'_, T> {
        self.look()
    }

    fn borrow_and_update(&mut self) -> RwLockReadGuard<'_, T> {
        self.seen = self.shared.state.lock().version;
        self.shared.value.read()
    }
}
