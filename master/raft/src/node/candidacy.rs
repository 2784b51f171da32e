//! Whether this node may be elected, and its side of [`early_election`].

use std::{
    io::ErrorKind,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

use super::Node;
use crate::{early_election, state_machine::Raft};

#[derive(Clone, Default)]
pub(super) struct Candidacy {
    abstains: Arc<AtomicBool>,
}

impl Candidacy {
    pub(super) async fn watch_leader(self, raft: Raft, me: u64, stop: CancellationToken) {
        stop.run_until_cancelled(early_election::run(raft, me, self)).await;
    }
}

impl early_election::Environment for Candidacy {
    fn may_stand(&self) -> bool {
        !self.abstains.load(Ordering::Relaxed)
    }

    async fn is_refused_by(&self, _node: u64, addr: &str) -> bool {
        TcpStream::connect(addr)
            .await
            .is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
    }
}

impl Node {
    /// Whether this node may be elected. If not, it still votes, and continues leading if it leads.
    pub fn may_stand(&self, may: bool) {
        self.shared.raft.runtime_config().elect(may);
        self.shared.candidacy.abstains.store(!may, Ordering::Relaxed);
    }
}
