//! `check-task`, and the progress of a precheck.

use std::{io::IsTerminal, pin::pin, time::Duration};

use anyhow::Result;
use dm_proto::pb::{CheckProgressRequest, CheckTaskRequest, master_client::MasterClient};
use dm_runtime::token::TokenChannel;
use indicatif::{ProgressBar, ProgressStyle};

use crate::{
    app::Globals,
    args::CheckTask,
    commands::{CommandOutput, ask_idempotent},
    files, view,
};

/// How often the progress is asked for.
const PERIOD: Duration = Duration::from_millis(500);

pub(crate) async fn run(globals: &Globals, args: CheckTask) -> Result<CommandOutput> {
    let request = CheckTaskRequest {
        task: files::read_config(&args.config_file)?,
        err_cnt: args.errors,
        warn_cnt: args.warns,
        start_time: args.start_time,
        accept_replay: args.accept_replay,
        discard_load: args.discard_load,
    };
    files::refuse_conflicting_shard_keys(&request.task)?;
    let file = args.config_file.as_str();
    let response = ask_idempotent(globals, request, async |master, request| {
        with_progress(master.clone(), file, master.check_task(request)).await
    })
    .await?;
    if globals.output.is_table() {
        return Ok(CommandOutput { ok: response.result, text: view::precheck::render(&response) });
    }
    Ok(CommandOutput::json(&response, "pb.CheckTaskResponse", response.result)?.with_report(globals, &response.msg))
}

/// Waits for a request that runs the precheck. On a terminal, a bar shows how far it has come.
pub(crate) async fn with_progress<T>(
    mut master: MasterClient<TokenChannel>,
    file: &str,
    request: impl Future<Output = T>,
) -> T {
    let task = std::io::stderr().is_terminal().then(|| files::task_name(file));
    let Some(Ok(task)) = task else { return request.await };
    let style = ProgressStyle::with_template("checking tables {wide_bar} step {pos} of {len}");
    let bar = ProgressBar::new(0).with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
    let mut request = pin!(request);
    loop {
        let ask = async {
            tokio::time::sleep(PERIOD).await;
            master.check_progress(CheckProgressRequest { task: task.clone() }).await.map(tonic::Response::into_inner)
        };
        tokio::select! {
            biased;
            answer = &mut request => {
                bar.finish_and_clear();
                return answer;
            }
            // the request itself reports a master that does not answer
            progress = ask => if let Some(progress) = progress.ok().filter(|it| it.known_steps > 0) {
                bar.set_length(progress.known_steps);
                bar.set_position(progress.finished_steps);
            }
        }
    }
}
