//! Creates, updates and removes a migration's sources and task, with the requests that other
//! commands use.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Result, bail, ensure};
use dm_config::task::throttle;
use dm_migration::{
    Migration, Passwords,
    files::{
        arguments_of, with_login_of, with_read_replica_of, with_reference_tables_of,
        with_table_ids_of,
    },
    start::Start,
};
use dm_proto::{
    error_text,
    pb::{
        CheckProgressResponse, ListConfigsRequest, ListConfigsResponse, OperateSourceRequest,
        OperateTaskRequest, QueryStatusListRequest, QueryStatusResponse, SourceOp,
        StartTaskRequest, StartTaskResponse, TaskOp, UpdateTaskRequest,
        master_client::MasterClient,
    },
};
use dm_runtime::token::TokenChannel;

use super::{
    choices::{self, Attempt},
    screen::{Screen, printable},
};
use crate::{
    app::Globals,
    args::migrate::MigrateLimits,
    client::retry,
    commands::{ask_idempotent, task::check_task::follow_precheck},
    files::inline_tls,
    view,
};

pub(super) type Master = MasterClient<TokenChannel>;

/// The status of all sources. `None` unless the leader has answered.
async fn all_sources(master: &mut Master) -> Option<Vec<QueryStatusResponse>> {
    let status = master.query_status(QueryStatusListRequest::default()).await.ok()?.into_inner();
    (status.result && status.msg.is_empty()).then_some(status.sources)
}

/// The cluster's tasks. `None` unless the leader has answered.
pub(super) async fn task_names(master: &mut Master) -> Option<BTreeSet<String>> {
    let subtasks = all_sources(master).await?.into_iter().flat_map(|source| source.sub_task_status);
    Some(subtasks.map(|subtask| subtask.name).collect())
}

/// The files contain passwords, so the audit log records this as an export, unless the cluster is
/// empty.
pub(super) async fn stored_files(
    globals: &Globals,
    master: &mut Master,
) -> Result<ListConfigsResponse> {
    if all_sources(master).await.is_some_and(|sources| sources.is_empty()) {
        return Ok(ListConfigsResponse::default());
    }

    let request = ListConfigsRequest {};
    let response = ask_idempotent(globals, request, async |master, request| {
        master.list_configs(request).await
    })
    .await?;
    accepted(response.result, &response.msg)?;
    Ok(response)
}

/// Removes the task and the sources of an earlier run. A source that a person has created is left
/// alone.
pub(super) async fn remove(
    globals: &Globals,
    migration: &Migration,
    stored: &ListConfigsResponse,
) -> Result<()> {
    if stored.tasks.contains_key(&migration.name) {
        // The old target may be gone. Otherwise, the new task's takeover fences the old owner.
        let op = TaskOp::Delete.into();
        let name = migration.name.clone();
        let request = OperateTaskRequest {
            op,
            name,
            force: true,
            request_id: retry::request_id(),
            ..Default::default()
        };

        let response = ask_idempotent(globals, request, async |master, request| {
            master.operate_task(request).await
        })
        .await?;
        accepted(response.result, &response.msg)?;
    }

    let is_ours =
        |id: &String| stored.sources.get(id).is_some_and(|file| arguments_of(file).is_some());
    let source_id: Vec<String> =
        migration.sources.iter().map(|source| source.id.clone()).filter(is_ours).collect();
    if source_id.is_empty() {
        return Ok(());
    }

    operate_sources(
        globals,
        SourceOp::StopSource,
        OperateSourceRequest { source_id, ..Default::default() },
    )
    .await
}

/// Creates the sources and starts the task, which runs the precheck. A refusal leaves nothing in
/// the cluster.
pub(super) async fn create(
    globals: &Globals,
    migration: &Migration,
    start: Start,
    screen: &Screen,
) -> Result<()> {
    let files = migration.files(Passwords::Include);
    let sources: Vec<String> =
        files.sources.iter().map(|file| inline_tls(file)).collect::<Result<_>>()?;
    let request = StartTaskRequest {
        task: inline_tls(&files.task)?,
        remove_meta: start == Start::CopyAgain,
        take_over: start != Start::Copy,
        // Never adopts a checkpoint of the original DM: `start-task` shows that plan first.
        shown_plan: Some(String::new()),
        request_id: retry::request_id(),
        ..StartTaskRequest::default()
    };

    let sources = OperateSourceRequest { config: sources, ..Default::default() };
    operate_sources(globals, SourceOp::StartSource, sources.clone()).await?;

    let response = Box::pin(start_task(globals, &migration.name, request, screen)).await?;
    if !response.check_result.is_empty() {
        screen.print("Checks", &view::precheck::findings(&response.check_result));
    }

    let offered = view::precheck::choices(&response.check_result);
    let attempt = if response.result { Attempt::Running } else { Attempt::Refused };
    choices::print(&offered, attempt, screen);

    if !response.result {
        // If this fails, the next attempt removes them.
        let _left = operate_sources(globals, SourceOp::StopSource, sources).await;
        accepted(response.msg.is_empty(), &response.msg)?;

        let next = if offered.is_empty() {
            "Fix the problems above, then run the same command."
        } else {
            "Run the command of your choice."
        };
        bail!("the precheck has failed, and nothing was copied\n{next}");
    }

    if !response.msg.is_empty() {
        screen.print("Note", &printable(&response.msg));
    }

    Ok(())
}

/// A new cluster refuses a shard merge until its leader has raised the cluster version, shortly
/// after the start.
async fn start_task(
    globals: &Globals,
    name: &str,
    request: StartTaskRequest,
    screen: &Screen,
) -> Result<StartTaskResponse> {
    const CLUSTER_VERSION_TOO_LOW: u32 = 60418;
    const N_RETRIES: u32 = 20;

    let show = |progress: CheckProgressResponse| {
        screen.steps("Checking", progress.finished_steps, progress.known_steps)
    };
    let send = async || {
        ask_idempotent(globals, request.clone(), async |master, request| {
            follow_precheck(master.clone(), name, master.start_task(request), show).await
        })
        .await
    };

    for _ in 0..N_RETRIES {
        let response = send().await?;
        if error_text::code(&response.msg) != Some(CLUSTER_VERSION_TOO_LOW) {
            return Ok(response);
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }

    send().await
}

/// Passes on users, passwords, certificates and replicas that have changed since the last run.
/// Returns the new task file, if any.
pub(super) async fn update_logins(
    globals: &Globals,
    migration: &Migration,
    stored: &ListConfigsResponse,
) -> Result<Option<String>> {
    let files = migration.files(Passwords::Include);
    let updated = |stored: Option<&String>, fresh: &str| {
        inline_tls(fresh).map(|fresh| with_login_of(stored?, &fresh))
    };

    for (source, fresh) in migration.sources.iter().zip(&files.sources) {
        let stored = stored.sources.get(&source.id);
        let with_replica = stored.and_then(|file| with_read_replica_of(file, source));
        if let Some(file) = updated(with_replica.as_ref().or(stored), fresh)?.or(with_replica) {
            let source = OperateSourceRequest { config: vec![file], ..Default::default() };
            operate_sources(globals, SourceOp::UpdateSource, source).await?;
        }
    }

    let Some(task) = updated(stored.tasks.get(&migration.name), &files.task)? else {
        return Ok(None);
    };

    update_task(globals, task.clone()).await?;
    Ok(Some(task))
}

/// Applies the limits, `--table-ids` and `--reference-tables` to the `stored` task file. Settings
/// without a flag keep their values.
pub(super) async fn update_settings(
    globals: &Globals,
    stored: &str,
    migration: &Migration,
    limits: &MigrateLimits,
) -> Result<()> {
    let (task, _) = throttle::edit_file(stored, |throttle| limits.apply(throttle))?;
    let task = with_table_ids_of(&task, migration).unwrap_or(task);
    let task = with_reference_tables_of(&task, migration).unwrap_or(task);
    if task == stored { Ok(()) } else { update_task(globals, task).await }
}

async fn update_task(globals: &Globals, task: String) -> Result<()> {
    let request = UpdateTaskRequest { task, request_id: retry::request_id(), ..Default::default() };
    let response =
        ask_idempotent(globals, request, async |master, request| master.update_task(request).await)
            .await?;
    accepted(response.result, &response.msg)
}

/// `sources` names the sources, or has their files.
async fn operate_sources(
    globals: &Globals,
    op: SourceOp,
    sources: OperateSourceRequest,
) -> Result<()> {
    let request =
        OperateSourceRequest { op: op.into(), request_id: retry::request_id(), ..sources };
    let response = ask_idempotent(globals, request, async |master, request| {
        master.operate_source(request).await
    })
    .await?;

    accepted(response.result, &response.msg)
}

pub(super) fn accepted(result: bool, msg: &str) -> Result<()> {
    ensure!(result, "{}", view::error::render(msg));
    Ok(())
}
