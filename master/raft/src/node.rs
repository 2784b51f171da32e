//! One node of the Raft group, as the master process uses it.
//!
//! Owns the store, Raft, the service for peers, and the tasks beside them. Cheap to clone; all
//! clones are the same node. It proposes nothing by itself except the registration of masters: its
//! own, and that of a master that asks to join. [`ProposeError`] says why a command has failed;
//! [`Node::fatal`] returns when the node cannot continue.

mod backup;
mod candidacy;
mod disk_watch;
mod health;
mod identity;
mod leadership;
mod log_compaction;
mod members;
pub mod options;
mod propose;
mod register;
mod removed;
mod start;
mod statistics;
#[cfg(test)]
mod tests;
mod transfer;
mod voters;

use std::{sync::Arc, time::Duration};

use dm_model::Revision;
use dm_state::State;
use openraft::async_runtime::watch::WatchReceiver as _;
use parking_lot::Mutex;
use tokio::{
    sync::{broadcast, watch},
    task::JoinHandle,
};
use tokio_util::sync::CancellationToken;

pub use self::{
    health::{Agreement, Alarm},
    leadership::{LeaderHint, LeaderToken, Leadership},
    members::RaftMember,
    options::{InitialCluster, Listen, NodeOptions, NodeStart, Profile, SnapshotLimits},
    propose::{Committed, ProposeError},
    removed::Standing,
    statistics::NodeStats,
    transfer::{Transfer, TransferError},
};
pub use crate::disk::DiskLimits;
use crate::{
    disk::Disk,
    error::Error,
    network::{Peers, server::PeerService},
    state_machine::{AppliedState, Raft, StateChange},
};

/// Time each task has to end at a shutdown.
const SHUTDOWN: Duration = Duration::from_millis(300);

/// This master's part in the Raft group.
#[derive(Clone)]
pub struct Node {
    shared: Arc<Shared>,
}

struct Shared {
    raft: Raft,
    proposals: propose::batch::Queue,
    service: PeerService,
    peers: Arc<Peers>,
    applied: Arc<AppliedState>,
    disk: Arc<Disk>,
    health: Arc<health::GroupHealth>,
    candidacy: candidacy::Candidacy,
    /// Set by a background task that has found a reason why this node must stop.
    broken: watch::Receiver<Option<Arc<Error>>>,
    leadership: watch::Receiver<Leadership>,
    standing: watch::Receiver<Standing>,
    profile: Profile,
    timeout: Duration,
    peer_addr: std::net::SocketAddr,
    stop: CancellationToken,
    tasks: Mutex<Vec<JoinHandle<()>>>,
}

impl Node {
    /// Opens the store and takes part in the cluster to which it belongs. An empty store is first
    /// assigned to one, as [`NodeOptions::start`] says. Returns when the node runs, which is before
    /// there is a leader.
    ///
    /// Raft, the state machine and the connections to peers stay on the runtime of this call. The
    /// other methods may be called from any runtime.
    pub async fn open(options: NodeOptions) -> Result<Self, Error> {
        start::open(options).await
    }

    pub fn node_id(&self) -> u64 {
        self.shared.peers.identity().node_id
    }

    /// The id of the Raft group. It survives changes of membership, but not a disaster recovery.
    pub fn group_id(&self) -> &str {
        &self.shared.peers.identity().cluster_id
    }

    /// Cluster, node and store, as they are on disk.
    #[cfg(test)]
    pub(crate) fn identity(&self) -> &crate::log_store::StoreIdentity {
        self.shared.peers.identity()
    }

    /// The address on which the service for peers listens.
    pub fn peer_addr(&self) -> std::net::SocketAddr {
        self.shared.peer_addr
    }

    /// The state as it is applied here. It may be behind; [`Node::read`] is not. Cheap: a clone
    /// shares its maps.
    pub fn state(&self) -> State {
        self.shared.applied.state()
    }

    /// The index up to which entries are applied here.
    pub fn revision(&self) -> watch::Receiver<Revision> {
        self.shared.applied.revision()
    }

    /// What each applied entry has changed, from now on. A receiver that is more than 4096 changes
    /// behind is notified of that. Then, and after [`StateChange::Replaced`], it has to read the
    /// whole state again.
    pub fn changes(&self) -> broadcast::Receiver<StateChange> {
        self.shared.applied.changes()
    }

    /// Returns when the node cannot continue: a write has failed, data is damaged, a command is
    /// unknown, its state differs from that of the others, they know it with another store, or they
    /// have removed it. The process should exit.
    pub async fn fatal(&self) -> Arc<Error> {
        let mut metrics = self.shared.raft.metrics();
        let mut standing = self.standing();
        let mut broken = self.shared.broken.clone();

        loop {
            if let Err(fatal) = &metrics.borrow_and_update().running_state {
                return Arc::new(
                    self.shared
                        .applied
                        .too_old()
                        .unwrap_or_else(|| Error::Fatal(fatal.to_string())),
                );
            }

            if *standing.borrow_and_update() == Standing::Removed {
                return Arc::new(Error::Removed);
            }
            if let Some(error) = &*broken.borrow_and_update() {
                return Arc::clone(error);
            }

            // The metrics change several times in each commit. The pause keeps Raft from waking the
            // caller's thread for each of these changes.
            let later_metrics = async {
                tokio::time::sleep(self.shared.profile.heartbeat()).await;
                metrics.changed().await
            };

            tokio::select! {
                changed = later_metrics => if changed.is_err() {
                    return Arc::new(Error::Fatal("raft is gone".to_owned()));
                },
                // the watchers end with the node, and then the metrics show why
                Ok(()) = standing.changed() => {}
                Ok(()) = broken.changed() => {}
            }
        }
    }

    /// Writes this master's own entry in the address book once more, through the leader. It changes
    /// nothing and shows whether writes succeed.
    pub async fn write_own_entry(&self) -> bool {
        register::notify(&self.shared.service).await.is_ok()
    }

    /// Stops Raft and the service for peers, and closes the store. After that no clone can be used.
    /// To transfer the leadership, call [`Node::transfer_leader`] before.
    pub async fn shutdown(&self) {
        self.shared.stop.cancel();
        stop_raft(&self.shared.raft).await;

        let tasks = std::mem::take(&mut *self.shared.tasks.lock());
        for mut task in tasks {
            // Connections end when the peers close them. Nobody waits for that.
            if tokio::time::timeout(SHUTDOWN, &mut task).await.is_err() {
                task.abort();
            }
        }

        close_log(&self.shared.peers).await;
    }
}

async fn stop_raft(raft: &Raft) {
    if let Err(error) = raft.shutdown().await {
        tracing::warn!(%error, "raft did not stop cleanly");
    }
}

async fn close_log(peers: &Peers) {
    let log = peers.log().clone();
    if tokio::task::spawn_blocking(move || log.close()).await.is_err() {
        tracing::warn!("the log store did not close cleanly");
    }
}
