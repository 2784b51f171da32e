//! Creates and updates a task from its API object, and describes its subtasks. Creating a task does
//! not start it.

use std::sync::Arc;

use dm_model::{SubtaskId, TableName};
use dm_openapi::{Error::Invalid, object, subtask_toml};
use dm_proto::pb::{self, ObjectOp};
use dm_state::{State, record::Subtask};
use regex::Regex;
use serde_json::{Value, json};

use super::{ObjectsResult, response, sources, task_object, templates};
use crate::{
    api::{
        ApiError, StateView,
        task::{
            lifecycle::{self, Existing},
            update_task,
        },
    },
    context::Context,
    error::Error,
    leader::fence::config_of,
    leader_state::LeaderState,
    tables,
};

/// `msg` of the response is the report of the precheck.
pub(crate) async fn put(
    context: &Context,
    leading: &Arc<LeaderState>,
    request: pb::PutTaskRequest,
) -> ObjectsResult {
    let given = object::parse("Task", request.object.as_bytes())?;
    if given["name"] != request.task {
        return Err(Invalid("the object has another name than the request".into()).into());
    }

    let state = leading.read().await?;
    let msg = match request.op() {
        ObjectOp::CreateObject => {
            // A client that has read a template sends its masked password back.
            let template = templates::find(&state, &request.task).unwrap_or_default();
            let file = object::task::to_file(&object::unmask(given, &template)?)?;
            Box::pin(lifecycle::define(context, leading, file, Existing::Refuse)).await?
        }
        ObjectOp::UpdateObject => {
            Box::pin(update(context, leading, &state, &request.task, given)).await?
        }
        op @ (ObjectOp::InvalidObjectOp | ObjectOp::DeleteObject | ObjectOp::ImportObjects) => {
            return Err(Error::BadOperation {
                op: op.as_str_name().into(),
                expected: "create, update",
            }
            .into());
        }
    };

    Ok(pb::ObjectsResponse { msg, ..response(Vec::new()) })
}

/// Lists the migrated tables of one subtask that match the patterns, each with its target table.
pub(crate) async fn targets(
    context: &Context,
    leading: &LeaderState,
    request: pb::ListMigrateTargetsRequest,
) -> ObjectsResult {
    let state = leading.read().await?;
    let task = lifecycle::find(&state, &request.task)?;
    let source = sources::find(&state, &request.source)?;
    let subtask =
        config_of(context, &state, &SubtaskId::new(task.name.clone(), source.id.clone()))?;

    let regex = |text: &str| Regex::new(text).map_err(|error| Invalid(error.to_string()));
    let schemas = regex(&request.schema_pattern)?;
    let names = regex(&request.table_pattern)?;
    let tables = tables::replicated(&subtask).await?;
    let router = subtask.rules()?.router;
    let describe = |from: &TableName| {
        let to = router.route_table(from, &request.source)?.table;
        Ok(json!({
            "source_schema": from.schema,
            "source_table": from.table,
            "target_schema": to.schema,
            "target_table": to.table,
        }))
    };

    let wanted = tables
        .iter()
        .filter(|table| schemas.is_match(&table.schema) && names.is_match(&table.table));

    Ok(response(wanted.map(describe).collect::<Result<_, dm_config::Error>>()?))
}

pub(crate) fn subtask_configs(
    context: &Context,
    view: &StateView,
    request: pb::GetSubTaskCfgRequest,
) -> Result<pb::GetSubTaskCfgResponse, ApiError> {
    let state = view.state();
    let task = lifecycle::find(state, &request.name)
        .map_err(|_| ApiError::ConfigNotFound { kind: "task" })?;
    let render =
        |subtask: &Subtask| Ok(subtask_toml::render(&config_of(context, state, &subtask.id)?));
    let cfgs = state.subtasks_of_task(&task.name).map(render).collect::<Result<_, Error>>()?;

    Ok(pb::GetSubTaskCfgResponse { result: true, msg: view.note(), cfgs })
}

async fn update(
    context: &Context,
    leading: &Arc<LeaderState>,
    state: &State,
    name: &str,
    given: Value,
) -> Result<String, ApiError> {
    let task = lifecycle::find(state, name)?;
    lifecycle::require_idle(state.subtasks_of_task(&task.name))?;
    let stored = task_object(state, task)?;
    // The task file is rebuilt from the object, which would lose settings that no object can
    // express.
    object::task::require_complete(&stored)?;

    let given = object::task::with_stored_extensions(object::unmask(given, &stored)?, &stored);
    let file = object::task::to_file(&given)?;
    if state.subtasks_of_task(&task.name).all(Subtask::is_unstarted) {
        return lifecycle::define(context, leading, file, Existing::ReplaceUnstarted).await;
    }

    if object::task::sources(&given) != object::task::sources(&stored) {
        return Err(Error::Unchangeable {
            key: "source_conf",
            workaround: "use `start-task -s` or `stop-task -s`",
        }
        .into());
    }

    Ok(update_task::update(
        context,
        leading,
        pb::UpdateTaskRequest { task: file, ..Default::default() },
    )
    .await?
    .msg)
}
