//! Establishes that the target has the sources' rows: the checklist's item Data ([`check`]), and
//! the [`Drain`] in the outage.
//!
//! In mode `full` a source's validator makes a pass over all tables, compares every changed row,
//! and reads the target's binlog for other writers. A cutover makes it urgent: it then runs in that
//! mode without a load limit, and reports promptly. This module reads those results, and the rows
//! of reference tables. An idle subtask is paused or finished; a worker compares it on request.
//!
//! A table's result is *current* if its scan has ended, every later change of the source was
//! compared, and no other writer may have changed the target table since. The *ends* are the
//! locations at which the sources' binlogs ended at some moment. The proof is complete when
//! replication has applied everything up to the ends under the write block, and every table has a
//! current result without a difference.

mod columns;
mod copies;
pub(crate) mod counters;
mod data;
mod drain;
mod goal;
mod inheritance;
mod lag;
mod membership;
mod problem;
mod rescans;
mod results;
mod rollout;
mod spot_check;
mod unindexed;
mod urgency;
mod validator;

use dm_proto::pb;
use dm_shard::LockView;

pub(crate) use self::results::is_proven;
pub use self::{
    data::{Data, check},
    drain::{Drain, Uncompared},
    goal::Effort,
    inheritance::inheritance,
    lag::wait_until_applied,
    problem::{loses_rows, outlasts_validation},
    unindexed::{compare_postponed, postpone_if_scanned},
    urgency::{keep_urgent, recompare_unlogged, request_pass},
};
use crate::{Failure, Result, Source};

/// What the proof needs from the cluster.
pub trait TaskStatus: Sync {
    /// The task's `query-status`. It is polled in the outage, so it must be local and cheap.
    fn status(&self) -> impl Future<Output = pb::QueryStatusListResponse> + Send;

    /// The task's shard-DDL locks. It is polled like the status.
    fn locks(&self) -> Vec<LockView>;

    /// Has a worker complete the unfinished pass of an idle subtask, or else a new one.
    fn compare_idle(&self, source: &Source) -> impl Future<Output = Result<()>> + Send;
}

/// The failure of [`TaskStatus::compare_idle`] if the worker reports `reason`.
pub fn not_compared(source: &Source, reason: String) -> Failure {
    problem::ProofProblem::NotValidated { side: source.side(), missing: reason }.into()
}
