//! `transfer-leader <master>`: the failover drill. Prints the old leader, the new leader and the measured write gap.

use anyhow::Result;
use dm_proto::pb::TransferLeaderRequest;

use crate::{
    app::Globals,
    commands::{CommandOutput, connect, rpc},
};

pub(crate) async fn run(globals: &Globals, name: String) -> Result<CommandOutput> {
    let response = rpc(connect(globals).await?.transfer_leader(TransferLeaderRequest { name }).await)?;
    CommandOutput::json(&response, "pb.TransferLeaderResponse", response.result)
}
