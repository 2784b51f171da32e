//! A Tokio runtime for one part of a process, which other parts cannot occupy.
//!
//! It has its own worker threads, timers, sockets and blocking pool, and lasts as long as its
//! owner. [`isolated`](crate::isolated) does the same for the duration of one future.

pub mod priority;

use std::{io, panic::AssertUnwindSafe, thread, time::Duration};

use tokio::runtime::{Builder, Handle, Runtime};
use tokio_util::context::TokioContext;

/// How long a drop waits for a task that is computing.
const STOP_LIMIT: Duration = Duration::from_millis(500);

/// Dropping this cancels all tasks, and blocks until they are dropped, for half a second at most.
/// The process may then exit without running a library's static destructors while a task still uses
/// that library.
#[derive(Debug)]
pub struct Threads {
    handle: Handle,
    /// `None` only during the drop.
    runtime: Option<Runtime>,
}

impl Threads {
    /// Starts `n_threads` worker threads called `name`.
    ///
    /// # Errors
    /// The operating system refuses threads or file descriptors.
    pub fn start(name: &str, n_threads: usize) -> io::Result<Self> {
        build(name, n_threads).map(Self::of)
    }

    /// As [`Self::start`], but each thread [raises its priority](priority::raise).
    ///
    /// # Errors
    /// As [`Self::start`].
    pub fn start_preferred(name: &str, n_threads: usize) -> io::Result<Self> {
        build_with(Builder::new_multi_thread().on_thread_start(priority::raise), name, n_threads)
            .map(Self::of)
    }

    fn of(runtime: Runtime) -> Self {
        Self { handle: runtime.handle().clone(), runtime: Some(runtime) }
    }

    /// Spawns tasks on these threads. A task that is spawned after the drop is cancelled at once.
    pub fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Binds the tasks, sockets and timers that `future` creates to these threads. The caller still
    /// polls `future` itself, and cancels it by dropping it.
    pub fn host<F: Future>(&self, future: F) -> TokioContext<F> {
        TokioContext::new(future, self.handle.clone())
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        let stop = || {
            if let Some(runtime) = self.runtime.take() {
                runtime.shutdown_timeout(STOP_LIMIT);
            }
        };

        // Tokio refuses to wait on a thread that belongs to another runtime.
        let has_waited =
            thread::scope(|scope| thread::Builder::new().spawn_scoped(scope, stop).is_ok());
        if !has_waited && let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

pub(crate) fn build(name: &str, n_threads: usize) -> io::Result<Runtime> {
    build_with(&mut Builder::new_multi_thread(), name, n_threads)
}

fn build_with(builder: &mut Builder, name: &str, n_threads: usize) -> io::Result<Runtime> {
    let build = AssertUnwindSafe(|| {
        builder.worker_threads(n_threads).thread_name(name).enable_all().build()
    });
    // Tokio panics if it gets no thread.
    std::panic::catch_unwind(build).unwrap_or_else(|_| Err(io::ErrorKind::WouldBlock.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_hosted_future_spawns_on_the_threads_until_they_are_dropped() {
        let threads = Threads::start("hosts", 1).unwrap();
        let name = || thread::current().name().map(str::to_owned);
        let found = threads.host(async { tokio::spawn(async move { name() }).await }).await;
        assert_eq!(found.unwrap().as_deref(), Some("hosts"));

        let endless = threads.handle().spawn(std::future::pending::<()>());
        drop(threads);
        assert!(endless.await.unwrap_err().is_cancelled());
    }
}
