//! `drain-worker`, `transfer-source`, `rebalance`: where sources run. Every move lets the old worker finish first.

use anyhow::{Result, bail};
use dm_proto::pb::{DrainWorkerRequest, RebalanceOp, RebalanceRequest, TransferSourceRequest};

use super::{CommandOutput, connect, rpc};
use crate::app::Globals;

pub(super) async fn drain(globals: &Globals, name: String, cancel: bool) -> Result<CommandOutput> {
    let response = rpc(connect(globals).await?.drain_worker(DrainWorkerRequest { name, cancel }).await)?;
    CommandOutput::json(&response, "pb.DrainWorkerResponse", response.result)
}

pub(super) async fn transfer(globals: &Globals, source: String, worker: String) -> Result<CommandOutput> {
    let response = rpc(connect(globals).await?.transfer_source(TransferSourceRequest { source, worker }).await)?;
    CommandOutput::json(&response, "pb.TransferSourceResponse", response.result)
}

pub(super) async fn rebalance(globals: &Globals, operation: &str) -> Result<CommandOutput> {
    let op = match operation {
        "on" => RebalanceOp::RebalanceOn,
        "off" => RebalanceOp::RebalanceOff,
        "now" => RebalanceOp::RebalanceNow,
        other => bail!("rebalance: `{other}` is none of on, off, now"),
    };
    let response = rpc(connect(globals).await?.rebalance(RebalanceRequest { op: op.into() }).await)?;
    CommandOutput::json(&response, "pb.RebalanceResponse", response.result)
}
