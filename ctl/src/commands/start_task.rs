//! `start-task`.

use anyhow::Result;
use dm_proto::pb::StartTaskRequest;

use super::{CommandOutput, check_task::with_progress, connect, rpc};
use crate::{app::Globals, args::StartTask, files};

pub(super) async fn run(globals: &Globals, args: StartTask) -> Result<CommandOutput> {
    let request = StartTaskRequest {
        task: files::read_task(&args.config_file)?,
        sources: globals.sources.clone(),
        remove_meta: args.remove_meta,
        start_time: args.start_time,
        accept_replay: args.accept_replay,
        discard_load: args.discard_load,
        take_over: args.take_over,
    };
    let mut master = connect(globals).await?;
    let response = rpc(with_progress(master.clone(), &args.config_file, master.start_task(request)).await)?;
    Ok(CommandOutput::json(&response, "pb.StartTaskResponse", response.result)?.with_report(&response.check_result))
}
