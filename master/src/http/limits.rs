//! Bounds the memory and the connections that HTTP clients can hold. A handler gets a body that has arrived completely.

use std::{sync::Arc, time::Duration};

use axum::{
    body::{BodyDataStream, HttpBody},
    extract::{Request, State},
    http::header,
    middleware::Next,
    response::Response,
};
use dm_openapi::Error;
use futures::StreamExt;
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::timeout,
};

/// Room for the largest command with JSON's escapes.
const MAX_BODY_BYTES: usize = 2 * crate::grpc::MAX_REQUEST_BYTES;
/// For the bodies of all requests together.
const MAX_BUFFERED_BYTES: usize = 16 * MAX_BODY_BYTES;
/// Well below the port's connection limit, so that workers and dmctl can always connect.
const MAX_REQUESTS: usize = 256;
const BODY_TIMEOUT: Duration = Duration::from_secs(20);

const TOO_LARGE: Refusal = (413, Error::BodyTooLarge { max_bytes: MAX_BODY_BYTES });
const INCOMPLETE: Refusal = (408, Error::BodyIncomplete { seconds: BODY_TIMEOUT.as_secs() });
const OVERLOADED: Refusal = (503, Error::Overloaded);

/// An HTTP status with its reason.
type Refusal = (u16, Error);

pub(super) struct Limits {
    requests: Semaphore,
    bytes: Semaphore,
}

pub(super) async fn enforce(State(limits): State<Arc<Limits>>, request: Request, next: Next) -> Response {
    let refuse = |(status, error): Refusal| super::to_http(dm_openapi::Response::error(status, &error.text()));
    limits.run(request, next).await.unwrap_or_else(refuse)
}

impl Limits {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self { requests: Semaphore::new(MAX_REQUESTS), bytes: Semaphore::new(MAX_BUFFERED_BYTES) })
    }

    async fn run(&self, request: Request, next: Next) -> Result<Response, Refusal> {
        let _slot = self.requests.try_acquire().map_err(|_| OVERLOADED)?;
        let (head, body) = request.into_parts();
        if head.headers.contains_key(header::EXPECT) && body.size_hint().lower() > MAX_BODY_BYTES as u64 {
            return Err(TOO_LARGE);
        }
        let mut chunks = body.into_data_stream();
        match timeout(BODY_TIMEOUT, self.buffer(&mut chunks)).await.map_err(|_| INCOMPLETE)? {
            Ok((body, _memory)) => Ok(next.run(Request::from_parts(head, body.into())).await),
            Err(refusal) => {
                // Most clients read the response only after they have sent everything.
                let _ = timeout(BODY_TIMEOUT, async { while let Some(Ok(_)) = chunks.next().await {} }).await;
                Err(refusal)
            }
        }
    }

    async fn buffer(&self, chunks: &mut BodyDataStream) -> Result<(Vec<u8>, SemaphorePermit<'_>), Refusal> {
        let reserve = |n_bytes: usize| self.bytes.try_acquire_many(u32::try_from(n_bytes).ok()?).ok();
        let (mut body, mut memory) = (Vec::new(), reserve(0).ok_or(OVERLOADED)?);
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(|_| INCOMPLETE)?;
            if body.len() + chunk.len() > MAX_BODY_BYTES {
                return Err(TOO_LARGE);
            }
            memory.merge(reserve(chunk.len()).ok_or(OVERLOADED)?);
            body.extend_from_slice(&chunk);
        }
        Ok((body, memory))
    }
}
