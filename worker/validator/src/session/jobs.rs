//! The running jobs of a validator session. Removing a job aborts it, and its remaining events no
//! longer count.
//!
//! A job is a Tokio task that reports to the session. `Follower` compares the rows that the binlog
//! changes. `Scan` compares a whole table, as part of a pass. `Recheck` compares rows that differed
//! earlier, and `Repair` rewrites them in the target. `TargetWatch` reads the target's binlog.
//! `Bundle` scans many small tables at once, and `Headroom` measures the servers' load.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use dm_model::TableName;
use tokio::{sync::mpsc, time::Instant};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    context::{Context, Cost},
    error::Result,
    job::{Event, Job, JobId},
};

/// An event may hold thousands of differences.
const MAX_QUEUED_EVENTS: usize = 4;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum JobKind {
    Follower,
    Scan {
        table: TableName,
        pass: u64,
    },
    /// A table whose scan is stopped leaves `tables`, and what the job reports about it no longer
    /// counts.
    Bundle {
        tables: BTreeSet<TableName>,
        pass: u64,
    },
    Headroom,
    Recheck,
    Repair,
    TargetWatch,
}

pub(super) struct Jobs {
    /// The next job is a clone of it.
    next: Job,
    events: mpsc::Receiver<(JobId, Event)>,
    running: BTreeMap<JobId, (JobKind, AbortOnDropHandle<()>)>,
}

impl Jobs {
    pub(super) fn new(context: Arc<Context>) -> Self {
        let (events_tx, events) = mpsc::channel(MAX_QUEUED_EVENTS);
        Self {
            next: Job {
                id: 0,
                began_at: Instant::now(),
                is_requested: false,
                is_rescan: false,
                cost: Cost::default(),
                context,
                events: events_tx,
            },
            events,
            running: BTreeMap::new(),
        }
    }

    pub(super) fn spawn<F>(&mut self, kind: JobKind, work: impl FnOnce(Job) -> F)
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        self.next.began_at = Instant::now();
        self.next.cost = Cost::default();
        self.running.insert(self.next.id, (kind, self.next.clone().spawn(work)));
        self.next.id += 1;
    }

    /// Cancel safe.
    pub(super) async fn next_event(&mut self) -> Option<(JobId, Event)> {
        self.events.recv().await
    }

    /// `None` if the job was removed.
    pub(super) fn kind(&self, id: JobId) -> Option<&JobKind> {
        self.running.get(&id).map(|(kind, _)| kind)
    }

    pub(super) fn has(&self, wanted: &JobKind) -> bool {
        self.running.values().any(|(kind, _)| kind == wanted)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.running.is_empty()
    }

    pub(super) fn n_scans(&self) -> usize {
        self.running
            .values()
            .filter(|(kind, _)| matches!(kind, JobKind::Scan { .. } | JobKind::Bundle { .. }))
            .count()
    }

    /// The pass in which the table's running scan began.
    pub(super) fn pass_of_scan(&self, name: &TableName) -> Option<u64> {
        self.running.values().find_map(|(kind, _)| match kind {
            JobKind::Scan { table, pass } => (table == name).then_some(*pass),
            JobKind::Bundle { tables, pass } => tables.contains(name).then_some(*pass),
            JobKind::Follower
            | JobKind::Headroom
            | JobKind::Recheck
            | JobKind::Repair
            | JobKind::TargetWatch => None,
        })
    }

    pub(super) fn retain(&mut self, keep: impl Fn(&JobKind) -> bool) {
        self.running.retain(|_, (kind, _)| keep(kind));
    }

    pub(super) fn stop_scans(&mut self, is_affected: impl Fn(&TableName) -> bool) {
        self.running.retain(|_, (kind, _)| match kind {
            JobKind::Scan { table, .. } => !is_affected(table),
            JobKind::Bundle { tables, .. } => {
                tables.retain(|table| !is_affected(table));
                !tables.is_empty()
            }
            JobKind::Follower
            | JobKind::Headroom
            | JobKind::Recheck
            | JobKind::Repair
            | JobKind::TargetWatch => true,
        });
    }
}
