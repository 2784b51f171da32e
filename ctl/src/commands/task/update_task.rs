//! `config task update`.

use anyhow::Result;
use dm_proto::pb::UpdateTaskRequest;

use crate::{
    app::Globals,
    args::UpdateTaskArgs,
    commands::{CommandOutput, connect, rpc},
    files,
};

pub(crate) async fn run(globals: &Globals, args: UpdateTaskArgs) -> Result<CommandOutput> {
    let request = UpdateTaskRequest { task: files::read_task(&args.config_file)?, dry_run: args.dry_run };
    let response = rpc(connect(globals).await?.update_task(request).await)?;
    CommandOutput::json(&response, "pb.UpdateTaskResponse", response.result)
}
