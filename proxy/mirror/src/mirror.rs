//! Obeys the leader's orders. A proxy has at most one mirror, and keeps its result until the next
//! one starts.
//!
//! The leader repeats its `MirrorOrder` to keep the mirror running and to fetch the results so far,
//! and sets `finish` in the last one.

use std::io;

use dm_proto::proxy::{MirrorOrder, MirrorResult};
use dm_proxy_sessions::Handle;
use tokio::sync::Mutex;

use crate::{catalog, run::Run, tap::Tap};

/// Starts and ends the mirrors of one proxy. Dropping it ends the one that is running.
pub struct Mirror {
    tap: Tap,
    sessions: Handle,
    last: Mutex<Option<Run>>,
}

/// Why a mirror has not started. A message continues a sentence about the proxy.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("it does not know this mirror, because it was restarted or has started another one")]
    Unknown,
    #[error("it is in a cutover, or serves nobody")]
    NotForwarding,
    #[error("it cannot start a thread")]
    Thread(#[source] io::Error),
}

impl Mirror {
    /// The sessions of `sessions` must have the recorders of `tap`.
    pub fn new(tap: Tap, sessions: Handle) -> Self {
        Self { tap, sessions, last: Mutex::default() }
    }

    /// Starts, continues or finishes a mirror, and returns what it has measured since its start. An
    /// order may be repeated. One for a mirror that has ended only returns its result.
    ///
    /// # Errors
    /// The order is for a new mirror, which cannot start. The last one is unaffected.
    pub async fn obey(&self, order: MirrorOrder) -> Result<MirrorResult, Error> {
        let rules = order.catalog.map(catalog::rules);
        let mut last = self.last.lock().await;
        if let Some(run) = last.as_ref().filter(|run| run.id == order.id) {
            run.renew(rules);
            if order.finish {
                run.finish().await;
            }
            return Ok(run.result());
        }

        if order.finish {
            return Err(Error::Unknown);
        }

        let rules = rules.ok_or(Error::Unknown)?;
        let side = self.sessions.steady_side().ok_or(Error::NotForwarding)?;
        let run = Run::start(order.id, order.percent, rules, &self.tap, &self.sessions, side)
            .map_err(Error::Thread)?;

        Ok(last.insert(run).result())
    }
}
