//! Orders of operators about placement: which workers must be empty, and whether loads are
//! balanced.
//!
//! These Raft commands only store the setting; the leader's scheduler then moves the sources.

use std::sync::Arc;

use dm_model::WorkerName;
use serde::{Deserialize, Serialize};

use super::{StateUpdate, Transition};
use crate::{Rejection, Reply};

/// `drain-worker`. It also holds after a restart of the worker, until it is cancelled or the worker
/// is removed from the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetDrained {
    pub worker: WorkerName,
    pub drained: bool,
}

/// `rebalance on` and `off`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetRebalancing {
    pub enabled: bool,
}

impl Transition for SetDrained {
    fn subject(&self) -> String {
        format!("{} {}", self.worker, self.drained)
    }

    fn apply(self, change: &mut StateUpdate<'_>) -> Result<Reply, Rejection> {
        let Some(worker) = Arc::make_mut(&mut change.state.workers).get_mut(&self.worker) else {
            return Err(Rejection::WorkerUnknown { name: self.worker });
        };

        if worker.drained != self.drained {
            worker.drained = self.drained;
            change.touched.workers.insert(self.worker);
        }

        Ok(Reply::Done)
    }
}

impl Transition for SetRebalancing {
    fn subject(&self) -> String {
        self.enabled.to_string()
    }

    fn apply(self, change: &mut StateUpdate<'_>) -> Result<Reply, Rejection> {
        if change.state.cluster.rebalancing_off == self.enabled {
            Arc::make_mut(&mut change.state.cluster).rebalancing_off = !self.enabled;
            change.touched.cluster = true;
        }
        Ok(Reply::Done)
    }
}
