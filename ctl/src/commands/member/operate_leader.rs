//! `operate-leader evict | cancel-evict [master]`: prevents a master from leading, or allows it
//! again.
//!
//! Without a name, it concerns the master that answers, as in DM. The setting is replicated and
//! survives restarts.

use anyhow::Result;
use dm_proto::pb::{LeaderOp, OperateLeaderRequest};

use crate::{
    app::Globals,
    args::OperateLeader,
    commands::{CommandOutput, ask_idempotent},
    view::outcome,
};

pub(crate) async fn run(globals: &Globals, command: OperateLeader) -> Result<CommandOutput> {
    let (op, name, effect) = match command {
        OperateLeader::Evict { name } => (
            LeaderOp::EvictLeaderOp,
            name,
            "is excluded from leadership until `operate-leader cancel-evict`",
        ),
        OperateLeader::CancelEvict { name } => {
            (LeaderOp::CancelEvictLeaderOp, name, "may become the leader again")
        }
    };

    let done = name
        .as_ref()
        .map_or_else(|| format!("The master {effect}."), |name| format!("Master {name} {effect}."));
    let request = OperateLeaderRequest { op: op.into(), name: name.unwrap_or_default() };
    let response = ask_idempotent(globals, request, async |master, request| {
        master.operate_leader(request).await
    })
    .await?;
    let json = CommandOutput::json(&response, "pb.OperateLeaderResponse", response.result)?;

    Ok(json.or_view(globals, || outcome::plain(response.result, &response.msg, &done)))
}
