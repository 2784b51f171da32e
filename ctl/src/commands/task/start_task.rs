//! `start-task`: sends a task file to the leader, and prints the precheck's report and the result.
//!
//! A takeover here means that the task continues a task of the original DM. It is not a worker's
//! takeover of a subtask.

use anyhow::Result;
use dm_config::TaskConfig;
use dm_proto::{
    error_text,
    pb::{StartTaskRequest, StartTaskResponse},
};

use super::check_task::with_progress;
use crate::{
    app::Globals,
    args::StartTask,
    client::retry,
    commands::{CommandOutput, ask_idempotent},
    files, out,
    view::{outcome, with_console},
};

/// The error code with which the master returns the plan of a takeover that was not shown yet.
const PLAN_NOT_SHOWN: u32 = 60665;
const SAMPLE: &str = include_str!("sample.yaml");

pub(crate) async fn run(globals: &Globals, args: StartTask) -> Result<CommandOutput> {
    let file = match args.config_file {
        Some(file) if !args.print_sample_config => file,
        Some(_) | None => return Ok(CommandOutput::text(SAMPLE.trim_end())),
    };

    let request = StartTaskRequest {
        task: files::read_task(&file)?,
        sources: globals.sources.clone(),
        remove_meta: args.remove_meta,
        start_time: args.start_time,
        accept_replay: args.accept_replay,
        discard_load: args.discard_load,
        take_over: args.take_over,
        ..Default::default()
    };

    let response = start(globals, &file, request.clone()).await?;
    output(globals, &request.task, &response)
}

/// `task_text` is the content of the task file.
pub(crate) fn output(
    globals: &Globals,
    task_text: &str,
    response: &StartTaskResponse,
) -> Result<CommandOutput> {
    let json = CommandOutput::json(response, "pb.StartTaskResponse", response.result)?
        .with_report(globals, &response.check_result);
    // The master refuses a file that does not parse, and then no name is printed.
    let name =
        || TaskConfig::parse(task_text).map(|(task, _)| task.name.to_string()).unwrap_or_default();
    let link = || if response.result { globals.console_link() } else { None };
    Ok(json.or_view(globals, || with_console(outcome::started(&name(), response), link())))
}

/// Sends the request. If the master answers with the plan for a takeover, prints the plan and sends
/// the request again with it. The plan goes to standard error, because standard output must have
/// only the answer that the original DM prints.
pub(crate) async fn start(
    globals: &Globals,
    file: &str,
    request: StartTaskRequest,
) -> Result<StartTaskResponse> {
    let send = async |shown: String| {
        let request = StartTaskRequest {
            shown_plan: Some(shown),
            request_id: retry::request_id(),
            ..request.clone()
        };
        ask_idempotent(globals, request, async |master, request| {
            with_progress(master.clone(), file, master.start_task(request)).await
        })
        .await
    };

    let response = send(String::new()).await?;
    if error_text::code(&response.msg) != Some(PLAN_NOT_SHOWN) {
        return Ok(response);
    }

    out::complain(&format!(
        "Taking over from DM. Nothing is written yet.\n{}",
        response.check_result
    ));

    send(response.check_result).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sample_is_valid_with_and_without_its_optional_keys() {
        // Explanations begin with a capital letter; the other comments are keys.
        let complete =
            regex::Regex::new(r"(?m)^( *)# ([a-z ])").unwrap().replace_all(SAMPLE, "$1$2");
        for (text, is_sharded) in [(SAMPLE, false), (&*complete, true)] {
            let (task, warnings) = TaskConfig::parse(text).unwrap();
            assert_eq!((task.shard_mode.is_some(), warnings), (is_sharded, Vec::new()));
        }
    }
}
