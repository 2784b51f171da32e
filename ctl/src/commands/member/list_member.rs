//! `list-member`. With `--why`, it also explains why each source is on its worker.

use anyhow::Result;
use dm_proto::pb::ListMemberRequest;

use crate::{
    app::Globals,
    args::ListMember,
    commands::{CommandOutput, ask_idempotent},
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

    let response =
        ask_idempotent(globals, request, async |master, request| master.list_member(request).await)
            .await?;
    let json = CommandOutput::json(&response, "pb.ListMemberResponse", response.result)?;

    Ok(json.or_view(globals, || {
        view::with_console(view::members::render(&response), globals.console_link())
    }))
}
