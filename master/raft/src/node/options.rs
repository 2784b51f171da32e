//! The configuration of a *node*, which is one master's member of the Raft group, and its
//! translation into the settings of the openraft library.

use std::{collections::BTreeMap, net::SocketAddr, path::PathBuf, time::Duration};

use dm_runtime::tls::Tls;
use dm_state::command::COMMAND_VERSION;
use openraft::{Config, SnapshotPolicy, StepDownPolicy};
use sha2::{Digest, Sha256};

use crate::{
    disk::DiskLimits,
    error::Error,
    log_store::{CACHE_BYTES, writer::BatchWriter},
};

/// What [`super::Node::open`] needs.
pub struct NodeOptions {
    /// This master's name, unique in the cluster.
    pub name: String,
    /// The folder of the store; created if missing.
    pub data_dir: PathBuf,
    /// `host:port` under which peers reach this node.
    pub peer_addr: String,
    /// `host:port` under which clients and workers reach this master. Other masters redirect them
    /// there while this one leads.
    pub api_addr: String,
    /// This program's version, for display.
    pub version: String,
    /// The newest cluster version that this program knows.
    pub knows_version: u32,
    pub listen: Listen,
    /// How an empty store gets a cluster. Ignored when the store belongs to one.
    pub start: NodeStart,
    pub profile: Profile,
    /// How long [`super::Node::propose`] and [`super::Node::read`] wait.
    pub timeout: Duration,
    pub snapshots: SnapshotLimits,
    pub disk: DiskLimits,
    /// TLS between masters.
    pub tls: Option<Tls>,
    /// Which peers are admitted. By default none is.
    pub access: dm_access::Settings,
    /// How many bytes of log entries are cached in memory, and kept on disk although a snapshot
    /// covers them. When more than this was written since the last snapshot, a new one is taken.
    pub(crate) log_bytes: usize,
    /// Tests can replace what the log is written through.
    pub(crate) batch_writer: Option<Box<dyn BatchWriter>>,
}

impl NodeOptions {
    /// The usual values, for a node that others reach under `peer_addr`.
    pub fn new(
        name: impl Into<String>,
        data_dir: impl Into<PathBuf>,
        peer_addr: impl Into<String>,
        start: NodeStart,
    ) -> Self {
        Self {
            name: name.into(),
            data_dir: data_dir.into(),
            peer_addr: peer_addr.into(),
            api_addr: String::new(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            knows_version: COMMAND_VERSION,
            listen: Listen::Address(SocketAddr::from(([127, 0, 0, 1], 0))),
            start,
            profile: Profile::Lan,
            timeout: Duration::from_secs(5),
            snapshots: SnapshotLimits::default(),
            disk: DiskLimits::default(),
            tls: None,
            access: dm_access::Settings::default(),
            log_bytes: CACHE_BYTES,
            batch_writer: None,
        }
    }
}

/// Where the service for peers listens.
pub enum Listen {
    Address(SocketAddr),
    /// Already bound, so that nobody else can take the port.
    Bound(std::net::TcpListener),
}

/// How an empty store gets a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NodeStart {
    /// Founds a new cluster together with the other initial members.
    Bootstrap(InitialCluster),
    /// As `Bootstrap`, but joins the initial members if this master is not among them, or if their
    /// cluster runs without it.
    BootstrapOrJoin(InitialCluster),
    /// Ask one of these peers (`host:port`) to join.
    Join(Vec<String>),
}

/// The initial members. All of them must be started with the same value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InitialCluster {
    /// Name to `host:port` of the peer address.
    pub members: BTreeMap<String, String>,
    /// Distinguishes two clusters with the same members.
    pub token: String,
}

impl InitialCluster {
    pub fn new(members: impl IntoIterator<Item = (String, String)>) -> Self {
        Self { members: members.into_iter().collect(), token: "dm-cluster".to_owned() }
    }

    /// The id that messages between masters carry, in the form of a UUID. It is equal for equal
    /// initial members.
    pub fn cluster_id(&self) -> String {
        let mut hasher = Sha256::new();
        for text in self.members.iter().flat_map(|(name, addr)| [name, addr]).chain([&self.token]) {
            hasher.update((text.len() as u64).to_le_bytes());
            hasher.update(text.as_bytes());
        }

        let mut bytes = [0u8; 16];
        bytes.copy_from_slice(&hasher.finalize()[..16]);
        uuid::Builder::from_custom_bytes(bytes).into_uuid().to_string()
    }

    /// Initial members are numbered from 1, sorted by name.
    pub(crate) fn node_id(&self, name: &str) -> Option<u64> {
        self.members.keys().position(|member| member == name).map(|at| at as u64 + 1)
    }
}

/// Timing by the kind of network between masters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Profile {
    /// Failover in about a second.
    #[default]
    Lan,
    /// Failover in about half a second. On a busy machine leaders may change without a reason.
    Fast,
    /// For links of up to 100 ms.
    Wan,
}

/// The intervals of a [`Profile`].
struct Timing {
    heartbeat_ms: u64,
    election_min_ms: u64,
    election_max_ms: u64,
}

impl Profile {
    fn timing(self) -> Timing {
        match self {
            // A follower waits for the lease of 240 ms, and then for a random time of at least
            // 60 ms. So silence starts no election before 300 ms, and two followers rarely start
            // one at the same time.
            Self::Lan => Timing { heartbeat_ms: 50, election_min_ms: 60, election_max_ms: 240 },
            Self::Fast => Timing { heartbeat_ms: 25, election_min_ms: 75, election_max_ms: 150 },
            Self::Wan => Timing { heartbeat_ms: 300, election_min_ms: 1000, election_max_ms: 2000 },
        }
    }

    pub fn heartbeat(self) -> Duration {
        Duration::from_millis(self.timing().heartbeat_ms)
    }

    /// The longest election timeout. It is also the length of the leader's lease.
    pub fn election_max(self) -> Duration {
        Duration::from_millis(self.timing().election_max_ms)
    }
}

/// When snapshots are taken, and how many entries are kept behind them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SnapshotLimits {
    /// Entries between two snapshots.
    pub every: u64,
    /// Entries that are kept although a snapshot covers them, for followers that lag a little.
    pub keep: u64,
    /// A follower that is further behind gets a snapshot. Must be above `every`.
    pub lag: u64,
}

impl Default for SnapshotLimits {
    fn default() -> Self {
        Self { every: 5_000, keep: 2_000, lag: 10_000 }
    }
}

/// Raft's own configuration.
pub fn config(profile: Profile, snapshots: SnapshotLimits, cluster: &str) -> Result<Config, Error> {
    let timing = profile.timing();
    let election_timeout_max = timing.election_max_ms;

    Config {
        cluster_name: cluster.to_owned(),
        heartbeat_interval: timing.heartbeat_ms,
        election_timeout_min: timing.election_min_ms,
        election_timeout_max,
        enable_pre_vote: Some(true),
        // A leader that has lost its majority sends nothing for this long. Otherwise it would keep
        // renewing its lease on the followers that it still reaches, and these would never help to
        // elect another leader. openraft requires at least twice the lease.
        quorum_loss_probe_interval: Some(3 * election_timeout_max),
        // A leader that restarts must be elected again.
        enable_leader_restore: Some(false),
        // A follower that has lost entries does not get them again; see `network/reversion.rs`.
        allow_log_reversion: Some(false),
        // Every read is confirmed by a majority, and sees everything that was committed before it.
        enable_local_lease_read: Some(false),
        enable_relaxed_read: Some(false),
        max_payload_entries: 256,
        max_append_entries: Some(1024),
        api_batch_capacity: Some(1024),
        api_batch_linger_ms: Some(0),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(snapshots.every),
        replication_lag_threshold: snapshots.lag,
        max_in_snapshot_log_to_keep: snapshots.keep,
        purge_batch_size: 256.min(snapshots.keep.max(1)),
        install_snapshot_timeout: 5_000,
        api_channel_size: Some(4_096),
        removed_leader_step_down: StepDownPolicy::After(election_timeout_max),
        backoff: Some("20ms 40ms 80ms 160ms 320ms ...500ms".to_owned()),
        ..Config::default()
    }
    .validate()
    .map_err(|error| Error::Config(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_profile_is_valid_for_raft() {
        for profile in [Profile::Lan, Profile::Fast, Profile::Wan] {
            assert!(config(profile, SnapshotLimits::default(), "c").is_ok());
        }
    }

    #[test]
    fn initial_members_agree_on_ids_and_on_the_cluster() {
        let members = [("b".to_owned(), "h2:1".to_owned()), ("a".to_owned(), "h1:1".to_owned())];
        let one = InitialCluster::new(members.clone());
        let other = InitialCluster::new(members.into_iter().rev());
        assert_eq!(one.cluster_id(), other.cluster_id());
        assert_eq!(one.cluster_id().len(), 36);
        assert_eq!(
            (one.node_id("a"), one.node_id("b"), one.node_id("c")),
            (Some(1), Some(2), None)
        );

        let token = InitialCluster { token: "x".into(), ..one.clone() };
        assert_ne!(token.cluster_id(), one.cluster_id());
    }
}
