//! The input of a validator: the subtask whose source tables it compares with the target.

use std::sync::Arc;

use dm_config::SubtaskConfig;
use dm_feed::row_permits::RowPermits;
use dm_model::{Epoch, Location};
use dm_rules::OtherSources;
use dm_throttle::{Headroom, Limiter};

/// The index of the subtask's own source. Peers follow it.
pub(crate) const OWN: usize = 0;

#[derive(Debug, Clone)]
pub struct Subtask {
    pub config: SubtaskConfig,
    /// The task's other subtasks. Their sources are read only for merged tables.
    pub peers: Vec<Arc<SubtaskConfig>>,
    /// The rules of all other sources in the task file, including those without a subtask.
    pub others: OtherSources,
    /// The worker's fencing token. Results are stored only until a validator with a newer one has
    /// started.
    pub epoch: Epoch,
    pub replication: Replication,
    /// Whether replication changes child rows itself, and so may have skipped a cascade.
    pub applies_cascades: bool,
    /// The relay log of the subtask's own source.
    pub relay: dm_relay::Relay,
    /// Limits the rows and bytes that are read from the sources.
    pub limiter: Limiter,
    /// Lets the first pass exceed the default budget.
    pub headroom: Headroom,
    /// Limits the memory for large rows. It is shared with replication.
    pub row_permits: RowPermits,
}

/// How changes of the source reach the target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Replication {
    /// Replication applies them.
    Running,
    /// Changes are not replicated. The target is a copy as of this location, which is empty if the
    /// source has no binlog.
    CopyOnly(Location),
    /// Replication does not run, and the caller knows that the source takes no writes.
    Idle,
}

impl Subtask {
    pub(crate) fn source(&self, source_idx: usize) -> &SubtaskConfig {
        source_idx.checked_sub(1).map_or(&self.config, |peer_idx| &*self.peers[peer_idx])
    }

    pub(crate) fn is_replicating(&self) -> bool {
        self.replication == Replication::Running
    }

    /// How many chunks may be compared at once.
    pub(crate) fn parallelism(&self) -> usize {
        self.config.validate.worker_count.clamp(1, 64) as usize
    }
}
