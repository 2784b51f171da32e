//! One file per group of commands; this one dispatches to them.

mod backup;
mod binlog;
mod binlog_schema;
mod check_task;
mod config;
mod config_folder;
mod cutover;
mod encrypt;
mod list_member;
mod manual;
mod offline_member;
mod operate_leader;
mod operate_source;
mod operate_task;
mod placement;
mod query_status;
mod shard_ddl_lock;
mod start_task;
mod table;
mod transfer_leader;
mod update_task;

use anyhow::{Context, Result, bail};
use dm_proto::pb::{TaskOp, master_client::MasterClient};
use prost::Message;
use tonic::transport::Channel;

use crate::{
    app::{self, Globals},
    args::Command,
    client, json, precheck,
    suggestion::did_you_mean,
};

/// The output of a command.
#[derive(Debug)]
pub(crate) struct Answer {
    /// The answer's own `result`.
    pub(crate) ok: bool,
    pub(crate) text: String,
}

impl Answer {
    /// A response as JSON; `name` is its protobuf name.
    fn json<M: Message>(message: &M, name: &str, ok: bool) -> Result<Self> {
        Ok(Self { ok, text: json::render(message, name)? })
    }

    /// With what the precheck found, which is one of the answer's strings, for people to read.
    fn with_report(self, report: &str) -> Self {
        Self { text: precheck::unfold(self.text, report), ..self }
    }

    fn text(text: impl Into<String>) -> Self {
        Self { ok: true, text: text.into() }
    }
}

/// Commands of DM that this version does not have, and that have no replacement.
const NOT_BUILT: [&str; 7] =
    ["start-relay", "stop-relay", "pause-relay", "resume-relay", "purge-relay", "validation", "decrypt"];

/// Executes a command.
///
/// # Errors
/// Bad arguments, no master, a file that cannot be read, or an RPC that failed.
pub(crate) async fn run(globals: &Globals, command: Command) -> Result<Answer> {
    match command {
        Command::StartTask(args) => start_task::run(globals, args).await,
        Command::StopTask(args) => operate_task::run(globals, TaskOp::Delete, args.which, args.force).await,
        Command::PauseTask(args) => operate_task::run(globals, TaskOp::Pause, args, false).await,
        Command::ResumeTask(args) => operate_task::run(globals, TaskOp::Resume, args, false).await,
        Command::CheckTask(args) => check_task::run(globals, args).await,
        Command::UpdateTask(args) => update_task::run(globals, args).await,
        Command::QueryStatus(args) => query_status::run(globals, args).await,
        Command::OperateSource(args) => operate_source::run(globals, args).await,
        Command::ListMember(args) => list_member::run(globals, args).await,
        Command::OfflineMember(args) => offline_member::run(globals, args).await,
        Command::Config(command) => config::run(globals, command).await,
        Command::Binlog(command) => binlog::run(globals, command).await,
        Command::BinlogSchema(command) => binlog_schema::run(globals, command).await,
        Command::OperateSchema(args) => binlog_schema::operate_schema(globals, args).await,
        Command::ShardDdlLock(args) => shard_ddl_lock::run(globals, args).await,
        Command::ShowDdlLocks(args) => shard_ddl_lock::show(globals, args).await,
        Command::UnlockDdlLock(args) => shard_ddl_lock::unlock(globals, args).await,
        Command::Table(command) => table::run(globals, command).await,
        Command::HandleError(args) => binlog::handle_error(globals, args).await,
        Command::GetConfig(args) => config::get(globals, &args.kind, args.which).await,
        Command::GetTaskConfig(args) => config::get(globals, "task", args).await,
        Command::Encrypt { plaintext } => encrypt::run(globals, plaintext).await,
        Command::OperateLeader(command) => operate_leader::run(globals, command).await,
        Command::Backup(args) => backup::run(globals, args).await,
        Command::Cutover(args) => cutover::run(globals, args).await,
        Command::Completion { shell } => Ok(manual::completion(shell)),
        Command::Man { folder } => manual::man_pages(&folder),
        Command::DrainWorker { name, cancel } => placement::drain(globals, name, cancel).await,
        Command::TransferSource { source_id, worker } => placement::transfer(globals, source_id, worker).await,
        Command::Rebalance { operation } => placement::rebalance(globals, &operation).await,
        Command::TransferLeader { name } => transfer_leader::run(globals, name).await,
        Command::Other(words) => refuse(&words),
    }
}

fn refuse(words: &[String]) -> Result<Answer> {
    let name = words.first().map_or("", String::as_str);
    if NOT_BUILT.contains(&name) {
        bail!("command `{name}` is not built yet in this version");
    }
    let suggestion = did_you_mean(name, app::definition().get_subcommands().map(clap::Command::get_name));
    bail!("unknown command \"{name}\" for \"dmctl\"{suggestion}\nRun 'dmctl --help' for usage.")
}

async fn connect(globals: &Globals) -> Result<MasterClient<Channel>> {
    client::connect(&globals.master_addrs, globals.tls.clone(), globals.rpc_timeout).await
}

/// The useful part of a gRPC status.
fn rpc<T>(answer: std::result::Result<tonic::Response<T>, tonic::Status>) -> Result<T> {
    match answer {
        Ok(response) => Ok(response.into_inner()),
        Err(status) => {
            Err(anyhow::anyhow!("{} (rpc: {:?})", status.message(), status.code())).context("request failed")
        }
    }
}
