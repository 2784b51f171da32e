//! What a master does differently in a pod of TiDB Operator 1.x, which expects the original DM's behaviour.

use std::{fs, path::Path, time::Duration};

use dm_proto::pb::{LeaderOp, OperateLeaderRequest, master_client::MasterClient};
use dm_raft::Node;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::{
    authorization::Caller, boot::original_data::WAL_DIR, context::Context, error::Error, forward::marked, leader::evict,
};

const RETRY_PERIOD: Duration = Duration::from_millis(500);
const ATTEMPT_LIMIT: Duration = Duration::from_secs(5);

/// The pod in which TiDB Operator runs this master.
#[derive(Debug, Clone)]
pub struct Pod {
    /// `<cluster>-dm-master`.
    service: String,
    namespace: String,
}

impl Pod {
    /// Recognizes the pod by the variables that the operator sets for its start script.
    pub(crate) fn from_env() -> Option<Self> {
        let peers = std::env::var("PEER_SERVICE_NAME").ok()?;
        let service = peers.strip_suffix("-peer").filter(|service| service.ends_with("-dm-master"))?;
        Some(Self { service: service.to_owned(), namespace: std::env::var("NAMESPACE").ok()? })
    }

    /// The names under which a request with this `Accept-Encoding` may reach the master `name`.
    ///
    /// The operator uses names that end with the namespace. That may be a public top-level domain, such as `dm`, where
    /// an attacker can register them for DNS rebinding. So these names need the bare `gzip` that Go's client sends:
    /// browsers send other values, and a page cannot set the header (Fetch standard, "forbidden request-header").
    pub(crate) fn hosts(&self, name: &str, accept_encoding: Option<&str>) -> Vec<String> {
        let Self { service, namespace } = self;
        let mut hosts = vec![service.clone()];
        for host in [format!("{service}.{namespace}"), format!("{name}.{service}-peer.{namespace}")] {
            hosts.extend([format!("{host}.svc"), format!("{host}.svc.cluster.local")]);
            hosts.extend((accept_encoding == Some("gzip")).then_some(host));
        }
        hosts
    }
}

/// Creates an empty `member/wal`. Without it the start script asks the discovery service which cluster to join, and
/// that needs a running master.
pub(crate) fn mark_as_member(data_dir: &Path) -> Result<(), Error> {
    let path = data_dir.join(WAL_DIR);
    fs::create_dir_all(&path)
        .map_err(|error| Error::Fatal { reason: format!("cannot create {}: {error}", path.display()) })
}

/// Fails if the mark has outlived the Raft store, and removes it for the pod's next start. The start script has passed
/// no `--join`, so this master would found a second cluster behind the same service.
pub(crate) async fn check_mark(data_dir: &Path) -> Result<(), Error> {
    let path = data_dir.join(WAL_DIR);
    if !path.exists() || Node::has_joined(data_dir).await? {
        return Ok(());
    }
    let reason = match fs::remove_dir(&path) {
        Ok(()) => "the Raft store is missing; the next start asks the discovery service".to_owned(),
        Err(error) => format!("the Raft store is missing, and {} cannot be removed: {error}", path.display()),
    };
    Err(Error::Fatal { reason })
}

/// Cancels an eviction from before this start. The operator evicts a leader before it restarts the pod, and never
/// cancels that, because the original forgets it. A rolling update would hang once all masters are evicted.
pub(crate) async fn cancel_eviction(context: Context, stop: CancellationToken) {
    let attempts = async {
        while timeout(ATTEMPT_LIMIT, try_cancel_eviction(&context)).await != Ok(Some(())) {
            sleep(RETRY_PERIOD).await;
        }
    };
    stop.run_until_cancelled(attempts).await;
}

async fn try_cancel_eviction(context: &Context) -> Option<()> {
    if !evict::is_evicted(&context.cluster.read().await.ok()?, &context.name) {
        return Some(());
    }
    let mut leader = MasterClient::new(context.channel(&context.cluster.leader()?.api_addr).ok()?);
    let request = OperateLeaderRequest { op: LeaderOp::CancelEvictLeaderOp.into(), name: context.name.to_string() };
    let reason = match leader.operate_leader(marked(context, &Caller::master(context), request)).await {
        Ok(answer) if answer.get_ref().result => return Some(()),
        Ok(answer) => answer.into_inner().msg,
        Err(status) => status.message().to_owned(),
    };
    warn!(%reason, "the eviction of this dm-master is not cancelled yet");
    None
}
