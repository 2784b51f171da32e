//! The gRPC service, as the HTTP API sees it.

use std::pin::Pin;

/// A future that can be returned from a trait object.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Executes commands with the identity of the HTTP client.
pub trait Master: Sync {
    /// Calls a method of `pb.Master` with an encoded message. Returns the encoded response.
    fn call<'a>(
        &'a self,
        rpc: &'a str,
        request: Vec<u8>,
    ) -> BoxFuture<'a, Result<Vec<u8>, RpcError>>;
}

/// A gRPC status other than OK.
#[derive(Debug)]
pub struct RpcError {
    pub grpc_code: i32,
    /// The closest HTTP status.
    pub http_status: u16,
    pub message: String,
}

impl From<prost::DecodeError> for RpcError {
    fn from(error: prost::DecodeError) -> Self {
        const INTERNAL: i32 = 13;
        Self { grpc_code: INTERNAL, http_status: 500, message: error.to_string() }
    }
}
