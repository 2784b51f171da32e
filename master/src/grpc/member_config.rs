//! `config master` and `config worker`: forwards the request to the named member.

use std::time::Duration;

use dm_model::WorkerName;
use dm_proto::pb::{CfgType, GetCfgRequest, GetCfgResponse, worker_client::WorkerClient};
use tokio::time::timeout;
use tonic::{Request, Status};

use super::ApiService;
use crate::{
    api::ApiError,
    authorization::{Caller, members::to_worker},
    forward::{marked, was_forwarded},
};

/// How long another member may take to answer.
const MEMBER_LIMIT: Duration = Duration::from_secs(5);

/// The settings of a master or a worker. This needs no leader.
pub(super) async fn get(service: &ApiService, request: Request<GetCfgRequest>) -> Result<GetCfgResponse, ApiError> {
    let (metadata, extensions, request) = request.into_parts();
    let (context, name, is_master) = (&service.context, request.name.clone(), request.r#type() == CfgType::MasterType);
    if is_master && name == context.name.as_str() {
        return Ok(GetCfgResponse { result: true, msg: String::new(), cfg: context.config_text.clone() });
    }
    let state = context.cluster.local();
    let (kind, addr) = if is_master {
        ("master", state.masters().find(|it| it.name.as_str() == name).map(|it| it.addresses.client.clone()))
    } else {
        ("worker", state.workers().find(|it| it.name.as_str() == name).map(|it| it.addr.clone()))
    };
    let addr = addr.filter(|_| !was_forwarded(&metadata)).ok_or(ApiError::ConfigNotFound { kind })?;
    if addr.is_empty() {
        return Err(ApiError::MemberStarting { kind, name });
    }
    let ask = async {
        if is_master {
            return service.master_at(&addr)?.get_cfg(marked(context, &Caller::of(&extensions), request)).await;
        }
        let channel = context.channel(&addr)?;
        let worker = WorkerName::parse(name.as_str()).map_err(|error| Status::invalid_argument(error.to_string()))?;
        WorkerClient::new(channel).get_cfg(to_worker(&state, &worker, request)).await
    };
    match timeout(MEMBER_LIMIT, ask).await.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer"))) {
        Ok(response) => Ok(response.into_inner()),
        Err(status) => Err(ApiError::MemberUnreachable { kind, name, addr, reason: status.message().to_owned() }),
    }
}
