//! `shard-ddl-lock` and its `unlock`. The leader checks the flags, because their defaults depend on
//! the task's mode.

use anyhow::Result;
use dm_proto::pb::{ShowDdlLocksRequest, UnlockDdlLockOp, UnlockDdlLockRequest};

use super::{CommandOutput, ask_idempotent};
use crate::{
    app::Globals,
    args::{LockCommand, ShardDdlLock, ShowLocks, UnlockAction, UnlockArgs},
    client::retry,
    files,
    view::{self, outcome},
};

pub(super) async fn run(globals: &Globals, args: ShardDdlLock) -> Result<CommandOutput> {
    match args.command {
        Some(LockCommand::Unlock(args)) => unlock(globals, args).await,
        None => show(globals, args.show).await,
    }
}

pub(super) async fn show(globals: &Globals, args: ShowLocks) -> Result<CommandOutput> {
    let task = files::task_name(&args.task.unwrap_or_default())?;
    let request = ShowDdlLocksRequest { task, sources: globals.sources.clone() };
    let response = ask_idempotent(globals, request, async |master, request| {
        master.show_ddl_locks(request).await
    })
    .await?;
    let json = CommandOutput::json(&response, "pb.ShowDDLLocksResponse", response.result)?;
    Ok(json.or_view(globals, || view::locks::render(&response)))
}

pub(super) async fn unlock(globals: &Globals, args: UnlockArgs) -> Result<CommandOutput> {
    let op = match args.action {
        Some(UnlockAction::Exec) => UnlockDdlLockOp::ExecLock,
        Some(UnlockAction::Skip) => UnlockDdlLockOp::SkipLock,
        None => UnlockDdlLockOp::InvalidLockOp,
    };

    let request = UnlockDdlLockRequest {
        id: args.lock_id,
        replace_owner: args.owner.unwrap_or_default(),
        force_remove: args.force_remove,
        op: op.into(),
        sources: globals.sources.clone(),
        database: args.database.unwrap_or_default(),
        table: args.table.unwrap_or_default(),
        gone: args.gone,
        drop_data: args.drop_data,
        dry_run: args.dry_run,
        request_id: retry::request_id(),
    };

    let response = ask_idempotent(globals, request, async |master, request| {
        master.unlock_ddl_lock(request).await
    })
    .await?;

    let done = if args.dry_run {
        outcome::DRY_RUN
    } else {
        "Unlock applied. Check the result with: dmctl shard-ddl-lock"
    };
    let json = CommandOutput::json(&response, "pb.UnlockDDLLockResponse", response.result)?;

    Ok(json.or_view(globals, || {
        outcome::with_changes(response.result, &response.msg, &response.changes, done)
    }))
}
