//! `config task update`.

use anyhow::Result;
use dm_proto::pb::UpdateTaskRequest;

use crate::{
    app::Globals,
    args::UpdateTaskArgs,
    client::retry,
    commands::{CommandOutput, ask_idempotent},
    files,
    view::outcome,
};

pub(crate) async fn run(globals: &Globals, args: UpdateTaskArgs) -> Result<CommandOutput> {
    let task = files::read_task(&args.config_file)?;
    let request = UpdateTaskRequest {
        task,
        dry_run: args.dry_run,
        request_id: retry::request_id(),
        ..Default::default()
    };
    let response =
        ask_idempotent(globals, request, async |master, request| master.update_task(request).await)
            .await?;

    let done = match (args.dry_run, response.changes.is_empty()) {
        (true, _) => outcome::DRY_RUN,
        (false, true) => "The task is up to date.",
        (false, false) => "Task updated.",
    };
    let json = CommandOutput::json(&response, "pb.UpdateTaskResponse", response.result)?;

    Ok(json.or_view(globals, || {
        outcome::with_changes(response.result, &response.msg, &response.changes, done)
    }))
}
