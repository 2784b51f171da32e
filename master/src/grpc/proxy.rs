//! The service for proxies. The leader serves a proxy's stream; other masters refuse it and name the leader.

use dm_access::audit::Outcome;
use dm_proto::proxy::{Hello, LeaderMessage, ProxyMessage, proxies_server::Proxies};
use futures::{StreamExt, stream::BoxStream};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::{ApiService, audit};
use crate::{
    authorization::{Caller, Role, Rpc},
    cutover::proxies::stream,
};

#[tonic::async_trait]
impl Proxies for ApiService {
    type AttachProxyStream = BoxStream<'static, Result<LeaderMessage, Status>>;

    async fn attach_proxy(
        &self,
        request: Request<Streaming<ProxyMessage>>,
    ) -> Result<Response<Self::AttachProxyStream>, Status> {
        self.admit(request.extensions(), Rpc::AttachProxy)?;
        let (outbox, queue) = mpsc::channel(stream::OUTBOX);
        let (context, caller) = (self.context.clone(), Caller::of(request.extensions()));
        self.context.tasks.spawn("proxy", async move {
            // In a cluster without access control, a proxy needs no credential whose use could be recorded.
            let record = |hello: &Hello, outcome: Outcome| {
                if caller.role() == Some(Role::Proxy) {
                    let command = format!("attach-proxy {:.100} --task {:.255}", hello.name, hello.task);
                    audit::record_later(&context, &caller, command, &hello.task, outcome);
                }
            };
            stream::serve(&context, &caller, request.into_inner(), outbox, record).await;
        });
        Ok(Response::new(ReceiverStream::new(queue).map(|body| Ok(LeaderMessage { body: Some(body) })).boxed()))
    }
}
