//! What a master does differently in a pod of TiDB Operator 1.x, which expects the original DM's
//! behaviour.
//!
//! The operator in this file is that Kubernetes controller, not a person. Its start script takes
//! etcd's directory `member/wal` as the mark that the pod is already a member.

use std::{fs, path::Path, time::Duration};

use dm_proto::pb::{LeaderOp, OperateLeaderRequest, master_client::MasterClient};
use dm_raft::Node;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::original_data::WAL_DIR;
use crate::{
    authorization::Caller, context::Context, error::Error, forward::marked, leader::evict,
};

const RETRY_PERIOD: Duration = Duration::from_millis(500);
const ATTEMPT_LIMIT: Duration = Duration::from_secs(5);

/// Creates an empty `member/wal`. Without it the start script asks the discovery service which
/// cluster to join, and that needs a running master.
pub(super) fn mark_as_member(data_dir: &Path) -> Result<(), Error> {
    let path = data_dir.join(WAL_DIR);
    fs::create_dir_all(&path).map_err(|error| Error::Fatal {
        reason: format!("cannot create {}: {error}", path.display()),
    })
}

/// Fails if the mark has outlived the Raft store, and removes it for the pod's next start. The
/// start script has passed no `--join`, so this master would bootstrap a second cluster behind the
/// same service.
pub(super) async fn check_mark(data_dir: &Path) -> Result<(), Error> {
    let path = data_dir.join(WAL_DIR);
    if !path.exists() || Node::has_joined(data_dir).await? {
        return Ok(());
    }

    let reason = match fs::remove_dir(&path) {
        Ok(()) => "the Raft store is missing; the next start asks the discovery service".to_owned(),
        Err(error) => {
            format!("the Raft store is missing, and {} cannot be removed: {error}", path.display())
        }
    };

    Err(Error::Fatal { reason })
}

/// Cancels an eviction from before this start. The operator evicts a leader before it restarts the
/// pod, and never cancels that, because the original forgets it. A rolling update would hang once
/// all masters are evicted.
pub(super) async fn cancel_eviction(context: Context, stop: CancellationToken) {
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
    let request = OperateLeaderRequest {
        op: LeaderOp::CancelEvictLeaderOp.into(),
        name: context.name.to_string(),
    };
    let reason =
        match leader.operate_leader(marked(context, &Caller::master(context), request)).await {
            Ok(answer) if answer.get_ref().result => return Some(()),
            Ok(answer) => answer.into_inner().msg,
            Err(status) => status.message().to_owned(),
        };
    warn!(%reason, "the eviction of this dm-master is not cancelled yet");

    None
}
