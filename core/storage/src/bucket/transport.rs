//! The HTTP client under `object_store`, on the hyper and rustls that the programs already contain.
//!
//! It limits the duration and size of every response and follows no redirect. Of an error response
//! it keeps only the S3 error code, because the body may repeat the access key and the session
//! token.

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use dm_model::error::Chain;
use futures::future::poll_fn;
use hyper::{
    StatusCode,
    body::{Body, Incoming},
};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::{
    client::legacy::{Client, connect},
    rt::{TokioExecutor, TokioTimer},
};
use object_store::{
    ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
        HttpResponse, HttpService,
    },
};
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, pem::PemObject},
};
use tokio::time::{Instant, timeout_at};

use crate::{backend::MAX_BYTES, error::Cause};

/// A transfer gets one second beyond the timeout for this many bytes.
const MIN_BYTES_PER_SECOND: usize = 128 << 10;
/// Amazon S3 closes idle connections after 20 seconds.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// The EC2 instance metadata service, the last source of credentials that `object_store` tries.
const METADATA_HOST: &str = "169.254.169.254";

#[derive(Debug, Clone)]
pub(super) struct Transport {
    client: Client<HttpsConnector<connect::HttpConnector>, HttpRequestBody>,
    timeout: Duration,
}

impl Transport {
    pub(super) fn new(timeout: Duration) -> Result<Self, Cause> {
        let tls = tls_config()
            .map_err(|error| Cause::Refused(format!("cannot load AWS_CA_BUNDLE: {error}")))?;
        let mut tcp = connect::HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);

        let https = HttpsConnectorBuilder::new()
            .with_tls_config(tls)
            .https_or_http()
            .enable_http1()
            .wrap_connector(tcp);
        let mut builder = Client::builder(TokioExecutor::new());

        Ok(Self {
            client: builder
                .pool_timer(TokioTimer::new())
                .pool_idle_timeout(IDLE_TIMEOUT)
                .build(https),
            timeout,
        })
    }

    fn deadline(&self, start: Instant, n_bytes: usize) -> Instant {
        start + self.timeout + Duration::from_secs((n_bytes / MIN_BYTES_PER_SECOND) as u64)
    }

    async fn receive(&self, body: Incoming, host: &str) -> Result<Vec<u8>, HttpError> {
        let start = Instant::now();
        let mut body = Box::pin(body);
        let mut content = Vec::new();

        loop {
            let frame = timeout_at(
                self.deadline(start, content.len()),
                poll_fn(|cx| body.as_mut().poll_frame(cx)),
            );
            let Some(frame) = frame.await.map_err(|_| timed_out(host))? else { return Ok(content) };

            let frame = frame
                .map_err(|error| unavailable(HttpErrorKind::Interrupted, host, Chain(&error)))?;
            content.extend_from_slice(&frame.into_data().unwrap_or_default());

            if content.len() as u64 > MAX_BYTES {
                return Err(refused(format!("the response of {host} is too large")));
            }
        }
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let host = match request.uri().authority().map_or("", |authority| authority.as_str()) {
            METADATA_HOST => {
                "the instance metadata service (no other S3 credentials are set)".to_owned()
            }
            host => host.to_owned(),
        };

        let deadline = self.deadline(Instant::now(), request.body().content_length());
        let response = timeout_at(deadline, self.client.request(request))
            .await
            .map_err(|_| timed_out(&host))?;

        let response =
            response.map_err(|error| unavailable(HttpErrorKind::Request, &host, Chain(&error)))?;
        let (head, body) = response.into_parts();
        let content = self.receive(body, &host).await?;
        if head.status.is_success() {
            return Ok(HttpResponse::from_parts(head, content.into()));
        }

        let code = error_code(&content);
        if is_refusal(head.status, &code) {
            return Err(refused(format!("{host} answered {} {code}", head.status)));
        }

        Ok(HttpResponse::from_parts(head, code.into()))
    }
}

fn tls_config() -> Result<ClientConfig, Box<dyn std::error::Error>> {
    let mut roots: RootCertStore = webpki_roots::TLS_SERVER_ROOTS.iter().cloned().collect();
    if let Some(path) = std::env::var_os("AWS_CA_BUNDLE") {
        roots.add_parsable_certificates(
            CertificateDer::pem_file_iter(path)?.collect::<Result<Vec<_>, _>>()?,
        );
    }

    #[expect(deprecated, reason = "ring, as in `dm_runtime::tls::crypto_provider`")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider);

    Ok(builder
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth())
}

fn error_code(body: &[u8]) -> String {
    let body = String::from_utf8_lossy(body);
    let rest = body.split_once("<Code>").map_or("", |(_, rest)| rest);
    rest.chars().take_while(char::is_ascii_alphanumeric).take(64).collect()
}

/// Whether repeating the request is useless until an operator has changed something. `object_store`
/// interprets the other responses (such as 404 for a missing file, or 412 for a failed condition)
/// or retries them.
fn is_refusal(status: StatusCode, code: &str) -> bool {
    match status.as_u16() {
        404 => code == "NoSuchBucket",
        400 => code != "RequestTimeout",
        304 | 408 | 409 | 412 | 429 | 500.. => false,
        _ => true,
    }
}

fn refused(reason: String) -> HttpError {
    HttpError::new(HttpErrorKind::Unknown, Cause::Refused(reason))
}

fn timed_out(host: &str) -> HttpError {
    unavailable(HttpErrorKind::Timeout, host, "the request timed out")
}

fn unavailable(kind: HttpErrorKind, host: &str, reason: impl std::fmt::Display) -> HttpError {
    HttpError::new(kind, Cause::Unavailable(format!("{host}: {reason}")))
}
