//! The HTTP routes of a master, apart from `/status` and `/metrics`. They share the port with gRPC.

use axum::Router;

use crate::context::Context;

pub(crate) fn routes(_context: &Context) -> Router {
    Router::new()
}
