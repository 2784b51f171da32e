//! The gRPC service on a worker's own port. It only shows the configuration: all orders come through the session.

use dm_config::worker::ResolvedWorker;
use dm_proto::pb::{
    GetCfgRequest, GetCfgResponse,
    worker_server::{Worker, WorkerServer},
};
use tonic::{Request, Response, Status, service::Routes};

pub(crate) fn routes(config: &ResolvedWorker) -> axum::Router {
    Routes::new(WorkerServer::new(ConfigService { config: config.clone() })).into_axum_router()
}

struct ConfigService {
    config: ResolvedWorker,
}

#[tonic::async_trait]
impl Worker for ConfigService {
    async fn get_cfg(&self, request: Request<GetCfgRequest>) -> Result<Response<GetCfgResponse>, Status> {
        if request.get_ref().name != self.config.name.as_str() {
            return Err(Status::not_found(format!("this address belongs to {}", self.config.name)));
        }
        Ok(Response::new(GetCfgResponse { result: true, msg: String::new(), cfg: self.config.to_toml() }))
    }
}
