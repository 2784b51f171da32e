//! `show-refused-row`: fetches the refused rows from the workers of a task (ADR 12).
//!
//! The rows only pass through the leader. It must neither log nor store them.
//!
//! A *refused row* is a row change that the target has rejected, so that its subtask is paused or
//! its table is suspended.

use std::{collections::BTreeSet, time::Duration};

use dm_model::{SubtaskId, TableName, TaskName};
use dm_proto::pb::{
    RefusedRow, ShowRefusedRowsRequest, ShowRefusedRowsResponse, worker_client::WorkerClient,
};
use dm_state::{
    State,
    record::{DesiredStage, TableAction, TableCommand},
};
use futures::future::join_all;
use tokio::time::timeout;
use tonic::Status;

use crate::{
    api::{
        ApiError,
        task::{select, set_stage, table_commands},
    },
    authorization::members::to_worker,
    context::Context,
    leader::fence::config_of,
    leader_state::LeaderState,
    tables,
};

/// How long a worker may take to answer.
const WORKER_LIMIT: Duration = Duration::from_secs(5);

/// A worker that does not answer is reported in `msg`, and does not hide the rows of the others.
pub(crate) async fn show(
    context: &Context,
    leading: &LeaderState,
    request: ShowRefusedRowsRequest,
) -> Result<ShowRefusedRowsResponse, ApiError> {
    let task = TaskName::parse(request.task.as_str())
        .map_err(|_| ApiError::task_not_found(&request.task))?;
    let state = leading.read().await?;
    let ids = select(&state, &task, &request.sources)?;
    let answers = join_all(ids.iter().map(|id| fetch(context, &state, id))).await;
    let mut rows = Vec::new();
    let mut errors = Vec::new();

    for (id, answer) in ids.iter().zip(answers) {
        match answer {
            Ok(more) => rows.extend(more),
            Err(status) => errors.push(format!(
                "cannot ask the worker of source {}: {}",
                id.source,
                status.message()
            )),
        }
    }

    Ok(ShowRefusedRowsResponse { result: errors.is_empty(), msg: errors.join("; "), rows })
}

/// Resumes the subtasks and suspended tables that have stopped at a row of one of these target
/// tables. A subtask that an operator has paused, or whose worker does not answer, is left to
/// `resume-task`.
pub(crate) async fn retry(
    context: &Context,
    leading: &LeaderState,
    task: &TaskName,
    targets: &BTreeSet<TableName>,
) -> Result<(), ApiError> {
    let state = leading.read().await?;
    let running =
        state.subtasks_of_task(task).filter(|it| it.desired_stage == DesiredStage::Running);
    let ids: Vec<SubtaskId> = running.map(|it| it.id.clone()).collect();
    for (id, rows) in
        ids.iter().zip(join_all(ids.iter().map(|id| fetch(context, &state, id))).await)
    {
        let mut rows = rows.unwrap_or_default();
        rows.retain(|row| {
            targets.iter().any(|target| target.to_string().eq_ignore_ascii_case(&row.target_table))
        });

        if rows.is_empty() {
            continue;
        }

        let mut suspended = tables::detached(&config_of(context, &state, id)?).await?;
        suspended.retain(|table| rows.iter().any(|row| row.source_table == table.to_string()));

        let commands: Vec<_> = suspended
            .into_iter()
            .map(|table| (id, TableCommand { table, action: TableAction::Resume }))
            .collect();
        // No table is suspended for these rows, so the error has paused the whole subtask. Setting
        // the desired stage again makes the worker retry.
        if commands.is_empty() {
            set_stage(leading, std::slice::from_ref(id), DesiredStage::Running).await?;
        }
        table_commands::store(leading, &commands).await?;
    }

    Ok(())
}

async fn fetch(
    context: &Context,
    state: &State,
    id: &SubtaskId,
) -> Result<Vec<RefusedRow>, Status> {
    let worker = state
        .worker_of(&id.source)
        .ok_or_else(|| Status::unavailable("the source is not bound"))?;
    let mut client = WorkerClient::new(context.worker_channel(&worker.addr)?)
        .max_decoding_message_size(dm_proto::MAX_MESSAGE_BYTES);

    let request =
        ShowRefusedRowsRequest { task: id.task.to_string(), sources: vec![id.source.to_string()] };
    let answer =
        timeout(WORKER_LIMIT, client.show_refused_rows(to_worker(state, &worker.name, request)))
            .await;

    Ok(answer
        .map_err(|_| Status::deadline_exceeded(format!("no answer from {}", worker.addr)))??
        .into_inner()
        .rows)
}
