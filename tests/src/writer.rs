//! Clients that write to a source in the background until a test stops them. Each test brings its
//! own statements.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use tokio::task::JoinHandle;

use crate::wait;

/// How long the clients may take for some more changes on a busy machine.
const LIMIT: Duration = Duration::from_secs(120);

/// Dropping it tells the clients to stop.
#[derive(Debug, Default)]
pub struct Writer {
    control: WriterControl,
    clients: Vec<JoinHandle<Result<()>>>,
}

/// What a client shares with its test.
#[derive(Debug, Clone, Default)]
pub struct WriterControl {
    is_stopped: Arc<AtomicBool>,
    n_done: Arc<AtomicU64>,
}

impl Writer {
    /// Starts one client.
    pub fn spawn<F: Future<Output = Result<()>> + Send + 'static>(
        client: impl FnOnce(WriterControl) -> F,
    ) -> Self {
        let mut writer = Self::default();
        writer.add(client);
        writer
    }

    /// Starts a further client.
    pub fn add<F: Future<Output = Result<()>> + Send + 'static>(
        &mut self,
        client: impl FnOnce(WriterControl) -> F,
    ) {
        self.clients.push(tokio::spawn(client(self.control.clone())));
    }

    /// The changes that the clients have counted.
    pub fn n_done(&self) -> u64 {
        self.control.n_done.load(Ordering::Relaxed)
    }

    /// Waits until the clients have made this many further changes.
    ///
    /// # Errors
    /// A client has ended, or they take too long.
    pub async fn go_on(&self, n_more: u64) -> Result<()> {
        let goal = self.n_done() + n_more;
        wait::until("the writer", LIMIT, || async {
            ensure!(!self.clients.iter().any(JoinHandle::is_finished), "a client has ended");
            Ok((self.n_done() >= goal).then_some(()))
        })
        .await
    }

    /// Stops the clients. Then everything that they wrote is committed. Returns the number of
    /// changes.
    ///
    /// # Errors
    /// A client has failed.
    pub async fn stop(mut self) -> Result<u64> {
        self.control.is_stopped.store(true, Ordering::Relaxed);
        for client in std::mem::take(&mut self.clients) {
            client.await.context("a client panicked")??;
        }
        Ok(self.n_done())
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.control.is_stopped.store(true, Ordering::Relaxed);
    }
}

impl WriterControl {
    pub fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Relaxed)
    }

    pub fn count_change(&self) {
        self.n_done.fetch_add(1, Ordering::Relaxed);
    }
}
