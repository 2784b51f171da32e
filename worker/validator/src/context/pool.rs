//! Keeps connections between two pieces of work, because a login takes a dozen round trips and a
//! piece only a few.

use std::sync::{Arc, OnceLock};

use futures::future::try_join_all;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{
    error::Result,
    servers::{IDLE_LIMIT, Servers, Sources},
    subtask::Subtask,
};

pub(crate) struct Pool {
    subtask: Arc<Subtask>,
    /// For each source, the UUID of the server that the first connection reached. A binlog position
    /// is valid only on that server, so all later connections must reach it too.
    source_uuids: Arc<[OnceLock<String>]>,
    /// The unused connections, each set with the time at which it was put back. The newest is last.
    idle: Mutex<Vec<(Instant, Servers)>>,
}

impl Pool {
    pub(super) fn new(subtask: Arc<Subtask>) -> Self {
        let n_sources = 1 + subtask.peers.len();
        Self {
            subtask,
            source_uuids: vec![OnceLock::new(); n_sources].into(),
            idle: Mutex::default(),
        }
    }

    /// Logs in to the target for all parallel scans at once, so that they do not pay for it one
    /// after another.
    pub(crate) async fn fill(&self) -> Result<()> {
        let logins = (0..self.subtask.parallelism()).map(|_| Servers::connect(self.new_sources()));
        for servers in try_join_all(logins).await? {
            self.put_back(servers);
        }
        Ok(())
    }

    /// The connections that were used last, or new ones. Preferring the newest lets a surplus
    /// expire.
    pub(crate) async fn take(&self) -> Result<Servers> {
        self.close_expired();
        let newest = self.idle.lock().pop();
        match newest {
            Some((_, servers)) => Ok(servers),
            None => Servers::connect(self.new_sources()).await,
        }
    }

    /// Keeps connections whose last query has succeeded.
    pub(crate) fn put_back(&self, mut servers: Servers) {
        // The next user would otherwise deduct this latency from work that did not include it.
        let _discarded = servers.take_latency();
        self.idle.lock().push((Instant::now(), servers));
    }

    /// Closes the connections that have been unused for [`IDLE_LIMIT`].
    pub(crate) fn close_expired(&self) {
        self.idle.lock().retain(|(since, _)| since.elapsed() < IDLE_LIMIT);
    }

    /// Connections to the sources that are opened at their first use, and never come from the pool.
    ///
    /// After a failover, an old connection may still lead to the former primary. Only a new one
    /// reveals that the source's address now belongs to another server.
    pub(crate) fn new_sources(&self) -> Sources {
        Sources::new(Arc::clone(&self.subtask), Arc::clone(&self.source_uuids))
    }
}
