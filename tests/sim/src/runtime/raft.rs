//! The executor as openraft's runtime. Channels are tokio's where they need neither its scheduler
//! nor chance; its watch wakes waiters in an order drawn from the operating system, so there is one
//! of our own.

use std::{
    fmt,
    future::Future,
    io,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use openraft::{AsyncRuntime, OptionalSend};
use openraft_rt_tokio::{TokioMpsc, TokioMutex, TokioOneshot};
use tokio::sync::oneshot;

use super::{
    Elapsed, SimInstant, SimWatch, Sleep, Timeout, sleep, sleep::timeout_at, sleep_until, spawn,
    timeout,
};
use crate::rng::Shared;

#[derive(Debug)]
pub struct SimRuntime;

/// A task's result. Dropping it lets the task go on.
#[derive(Debug)]
pub struct Task<T>(oneshot::Receiver<T>);

/// The task's process was killed before it ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Killed;

impl fmt::Display for Killed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("process was killed")
    }
}

impl<T> Task<T> {
    pub(super) fn new(result: oneshot::Receiver<T>) -> Self {
        Self(result)
    }
}

impl<T> Future for Task<T> {
    type Output = Result<T, Killed>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(cx).map(|result| result.map_err(|_| Killed))
    }
}

impl AsyncRuntime for SimRuntime {
    type JoinError = Killed;
    type JoinHandle<T: OptionalSend + 'static> = Task<T>;
    type Sleep = Sleep;
    type Instant = SimInstant;
    type TimeoutError = Elapsed;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = Timeout<T>;
    type ThreadLocalRng = Shared;
    type Mpsc = TokioMpsc;
    type Watch = SimWatch;
    type Oneshot = TokioOneshot;
    type Mutex<T: OptionalSend + 'static> = TokioMutex<T>;

    fn spawn<T>(future: T) -> Task<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        spawn(future)
    }

    fn sleep(span: Duration) -> Sleep {
        sleep(span)
    }

    fn sleep_until(deadline: SimInstant) -> Sleep {
        sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(span: Duration, future: F) -> Timeout<F> {
        timeout(span, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: SimInstant,
        future: F,
    ) -> Timeout<F> {
        timeout_at(deadline, future)
    }

    fn is_panic(_: &Killed) -> bool {
        false
    }

    fn thread_rng() -> Shared {
        Shared
    }

    fn new(_: usize) -> Self {
        Self
    }

    /// Only for openraft's own tests of runtimes; runs use [`super::run`].
    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        futures::executor::block_on(future)
    }

    fn spawn_blocking<F, T>(work: F) -> impl Future<Output = Result<T, io::Error>> + Send
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        let result = work();
        async move { Ok(result) }
    }
}
