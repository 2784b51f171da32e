//! `cutover`: sends lines of progress and then one report. The work is a task of its own, so that it can undo its
//! changes when the client goes away.

use dm_access::audit::Outcome;
use dm_proto::pb::{self, master_server::Master};
use futures::{StreamExt, stream};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Extensions, Request, Response, Status, metadata::MetadataMap};

use super::{ApiService, audit::Audit};
use crate::{
    api::ApiError,
    authorization::{Caller, Rpc},
    cutover::{self, Command, CutoverJob, LeaderApi},
};

/// Lines of progress that wait for a slow client.
const QUEUE: usize = 64;

pub(super) type CutoverStream = stream::BoxStream<'static, Result<pb::CutoverEvent, Status>>;

pub(super) async fn run(
    service: ApiService,
    request: Request<pb::CutoverRequest>,
) -> Result<Response<CutoverStream>, Status> {
    let (_, caller, request) = request.into_parts();
    let unknown = ApiError::task_not_found(&request.task);
    let (tx, rx) = mpsc::channel(QUEUE);
    let job = CutoverJob::new(&service.context, request.clone(), tx.clone()).await?.ok_or(unknown)?;
    // A follower has caught up by now, perhaps with newer rules.
    service.admit(&caller, Rpc::Cutover)?;
    let context = service.context.clone();
    let audit = Audit::begin(&context, &Caller::of(&caller), "cutover", &request).await?;
    context.cutovers.tasks.clone().spawn("cutover", async move {
        let report = cutover::run(&job, &AsCaller { service, caller }).await;
        let code = report.obstacles.first().map_or(0, |obstacle| obstacle.code);
        audit.finish(&context, if report.result { Outcome::Done } else { Outcome::Failed(code) }).await;
        let _gone = tx.send(pb::CutoverEvent { report: Some(report), ..Default::default() }).await;
    });
    Ok(Response::new(ReceiverStream::new(rx).map(Ok).boxed()))
}

/// Asks this master with the privileges of the operator. It forwards to the leader as for any request.
struct AsCaller {
    service: ApiService,
    caller: Extensions,
}

impl AsCaller {
    fn request<T>(&self, message: T) -> Request<T> {
        Request::from_parts(MetadataMap::new(), self.caller.clone(), message)
    }

    async fn operate_task(&self, op: pb::TaskOp, name: String) -> Result<(), String> {
        let request = pb::OperateTaskRequest { op: op.into(), name, ..Default::default() };
        let response = body(self.service.operate_task(self.request(request)).await)?;
        outcome(response.result, response.msg, response.sources)
    }

    async fn operate_source(&self, op: pb::SourceOp, request: pb::OperateSourceRequest) -> Result<(), String> {
        let request = pb::OperateSourceRequest { op: op.into(), ..request };
        let response = body(self.service.operate_source(self.request(request)).await)?;
        outcome(response.result, response.msg, response.sources)
    }
}

impl LeaderApi for AsCaller {
    async fn status(&self, task: &str) -> pb::QueryStatusListResponse {
        let request = self.request(pb::QueryStatusListRequest { name: task.to_owned(), sources: Vec::new() });
        match self.service.query_status(request).await {
            Ok(response) => response.into_inner(),
            Err(status) => pb::QueryStatusListResponse { msg: status.message().to_owned(), ..Default::default() },
        }
    }

    async fn validation_report(&self, task: &str) -> Result<pb::ValidationReportResponse, String> {
        let request = self.request(pb::ValidationReportRequest { task_name: task.to_owned() });
        let response = body(self.service.validation_report(request).await)?;
        if response.result { Ok(response) } else { Err(response.msg) }
    }

    async fn has_task(&self, task: &str) -> Result<bool, String> {
        let state = self.service.context.cluster.read().await.map_err(|error| error.text())?;
        Ok(state.tasks().any(|it| it.name.as_str() == task))
    }

    async fn execute(&self, command: Command) -> Result<(), String> {
        match command {
            Command::Pause(task) => self.operate_task(pb::TaskOp::Pause, task).await,
            Command::Resume(task) => self.operate_task(pb::TaskOp::Resume, task).await,
            Command::Stop(task) => self.operate_task(pb::TaskOp::Delete, task).await,
            Command::Start(task) => {
                let request = pb::StartTaskRequest { task, remove_meta: true, ..Default::default() };
                let response = body(self.service.start_task(self.request(request)).await)?;
                outcome(response.result, format!("{} {}", response.msg, response.check_result), response.sources)
            }
            Command::CreateSource(file) => {
                let request = pb::OperateSourceRequest { config: vec![file], ..Default::default() };
                self.operate_source(pb::SourceOp::StartSource, request).await
            }
            Command::RemoveSource(id) => {
                let request = pb::OperateSourceRequest { source_id: vec![id], ..Default::default() };
                self.operate_source(pb::SourceOp::StopSource, request).await
            }
        }
    }
}

fn body<T>(response: Result<Response<T>, Status>) -> Result<T, String> {
    response.map(Response::into_inner).map_err(|status| status.message().to_owned())
}

fn outcome(result: bool, msg: String, sources: Vec<pb::CommonWorkerResponse>) -> Result<(), String> {
    match sources.into_iter().find(|source| !source.result) {
        Some(refused) => Err(refused.msg),
        None if result => Ok(()),
        None => Err(msg),
    }
}
