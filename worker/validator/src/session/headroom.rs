//! Lifts the budget of scans while the servers that they read have headroom
//! (internals/validation.md, "Budget").
//!
//! The job runs only during a first pass with the default budget, which would otherwise take longer
//! than the full copy.

use std::collections::BTreeSet;

use crate::{error::Result, job::Job, pace::Pace, subtask::OWN};

/// Restores the budget when the job is aborted.
struct RestoreBudget<'a>(&'a Pace);

/// Runs until it is aborted.
pub(crate) async fn run(job: Job) -> Result<()> {
    let subtask = &job.context.subtask;
    let lift = RestoreBudget(&job.context.scan_pace);
    let mut source_idxs = BTreeSet::from([OWN]);
    // The scan of a merged table's first shard also reads the sources of the other shards.
    for entry in job.context.catalog().tables.values().filter(|entry| entry.leads_group()) {
        source_idxs.extend(entry.group.iter().map(|shard| shard.source_idx));
    }

    let sources: Vec<_> =
        source_idxs.into_iter().map(|idx| subtask.source(idx).scan_from()).collect();
    let report = |has_headroom| lift.0.set_lifted(has_headroom);
    subtask.headroom.watch(&sources, &subtask.config.target, &subtask.limiter, report).await
}

impl Drop for RestoreBudget<'_> {
    fn drop(&mut self) {
        self.0.set_lifted(false);
    }
}
