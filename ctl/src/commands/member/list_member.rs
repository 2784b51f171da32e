//! `list-member`; with `--why` where sources are and why.

use anyhow::Result;
use dm_proto::pb::ListMemberRequest;

use crate::{
    app::Globals,
    args::ListMember,
    commands::{CommandOutput, connect, rpc},
    view,
};

pub(crate) async fn run(globals: &Globals, args: ListMember) -> Result<CommandOutput> {
    let all = !args.leader && !args.master && !args.worker && !args.proxy && !args.why;
    let request = ListMemberRequest {
        leader: all || args.leader,
        master: all || args.master,
        worker: all || args.worker,
        proxy: args.proxy,
        names: args.name,
        why: args.why,
    };
    let response = rpc(connect(globals).await?.list_member(request).await)?;
    let json = CommandOutput::json(&response, "pb.ListMemberResponse", response.result)?;
    Ok(json.or_view(globals, || view::members::render(&response)))
}
