//! What this process knows while it leads: who is heard, what workers report, why sources were placed where they are.
//!
//! In memory only, and only for one leadership. A new leader learns it again from the workers. The leader's duties are
//! in [`leader`](crate::leader).

pub(crate) mod observation;
pub mod placements;
pub mod progress;
pub mod proxies;
pub mod report;
pub mod sessions;
pub mod statuses;
pub(crate) mod subtask_status;
pub(crate) mod task_state;

use dm_raft::node::LeaderToken;
use dm_runtime::clock;
use dm_state::{Command, State, scheduler::Millis};
use tokio_util::sync::CancellationToken;

use self::{placements::Placements, progress::ProgressQueue, proxies::Proxies, sessions::Sessions, statuses::Statuses};
use crate::{
    cluster::{AppliedCommand, Cluster},
    error::Error,
};

/// What this process knows during one leadership.
pub struct LeaderState {
    pub token: LeaderToken,
    pub cluster: Cluster,
    pub sessions: Sessions,
    pub statuses: Statuses,
    pub placements: Placements,
    pub progress: ProgressQueue,
    pub statements: dm_statement_check::Jobs,
    pub proxies: Proxies,
    pub cancel: CancellationToken,
}

impl LeaderState {
    pub async fn propose(&self, command: Command) -> Result<AppliedCommand, Error> {
        self.cluster.propose_as(self.token, command).await
    }

    /// The state with everything that was committed before this call.
    pub async fn read(&self) -> Result<State, Error> {
        self.cluster.read().await
    }
}

/// The leader's monotonic clock.
pub fn now() -> Millis {
    Millis(clock::monotonic_ms())
}
