//! The connections that the steps of one start share.
//!
//! A start with a *head start* also opens every connection that its first row needs, beside its
//! first steps. Only a few starts of a worker get one: when many subtasks start together, they wait
//! for the processors and not for round trips, and they share answers that save these connections.

use std::time::Duration;

use dm_model::error::Retry;
use dm_mysql::{Connector, Purpose, Spares};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::config::ResolvedSubtask;

/// Each holds up to four connections to its source, and as many to its target.
static HEAD_STARTS: Semaphore = Semaphore::const_new(8);

/// After the binlog stream is open, a row that is waiting needs the definition of its target table.
const FIRST_ROW: Duration = Duration::from_secs(1);

/// Dropping it closes the connections that nobody has borrowed.
#[derive(Debug)]
pub(super) struct StartConnections {
    pub(super) source: Connector,
    pub(super) target: Connector,
    of_source: Spares,
    of_target: Spares,
    head_start: Mutex<Option<SemaphorePermit<'static>>>,
}

impl StartConnections {
    pub(super) fn new(subtask: &ResolvedSubtask) -> Self {
        let config = &subtask.config;
        let of_source = Spares::default();
        let of_target = Spares::default();
        let head_start = if config.mode.has_sync() { HEAD_STARTS.try_acquire().ok() } else { None };

        let connections = Self {
            source: Connector::new(&config.from, Purpose::SourceRead).with_spares(&of_source),
            target: Connector::new(&config.target, Purpose::Applier).with_spares(&of_target),
            of_source,
            of_target,
            head_start: Mutex::new(head_start),
        };
        if connections.has_head_start() {
            connections.open();
            connections.log_in_ahead(subtask);
        }

        connections
    }

    /// Without a head start, call it with the start slot, so that a start that waits for one keeps
    /// no connection.
    pub(super) fn open(&self) {
        self.of_source.open();
        self.of_target.open();
    }

    /// Opens the takeover's connection while the source has yet to answer.
    ///
    /// # Errors
    /// The login fails in a way that needs an operator, and must not be repeated.
    pub(super) async fn prepare_target(&self) -> dm_mysql::Result<()> {
        if !self.has_head_start() {
            return Ok(());
        }

        let prepared = async {
            let mut conn = self.target.borrow().await?;
            conn.facts().await?;
            conn.give_back().await;
            Ok::<_, dm_mysql::Error>(())
        };
        match prepared.await {
            Err(error) if error.retry() == Retry::Never => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    pub(super) fn close(&self) {
        self.of_source.close();
        match self.head_start.lock().take() {
            Some(_permit) => self.of_target.close_after(FIRST_ROW),
            None => self.of_target.close(),
        }
    }

    fn has_head_start(&self) -> bool {
        self.head_start.lock().is_some()
    }

    /// The first connection to each server is not among these, because it proves the password.
    fn log_in_ahead(&self, subtask: &ResolvedSubtask) {
        self.source.for_purpose(Purpose::Check).log_in_ahead();
        // One stream shows the identity of the binlog file, and the other is replicated.
        dm_feed::log::log_in_ahead(&self.source);
        dm_feed::log::log_in_ahead(&self.source);

        self.target.for_purpose(Purpose::Check).log_in_ahead();
        // The first applier.
        self.target.with_foreign_keys_as_configured().log_in_ahead();
        // The writer that publishes this source's tables for the others.
        if !subtask.others.rules().is_empty() {
            self.target.log_in_ahead();
        }
    }
}
