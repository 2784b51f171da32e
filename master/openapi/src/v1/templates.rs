//! The handlers of `/api/v1/tasks/templates`.

use dm_proto::pb::{self, ObjectKind::TemplateObject, ObjectOp};

use super::call::{Call, Outcome, stored};
use crate::{object::mask, schema::text};

pub(super) async fn create(call: &Call<'_>) -> Outcome {
    put(call, ObjectOp::CreateObject).await
}

pub(super) async fn update(call: &Call<'_>) -> Outcome {
    put(call, ObjectOp::UpdateObject).await
}

pub(super) async fn list(call: &Call<'_>) -> Outcome {
    Ok(call.objects(stored(TemplateObject, String::new())).await?.into())
}

pub(super) async fn get(call: &Call<'_>) -> Outcome {
    call.object(stored(TemplateObject, call.parameter("task-name"))).await
}

pub(super) async fn delete(call: &Call<'_>) -> Outcome {
    let op = ObjectOp::DeleteObject.into();
    let name = call.parameter("task-name");
    call.object(pb::OperateTemplateRequest { op, name, ..Default::default() }).await
}

/// Stores every existing task as a template of the same name.
pub(super) async fn import(call: &Call<'_>) -> Outcome {
    let op = ObjectOp::ImportObjects.into();
    let overwrite = call.body["overwrite"] == true;
    call.object(pb::OperateTemplateRequest { op, overwrite, ..Default::default() }).await
}

async fn put(call: &Call<'_>, op: ObjectOp) -> Outcome {
    let name = text(&call.body["name"]).to_owned();
    let object = call.body.to_string();
    call.run(pb::OperateTemplateRequest { op: op.into(), name, object, overwrite: false }).await?;
    Ok(mask(call.body.clone()))
}
