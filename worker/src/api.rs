//! The gRPC service on a worker's own port. It returns the worker's configuration, its log and the
//! rows that the target has rejected (`dmctl show-refused-row`), confirms `synced`, purges relay
//! logs, and runs jobs. Other commands arrive on the worker's connection to the DM-master leader.

mod job;

use dm_access::Digest;
use dm_config::worker::ResolvedWorker;
use dm_model::{SourceId, SubtaskId, TaskName};
use dm_proto::pb::{
    self, GetCfgRequest, GetCfgResponse, ShowRefusedRowsRequest, ShowRefusedRowsResponse,
    worker_server::{Worker, WorkerServer},
};
use dm_runtime::{metrics::Metrics, telemetry, token, version};
use dm_subtask::{
    assignment::Assignments,
    status::{
        StatusRegistry,
        refused_row::{ColumnLiteral, RefusedRow},
    },
};
use jiff::Timestamp;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, service::Routes};

use crate::proxy_certificates::{self, ProxyCertificates};

/// Callers must present `instance_uuid` as their token. Only the masters know it, and they check
/// the user's role.
pub(crate) fn routes(
    config: &ResolvedWorker,
    statuses: StatusRegistry,
    metrics: Metrics,
    instance_uuid: &str,
    desired: watch::Receiver<Option<Assignments>>,
    proxies: ProxyCertificates,
    drain: CancellationToken,
) -> axum::Router {
    let token = Digest::of(instance_uuid);
    let service =
        WorkerService { config: config.clone(), statuses, metrics, token, desired, proxies, drain };
    Routes::new(WorkerServer::new(service).max_decoding_message_size(dm_proto::MAX_MESSAGE_BYTES))
        .into_axum_router()
}

struct WorkerService {
    config: ResolvedWorker,
    statuses: StatusRegistry,
    metrics: Metrics,
    token: Digest,
    /// The leader's latest assignments. Jobs take the key for encrypted passwords from them.
    desired: watch::Receiver<Option<Assignments>>,
    proxies: ProxyCertificates,
    drain: CancellationToken,
}

impl WorkerService {
    /// Returns the message if a master has sent it.
    fn admit<T>(&self, request: Request<T>) -> Result<T, Status> {
        if !self.is_from_master(&request) {
            return Err(Status::permission_denied(
                "only the masters of this worker's session may ask",
            ));
        }
        Ok(request.into_inner())
    }

    fn is_from_master<T>(&self, request: &Request<T>) -> bool {
        token::of_request(request.metadata()).map(Digest::of) == Some(self.token)
    }

    fn check_name(&self, name: &str) -> Result<(), Status> {
        if name != self.config.name.as_str() {
            return Err(Status::not_found(format!("this address belongs to {}", self.config.name)));
        }
        Ok(())
    }
}

#[tonic::async_trait]
impl Worker for WorkerService {
    /// Without the token, the response has only the version and the metrics, which `/status` and
    /// `/metrics` show too. As there, a caller with a dm-proxy's certificate is refused.
    async fn get_diagnostics(
        &self,
        request: Request<pb::GetDiagnosticsRequest>,
    ) -> Result<Response<pb::GetDiagnosticsResponse>, Status> {
        if !self.is_from_master(&request) && self.proxies.has_sent(request.extensions()) {
            return Err(Status::permission_denied(proxy_certificates::REFUSAL));
        }

        self.check_name(&request.get_ref().name)?;
        let version = version::text();
        let metrics = self.metrics.render();
        let mut response =
            pb::GetDiagnosticsResponse { result: true, version, metrics, ..Default::default() };

        match self.admit(request) {
            Ok(_) => {
                (response.settings, response.log) = (self.config.to_toml(), telemetry::recent())
            }
            Err(_) => {
                response.msg =
                    "the worker has no session, so it cannot authenticate the master".to_owned()
            }
        }

        Ok(Response::new(response))
    }

    async fn get_cfg(
        &self,
        request: Request<GetCfgRequest>,
    ) -> Result<Response<GetCfgResponse>, Status> {
        self.check_name(&self.admit(request)?.name)?;
        Ok(Response::new(GetCfgResponse {
            result: true,
            msg: String::new(),
            cfg: self.config.to_toml(),
        }))
    }

    async fn list_copy_progress(
        &self,
        request: Request<pb::ListCopyProgressRequest>,
    ) -> Result<Response<pb::ListCopyProgressResponse>, Status> {
        let tables = self.statuses.copy_progress(&self.admit(request)?.task);
        Ok(Response::new(pb::ListCopyProgressResponse { result: true, msg: String::new(), tables }))
    }

    async fn confirm_synced(
        &self,
        request: Request<pb::ConfirmSyncedRequest>,
    ) -> Result<Response<pb::ConfirmSyncedResponse>, Status> {
        let pb::ConfirmSyncedRequest { task, source } = self.admit(request)?;
        let (Ok(task), Ok(source)) = (TaskName::parse(task), SourceId::parse(source)) else {
            return Err(Status::invalid_argument("the name of the task or source is not valid"));
        };

        let sync = self.statuses.confirm_synced(&SubtaskId::new(task, source)).await;
        Ok(Response::new(pb::ConfirmSyncedResponse { sync }))
    }

    async fn purge_relay(
        &self,
        request: Request<pb::PurgeWorkerRelayRequest>,
    ) -> Result<Response<pb::CommonWorkerResponse>, Status> {
        let pb::PurgeWorkerRelayRequest { mut sources, filename, sub_dir } = self.admit(request)?;
        let source = SourceId::parse(sources.pop().unwrap_or_default())
            .map_err(|it| Status::invalid_argument(it.to_string()))?;
        let (result, msg) =
            match self.statuses.relay(&source).purge_before(&sub_dir, &filename).await {
                Ok(purged) => {
                    (true, format!("files deleted: {} ({} bytes)", purged.n_files, purged.n_bytes))
                }
                Err(error) => (false, error.to_report().to_string()),
            };

        Ok(Response::new(pb::CommonWorkerResponse { result, msg, ..Default::default() }))
    }

    async fn run_job(
        &self,
        request: Request<pb::JobRequest>,
    ) -> Result<Response<pb::JobResponse>, Status> {
        let request = self.admit(request)?;
        let mut desired = self.desired.clone();
        let run = async {
            // A new session has its first assignments a moment after the masters have its token.
            let key = desired.wait_for(Option::is_some).await.ok()?.as_ref()?.secret_key.clone();
            Some(job::run(request, key).await)
        };
        let ended = self.drain.run_until_cancelled(run).await.flatten();

        ended.ok_or_else(|| Status::unavailable("the worker is shutting down"))?.map(Response::new)
    }

    async fn show_refused_rows(
        &self,
        request: Request<ShowRefusedRowsRequest>,
    ) -> Result<Response<ShowRefusedRowsResponse>, Status> {
        let ShowRefusedRowsRequest { task, sources } = self.admit(request)?;
        let mut rows = Vec::new();
        for (id, cell) in self.statuses.cells() {
            if id.task.as_str() == task && sources.iter().any(|source| source == id.source.as_str())
            {
                let view = cell.read();
                // A row is shown only while its subtask is paused, or its table is out of regular
                // replication.
                let is_unresolved =
                    |row: &RefusedRow| view.pause.is_some() || view.is_detached(&row.source);
                let unresolved = cell.refused_rows().to_vec().into_iter().filter(is_unresolved);
                rows.extend(unresolved.map(|row| message(&id.source, row)));
            }
        }

        Ok(Response::new(ShowRefusedRowsResponse { result: true, msg: String::new(), rows }))
    }
}

fn message(source: &SourceId, row: RefusedRow) -> pb::RefusedRow {
    let value = |ColumnLiteral { column, literal }| pb::RefusedValue { column, value: literal };
    pb::RefusedRow {
        source: source.to_string(),
        source_table: row.source.to_string(),
        target_table: row.target.to_string(),
        operation: row.operation.to_owned(),
        time: Timestamp::from_second(row.time.0 / 1_000)
            .map(|time| time.to_string())
            .unwrap_or_default(),
        error: row.error,
        key: row.key.into_iter().map(value).collect(),
        values: row.values.into_iter().map(value).collect(),
    }
}
