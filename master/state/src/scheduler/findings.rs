//! What the workers' probes of the sources and targets have shown. `reach.rs` computes these
//! findings in each review; the scheduler and `list-member` read them.

use std::collections::{BTreeMap, BTreeSet};

use dm_model::{SourceId, WorkerName};

/// The result of one review. The default knows nothing, and changes no placement.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Findings {
    /// Whether a standby exists, for each source whose subtasks need a database server.
    pub standbys: BTreeMap<SourceId, Standby>,
    pub(crate) workers: BTreeMap<WorkerName, Fitness>,
    /// The workers that are less than suitable for a source.
    pub(crate) suitabilities: BTreeMap<SourceId, BTreeMap<WorkerName, Suitability>>,
    /// The sources that may leave their owner now.
    pub(crate) cut_off: BTreeMap<SourceId, CutOff>,
    /// Workers that a source had to leave recently. Balancing gives them none.
    pub(crate) on_probation: BTreeSet<WorkerName>,
}

impl Findings {
    /// Whether a move that is not urgent may be waiting for a worker's first probe.
    pub fn awaits_probes(&self) -> bool {
        self.suitabilities
            .values()
            .flatten()
            .any(|(_, suitability)| *suitability == Suitability::Awaited)
    }

    /// An offline worker is not checked.
    pub fn worker(&self, name: &WorkerName) -> Fitness {
        self.workers.get(name).cloned().unwrap_or(Fitness::NotChecked)
    }
}

/// Whether a worker can log in to the servers that it probes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fitness {
    Healthy,
    /// It fails where another worker succeeds, for this reason.
    Unhealthy(String),
    /// Nothing is proven either way. That includes a server that no worker can reach.
    NotChecked,
}

/// Whether another worker could take a source over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standby {
    /// One has logged in to all servers of the source.
    Usable,
    /// No other worker accepts sources, or each is cut off from one of the servers.
    Missing,
    NotChecked,
}

/// Whether a worker should get a source, from the best to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Suitability {
    /// Nothing is known against it.
    Suitable,
    /// Its first probe is under way. A move that is not urgent waits for the outcome.
    Awaited,
    /// It fails where another worker succeeds, and gets the source only as the last resort.
    Failing,
}

/// The owner of a source cannot log in to one of its servers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CutOff {
    pub(crate) owner: WorkerName,
    pub(crate) reason: String,
    /// The workers that have logged in to that server since, and so may get the source.
    pub(crate) successors: BTreeSet<WorkerName>,
}
