//! `operate-leader evict | cancel-evict [master]`: prevents a master from leading, or allows it again.
//!
//! Without a name, it concerns the master that answers, as in DM. The setting is replicated and survives restarts.

use anyhow::Result;
use dm_proto::pb::{LeaderOp, OperateLeaderRequest};

use crate::{
    app::Globals,
    args::OperateLeader,
    commands::{CommandOutput, connect, rpc},
};

pub(crate) async fn run(globals: &Globals, command: OperateLeader) -> Result<CommandOutput> {
    let (op, name) = match command {
        OperateLeader::Evict { name } => (LeaderOp::EvictLeaderOp, name),
        OperateLeader::CancelEvict { name } => (LeaderOp::CancelEvictLeaderOp, name),
    };
    let request = OperateLeaderRequest { op: op.into(), name: name.unwrap_or_default() };
    let response = rpc(connect(globals).await?.operate_leader(request).await)?;
    CommandOutput::json(&response, "pb.OperateLeaderResponse", response.result)
}
