//! `get config`: the text of a task or a source as the user has written it, without passwords and private keys.
//! `config export` gets all texts with them. Masters and workers are asked for their own settings.

use std::time::Duration;

use dm_config::{redact, secret};
use dm_model::{SourceId, TaskName};
use dm_proto::pb::{
    CfgType, GetCfgRequest, GetCfgResponse, ListConfigsRequest, ListConfigsResponse, worker_client::WorkerClient,
};
use tokio::time::timeout;
use tonic::{Request, Status};

use super::{ApiService, StateView, marked};
use crate::{context::Context, error::Error, forward::was_forwarded, leader_state::LeaderState};

/// How long another member may take to answer.
const MEMBER_LIMIT: Duration = Duration::from_secs(5);

pub(super) fn get(_context: &Context, view: &StateView, request: GetCfgRequest) -> GetCfgResponse {
    match text(view, &request) {
        Ok(cfg) => GetCfgResponse { result: true, msg: view.note(), cfg: redact::secrets(&cfg) },
        Err(msg) => GetCfgResponse { result: false, msg, cfg: String::new() },
    }
}

/// The settings of a master or a worker. This needs no leader.
pub(super) async fn of_member(service: &ApiService, request: Request<GetCfgRequest>) -> GetCfgResponse {
    let refusal = |msg: String| GetCfgResponse { result: false, msg, cfg: String::new() };
    let (metadata, _, request) = request.into_parts();
    let (context, name, is_master) = (&service.context, request.name.clone(), request.r#type() == CfgType::MasterType);
    if is_master && name == context.name.as_str() {
        return GetCfgResponse { result: true, msg: String::new(), cfg: context.config_text.clone() };
    }
    let state = context.cluster.local();
    let (kind, addr) = if is_master {
        ("master", state.masters().find(|it| it.name.as_str() == name).map(|it| it.addresses.client.clone()))
    } else {
        ("worker", state.workers().find(|it| it.name.as_str() == name).map(|it| it.addr.clone()))
    };
    let Some(addr) = addr.filter(|_| !was_forwarded(&metadata)) else { return refusal(format!("{kind} not found")) };
    if addr.is_empty() {
        return refusal(format!("{kind} {name} has not told its address yet; try again when it has started"));
    }
    let ask = async {
        if is_master {
            return service.master_at(&addr)?.get_cfg(marked(request)).await;
        }
        let channel = context.channel(&addr).map_err(|error| error.status())?;
        WorkerClient::new(channel).get_cfg(request).await
    };
    match timeout(MEMBER_LIMIT, ask).await.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer"))) {
        Ok(response) => response.into_inner(),
        Err(status) => refusal(format!("cannot ask {kind} {name} at {addr}: {}", status.message())),
    }
}

/// Passwords are encrypted if the master has a key, as DM does it.
pub(super) async fn list(context: &Context, leading: &LeaderState, _: ListConfigsRequest) -> ListConfigsResponse {
    let export = |name: &str, text: &str| {
        let Some(key) = &context.secret_key else { return Ok((name.to_owned(), text.to_owned())) };
        let encrypt = |given: &str| secret::encrypt(key, rand::random(), &secret::decrypt_or_plain(Some(key), given));
        let text = redact::replace_password(text, encrypt).ok_or_else(|| Error::BadArgument {
            what: "configuration to export: write its password on one line and without a YAML alias",
            text: name.to_owned(),
        })?;
        Ok::<_, Error>((name.to_owned(), text))
    };
    let listed = leading.read().await.and_then(|state| {
        let sources = state.sources().map(|it| export(it.id.as_str(), it.config.as_str())).collect::<Result<_, _>>()?;
        let tasks = state.tasks().map(|it| export(it.name.as_str(), it.config.as_str())).collect::<Result<_, _>>()?;
        Ok(ListConfigsResponse { result: true, msg: String::new(), sources, tasks })
    });
    listed.unwrap_or_else(|error| ListConfigsResponse { msg: error.text(), ..ListConfigsResponse::default() })
}

fn text(view: &StateView, request: &GetCfgRequest) -> Result<String, String> {
    let bad_name = |what| Error::BadArgument { what, text: request.name.clone() }.text();
    match request.r#type() {
        CfgType::TaskType => {
            let name = TaskName::parse(request.name.clone()).map_err(|_| bad_name("task name"))?;
            let task = view.state().task(&name);
            task.map(|task| task.config.as_str().to_owned()).ok_or_else(|| "task not found".to_owned())
        }
        CfgType::SourceType => {
            let id = SourceId::parse(request.name.clone()).map_err(|_| bad_name("source-id"))?;
            let source = view.state().source(&id);
            source.map(|source| source.config.as_str().to_owned()).ok_or_else(|| "source not found".to_owned())
        }
        // only the OpenAPI makes templates, and this version does not have it
        CfgType::TaskTemplateType => Err("task template not found".to_owned()),
        CfgType::MasterType | CfgType::WorkerType | CfgType::InvalidType => Err(bad_name("kind of configuration")),
    }
}
