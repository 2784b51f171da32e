//! The position of a command in the log, the time at which it was proposed, and the client's
//! request that it belongs to.

use std::fmt;

use dm_model::{Revision, UnixMillis};
use serde::{Deserialize, Serialize};

/// The index and time at which a command is applied, and for which client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EntryMetadata {
    /// The entry's index in the Raft log. Must be above the last applied one.
    pub index: Revision,
    pub time: UnixMillis,
    pub client: Option<ClientSeq>,
}

impl EntryMetadata {
    pub fn new(index: Revision, time: UnixMillis) -> Self {
        Self { index, time, client: None }
    }
}

/// Identifies a client. The client chooses it: a UUID, or a process's name with a random part. At
/// most [`MAX_CLIENT_ID_BYTES`](crate::state::clients::MAX_CLIENT_ID_BYTES) bytes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClientId(pub String);

impl fmt::Display for ClientId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Identifies a request of a client when it is repeated. `seq` starts at 1 and grows by one with
/// each request.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClientSeq {
    pub client: ClientId,
    pub seq: u64,
}
