//! Raises the cluster version when every master understands a newer one.

use std::{sync::Arc, time::Duration};

use dm_model::error::Chain;
use dm_state::{Command, command::SetClusterVersion};
use tokio::time::sleep;
use tracing::{debug, info};

use super::LeaderState;
use crate::cluster::cluster_version;

const LOOK: Duration = Duration::from_millis(250);

/// Raises the cluster version while this master leads.
pub(super) async fn raise(own: u32, leading: Arc<LeaderState>) {
    loop {
        let state = leading.cluster.local();
        let members = leading.cluster.node().members();
        let lowest = cluster_version::lowest(&state, members.iter().map(|member| member.master.name.as_str()));
        // a leader does not raise it above what it knows itself
        if let Some(version) = lowest.map(|lowest| lowest.min(own)).filter(|lowest| *lowest > state.cluster().version) {
            match leading.propose(Command::SetClusterVersion(SetClusterVersion { version })).await {
                Ok(_) => info!(version, "every dm-master knows this cluster version now"),
                Err(error) => debug!(error = %Chain(&error), "the cluster version was not raised"),
            }
        }
        tokio::select! {
            () = leading.cancel.cancelled() => return,
            () = sleep(LOOK) => {}
        }
    }
}
