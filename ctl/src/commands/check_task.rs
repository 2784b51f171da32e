//! `check-task`.

use anyhow::Result;
use dm_proto::pb::CheckTaskRequest;

use super::{Answer, connect, rpc};
use crate::{app::Globals, args::CheckTask, files, view};

pub(super) async fn run(globals: &Globals, args: CheckTask) -> Result<Answer> {
    let request = CheckTaskRequest {
        task: files::read_config(&args.config_file)?,
        err_cnt: args.errors,
        warn_cnt: args.warns,
        start_time: args.start_time,
        accept_replay: args.accept_replay,
    };
    let response = rpc(connect(globals).await?.check_task(request).await)?;
    if args.output.is_table() {
        return Ok(Answer { ok: response.result, text: view::precheck::render(&response) });
    }
    Ok(Answer::json(&response, "pb.CheckTaskResponse", response.result)?.with_report(&response.msg))
}
