//! `start-task`.

use anyhow::Result;
use dm_proto::pb::{StartTaskRequest, StartTaskResponse, master_client::MasterClient};
use tonic::transport::Channel;

use super::check_task::with_progress;
use crate::{
    app::Globals,
    args::StartTask,
    commands::{CommandOutput, connect, rpc},
    files, out,
};

const PLAN_NOT_SHOWN: &str = "[code=60665:";

pub(crate) async fn run(globals: &Globals, args: StartTask) -> Result<CommandOutput> {
    let request = StartTaskRequest {
        task: files::read_task(&args.config_file)?,
        sources: globals.sources.clone(),
        remove_meta: args.remove_meta,
        start_time: args.start_time,
        accept_replay: args.accept_replay,
        discard_load: args.discard_load,
        take_over: args.take_over,
        shown_plan: None,
    };
    let response = start(&connect(globals).await?, &args.config_file, request).await?;
    Ok(CommandOutput::json(&response, "pb.StartTaskResponse", response.result)?.with_report(&response.check_result))
}

/// The plan for a takeover from DM is printed before the master may carry it out. It goes to standard error, because the answer
/// must stay DM's.
pub(crate) async fn start(
    master: &MasterClient<Channel>,
    file: &str,
    request: StartTaskRequest,
) -> Result<StartTaskResponse> {
    let ask = async |shown: String| {
        let request = StartTaskRequest { shown_plan: Some(shown), ..request.clone() };
        rpc(with_progress(master.clone(), file, master.clone().start_task(request)).await)
    };
    let response = ask(String::new()).await?;
    if !response.msg.starts_with(PLAN_NOT_SHOWN) {
        return Ok(response);
    }
    out::complain(&format!("Taking over from DM. Nothing is written yet.\n{}", response.check_result));
    ask(response.check_result).await
}
