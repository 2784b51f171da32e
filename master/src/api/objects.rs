//! The leader's side of `/api/v1`, the original DM's HTTP API. Sources and tasks are stored as YAML
//! files and converted for each request. `response` masks all secrets, so none leaves the leader.

pub(crate) mod sources;
pub(crate) mod tasks;
pub(crate) mod templates;

use dm_config::SourceConfig;
use dm_openapi::object;
use dm_proto::pb::{self, ObjectKind};
use dm_state::{Command, State, command::PutMeta, record::Source};
use serde_json::{Value, json};

use super::{ApiError, task::lifecycle};
use crate::{context::Context, error::Error, leader_state::LeaderState};

/// The key of the `ClusterTopology` object, which is only stored for clients, in the replicated
/// key-value space.
const TOPOLOGY_KEY: &str = "dm/topology";

type ObjectsResult = Result<pb::ObjectsResponse, ApiError>;

pub(crate) async fn get(
    _: &Context,
    leading: &LeaderState,
    request: pb::GetObjectsRequest,
) -> ObjectsResult {
    let state = leading.read().await?;
    Ok(response(blocking(move || find(&state, request.kind(), &request.name)).await?))
}

pub(crate) async fn put_topology(
    _: &Context,
    leading: &LeaderState,
    request: pb::PutTopologyRequest,
) -> ObjectsResult {
    let value =
        object::parse("ClusterTopology", request.object.as_bytes())?.to_string().into_bytes();
    leading.propose(Command::PutMeta(PutMeta { key: TOPOLOGY_KEY.into(), value })).await?;
    Ok(response(Vec::new()))
}

/// The objects of `kind`, with their secrets: all of them if `name` is empty.
fn find(state: &State, kind: ObjectKind, name: &str) -> Result<Vec<Value>, Error> {
    let source =
        |it: &Source| Ok(object::source::from_config(&SourceConfig::parse(it.config.as_str())?.0));
    match (kind, name) {
        (ObjectKind::SourceObject, "") => state.sources().map(source).collect(),
        (ObjectKind::SourceObject, name) => Ok(vec![source(sources::find(state, name)?)?]),
        (ObjectKind::TaskObject, "") => {
            state.tasks().map(|task| task_object(state, task)).collect()
        }
        (ObjectKind::TaskObject, name) => {
            Ok(vec![task_object(state, lifecycle::find(state, name)?)?])
        }
        (ObjectKind::TemplateObject, "") => templates::all(state),
        (ObjectKind::TemplateObject, name) => Ok(vec![templates::find(state, name)?]),
        (ObjectKind::ClusterObject, _) => Ok(vec![cluster(state)?]),
    }
}

/// The object of a task, with its secrets, and only with the sources on which it has a subtask.
fn task_object(state: &State, task: &dm_state::record::Task) -> Result<Value, Error> {
    let subtasks: Vec<_> = state.subtasks_of_task(&task.name).collect();
    let (mut config, _) = dm_config::TaskConfig::parse(task.config.as_str())?;
    config
        .instances
        .retain(|instance| subtasks.iter().any(|subtask| subtask.id.source == instance.source_id));

    let mut object = object::task::from_config(&config);
    // An object with `omitted_settings` is refused as the basis of an update, which would lose
    // them.
    if subtasks.iter().any(|subtask| subtask.config != task.config) {
        object["omitted_settings"] = json!(["different task files for its sources"]);
    }

    Ok(object)
}

/// The original DM's cluster ID has 64 bits, so it is the first half of our UUID.
fn cluster(state: &State) -> Result<Value, Error> {
    let id =
        state.cluster_id().and_then(|id| uuid::Uuid::parse_str(&id.0).ok()).unwrap_or_default();
    let mut info = json!({"cluster_id": id.as_u64_pair().0});
    if let Some(stored) = state.meta(TOPOLOGY_KEY) {
        info["topology"] = object::parse("ClusterTopology", &stored.value)?;
    }

    Ok(info)
}

fn response(objects: Vec<Value>) -> pb::ObjectsResponse {
    let objects = objects.into_iter().map(|it| object::mask(it).to_string()).collect();
    pb::ObjectsResponse { result: true, msg: String::new(), objects }
}

/// Converting a thousand task files must not delay heartbeats.
async fn blocking(
    work: impl FnOnce() -> Result<Vec<Value>, Error> + Send + 'static,
) -> Result<Vec<Value>, Error> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|error| Error::Fatal { reason: error.to_string() })?
}
