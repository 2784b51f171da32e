//! Bounds the memory and the connections that HTTP clients can hold. A handler gets a body that has
//! arrived completely.

#![allow(clippy::result_large_err, reason = "a refusal ends its request")]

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

use crate::authorization::Caller;

/// Room for the largest command with JSON's escapes.
const MAX_BODY_BYTES: usize = 2 * crate::grpc::MAX_REQUEST_BYTES;
/// For a caller without a role, who only has the login form to send.
const MAX_ANONYMOUS_BODY_BYTES: usize = 4 << 10;
/// For the bodies of all callers with a role together.
const MAX_BUFFERED_BYTES: usize = 16 * MAX_BODY_BYTES;
/// Well below the port's connection limit, so that workers and dmctl can always connect.
const MAX_REQUESTS: usize = 256;
const MAX_ANONYMOUS_REQUESTS: usize = 64;
const BODY_TIMEOUT: Duration = Duration::from_secs(20);

const INCOMPLETE: HttpRefusal = (408, Error::BodyIncomplete { seconds: BODY_TIMEOUT.as_secs() });
const OVERLOADED: HttpRefusal = (503, Error::Overloaded);

/// An HTTP status with its reason.
type HttpRefusal = (u16, Error);

/// Separate budgets, so that callers without a role cannot lock out the others.
pub(super) struct Limits {
    authorized: Budget,
    anonymous: Budget,
}

struct Budget {
    max_body_bytes: usize,
    requests: Semaphore,
    bytes: Semaphore,
}

pub(super) async fn enforce(
    State(limits): State<Arc<Limits>>,
    request: Request,
    next: Next,
) -> Response {
    let refuse = |(status, error): HttpRefusal| {
        super::to_http(dm_openapi::Response::error(status, &error.text()))
    };
    let budget = limits.budget(&Caller::of(request.extensions()));
    budget.run(request, next).await.unwrap_or_else(refuse)
}

impl Limits {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self {
            authorized: Budget {
                max_body_bytes: MAX_BODY_BYTES,
                requests: Semaphore::new(MAX_REQUESTS),
                bytes: Semaphore::new(MAX_BUFFERED_BYTES),
            },
            anonymous: Budget {
                max_body_bytes: MAX_ANONYMOUS_BODY_BYTES,
                requests: Semaphore::new(MAX_ANONYMOUS_REQUESTS),
                bytes: Semaphore::new(MAX_ANONYMOUS_REQUESTS * MAX_ANONYMOUS_BODY_BYTES),
            },
        })
    }

    fn budget(&self, caller: &Caller) -> &Budget {
        if caller.role().is_some() { &self.authorized } else { &self.anonymous }
    }
}

impl Budget {
    fn too_large(&self) -> HttpRefusal {
        (413, Error::BodyTooLarge { max_bytes: self.max_body_bytes })
    }

    async fn run(&self, request: Request, next: Next) -> Result<Response, HttpRefusal> {
        let _slot = self.requests.try_acquire().map_err(|_| OVERLOADED)?;
        let (head, body) = request.into_parts();
        // A client that sends `Expect: 100-continue` waits before it sends the body, so it can be
        // refused at once.
        if head.headers.contains_key(header::EXPECT)
            && body.size_hint().lower() > self.max_body_bytes as u64
        {
            return Err(self.too_large());
        }

        let mut chunks = body.into_data_stream();
        match timeout(BODY_TIMEOUT, self.buffer(&mut chunks)).await.map_err(|_| INCOMPLETE)? {
            Ok((body, _memory)) => Ok(next.run(Request::from_parts(head, body.into())).await),
            Err(refusal) => {
                // The rest of the body is read and dropped, because most clients read the response
                // only after they have sent everything.
                let _ =
                    timeout(BODY_TIMEOUT, async { while let Some(Ok(_)) = chunks.next().await {} })
                        .await;
                Err(refusal)
            }
        }
    }

    /// Reads the whole body. The permit charges its bytes to the budget until it is dropped.
    async fn buffer(
        &self,
        chunks: &mut BodyDataStream,
    ) -> Result<(Vec<u8>, SemaphorePermit<'_>), HttpRefusal> {
        let reserve =
            |n_bytes: usize| self.bytes.try_acquire_many(u32::try_from(n_bytes).ok()?).ok();
        let mut body = Vec::new();
        let mut memory = reserve(0).ok_or(OVERLOADED)?;

        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(|_| INCOMPLETE)?;
            if body.len() + chunk.len() > self.max_body_bytes {
                return Err(self.too_large());
            }
            memory.merge(reserve(chunk.len()).ok_or(OVERLOADED)?);
            body.extend_from_slice(&chunk);
        }

        Ok((body, memory))
    }
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    #[tokio::test]
    async fn a_caller_without_a_role_has_a_small_separate_budget() {
        let limits = Limits::new();
        let budget = limits.budget(&Caller::default());
        let body = |n_bytes: usize| Body::from(vec![0_u8; n_bytes]).into_data_stream();
        let _held = budget.buffer(&mut body(4096)).await.unwrap();
        assert_eq!(limits.authorized.bytes.available_permits(), MAX_BUFFERED_BYTES);
        assert_eq!(budget.buffer(&mut body(4097)).await.unwrap_err().0, 413);
    }
}
