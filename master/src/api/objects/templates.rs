//! Task templates of the original DM's HTTP API. A template is stored in the replicated key-value
//! space. It never runs, so it is only checked against the API's JSON schema.

use dm_model::TaskName;
use dm_openapi::{
    Error::{Invalid, TemplateExists, TemplateUnknown, TemplatesFull},
    object,
};
use dm_proto::pb::{self, ObjectKind, ObjectOp};
use dm_state::{
    Command, State,
    command::{CasMeta, DeleteMeta},
};
use serde_json::{Value, json};

use super::{ObjectsResult, blocking, response};
use crate::{context::Context, error::Error, leader_state::LeaderState};

const PREFIX: &str = "dm/template/";
/// The limit for all templates together, because they are part of every Raft snapshot.
const MAX_BYTES: usize = 8 << 20;

pub(crate) async fn operate(
    _: &Context,
    leading: &LeaderState,
    request: pb::OperateTemplateRequest,
) -> ObjectsResult {
    let state = leading.read().await?;
    let name = &request.name;
    let given =
        |stored: &Value| object::unmask(object::parse("Task", request.object.as_bytes())?, stored);

    match request.op() {
        op @ ObjectOp::CreateObject => store(leading, op, name, &given(&Value::Null)?).await?,
        op @ ObjectOp::UpdateObject => {
            store(leading, op, name, &given(&find(&state, name)?)?).await?
        }
        ObjectOp::DeleteObject => {
            leading.propose(Command::DeleteMeta(DeleteMeta { key: key(name) })).await?;
        }
        ObjectOp::ImportObjects => {
            let op =
                if request.overwrite { ObjectOp::UpdateObject } else { ObjectOp::CreateObject };
            return Ok(response(vec![import(leading, state, op).await?]));
        }
        op @ ObjectOp::InvalidObjectOp => {
            let expected = "create, update, delete, import";
            return Err(Error::BadOperation { op: op.as_str_name().into(), expected }.into());
        }
    }

    Ok(response(Vec::new()))
}

/// A template with its secrets.
pub(crate) fn find(state: &State, name: &str) -> Result<Value, Error> {
    let stored = state.meta(&key(name)).ok_or_else(|| TemplateUnknown { name: name.to_owned() })?;
    Ok(object::parse("Task", &stored.value)?)
}

pub(super) fn all(state: &State) -> Result<Vec<Value>, Error> {
    state
        .meta_keys()
        .filter_map(|(key, _)| key.strip_prefix(PREFIX))
        .map(|name| find(state, name))
        .collect()
}

/// Stores every existing task as a template. Returns which have succeeded and which have failed.
async fn import(leading: &LeaderState, state: State, op: ObjectOp) -> Result<Value, Error> {
    let mut stored = Vec::new();
    let mut failed = Vec::new();
    for task in blocking(move || super::find(&state, ObjectKind::TaskObject, "")).await? {
        let name = task["name"].as_str().unwrap_or_default();
        match store(leading, op, name, &task).await {
            Ok(()) => stored.push(name.to_owned()),
            Err(error) => failed.push(json!({"task_name": name, "error_msg": error.text()})),
        }
    }

    Ok(json!({"success_task_list": stored, "failed_task_list": failed}))
}

async fn store(
    leading: &LeaderState,
    op: ObjectOp,
    name: &str,
    template: &Value,
) -> Result<(), Error> {
    TaskName::parse(name).map_err(|source| dm_config::Error::TaskName { source })?;
    if template["name"] != name {
        return Err(Invalid("the object has another name than the request".into()).into());
    }

    let state = leading.cluster.local();
    let key = key(name);
    let value = template.to_string().into_bytes();
    let expect = state.meta(&key).map(|stored| stored.value.clone());
    if expect.is_some() && op == ObjectOp::CreateObject {
        return Err(TemplateExists { name: name.to_owned() }.into());
    }

    let others = state.meta_keys().filter(|(other, _)| other.starts_with(PREFIX) && **other != key);
    if others.map(|(_, stored)| stored.value.len()).sum::<usize>() + value.len() > MAX_BYTES {
        return Err(TemplatesFull { max_bytes: MAX_BYTES }.into());
    }

    leading.propose(Command::CasMeta(CasMeta { key, expect, value })).await.map(drop)
}

fn key(name: &str) -> String {
    format!("{PREFIX}{name}")
}
