//! A client's side of one connection to the target.

use std::{sync::Arc, time::Duration};

use dm_fence::session::RegisteredSession;
use dm_model::Epoch;

use super::{Reply, Request, SqlError, Target, requests::session_of};
use crate::{
    network::{self, Addr},
    runtime::timeout,
};

/// How long an answer is waited for before the connection counts as lost.
const WAIT_LIMIT: Duration = Duration::from_secs(3);

#[derive(Debug, Clone)]
pub struct Connection {
    from: Addr,
    pub id: u64,
}

impl Connection {
    pub async fn open(from: Addr) -> Option<Self> {
        let closed = Self { from, id: 0 };
        match closed.execute(Request::Connect).await {
            Ok(Reply::Connected(id)) => Some(Self { from, id }),
            Ok(_) | Err(_) => None,
        }
    }

    pub fn session(&self, epoch: Epoch, applier: Option<u16>) -> RegisteredSession {
        session_of(self.id, epoch, applier)
    }

    /// One request. No answer counts as a lost connection, too: it must not be used again.
    pub async fn execute(&self, request: Request) -> Result<Reply, SqlError> {
        let id = self.id;
        let act = move |target: Arc<Target>| target.execute(id, request);
        match timeout(WAIT_LIMIT, network::call(self.from, Addr::Target, act)).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) | Err(_) => Err(SqlError::Lost),
        }
    }
}
