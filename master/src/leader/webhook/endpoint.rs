//! One HTTP/1.1 POST per connection. Redirects are not followed, because they would carry the
//! secrets elsewhere.

use std::{fmt::Display, sync::Arc, time::Duration};

use dm_config::program::webhook::WebhookConfig;
use dm_model::error::Chain;
use hyper::{
    Request, StatusCode, Uri,
    client::conn::http1,
    header::{AUTHORIZATION, CONTENT_TYPE, HOST, HeaderMap, HeaderValue, USER_AGENT},
};
use hyper_util::{
    client::legacy::connect::{HttpConnector, proxy::Tunnel},
    rt::TokioIo,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::timeout,
};
use tokio_rustls::{
    TlsConnector,
    rustls::{
        ClientConfig, RootCertStore,
        pki_types::{CertificateDer, ServerName, pem::PemObject},
    },
};
use tower::ServiceExt;

use crate::error::Error;

const REQUEST_LIMIT: Duration = Duration::from_secs(10);

type BoxedError = Box<dyn std::error::Error + Send + Sync>;

/// Where and how requests are sent.
#[derive(Clone)]
pub(super) struct Endpoint {
    /// `http://host:port`. The connector gets no more than this, so its errors and logs cannot
    /// contain the path.
    address: Uri,
    path: String,
    headers: HeaderMap,
    tls: Option<(TlsConnector, ServerName<'static>)>,
    proxy: Option<Uri>,
}

/// Why the receiver has not accepted a request.
#[derive(Debug, thiserror::Error)]
pub(super) enum PostError {
    #[error("the receiver answered {0}")]
    Status(StatusCode),
    #[error("the receiver did not answer in time")]
    Timeout,
    #[error("{0}")]
    Transport(String),
}

impl Endpoint {
    pub(super) fn new(config: &WebhookConfig) -> Result<Self, Error> {
        let (url, address) = parse_url("url", &config.url)?;
        let header =
            |key, value: &str| HeaderValue::from_str(value).map_err(|error| invalid(key, error));
        let mut headers = HeaderMap::from_iter([
            (HOST, header("url", url.authority().map_or("", |authority| authority.as_str()))?),
            (CONTENT_TYPE, HeaderValue::from_static("application/json")),
            (USER_AGENT, HeaderValue::from_static("dm-master")),
        ]);
        if let Some(value) = &config.authorization {
            headers.insert(AUTHORIZATION, header("authorization", value)?);
        }

        let tls = if is_https(&url) {
            let host = url.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
            Some((
                tls_connector(config.ssl_ca.as_deref())?,
                ServerName::try_from(host).map_err(|error| invalid("url", error))?,
            ))
        } else {
            None
        };

        let proxy = match config.proxy.as_ref().map(|text| parse_url("proxy", text)).transpose()? {
            Some((url, _)) if is_https(&url) => {
                return Err(invalid("proxy", "it must begin with http://"));
            }
            proxy => proxy.map(|(_, address)| address),
        };

        let path = url
            .query()
            .map_or_else(|| url.path().to_owned(), |query| format!("{}?{query}", url.path()));

        Ok(Self { address, path, headers, tls, proxy })
    }

    pub(super) async fn post(&self, id: &str, body: String) -> Result<(), PostError> {
        match timeout(REQUEST_LIMIT, Box::pin(self.connect_and_post(id, body))).await {
            Ok(Ok(status)) if status.is_success() => Ok(()),
            Ok(Ok(status)) => Err(PostError::Status(status)),
            Ok(Err(error)) => Err(PostError::Transport(Chain(&*error).to_string())),
            Err(_) => Err(PostError::Timeout),
        }
    }

    async fn connect_and_post(&self, id: &str, body: String) -> Result<StatusCode, BoxedError> {
        let mut request = Request::post(&self.path).header("idempotency-key", id).body(body)?;
        request.headers_mut().extend(self.headers.clone());

        let stream = match &self.proxy {
            Some(proxy) => {
                Tunnel::new(proxy.clone(), HttpConnector::new())
                    .oneshot(self.address.clone())
                    .await?
            }
            None => HttpConnector::new().oneshot(self.address.clone()).await?,
        };

        Ok(match &self.tls {
            Some((tls, name)) => {
                exchange(tls.connect(name.clone(), stream.into_inner()).await?, request).await?
            }
            None => exchange(stream.into_inner(), request).await?,
        })
    }
}

impl PostError {
    /// Whether the same request may succeed later.
    pub(super) fn is_transient(&self) -> bool {
        match self {
            Self::Status(status) => matches!(status.as_u16(), 408 | 429 | 500..),
            Self::Timeout | Self::Transport(_) => true,
        }
    }
}

pub(super) fn invalid(key: &'static str, reason: impl Display) -> Error {
    Error::Webhook { key, reason: reason.to_string() }
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<String>,
) -> hyper::Result<StatusCode> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    let mut response = std::pin::pin!(sender.send_request(request));

    // When the connection ends, the response has either arrived or failed.
    let early = tokio::select! {
        response = &mut response => Some(response),
        _ = connection => None,
    };
    match early {
        Some(response) => Ok(response?.status()),
        None => Ok(response.await?.status()),
    }
}

/// Returns the URL, and its host and port as `http://host:port`.
fn parse_url(key: &'static str, text: &str) -> Result<(Uri, Uri), Error> {
    let url =
        text.parse::<Uri>().ok().filter(|url| matches!(url.scheme_str(), Some("http" | "https")));
    let url = url.ok_or_else(|| invalid(key, "it is not an https or http URL"))?;
    let (host, authority) =
        url.authority().map_or(("", ""), |authority| (authority.host(), authority.as_str()));
    if authority.contains('@') {
        return Err(invalid(key, "it must not contain a user or password"));
    }

    let port =
        url.port_u16().or((authority == host).then_some(if is_https(&url) { 443 } else { 80 }));
    let port = port.ok_or_else(|| invalid(key, "its port is not a number up to 65535"))?;
    let address =
        format!("http://{host}:{port}").parse::<Uri>().map_err(|error| invalid(key, error))?;

    Ok((url, address))
}

fn is_https(url: &Uri) -> bool {
    url.scheme_str() == Some("https")
}

fn tls_connector(ca_path: Option<&str>) -> Result<TlsConnector, Error> {
    let mut roots = RootCertStore::empty();
    match ca_path {
        None => roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned()),
        Some(path) => {
            let pem = std::fs::read(path)
                .map_err(|source| Error::ReadFile { path: path.to_owned(), source })?;
            roots.add_parsable_certificates(
                CertificateDer::pem_slice_iter(&pem).map_while(Result::ok),
            );
        }
    }

    if roots.is_empty() {
        return Err(invalid("ssl-ca", "the file has no PEM certificate"));
    }

    let builder = ClientConfig::builder_with_provider(dm_runtime::tls::crypto_provider());
    let builder =
        builder.with_safe_default_protocol_versions().map_err(|error| invalid("url", error))?;

    Ok(Arc::new(builder.with_root_certificates(roots).with_no_client_auth()).into())
}
