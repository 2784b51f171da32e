//! `throttle`: shows or changes the limits of a task.

use anyhow::Result;
use dm_proto::pb::ThrottleRequest;

use crate::{
    app::Globals,
    args::throttle::ThrottleFlags,
    commands::{CommandOutput, ask_idempotent},
    files, view,
};

pub(crate) async fn run(
    globals: &Globals,
    task: &str,
    limits: &ThrottleFlags,
) -> Result<CommandOutput> {
    let settings: Vec<String> =
        limits.settings().map(|(key, value)| format!("{key}={value}")).collect();
    let task = files::task_name(task)?;
    let sources = globals.sources.clone();
    let request = ThrottleRequest { task, sources, dry_run: settings.is_empty(), settings };

    let response =
        ask_idempotent(globals, request, async |master, request| master.throttle(request).await)
            .await?;
    let json = CommandOutput::json(&response, "pb.ThrottleResponse", response.result)?;
    Ok(json.or_view(globals, || view::throttle::render(&response)))
}
