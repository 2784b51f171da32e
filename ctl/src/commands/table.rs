//! `table suspend|resume|copy`: commands about one table of a task that replicates.

use anyhow::Result;
use dm_proto::pb::{OperateTableRequest, TableOp};

use super::{CommandOutput, ask_idempotent};
use crate::{
    app::Globals,
    args::TableSubcommand,
    client::retry,
    files,
    view::{outcome, validation},
};

pub(super) async fn run(globals: &Globals, command: TableSubcommand) -> Result<CommandOutput> {
    let (op, args, lose) = match command {
        TableSubcommand::Suspend(args) => (TableOp::SuspendTable, args, Vec::new()),
        TableSubcommand::Resume(args) => (TableOp::ResumeTable, args, Vec::new()),
        TableSubcommand::Copy(args) => (TableOp::CopyTable, args.table, args.lose),
    };

    let request = OperateTableRequest {
        op: op.into(),
        task: files::task_name(&args.task)?,
        sources: globals.sources.clone(),
        table: args.table,
        dry_run: args.dry_run,
        request_id: retry::request_id(),
        lose,
    };

    let response = ask_idempotent(globals, request, async |master, request| {
        master.operate_table(request).await
    })
    .await?;

    let done = if args.dry_run {
        outcome::DRY_RUN
    } else {
        "Table command accepted. Follow it with: dmctl query-status"
    };
    let json = CommandOutput::json(&response, "pb.OperateTableResponse", response.result)?;

    Ok(json.or_view(globals, || {
        let outcome = outcome::per_source(response.result, &response.msg, &response.sources, done);
        if response.result && !args.dry_run {
            return outcome;
        }

        validation::with_loss(response.loss.as_ref(), response.result, outcome)
    }))
}
