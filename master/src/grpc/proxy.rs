//! The service for proxies. The leader serves a proxy's stream; other masters refuse it and name the leader.

use dm_proto::proxy::{LeaderMessage, ProxyMessage, proxies_server::Proxies};
use futures::{StreamExt, stream::BoxStream};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::ApiService;
use crate::{
    authorization::{Caller, Rpc},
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
        self.context.tasks.spawn("proxy", stream::serve(context.clone(), request.into_inner(), outbox));
        // Revoking the role also ends an open stream.
        let checked = move |body| {
            caller.require(&context, Rpc::AttachProxy)?;
            Ok(LeaderMessage { body: Some(body) })
        };
        Ok(Response::new(ReceiverStream::new(queue).map(checked).boxed()))
    }
}
