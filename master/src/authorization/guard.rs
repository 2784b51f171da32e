//! The first step of every request on a master's client ports, before its body is read.
//!
//! It refuses cross-site writes and unknown host names, and adds the [`Caller`] to the request's
//! extensions. HTTP requests need at least the viewer role here; gRPC methods check their own
//! roles.
//!
//! Host names are checked against *DNS rebinding*, in which a foreign web page points its own host
//! name at this master to reach it through the visitor's browser.

use std::{borrow::Cow, net::SocketAddr, time::Duration};

use axum::{
    Router,
    extract::{ConnectInfo, Request, State},
    http::{HeaderValue, Method, StatusCode, Version, header, request::Parts},
    middleware::{self, Next},
    response::{IntoResponse, Redirect, Response},
};
use dm_access::{
    Denial, Digest, Identity, Role, audit::Interface, browser, forwarded::Client, session,
};
use dm_runtime::{clock, serve::PeerNames, token};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use tokio::time::timeout;

use super::{CALLER_HEADER, Caller, login};
use crate::{context::Context, error::Error};

/// Probes and Prometheus use any host name and no token.
const MONITORING_PATHS: [&str; 4] = ["/healthz", "/readyz", "/status", "/metrics"];

/// These reveal nothing about the cluster.
const PUBLIC_PATHS: [&str; 6] = [
    "/",
    "/favicon.ico",
    "/dashboard/login",
    "/dashboard/logout",
    "/api/v1/docs",
    "/api/v1/dm.json",
];

const WEB_PATHS: [&str; 7] = ["/", "/healthz", "/readyz", "/status", "/dashboard", "/api", "/apis"];
const PROXY_PATH: &str = "/dm.proxy.Proxies/AttachProxy";
/// How long a follower tries to learn of a rule that was created a moment ago.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(1);

/// A port for clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Port {
    /// `master-addr`.
    Main,
    /// `web-addr`: only the console and the HTTP API, and only with a token.
    Web,
    /// `--proxy-addr` of `dmctl migrate`: only a proxy's stream, and only with a token.
    Proxies,
}

/// Puts the guard in front of all routes of `router`, and of its fallback.
pub fn protect(router: Router, context: &Context, port: Port) -> Router {
    router.layer(middleware::from_fn_with_state((context.clone(), port), guard))
}

async fn guard(
    State((context, port)): State<(Context, Port)>,
    request: Request,
    next: Next,
) -> Response {
    let (mut head, body) = request.into_parts();
    let incoming = RequestHead { context: &context, port, head: &head };
    if let Err(purpose) = incoming.check_port() {
        return (StatusCode::NOT_FOUND, format!("this port serves only {purpose}\n"))
            .into_response();
    }

    // The rule may be so new that this master has not applied it yet. A linearizable read waits for
    // it; if that fails, the local rules decide.
    if incoming.has_unknown_credentials() {
        let catch_up = async {
            let _permit = context.access.catch_ups.acquire().await;
            context.cluster.read().await
        };
        let _without_leader = timeout(CATCH_UP_LIMIT, catch_up).await;
    }

    if let Err(denial) = incoming.check_browser() {
        return incoming.refuse(denial);
    }
    if let Some(response) = incoming.follow_link() {
        return response;
    }

    match incoming.caller() {
        Ok(caller) => head.extensions.insert(caller),
        Err(denial) => return incoming.refuse(denial),
    };
    head.extensions.insert(port);

    next.run(Request::from_parts(head, body)).await
}

/// The head of one request.
struct RequestHead<'a> {
    context: &'a Context,
    port: Port,
    head: &'a Parts,
}

impl RequestHead<'_> {
    /// A value that is not ASCII must not count as absent.
    fn header(&self, name: &str) -> Option<&str> {
        self.head.headers.get(name).map(|value| value.to_str().unwrap_or("?"))
    }

    fn is_under(&self, prefix: &str) -> bool {
        self.head
            .uri
            .path()
            .strip_prefix(prefix)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    fn is_monitoring(&self) -> bool {
        MONITORING_PATHS.contains(&self.head.uri.path())
    }

    fn is_public(&self) -> bool {
        self.is_monitoring()
            || self.is_under("/dashboard/assets")
            || PUBLIC_PATHS.contains(&self.head.uri.path())
    }

    /// Fails with what the port serves instead.
    fn check_port(&self) -> Result<(), &'static str> {
        match self.port {
            Port::Main => Ok(()),
            Port::Web if WEB_PATHS.iter().any(|path| self.is_under(path)) => Ok(()),
            Port::Web => Err("the console and the HTTP API"),
            Port::Proxies
                if self.head.uri.path() == PROXY_PATH && self.interface() == Interface::Grpc =>
            {
                Ok(())
            }
            Port::Proxies => Err("dm-proxy"),
        }
    }

    /// The path has precedence, so that a content type cannot exempt an HTTP route from the checks.
    fn interface(&self) -> Interface {
        let is_grpc = self.head.version == Version::HTTP_2
            && self.header("content-type").is_some_and(|kind| kind.starts_with("application/grpc"));
        if self.is_under("/dashboard") {
            Interface::Console
        } else if is_grpc && !self.is_under("/api") && !self.is_under("/apis") {
            Interface::Grpc
        } else {
            Interface::Http
        }
    }

    fn bearer(&self) -> Option<&str> {
        token::of_header(self.header("authorization")?)
    }

    fn token_holder(&self) -> Option<Identity> {
        let token = self.bearer()?;
        self.context.access.policy(&self.context.cluster.local()).identify(token)
    }

    /// The identity that the connection gives a request without a token. Certificates count only on
    /// the main port.
    fn connection(&self) -> Identity {
        match (self.port, self.head.extensions.get::<PeerNames>()) {
            (Port::Web | Port::Proxies, _) => Identity::MissingToken,
            (Port::Main, Some(names)) => Identity::Certificate(names.0.clone()),
            (Port::Main, None) => Identity::Anonymous,
        }
    }

    fn has_unknown_credentials(&self) -> bool {
        if self.is_monitoring() || self.token_holder().is_some() {
            return false;
        }

        let logs_in = self.link_token().is_some()
            || (self.is_under("/dashboard/login") && self.head.method == Method::POST);
        let lacks_rule = || {
            self.context
                .access
                .policy(&self.context.cluster.local())
                .role(&self.connection())
                .is_none()
        };

        logs_in
            || self.bearer().is_some_and(|token| !self.is_needless_owner_token(token))
            || (self.head.extensions.get::<PeerNames>().is_some() && lacks_rule())
    }

    /// dmctl sends the owner token to an open cluster too. No rule is ever made for that token, so
    /// waiting for one would only delay every answer of a master that has no leader.
    fn is_needless_owner_token(&self, token: &str) -> bool {
        let state = self.context.cluster.local();
        let policy = self.context.access.policy(&state);
        policy.is_open() && policy.settings.owner_token == Some(Digest::of(token))
    }

    fn check_browser(&self) -> Result<(), Denial> {
        let host = self
            .head
            .uri
            .authority()
            .map(|it| it.as_str())
            .or(self.header("host"))
            .unwrap_or_default();
        if !self.head.method.is_safe()
            && browser::is_cross_site(self.header("sec-fetch-site"), self.header("origin"), host)
        {
            return Err(Denial::CrossSite);
        }

        // A rebound page fails certificate validation, has no token, and cannot speak HTTP/2
        // without TLS.
        let cannot_be_rebound = self.context.is_encrypted
            || self.interface() == Interface::Grpc
            || self.token_holder().is_some();
        if cannot_be_rebound || self.is_monitoring() {
            return Ok(());
        }

        let state = self.context.cluster.local();
        let options = &self.context.access.options;
        let name = self.context.name.as_str();
        let encoding = self.header("accept-encoding");
        let of_pod =
            options.operator_pod.as_ref().map(|pod| pod.hosts(name, encoding)).unwrap_or_default();

        let own = options
            .allowed_hosts
            .iter()
            .chain(&of_pod)
            .chain(&options.web_addr)
            .chain([&self.context.advertise_addr]);

        let known =
            own.chain(state.masters().map(|master| &master.addresses.client)).map(String::as_str);
        if browser::is_known_host(host, known) {
            Ok(())
        } else {
            Err(Denial::UnknownHost { host: format!("{host:.255}") })
        }
    }

    fn caller(&self) -> Result<Caller, Denial> {
        let state = self.context.cluster.local();
        let interface = self.interface();
        let policy = self.context.access.policy(&state);
        let cookie = (interface == Interface::Console)
            .then(|| login::cookie(self.context, &self.head.headers))
            .flatten();
        let session = cookie.map(|cookie| session::verify(&policy, &cookie, clock::wall()));

        let identity = self
            .token_holder()
            .or_else(|| session.clone()?.ok())
            .unwrap_or_else(|| self.connection());
        let peer = self.head.extensions.get::<ConnectInfo<SocketAddr>>();
        let address = peer.map(|peer| peer.0.ip().to_canonical().to_string()).unwrap_or_default();
        let mut client = Client { identity, address, interface };

        // A proxy's credential must not read the public paths, because the metrics name the tables
        // of all tasks. This precedes the branch for gRPC, whose content type any request can have.
        if self.is_public() {
            policy.refuse_proxy(&client.identity)?;
        }

        if interface == Interface::Grpc {
            if let Some(header) = self.header(CALLER_HEADER) {
                client = client.on_behalf_of(&policy, header)?;
            }
        } else if !self.is_public() {
            // If the cookie is expired or invalid, report that instead of the missing role.
            let lost_session = session.clone().and_then(Result::err);
            policy
                .require(&client.identity, Role::Viewer)
                .map_err(|denial| lost_session.unwrap_or(denial))?;
        }

        Ok(Caller { has_session: matches!(session, Some(Ok(_))), ..Caller::new(&policy, client) })
    }

    /// The `token=` parameter of a login link to the console.
    fn link_token(&self) -> Option<Cow<'_, str>> {
        if self.head.method != Method::GET || !self.is_under("/dashboard") {
            return None;
        }

        let query = self.head.uri.query()?;
        Some(
            percent_decode_str(query.split('&').find_map(|pair| pair.strip_prefix("token="))?)
                .decode_utf8_lossy(),
        )
    }

    /// Exchanges the token in a link for a cookie, and removes it from the address bar.
    fn follow_link(&self) -> Option<Response> {
        Some(match login::log_in(self.context, &self.link_token()?) {
            Ok(cookie) => {
                ([(header::SET_COOKIE, cookie)], Redirect::to(&self.page())).into_response()
            }
            // dmctl prints the owner's link without knowing that this cluster needs none.
            Err(_) if self.context.access.policy(&self.context.cluster.local()).is_open() => {
                Redirect::to(&self.page()).into_response()
            }
            Err(_) => self.redirect_to_login("&reason=invalid"),
        })
    }

    /// The page to return to after logging in. A form is not submitted again.
    fn page(&self) -> String {
        let pairs = self.head.uri.query().unwrap_or_default().split('&');
        let query = pairs.filter(|pair| !pair.starts_with("token=")).collect::<Vec<_>>().join("&");
        match (self.head.method.is_safe(), query.is_empty()) {
            (false, _) => "/dashboard/".to_owned(),
            (true, true) => self.head.uri.path().to_owned(),
            (true, false) => format!("{}?{query}", self.head.uri.path()),
        }
    }

    fn redirect_to_login(&self, reason: &str) -> Response {
        let location = format!(
            "/dashboard/login?next={}{reason}",
            utf8_percent_encode(&self.page(), NON_ALPHANUMERIC)
        );
        Redirect::to(&location).into_response()
    }

    fn refuse(&self, denial: Denial) -> Response {
        self.context.metrics.access_denied();
        let error = Error::from(denial.clone());
        match (self.interface(), denial) {
            (Interface::Grpc, _) => tonic::Status::from(error).into_http(),
            (Interface::Console, Denial::Expired) => self.redirect_to_login("&reason=expired"),
            (Interface::Console, Denial::Unauthenticated | Denial::Role { .. }) => {
                self.redirect_to_login("")
            }
            (Interface::Console, _) => (StatusCode::FORBIDDEN, error.text()).into_response(),
            (Interface::Http, denial) => {
                let body = serde_json::json!({
                    "error_msg": error.text(),
                    "error_code": error.report().code,
                });

                let mut response = (
                    StatusCode::FORBIDDEN,
                    [(header::CONTENT_TYPE, "application/json")],
                    body.to_string(),
                )
                    .into_response();
                if denial == Denial::Unauthenticated {
                    *response.status_mut() = StatusCode::UNAUTHORIZED;
                    response
                        .headers_mut()
                        .insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
                }

                response
            }
        }
    }
}
