//! What happens when a stream cannot apply a row or a DDL of some tables.

use std::time::Duration;

use dm_model::{Pauses, TableName, UnixMillis, error::Report};

use super::Coordinator;
use crate::table_stream::TableState;

/// How often a stream begins again for one table, to read the structure of a target that others change.
const MAX_RESTARTS: u32 = 3;
const PAUSES: Pauses = Pauses::new(Duration::from_millis(500), Duration::from_secs(60));

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RefusalKind {
    Row,
    /// A row whose key is in the target already.
    DuplicateKey,
    Ddl,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reaction {
    /// The stream begins again from what it has committed.
    Restart,
    Suspend(TableState),
    /// The task's `on-refused-row` or `on-refused-ddl` decides.
    AsConfigured,
}

/// The tries for one table since it was last in the main stream, or since its target has changed.
#[derive(Debug)]
pub(super) struct Retries {
    n_restarts: u32,
    pauses: Pauses,
    /// From when to when the table waits.
    wait: (UnixMillis, UnixMillis),
}

impl Retries {
    /// A clock that was set back ends the wait.
    pub(super) fn is_due(&self, now: UnixMillis) -> bool {
        !(self.wait.0..self.wait.1).contains(&now)
    }
}

impl Coordinator {
    pub fn on_refusal(&mut self, table: &TableName, kind: RefusalKind, report: &Report, now: UnixMillis) -> Reaction {
        let is_merged = self.target_of(table).is_some_and(|target| self.merged_targets().contains(&target));
        if !self.config.merges.is_sharded || !is_merged {
            return Reaction::AsConfigured;
        }
        let retries =
            self.retries.entry(table.clone()).or_insert(Retries { n_restarts: 0, pauses: PAUSES, wait: (now, now) });
        match kind {
            RefusalKind::DuplicateKey => {
                let pause_ms = i64::try_from(retries.pauses.after_failure().as_millis()).unwrap_or_default();
                retries.wait = (now, UnixMillis(now.0.saturating_add(pause_ms)));
                Reaction::Suspend(TableState::DuplicateKey(Box::new(report.clone())))
            }
            RefusalKind::Row if retries.n_restarts < MAX_RESTARTS => {
                retries.n_restarts += 1;
                Reaction::Restart
            }
            RefusalKind::Row | RefusalKind::Ddl => Reaction::AsConfigured,
        }
    }
}
