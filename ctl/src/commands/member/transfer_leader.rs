//! `transfer-leader [master]`: the failover drill. In every output format, the exit code is 0 only
//! if the leadership has moved and the new leader has confirmed that nothing was interrupted.

use anyhow::{Result, bail, ensure};
use dm_proto::pb::TransferLeaderRequest;

use crate::{
    app::Globals,
    args::TransferLeader,
    commands::{CommandOutput, ask},
    out,
    view::outcome,
};

pub(crate) async fn run(globals: &Globals, args: TransferLeader) -> Result<CommandOutput> {
    // An unset variable in a script must not turn into "any follower".
    ensure!(args.name.as_deref() != Some(""), "the name of the master is empty");

    let timeout_ms = args.timeout.map_or(0, |timeout| timeout.as_millis().max(1));
    let request = TransferLeaderRequest {
        name: args.name.unwrap_or_default(),
        force: args.force,
        timeout_ms: u32::try_from(timeout_ms).unwrap_or(u32::MAX),
    };
    let mut response =
        ask(globals, request, async |master, request| master.transfer_leader(request).await)
            .await?;

    if response.result && !response.checked {
        response.result = false;
        response.msg = format!(
            "the leadership has moved, but the version of {} is too old to check the result",
            response.old_leader
        );
    }

    let output = CommandOutput::json(&response, "pb.TransferLeaderResponse", response.result)?
        .or_view(globals, || outcome::drill(&response));
    if output.ok {
        return Ok(output);
    }

    if !output.text.is_empty() {
        out::line(&output.text);
    }
    bail!("{}", response.msg)
}
