//! `cutover`: sends lines of progress and then one report. The work is part of the stream, so it ends when the client
//! goes away.

use dm_proto::pb::{self, master_server::Master};
use futures::{StreamExt, stream};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Extensions, Request, Response, Status, metadata::MetadataMap};

use super::ApiService;
use crate::{
    api::ApiError,
    cutover::{self, CutoverJob, LeaderApi},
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
    let job = CutoverJob::new(&service.context, request, tx.clone()).await?.ok_or(unknown)?;
    let work = async move {
        let report = cutover::run(&job, &AsCaller { service, caller }).await;
        let _gone = tx.send(pb::CutoverEvent { progress: String::new(), report: Some(report) }).await;
        stream::empty()
    };
    Ok(Response::new(stream::select(ReceiverStream::new(rx), stream::once(work).flatten()).map(Ok).boxed()))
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
}

impl LeaderApi for AsCaller {
    async fn status(&self, task: &str) -> pb::QueryStatusListResponse {
        let request = self.request(pb::QueryStatusListRequest { name: task.to_owned(), sources: Vec::new() });
        match self.service.query_status(request).await {
            Ok(response) => response.into_inner(),
            Err(status) => pb::QueryStatusListResponse { msg: status.message().to_owned(), ..Default::default() },
        }
    }

    async fn pause(&self, task: &str) -> Result<(), String> {
        let request =
            pb::OperateTaskRequest { op: pb::TaskOp::Pause.into(), name: task.to_owned(), ..Default::default() };
        let response = self.service.operate_task(self.request(request)).await;
        let response = response.map_err(|status| status.message().to_owned())?.into_inner();
        match response.sources.into_iter().find(|source| !source.result) {
            Some(refused) => Err(refused.msg),
            None if response.result => Ok(()),
            None => Err(response.msg),
        }
    }
}
