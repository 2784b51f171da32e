//! gRPC channels to other processes of the cluster.

pub mod links;

use std::{io, time::Duration};

use hyper::Uri;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tonic::transport::{Channel, Endpoint};
use tower::Service;

use crate::{
    tls::{ClientStream, Tls},
    token::member,
};

/// Limits of a connection attempt and of silence on an open one.
#[derive(Debug, Clone, Copy)]
pub struct ChannelLimits {
    pub connect: Duration,
    /// HTTP/2 ping period; a peer that does not answer within the same time again is dropped.
    pub keepalive: Duration,
}

impl Default for ChannelLimits {
    fn default() -> Self {
        Self { connect: Duration::from_secs(1), keepalive: Duration::from_secs(1) }
    }
}

/// An address that is not `host:port`.
#[derive(Debug, thiserror::Error)]
#[error("`{addr}` is not a valid address")]
pub struct BadAddress {
    addr: String,
    #[source]
    source: tonic::transport::Error,
}

/// An endpoint for `host:port` (a leading `http://` or `https://` is accepted). Nothing is dialled
/// yet.
///
/// # Errors
/// [`BadAddress`] when the text is not an authority.
pub fn endpoint(addr: &str, limits: ChannelLimits) -> Result<Endpoint, BadAddress> {
    let authority =
        addr.strip_prefix("http://").or_else(|| addr.strip_prefix("https://")).unwrap_or(addr);
    let endpoint = Endpoint::from_shared(format!("http://{authority}"))
        .map_err(|source| BadAddress { addr: addr.to_owned(), source })?;

    Ok(endpoint
        .connect_timeout(limits.connect)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(limits.keepalive)
        .keep_alive_timeout(limits.keepalive)
        .keep_alive_while_idle(true))
}

/// How this process dials others: limits, and its TLS identity when the cluster uses TLS.
#[derive(Debug, Clone)]
pub struct Dialer {
    limits: ChannelLimits,
    tls: Option<Tls>,
    request_limit: Option<Duration>,
    /// Whether the other side gets this process's cluster token.
    dials_masters: bool,
}

impl Dialer {
    pub fn new(limits: ChannelLimits, tls: Option<Tls>) -> Self {
        Self { limits, tls, request_limit: None, dials_masters: true }
    }

    /// A dialer for workers' ports. They get no cluster token, and may belong to another user.
    pub fn to_workers(limits: ChannelLimits, tls: Option<Tls>) -> Self {
        Self { dials_masters: false, ..Self::new(limits, tls) }
    }

    /// The identity with which it dials.
    pub fn tls(&self) -> Option<&Tls> {
        self.tls.as_ref()
    }

    /// Every request on these channels ends within this time.
    pub fn with_request_limit(mut self, limit: Duration) -> Self {
        self.request_limit = Some(limit);
        self
    }

    /// Dials `host:port` once.
    ///
    /// # Errors
    /// The address is wrong, nobody answers there within the limit, or the two do not accept each
    /// other's certificates.
    pub async fn connect(&self, addr: &str) -> Result<Channel, ConnectError> {
        let endpoint = self.endpoint(addr)?;
        let connected = match &self.tls {
            None if self.dials_masters && member::checks_masters() => {
                endpoint.connect_with_connector(checking_connector()).await
            }
            None => endpoint.connect().await,
            Some(tls) => endpoint.connect_with_connector(connector(tls.clone())).await,
        };
        connected.map_err(|source| ConnectError::Unreachable { addr: addr.to_owned(), source })
    }

    /// A channel that dials when it is used, and again when the connection was lost.
    ///
    /// # Errors
    /// [`BadAddress`] when the text is not an authority.
    pub fn lazy(&self, addr: &str) -> Result<Channel, BadAddress> {
        let endpoint = self.endpoint(addr)?;
        Ok(match &self.tls {
            None if !self.dials_masters => endpoint.connect_lazy(),
            tls => connect_lazy(&endpoint, tls.as_ref()),
        })
    }

    fn endpoint(&self, addr: &str) -> Result<Endpoint, BadAddress> {
        let endpoint = endpoint(addr, self.limits)?;
        Ok(match self.request_limit {
            None => endpoint,
            Some(limit) => endpoint.timeout(limit),
        })
    }
}

/// A channel for a master's endpoint that the caller configured (its scheme must be `http`). It
/// dials when it is used.
pub fn connect_lazy(endpoint: &Endpoint, tls: Option<&Tls>) -> Channel {
    match tls {
        None if member::checks_masters() => {
            endpoint.connect_with_connector_lazy(checking_connector())
        }
        None => endpoint.connect_lazy(),
        Some(tls) => endpoint.connect_with_connector_lazy(connector(tls.clone())),
    }
}

/// TCP, then TLS. The endpoint's scheme stays `http`, because encryption happens here.
fn connector(
    tls: Tls,
) -> impl Service<Uri, Response = TokioIo<ClientStream>, Error = io::Error, Future: Send> + Send {
    tower::service_fn(move |uri: Uri| {
        let tls = tls.clone();
        async move {
            let stream = connect_tcp(&uri).await?;
            Ok(TokioIo::new(tls.connect(uri.host().unwrap_or_default(), stream).await?))
        }
    })
}

/// TCP, but only to a master that may get a local token.
fn checking_connector()
-> impl Service<Uri, Response = TokioIo<TcpStream>, Error = io::Error, Future: Send> + Send {
    tower::service_fn(|uri: Uri| async move {
        let stream = connect_tcp(&uri).await?;
        member::check_master(stream.peer_addr()?)?;
        Ok(TokioIo::new(stream))
    })
}

async fn connect_tcp(uri: &Uri) -> io::Result<TcpStream> {
    let host = uri.host().unwrap_or_default().trim_start_matches('[').trim_end_matches(']');
    let stream = TcpStream::connect((host, uri.port_u16().unwrap_or_default())).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error(transparent)]
    Address(#[from] BadAddress),
    #[error("cannot connect to {addr}")]
    Unreachable {
        addr: String,
        #[source]
        source: tonic::transport::Error,
    },
}

/// Whether the request certainly never left this process, because there was no connection or it had
/// ended before. False whenever the request may have arrived.
pub fn was_never_sent(status: &tonic::Status) -> bool {
    let mut cause: Option<&(dyn std::error::Error + 'static)> = std::error::Error::source(status);
    while let Some(error) = cause {
        if error.is::<tonic::ConnectError>()
            || error.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_canceled)
        {
            return true;
        }
        cause = error.source();
    }

    false
}

#[cfg(test)]
mod tests {
    use axum::{Router, routing::any};
    use hyper::{Request, client::conn::http2};
    use hyper_util::rt::TokioExecutor;
    use tokio::net::TcpListener;
    use tonic::{Status, body::Body};
    use tower::ServiceExt;

    use super::*;
    use crate::{Shutdown, serve};

    async fn failure(addr: &str) -> Status {
        let channel = Dialer::new(ChannelLimits::default(), None).lazy(addr).unwrap();
        let request = Request::get(format!("http://{addr}/")).body(Body::empty()).unwrap();
        Status::from_error(channel.oneshot(request).await.unwrap_err().into())
    }

    #[tokio::test]
    async fn a_request_that_met_no_connection_was_never_sent() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap().to_string();
        drop(listener);
        let status = failure(&addr).await;
        assert!(was_never_sent(&status), "{status:?}");

        // the other side was killed, and the channel has not noticed it yet
        let (here, _there) = tokio::io::duplex(1 << 16);
        let (mut sender, connection) =
            http2::handshake(TokioExecutor::new(), TokioIo::new(here)).await.unwrap();
        drop(connection);
        let error = sender.send_request(Request::new(Body::empty())).await.unwrap_err();
        let status = Status::from_error(error.into());
        assert!(was_never_sent(&status), "{status:?}");
    }

    #[tokio::test]
    async fn a_request_whose_answer_was_lost_may_have_arrived() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap().to_string();
        let shutdown = Shutdown::new();
        let kill = shutdown.kill.clone();
        let dies = any(move || async move {
            kill.cancel();
            std::future::pending::<()>().await
        });

        let server = tokio::spawn(serve::serve(listener, Router::new().route("/", dies), shutdown));
        let status = failure(&addr).await;
        assert!(!was_never_sent(&status), "{status:?}");
        assert!(!was_never_sent(&Status::cancelled("by the other side")));
        server.await.unwrap();
    }
}
