//! Calls this master's gRPC service by method name, without a connection, on behalf of an HTTP
//! client.

use axum::Router;
use dm_openapi::{BoxFuture, Master, RpcError};
use tonic::{Code, Extensions, Request, Status, client::Grpc, metadata::MetadataMap};

use crate::grpc::encoded::{self, Verbatim};

pub(super) struct LocalMaster {
    pub(super) service: Router,
    /// The extensions of the HTTP request, which identify the client.
    pub(super) caller: Extensions,
}

impl Master for LocalMaster {
    fn call<'a>(
        &'a self,
        rpc: &'a str,
        request: Vec<u8>,
    ) -> BoxFuture<'a, Result<Vec<u8>, RpcError>> {
        Box::pin(async move { self.send(rpc, request).await.map_err(|status| to_error(&status)) })
    }
}

impl LocalMaster {
    async fn send(&self, rpc: &str, message: Vec<u8>) -> Result<Vec<u8>, Status> {
        let path = encoded::path(rpc)?;
        let request = Request::from_parts(MetadataMap::new(), self.caller.clone(), message);
        // `Grpc::ready` need not be awaited, because an axum router is always ready.
        let mut client =
            Grpc::new(self.service.clone()).max_decoding_message_size(dm_proto::MAX_ANSWER_BYTES);
        Ok(client.unary(request, path, Verbatim).await?.into_inner())
    }
}

fn to_error(status: &Status) -> RpcError {
    let http_status = match status.code() {
        Code::Unauthenticated => 401,
        Code::PermissionDenied => 403,
        Code::NotFound => 404,
        // The master has too many requests.
        Code::ResourceExhausted => 503,
        // There is no leader, or it was lost during the request.
        Code::FailedPrecondition
        | Code::Unavailable
        | Code::Unknown
        | Code::Cancelled
        | Code::DeadlineExceeded => 503,
        _ => 400,
    };

    RpcError { grpc_code: status.code().into(), http_status, message: status.message().to_owned() }
}
