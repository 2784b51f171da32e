//! Where a migration stands, derived from all of its cutover records.
//!
//! The newest record alone does not say that. An attempt that was refused or undone has moved
//! nothing, so the primary and the late writes are those of the last record that has passed its
//! commit point.

use std::sync::Arc;

use dm_cutover_machine::LateWrites;
use dm_model::TaskName;

use crate::{State, record::CutoverRecord};

/// The cutovers and rollbacks of one task that count now.
#[derive(Debug, Clone, Copy)]
pub struct Standing<'a> {
    /// The last one that has passed its commit point. A discard may have taken it back since.
    pub decided: Option<&'a Arc<CutoverRecord>>,
    /// A later one, which is running, was refused, or was undone.
    pub attempt: Option<&'a Arc<CutoverRecord>>,
}

impl<'a> Standing<'a> {
    /// `task` is the name that operators use, also for a rollback.
    pub fn of(state: &'a State, task: &TaskName) -> Self {
        let records = state.cutovers().filter(|record| record.subject() == task);
        let decided = records
            .filter(|record| record.cutover.commit_point.is_some())
            .max_by_key(|record| record.cutover.id);
        let attempt = state.last_move(task).filter(|last| last.cutover.commit_point.is_none());

        Self { decided, attempt }
    }

    /// Whether `record` says which server is the primary.
    pub fn is_decided_by(&self, record: &CutoverRecord) -> bool {
        self.decided.is_some_and(|decided| decided.cutover.id == record.cutover.id)
    }

    /// The late writes of `record`, which matter only until the application moves again.
    pub fn late_writes(&self, record: &CutoverRecord) -> Option<LateWrites> {
        match record.cutover.late_writes() {
            Some(LateWrites::Found) if !self.is_decided_by(record) => Some(LateWrites::Obsolete),
            own => own,
        }
    }
}
