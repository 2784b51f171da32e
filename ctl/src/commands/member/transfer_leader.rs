//! `transfer-leader <master>`: the failover drill. Prints the old leader, the new leader and the
//! measured write gap.

use anyhow::Result;
use dm_proto::pb::TransferLeaderRequest;

use crate::{
    app::Globals,
    commands::{CommandOutput, ask},
    view::outcome,
};

pub(crate) async fn run(globals: &Globals, name: String) -> Result<CommandOutput> {
    let request = TransferLeaderRequest { name, ..Default::default() };
    let response =
        ask(globals, request, async |master, request| master.transfer_leader(request).await)
            .await?;

    let done = format!(
        "Master {} is the leader (before: {}). Metadata writes paused for {:.0} ms.",
        response.new_leader, response.old_leader, response.write_gap_ms
    );
    let json = CommandOutput::json(&response, "pb.TransferLeaderResponse", response.result)?;
    Ok(json.or_view(globals, || outcome::plain(response.result, &response.msg, &done)))
}
