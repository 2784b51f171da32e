//! Workers and their sessions.

use dm_model::{Revision, SessionId, UnixMillis, WorkerName};
use serde::{Deserialize, Serialize};

/// A registered worker, alive or not.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Worker {
    pub name: WorkerName,
    /// The advertised address it registered with.
    pub addr: String,
    pub registered: Revision,
    /// Its live session. `None` means DM's stage `offline`.
    pub session: Option<SessionId>,
    /// An operator has ordered it to be empty: it gets no sources, and those that it has move away.
    pub drained: bool,
    /// The leader removes it once it is offline; see [`crate::scheduler::Departures`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ephemeral: bool,
}

/// The lease of one worker process with the leader, renewed by heartbeats. Sessions that have ended
/// are removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Session")]
pub struct WorkerSession {
    pub id: SessionId,
    pub worker: WorkerName,
    /// Every start of the worker process has a new one. It is the token of the worker's port, so it
    /// is never displayed.
    pub instance_uuid: String,
    pub addr: String,
    /// The worker program's version text.
    pub version: String,
    pub opened_at: UnixMillis,
    /// How long it may be silent, in milliseconds; 0: as long as the cluster says.
    pub keepalive_ms: u64,
}
