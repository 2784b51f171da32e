//! `table suspend|resume|copy`: commands about one table of a task that replicates.

use anyhow::Result;
use dm_proto::pb::{OperateTableRequest, TableOp};

use super::{Answer, connect, rpc};
use crate::{app::Globals, args::Table, files};

pub(super) async fn run(globals: &Globals, command: Table) -> Result<Answer> {
    let (op, args) = match command {
        Table::Suspend(args) => (TableOp::SuspendTable, args),
        Table::Resume(args) => (TableOp::ResumeTable, args),
        Table::Copy(args) => (TableOp::CopyTable, args),
    };
    let request = OperateTableRequest {
        op: op.into(),
        task: files::task_name(&args.task)?,
        sources: globals.sources.clone(),
        table: args.table,
        dry_run: args.dry_run,
    };
    let response = rpc(connect(globals).await?.operate_table(request).await)?;
    Answer::json(&response, "pb.OperateTableResponse", response.result)
}
