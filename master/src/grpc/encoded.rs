//! Calls of the service `Master` by method name, with messages that are already encoded.
//!
//! The generated client compiles tonic's encoder, decoder and body once for each method. Here they
//! are compiled once.

use axum::http::uri::PathAndQuery;
use prost::{
    Message,
    bytes::{Buf, BufMut},
};
use tonic::{
    Request, Response, Status,
    client::Grpc,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    transport::Channel,
};

/// Calls `method`, such as `StartTask`, on another master. It fails as the generated client does.
pub(super) async fn call<T: Message + Default>(
    master: Channel,
    method: &str,
    request: Request<Vec<u8>>,
) -> Result<Response<T>, Status> {
    let (metadata, bytes, extensions) = send(master, method, request).await?.into_parts();
    let message =
        T::decode(bytes.as_slice()).map_err(|error| Status::internal(error.to_string()))?;
    Ok(Response::from_parts(metadata, message, extensions))
}

async fn send(
    master: Channel,
    method: &str,
    request: Request<Vec<u8>>,
) -> Result<Response<Vec<u8>>, Status> {
    let path = path(method)?;
    let mut client = Grpc::new(master).max_decoding_message_size(dm_proto::MAX_ANSWER_BYTES);
    client
        .ready()
        .await
        .map_err(|error| Status::unknown(format!("Service was not ready: {error}")))?;
    client.unary(request, path, Verbatim).await
}

pub(crate) fn path(method: &str) -> Result<PathAndQuery, Status> {
    format!("/pb.Master/{method}").parse().map_err(|_| Status::unimplemented(method))
}

/// The codec for messages that are already encoded.
pub(crate) struct Verbatim;

impl Codec for Verbatim {
    type Encode = Vec<u8>;
    type Decode = Vec<u8>;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Verbatim {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, message: Vec<u8>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }
}

impl Decoder for Verbatim {
    type Item = Vec<u8>;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Vec<u8>>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining()).into()))
    }
}
