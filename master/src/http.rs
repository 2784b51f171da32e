//! The HTTP routes of a master, apart from `/status` and `/metrics`. They share the port with gRPC.
//!
//! dm-openapi translates the API's requests into calls of the gRPC service in this process. Roles,
//! forwarding and the audit log therefore apply to HTTP without any code here.

mod limits;
mod rpc;

use axum::{
    Router,
    body::{Body, Bytes},
    extract::State,
    http::{HeaderValue, StatusCode, header, request::Parts},
    middleware,
    response::Response,
    routing::any,
};

use crate::{console, context::Context, grpc};

pub(crate) fn routes(context: &Context) -> Router {
    Router::new()
        .route("/api/{*path}", any(api))
        .route("/apis/{*path}", any(api))
        .with_state(grpc::routes(context))
        .merge(console::routes(context))
        .route_layer(middleware::from_fn_with_state(limits::Limits::new(), limits::enforce))
}

async fn api(
    State(service): State<Router>,
    Parts { method, uri, extensions, .. }: Parts,
    body: Bytes,
) -> Response {
    let query = uri.query().unwrap_or_default();
    let request =
        dm_openapi::Request { method: method.as_str(), path: uri.path(), query, body: &body };
    to_http(dm_openapi::respond(&rpc::LocalMaster { service, caller: extensions }, request).await)
}

fn to_http(dm_openapi::Response { status, content_type, body }: dm_openapi::Response) -> Response {
    let mut response = Response::new(Body::from(body));
    *response.status_mut() =
        StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);

    let headers = response.headers_mut();
    headers.extend(content_type.map(|kind| (header::CONTENT_TYPE, HeaderValue::from_static(kind))));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));

    response
}
